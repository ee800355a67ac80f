//! All processes that descend from this one. On Linux, orphans stay among them, because this one is their subreaper. Other systems
//! know only the process group of the command.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, kill_process, kill_process_group, setsid, test_kill_process_group, wait,
};

pub(super) struct Family {
    /// The command, which leads a process group.
    pub(super) leader: Pid,
    /// `None` until the command has ended.
    pub(super) status: Option<ExitStatus>,
}

impl Family {
    /// In a session of its own, the command has no terminal that could stop it or send it signals.
    pub(super) fn start(command: &[OsString]) -> io::Result<Self> {
        setsid()?;
        #[cfg(target_os = "linux")]
        rustix::process::set_child_subreaper(Some(getpid()))?;
        Ok(Self { leader: Pid::from_child(&spawn(command)?), status: None })
    }

    /// Whether the command's process group has processes. A daemon such as `ssh-agent` leaves that group; `work &` does not.
    pub(super) fn has_group(&self) -> bool {
        test_kill_process_group(self.leader).is_ok()
    }

    /// Reaps the processes that have ended, and returns whether that is all of them.
    pub(super) fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((process, status))) if process == self.leader => {
                    self.status = Some(ExitStatus::from_raw(status.as_raw()))
                }
                Ok(Some(_)) => {}
                Ok(None) => return false,
                Err(_) => return !self.has_group(),
            }
        }
    }

    /// A signal fails if its process has just ended, or belongs to another user. [`reap`](Self::reap) then keeps waiting for that one.
    pub(super) fn signal(&self, signal: Signal) {
        // Listed first: a process whose parent ends moves within the tree.
        let mut outside_group = descendants();
        outside_group.retain(|process| getpgid(Some(*process)) != Ok(self.leader));
        _ = kill_process_group(self.leader, signal);
        for process in outside_group {
            _ = kill_process(process, signal);
        }
    }
}

/// A script without `#!` goes to the shell, as under cron.
fn spawn(words: &[OsString]) -> io::Result<Child> {
    let as_leader = |command: &mut Command| command.stdin(Stdio::null()).process_group(0).spawn();
    match as_leader(Command::new(&words[0]).args(&words[1..])) {
        Err(problem) if Errno::from_io_error(&problem) == Some(Errno::NOEXEC) => {
            as_leader(Command::new("/bin/sh").args(["-c", r#"exec "$0" "$@""#]).args(words))
        }
        result => result,
    }
}

fn descendants() -> Vec<Pid> {
    let own = getpid().as_raw_nonzero().get();
    // The /proc of another PID namespace has other processes under the same numbers.
    if !fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == &*own.to_string()) {
        return Vec::new();
    }
    let lists_children = fs::exists("/proc/thread-self/children").unwrap_or(false);
    let children_of = if lists_children { listed_children } else { searched_children };
    let mut found = Vec::new();
    let mut unvisited = children_of(own);
    while let Some(process) = unvisited.pop() {
        found.extend(Pid::from_raw(process));
        unvisited.extend(children_of(process));
    }
    found
}

/// The files with this name in all subdirectories. Those of processes that have just ended are missing.
fn read_each(directory: &str, name: &'static str) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(move |entry| Some(String::from_utf8_lossy(&fs::read(entry.path().join(name)).ok()?).into_owned()))
}

fn listed_children(parent: i32) -> Vec<i32> {
    let of_threads = Vec::from_iter(read_each(&format!("/proc/{parent}/task"), "children"));
    of_threads.iter().flat_map(|list| list.split_whitespace()).filter_map(|child| child.parse().ok()).collect()
}

/// For kernels without `CONFIG_PROC_CHILDREN`. A line is `PID (NAME) STATE PARENT …`, and a name may have any characters.
fn searched_children(parent: i32) -> Vec<i32> {
    let child_in = |stat: String| {
        let is_child = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse() == Ok(parent);
        stat.split(' ').next()?.parse().ok().filter(|_| is_child)
    };
    read_each("/proc", "stat").filter_map(child_in).collect()
}
