//! The small parent of one run. It ends only after all processes of the run have, and kills them if `swimring run` is killed or paused.
//!
//! Its standard input is a socket, on which it reads [`Order`]s and writes [`Notice`]s, one on each line. It prints nothing.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitCode;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring_work::LAST_CALL;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::family::Family;
use crate::command::{Failure, INTERNAL_ERROR, client_runtime};

/// The subcommand, and the name of the process. `pkill swimring` must not hit it.
pub(super) const NAME: &str = "run-parent";
/// How often the parent looks for processes that are left. Not all of them are its children.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// The first line.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) command: Vec<OsString>,
    pub(super) lease_until: Duration,
    /// How long other processes may continue after the command has ended, before they get SIGTERM.
    pub(super) linger: Duration,
    /// The limit of open files before `swimring run` has raised its own.
    pub(super) files_max: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// The processes may continue until this time of [`uptime`].
    Lease(Duration),
    Stop,
    Kill,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Notice {
    /// The command leads this process group.
    Began(i32),
    Ended(Exit),
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Exit {
    pub(super) failure: Option<String>,
    /// Whether a signal has ended the command, or may have. A service manager signals all processes at once.
    pub(super) is_signalled: bool,
    /// Whether the parent has killed the command, by an order or at the end of the lease.
    pub(super) is_killed: bool,
}

/// A clock that all processes of a machine share.
pub(super) fn uptime() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().expect("the clock begins at 0")
}

/// One end of the socket.
pub(super) struct Channel(Lines<BufReader<UnixStream>>);

impl Channel {
    pub(super) fn new(socket: std::os::unix::net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self(BufReader::new(UnixStream::from_std(socket)?).lines()))
    }

    /// `None` if the other process has ended. Cancel-safe.
    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }

    /// If the other process has ended, [`read`](Self::read) says so.
    pub(super) async fn write(&mut self, message: impl Serialize) {
        let line = format!("{}\n", serde_json::json!(message));
        _ = self.0.get_mut().write_all(line.as_bytes()).await;
    }
}

/// The parent's own `main`.
pub(in crate::command) fn main() -> Result<ExitCode, Failure> {
    // Only Linux has this file.
    _ = std::fs::write("/proc/self/comm", NAME);
    let serve = async {
        let mut channel = Channel::new(io::stdin().as_fd().try_clone_to_owned()?.into())?;
        if let Some(start) = channel.read::<Start>().await {
            let failed = |problem| Exit {
                failure: Some(format!("cannot run {:?}: {problem}", start.command[0])),
                ..Exit::default()
            };
            let exit = supervise(&start, &mut channel).await.unwrap_or_else(failed);
            channel.write(Notice::Ended(exit)).await;
        }
        io::Result::Ok(ExitCode::SUCCESS)
    };
    client_runtime()?.block_on(serve).map_err(Failure::with(INTERNAL_ERROR))
}

#[derive(Copy, Clone, PartialEq, Eq)]
enum Stage {
    Running,
    /// The command has ended. A filter of its output may still be at work.
    Lingering {
        until: Duration,
    },
    /// All processes have got SIGTERM.
    Stopping {
        until: Duration,
    },
    Killing,
}

async fn supervise(start: &Start, channel: &mut Channel) -> io::Result<Exit> {
    let mut child_ended = signal(SignalKind::child())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let _survived = [signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?];
    setrlimit(Resource::Nofile, Rlimit { current: start.files_max, ..getrlimit(Resource::Nofile) })?;
    let mut lease_until = start.lease_until;
    if uptime() >= lease_until {
        return Ok(Exit { is_killed: true, ..Exit::default() });
    }
    let mut family = Family::start(&start.command)?;
    channel.write(Notice::Began(family.leader.as_raw_nonzero().get())).await;

    let mut exit = Exit::default();
    let mut stage = Stage::Running;
    while !family.reap() {
        let now = uptime();
        stage = match stage {
            _ if now >= lease_until => Stage::Killing,
            Stage::Running if family.status.is_some() => Stage::Lingering { until: now + start.linger },
            Stage::Lingering { until } if now >= until => {
                exit.failure = family.has_group().then(|| unfinished_work(start.linger));
                stop(&family, now + LAST_CALL)
            }
            Stage::Stopping { until } if now >= until => Stage::Killing,
            unchanged => unchanged,
        };
        if stage == Stage::Killing {
            exit.is_killed |= family.status.is_none();
            family.signal(Signal::KILL);
        }
        let pause = if stage == Stage::Running { lease_until - now } else { CHECK_EVERY };
        tokio::select! {
            biased;
            _ = terminate.recv() => exit.is_signalled = true,
            order = channel.read(), if stage != Stage::Killing => match order {
                Some(Order::Lease(until)) => lease_until = until,
                // The node says when their time is over.
                Some(Order::Stop) => stage = stop(&family, Duration::MAX),
                Some(Order::Kill) | None => stage = Stage::Killing,
            },
            _ = child_ended.recv() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
    let status = family.status.unwrap_or_default();
    // A shell adds 128 to the signal that has ended its last command.
    exit.is_signalled |= status.signal().is_some() || status.code() == Some(128 + Signal::TERM.as_raw());
    if !status.success() {
        exit.failure = Some(status.to_string());
    }
    Ok(exit)
}

fn unfinished_work(linger: Duration) -> String {
    format!(
        "its background processes were stopped {linger:?} after the command had ended; let the command `wait` for them"
    )
}

fn stop(family: &Family, until: Duration) -> Stage {
    family.signal(Signal::TERM);
    family.signal(Signal::CONT);
    Stage::Stopping { until }
}
