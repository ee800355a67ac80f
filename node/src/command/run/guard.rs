//! A second process that kills the processes of `swimring run` if that is killed or paused itself. They would otherwise go on beside
//! those of the next owner.
//!
//! The guard reads [`Notice`]s from a pipe, one on each line. The system closes the pipe however its writer ends.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{ChildStdin, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use super::process::signal;
use super::strays;
use crate::command::{EndSignals, Failure, client_runtime, own_program};

/// The subcommand, and the name of the process. `pkill swimring` must not hit the guard.
const NAME: &str = "run-guard";

/// The variable from which the guard learns the mark of its `swimring run`.
const RUNNER: &str = "GUARDED_RUNNER";
/// A process that is just starting shows its environment within this time.
const STARTS_WITHIN: Duration = Duration::from_millis(50);

/// What `swimring run` tells its guard.
#[derive(Serialize, Deserialize)]
pub(super) enum Notice {
    /// A process group has begun.
    Began(i32),
    Ended(i32),
    /// The processes may go on for this long.
    Lease(Duration),
}

/// The handle of `swimring run` to its guard.
#[derive(Clone)]
pub(super) struct Guard {
    pipe: Arc<ChildStdin>,
    is_gone: Arc<AtomicBool>,
}

impl Guard {
    pub(super) fn start(runner: &str) -> io::Result<Self> {
        let mut command = Command::new(own_program()?);
        command.arg0(NAME).arg(NAME).env_clear().env(RUNNER, runner).stdin(Stdio::piped()).stdout(Stdio::null());
        // In a group of its own, it does not get the signals that end or pause this process's group.
        let pipe = command.process_group(0).spawn()?.stdin.expect("standard input is piped");
        Ok(Self { pipe: Arc::new(pipe), is_gone: Arc::default() })
    }

    pub(super) fn tell(&self, notice: &Notice) {
        let line = format!("{}\n", serde_json::json!(notice));
        let is_told = (&*self.pipe).write_all(line.as_bytes()).is_ok();
        if !is_told && !self.is_gone.swap(true, Ordering::Relaxed) {
            errln!("swimring: the guard process has ended: if this process is killed now, its commands keep running");
        }
    }
}

/// The guard's own `main`.
pub(in crate::command) fn watch() -> Result<ExitCode, Failure> {
    // Service managers signal all processes at once. With handlers, the guard lasts for as long as `run` does.
    let runtime = client_runtime()?;
    let _signals = runtime.block_on(async { EndSignals::listen() })?;
    // Only Linux has this file.
    _ = std::fs::write("/proc/self/comm", NAME);

    let runner = std::env::var(RUNNER).unwrap_or_default();
    let notices = read_notices();
    let mut groups = BTreeSet::new();
    let mut lease_until = Instant::now();
    loop {
        let timeout =
            if groups.is_empty() { Duration::MAX } else { lease_until.saturating_duration_since(Instant::now()) };
        match notices.recv_timeout(timeout) {
            Ok(Notice::Began(group)) => _ = groups.insert(group),
            Ok(Notice::Ended(group)) => _ = groups.remove(&group),
            Ok(Notice::Lease(time)) => lease_until = Instant::now() + time,
            Err(RecvTimeoutError::Timeout) => {
                kill_all(std::mem::take(&mut groups));
                kill_strays(&runner);
            }
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    kill_all(groups);
    // `run` may have been killed between the start of a process and its notice.
    std::thread::sleep(STARTS_WITHIN);
    kill_strays(&runner);
    Ok(ExitCode::SUCCESS)
}

fn read_notices() -> mpsc::Receiver<Notice> {
    let (sender, notices) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(serde_json::from_str(&line).ok()?).ok())
    });
    notices
}

fn kill_strays(runner: &str) {
    for groups in strays::search(runner).into_values() {
        kill_all(groups);
    }
}

fn kill_all(groups: BTreeSet<i32>) {
    // To the system, the group 1 means all processes.
    for group in groups.range(2..).filter_map(|group| Pid::from_raw(*group)) {
        signal(group, Signal::KILL);
    }
}
