//! One run, as `swimring run` sees it: starts its parent process, and passes the node's orders and lease on to that.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use swimring::server::work::Run;
use swimring_runtime::lock::Lock;
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::parent::{self, Channel, Exit, Notice, Order, Start};
use crate::command::own_program;

const RUN: &str = "SWIMRING_RUN";
const SHARD: &str = "SWIMRING_SHARD";
const SHARDS: &str = "SWIMRING_SHARDS";
const FENCE: &str = "SWIMRING_FENCE";
const DUE_MS: &str = "SWIMRING_DUE_MS";
/// The variables that a process gets.
pub(in crate::command) const VARIABLES: [&str; 5] = [SHARD, SHARDS, FENCE, DUE_MS, RUN];

const LEASE_TOLD_EVERY: Duration = Duration::from_millis(200);
/// How long the processes that a command leaves behind may continue. A shard starts again only after that.
const JOB_LINGER: Duration = Duration::from_secs(10);
const SHARD_LINGER: Duration = Duration::from_secs(1);
/// A service manager may signal the command before it signals `swimring run`.
const SIGNALLED_WITHIN: Duration = Duration::from_millis(200);

/// What the node wants of a process.
#[derive(Clone, Default)]
pub(super) struct Orders {
    pub(super) stop: CancellationToken,
    pub(super) abort: CancellationToken,
}

/// What all runs share.
pub(super) struct Launcher {
    pub(super) command: Vec<OsString>,
    /// See [`Start::files_max`].
    pub(super) files_max: Option<u64>,
    /// When other machines may start the shards, by [`parent::uptime`], unless the node says otherwise.
    pub(super) lease_until: Lock<Duration>,
    /// One run starts at a time, so that hundreds of them starve neither the node nor the leases.
    pub(super) turns: Semaphore,
    /// Cancelled when `swimring run` itself has to end.
    pub(super) stopping: CancellationToken,
}

pub(super) struct Process {
    pub(super) run: Run,
    pub(super) orders: Orders,
    pub(super) launcher: Arc<Launcher>,
}

pub(super) struct Ended {
    pub(super) run: Run,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    Done,
    Failed(String),
    /// A job that has not done its work, through no fault of its own.
    CutOff,
}

impl Process {
    /// Returns once all processes of the run have ended.
    pub(super) async fn supervise(self) -> Ended {
        let outcome = match self.start_and_wait().await {
            Ok(exit) => self.judge(exit).await,
            Err(problem) => Outcome::Failed(format!("cannot start a process: {problem}")),
        };
        Ended { run: self.run, outcome }
    }

    fn is_job(&self) -> bool {
        self.run.due_ms.is_some()
    }

    async fn judge(&self, exit: Exit) -> Outcome {
        let is_shut_down = exit.is_signalled
            && self.is_job()
            && timeout(SIGNALLED_WITHIN, self.launcher.stopping.cancelled()).await.is_ok();
        let is_stopped = is_shut_down || self.orders.stop.is_cancelled();
        if self.is_job() && (is_stopped || exit.is_killed) {
            Outcome::CutOff
        } else if exit.is_killed {
            Outcome::Failed("it was killed, because it had no time left".into())
        } else {
            exit.failure.filter(|_| !is_stopped).map_or(Outcome::Done, Outcome::Failed)
        }
    }

    async fn start_and_wait(&self) -> io::Result<Exit> {
        let turn = self.launcher.turns.acquire().await;
        // A job that is due still runs before `swimring run` ends.
        let is_withdrawn = self.launcher.stopping.is_cancelled() && !self.is_job();
        if is_withdrawn || self.orders.stop.is_cancelled() || self.orders.abort.is_cancelled() {
            drop(turn);
            // Otherwise the node would take the end for a failure.
            self.orders.abort.run_until_cancelled(self.orders.stop.cancelled()).await;
            return Ok(Exit { is_killed: self.orders.abort.is_cancelled(), ..Exit::default() });
        }
        let (mut parent, mut channel) = self.spawn_parent()?;
        let linger = if self.is_job() { JOB_LINGER } else { SHARD_LINGER };
        channel
            .write(Start {
                command: self.launcher.command.clone(),
                lease_until: self.lease_until(),
                linger,
                files_max: self.launcher.files_max,
            })
            .await;
        let first = channel.read().await;
        drop(turn);
        let last = match first {
            Some(Notice::Began(group)) => self.pass_on_orders(&parent, &mut channel, group).await,
            other => other,
        };
        let status = parent.wait().await?;
        match last {
            Some(Notice::Ended(exit)) => Ok(exit),
            _ => Ok(Exit {
                failure: Some(format!("its parent process has ended with {status}")),
                is_signalled: true,
                is_killed: false,
            }),
        }
    }

    fn lease_until(&self) -> Duration {
        *self.launcher.lease_until.lock()
    }

    fn spawn_parent(&self) -> io::Result<(Child, Channel)> {
        let (near, far) = UnixStream::pair()?;
        let channel = Channel::new(near)?;
        // This path leads to the same program even after an upgrade has replaced its file.
        let running = PathBuf::from("/proc/self/exe");
        let mut command = Command::new(if running.exists() { running } else { own_program()? });
        command.arg0(parent::NAME).arg(parent::NAME).stdin(OwnedFd::from(far));
        // The cluster's token is for nodes.
        command.env_remove("SWIMRING_TOKEN");
        command.env(RUN, format!("{}.{}", std::process::id(), self.run.run));
        command.env(SHARD, self.run.shard.to_string());
        command.env(SHARDS, self.run.shards.to_string());
        command.env(FENCE, self.run.fence.to_string());
        if let Some(due_ms) = self.run.due_ms {
            command.env(DUE_MS, due_ms.to_string());
        }
        Ok((command.spawn()?, channel))
    }

    /// Returns the parent's last notice. `None` if the parent was killed.
    async fn pass_on_orders(&self, parent: &Child, channel: &mut Channel, group: i32) -> Option<Notice> {
        let mut is_stopped = false;
        let last = loop {
            resume(parent);
            tokio::select! {
                biased;
                notice = channel.read() => break notice,
                () = self.orders.abort.cancelled() => {
                    resume(parent);
                    channel.write(Order::Kill).await;
                    break channel.read().await;
                }
                () = self.orders.stop.cancelled(), if !is_stopped => {
                    is_stopped = true;
                    channel.write(Order::Stop).await;
                }
                () = sleep(LEASE_TOLD_EVERY) => channel.write(Order::Lease(self.lease_until())).await,
            }
        };
        if last.is_none()
            && let Some(group) = Pid::from_raw(group)
        {
            // This fails if the group has no process any more.
            _ = kill_process_group(group, Signal::KILL);
        }
        last
    }
}

/// A parent that was paused would carry out no order, and ignore the end of the lease.
fn resume(parent: &Child) {
    if let Some(parent) = parent.id().and_then(|id| Pid::from_raw(id as i32)) {
        // This fails if it has just ended.
        _ = kill_process(parent, Signal::CONT);
    }
}
