//! The process of one run, together with all processes that it starts. Most share its process group.

use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid};
use swimring::server::work::Run;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use super::guard::{Guard, Notice};
use super::strays::{MARK, Strays};

const SHARD: &str = "SWIMRING_SHARD";
const SHARDS: &str = "SWIMRING_SHARDS";
const FENCE: &str = "SWIMRING_FENCE";
const DUE_MS: &str = "SWIMRING_DUE_MS";
/// The variables that a process gets.
pub(in crate::command) const VARIABLES: [&str; 5] = [SHARD, SHARDS, FENCE, DUE_MS, MARK];

/// How often a group that stops is checked for processes that are left.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// What the node wants of a process.
#[derive(Clone, Default)]
pub(super) struct Orders {
    pub(super) stop: CancellationToken,
    pub(super) abort: CancellationToken,
}

pub(super) struct Process {
    pub(super) run: Run,
    pub(super) command: Vec<OsString>,
    pub(super) orders: Orders,
    pub(super) guard: Guard,
    pub(super) strays: Strays,
    pub(super) starting: Arc<Mutex<()>>,
    /// Cancelled when `swimring run` itself has to end.
    pub(super) withdrawing: CancellationToken,
}

pub(super) struct Ended {
    pub(super) run: Run,
    pub(super) failure: Option<String>,
}

impl Process {
    /// Starts the process, and returns once its whole group has ended or was killed.
    pub(super) async fn supervise(self) -> Ended {
        let failure = match self.start_and_wait().await {
            Err(problem) => Some(format!("cannot run {:?}: {problem}", self.command[0])),
            Ok(_) if self.orders.abort.is_cancelled() => Some("it was killed, because it had no time left".into()),
            Ok(status) if status.success() || self.orders.stop.is_cancelled() => None,
            Ok(status) => Some(status.to_string()),
        };
        Ended { run: self.run, failure }
    }

    async fn start_and_wait(&self) -> io::Result<ExitStatus> {
        let Some(mut child) = self.spawn_in_turn().await? else {
            // Otherwise the node would take the end for a failure.
            self.orders.abort.run_until_cancelled(self.orders.stop.cancelled()).await;
            return Ok(ExitStatus::default());
        };
        let group =
            child.id().and_then(|id| Pid::from_raw(id as i32)).expect("a process has its id until it is awaited");
        self.guard.tell(&Notice::Began(group.as_raw_nonzero().get()));
        self.orders.abort.run_until_cancelled(self.wait_gracefully(&mut child, group)).await;
        signal(group, Signal::KILL);
        let status = child.wait().await;
        self.guard.tell(&Notice::Ended(group.as_raw_nonzero().get()));
        for stray in self.strays.groups_of(self.run.run).await {
            signal(stray, Signal::KILL);
        }
        status
    }

    /// `None` if the run is no longer wanted when its turn comes. A job that is due still runs before `swimring run` ends.
    async fn spawn_in_turn(&self) -> io::Result<Option<Child>> {
        let _turn = self.starting.lock().await;
        tokio::task::yield_now().await;
        let is_withdrawn = self.withdrawing.is_cancelled() && self.run.due_ms.is_none();
        if is_withdrawn || self.orders.stop.is_cancelled() || self.orders.abort.is_cancelled() {
            return Ok(None);
        }
        self.spawn().map(Some)
    }

    fn spawn(&self) -> io::Result<Child> {
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).stdin(Stdio::null()).process_group(0);
        // The cluster's token is for nodes.
        command.env_remove("SWIMRING_TOKEN");
        command.env(MARK, self.strays.mark(self.run.run));
        command.env(SHARD, self.run.shard.to_string());
        command.env(SHARDS, self.run.shards.to_string());
        command.env(FENCE, self.run.fence.to_string());
        if let Some(due_ms) = self.run.due_ms {
            command.env(DUE_MS, due_ms.to_string());
        }
        command.spawn()
    }

    /// Waits until the process ends by itself, or until its groups have ended after SIGTERM. The caller gets its status.
    async fn wait_gracefully(&self, child: &mut Child, group: Pid) {
        if self.orders.stop.run_until_cancelled(child.wait()).await.is_some() {
            return;
        }
        signal(group, Signal::TERM);
        let mut groups = self.strays.groups_of(self.run.run).await;
        groups.retain(|other| *other != group);
        for stray in &groups {
            signal(*stray, Signal::TERM);
        }
        groups.push(group);
        _ = child.wait().await;
        // A shell ends at once, while the program that it has started may still save its position.
        loop {
            groups.retain(|group| has_processes(*group));
            if groups.is_empty() {
                return;
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

pub(super) fn signal(group: Pid, signal: Signal) {
    // This fails if the group has no process any more.
    _ = kill_process_group(group, signal);
}

fn has_processes(group: Pid) -> bool {
    // As the first process of a container, this one inherits orphans, and they count until it has reaped them.
    while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
    test_kill_process_group(group).is_ok()
}
