//! `swimring run`: keeps one process for each shard that belongs to the node beside it, or runs a command on a schedule.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use swimring::membership::SHARDS_MAX;
use swimring::server::admin::AdminAddress;
use swimring::work::InvalidWork;
use swimring_runtime::options::numbers::{seconds, whole};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::messages::Messages;
pub(super) use self::parent::main as parent;
use self::process::Launcher;
pub(super) use self::process::VARIABLES;
use self::session::{Ending, Session};
use self::timing::Timing;
use super::value_parsers::{admin_address, path, word};
use super::{AdminArgs, EndSignals, Failure, INTERNAL_ERROR, WRONG_USAGE};

mod family;
mod lost_schedule;
mod messages;
mod parent;
mod process;
mod program;
mod session;
mod timing;

/// The pause before the node is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The part of a program's name that goes into the name of its job.
const PROGRAM_NAME_MAX: usize = 48;

#[derive(Args)]
pub(super) struct RunArgs {
    /// Name of the work, the same on all machines that share it; for a job, by default one made of the command and its arguments
    #[arg(long, env = "SWIMRING_WORK", value_name = "NAME", required_unless_present = "schedule", value_parser = word::<String>)]
    work: Option<String>,
    /// Number of shards; each runs on one machine, and gets its number in SWIMRING_SHARD
    #[arg(long, env = "SWIMRING_SHARDS", value_name = "N", default_value_t = 1, value_parser = whole::<u32>(1..=SHARDS_MAX))]
    shards: u32,
    #[command(flatten)]
    timing: Timing,
    /// How long a process may take to end when its shard moves, before it is killed; by default 10s, and a job may finish
    #[arg(long, env = "SWIMRING_STOP_WITHIN", value_name = "TIME", value_parser = seconds(0..=86_400))]
    stop_within: Option<u64>,
    /// Admin endpoint of the node: the path of its Unix socket, or 127.0.0.1:PORT; by default, that of the only node on this
    /// machine
    #[arg(long, env = "SWIMRING_ADMIN", value_parser = admin_address)]
    admin: Option<AdminAddress>,
    /// File with the token of the admin endpoint; needed for 127.0.0.1:PORT only
    #[arg(long, env = "SWIMRING_ADMIN_TOKEN", value_parser = path())]
    admin_token: Option<PathBuf>,
    /// The program and its arguments, after `--`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// What stays the same while connections to the node come and go.
struct Supervisor {
    name: String,
    /// The path of the work at the admin endpoint.
    path: String,
    /// The query with which the work is offered.
    query: String,
    /// For a job without a name of its own: the full path of a program that was given by a relative one.
    program: Option<String>,
    admin: AdminArgs,
    launcher: Arc<Launcher>,
    messages: Messages,
    /// Cancelled by the second signal: they are killed.
    aborting: CancellationToken,
}

pub(super) fn run(args: RunArgs) -> Result<ExitCode, Failure> {
    // A daily job would otherwise show a mistake only on the next day.
    program::check(Path::new(&args.command[0]))?;
    let name = args.work.clone().unwrap_or_else(|| name_of(&args.command));
    // The node checks all other names, but its endpoint has no path for this one.
    if name.is_empty() {
        return Err(Failure::with(WRONG_USAGE)(InvalidWork::Name(name)));
    }
    let explanation = args.timing.explain(&name).map_err(Failure::with(WRONG_USAGE))?;
    let query = args.query();
    let program = args.program();
    let admin = AdminArgs { admin: args.admin, admin_token: args.admin_token, json: false };
    // A node that has not started yet is awaited, but only the user can choose among several.
    admin.find_address()?;
    let launcher = Launcher {
        command: args.command,
        files_max: raise_file_limit(args.shards),
        lease_until: Default::default(),
        turns: Semaphore::new(1),
        stopping: CancellationToken::new(),
    };
    let supervisor = Supervisor {
        path: format!("/work/{}", utf8_percent_encode(&name, NON_ALPHANUMERIC)),
        name,
        query,
        program,
        admin,
        launcher: Arc::new(launcher),
        messages: Messages::start(),
        aborting: CancellationToken::new(),
    };
    for line in explanation {
        supervisor.messages.say(line);
    }
    let result = super::client_runtime()?.block_on(async {
        tokio::select! {
            biased;
            Err(failure) = supervisor.follow_signals() => Err(failure),
            result = supervisor.offer_until_stopped() => result,
        }
    });
    supervisor.messages.finish();
    result
}

/// Each run takes two files. Returns the earlier limit.
fn raise_file_limit(shards: u32) -> Option<u64> {
    let before = getrlimit(Resource::Nofile);
    let wanted = before.current?.saturating_add(2 * u64::from(shards)).min(before.maximum.unwrap_or(u64::MAX));
    // If this fails, a run that lacks files says so.
    _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..before });
    before.current
}

impl RunArgs {
    fn program(&self) -> Option<String> {
        let path = Path::new(&self.command[0]);
        let is_ambiguous = self.work.is_none() && path.is_relative() && self.command[0].as_bytes().contains(&b'/');
        let absolute = std::path::absolute(path).ok().filter(|_| is_ambiguous)?;
        Some(absolute.as_os_str().as_bytes().escape_ascii().to_string())
    }

    fn query(&self) -> String {
        let mut query = format!("shards={}{}", self.shards, self.timing.query());
        if let Some(seconds) = self.stop_within {
            query += &format!("&stop_within_ms={}", seconds * 1_000);
        }
        query
    }
}

impl Supervisor {
    /// The first signal stops the processes gracefully, and the second one kills them. SIGHUP counts only if it can mean that the terminal is gone.
    async fn follow_signals(&self) -> Result<(), Failure> {
        let mut signals = EndSignals::listen()?;
        let mut hangup = signal(SignalKind::hangup()).map_err(Failure::with(INTERNAL_ERROR))?;
        let has_terminal = io::stderr().is_terminal();
        loop {
            tokio::select! {
                () = signals.received(1) => break,
                _ = hangup.recv() => if has_terminal { break },
            }
            self.messages.say("ignoring SIGHUP, because `run` has nothing to reload");
        }
        self.launcher.stopping.cancel();
        signals.received(1).await;
        self.aborting.cancel();
        Ok(())
    }

    /// Offers the work again whenever the node has left or restarted.
    async fn offer_until_stopped(&self) -> Result<ExitCode, Failure> {
        let mut last_said = String::new();
        while let Some(opened) = self.launcher.stopping.run_until_cancelled(Session::open(self)).await {
            let ending = match opened {
                Ok(session) => {
                    self.messages.say(format!("offering {} through {}", self.name, session.address));
                    last_said.clear();
                    session.run().await
                }
                Err(ending) => ending,
            };
            match ending {
                Ending::Fatal(failure) => return Err(failure),
                Ending::Interrupted(_) if self.launcher.stopping.is_cancelled() => break,
                Ending::Interrupted(why) if why != last_said => {
                    self.messages.say(format!("{why}; trying again"));
                    last_said = why;
                }
                Ending::Interrupted(_) => {}
            }
            self.launcher.stopping.run_until_cancelled(tokio::time::sleep(RETRY_AFTER)).await;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// A name that is the same wherever the same command runs.
fn name_of(command: &[OsString]) -> String {
    let mut hasher = blake3::Hasher::new();
    for word in command {
        hasher.update(word.as_bytes()).update(&[0]);
    }
    let program = Path::new(&command[0]).file_name().unwrap_or_default().to_string_lossy();
    let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || "-_.".contains(*letter);
    let program: String = program.chars().filter(is_allowed).take(PROGRAM_NAME_MAX).collect();
    format!("{program}-{}", &hasher.finalize().to_hex()[..8])
}
