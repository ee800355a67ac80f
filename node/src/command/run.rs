//! `swimring run`: keeps one process for each shard that belongs to the node beside it, or runs a command once in each period.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use swimring::membership::SHARDS_MAX;
use swimring::server::admin::AdminAddress;
use swimring_runtime::options::numbers::{seconds, whole};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use self::guard::Guard;
pub(super) use self::guard::watch as guard;
pub(super) use self::process::VARIABLES;
use self::session::{Ending, Session};
use self::strays::Strays;
use super::{AdminArgs, EndSignals, Failure, INTERNAL_ERROR, WRONG_USAGE};

mod guard;
mod process;
mod session;
mod strays;

/// The pause before the node is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The longest period: a year.
const PERIOD_S_MAX: u64 = 366 * 86_400;
/// The part of a program's name that goes into the name of its job.
const PROGRAM_NAME_MAX: usize = 48;

#[derive(Args)]
pub(super) struct RunArgs {
    /// Name of the work, the same on all machines that share it; for a job, by default one made of the command and its arguments
    #[arg(long, env = "SWIMRING_WORK", value_name = "NAME", required_unless_present = "every")]
    work: Option<String>,
    /// Number of shards; each runs on one machine, and gets its number in SWIMRING_SHARD
    #[arg(long, env = "SWIMRING_SHARDS", value_name = "N", default_value_t = 1, value_parser = whole::<u32>(1..=SHARDS_MAX))]
    shards: u32,
    /// Run the command once in each period, such as 30s, 5m or 1d, instead of keeping it running
    #[arg(long, env = "SWIMRING_EVERY", value_name = "TIME", value_parser = seconds(1..=PERIOD_S_MAX))]
    every: Option<u64>,
    /// How long a process may take to end when its shard moves, before it is killed; by default 10s, and a job may finish
    #[arg(long, env = "SWIMRING_STOP_WITHIN", value_name = "TIME", value_parser = seconds(0..=86_400))]
    stop_within: Option<u64>,
    /// Admin endpoint of the node: the path of its Unix socket, or 127.0.0.1:PORT; by default, that of the only node on this
    /// machine
    #[arg(long, env = "SWIMRING_ADMIN")]
    admin: Option<AdminAddress>,
    /// File with the token of the admin endpoint; needed for 127.0.0.1:PORT only
    #[arg(long, env = "SWIMRING_ADMIN_TOKEN")]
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
    command: Vec<OsString>,
    admin: AdminArgs,
    address: AdminAddress,
    guard: Guard,
    strays: Strays,
    /// Held while a process starts, so that signals and orders get their turn between two starts.
    starting: Arc<Mutex<()>>,
    /// Cancelled by the first signal: the processes stop gracefully.
    stopping: CancellationToken,
    /// Cancelled by the second signal: they are killed.
    aborting: CancellationToken,
}

pub(super) fn run(args: RunArgs) -> Result<ExitCode, Failure> {
    // A daily job would otherwise show a mistake only on the next day.
    check_program(Path::new(&args.command[0]))?;
    let name = args.work.clone().unwrap_or_else(|| name_of(&args.command));
    let query = args.query();
    let admin = AdminArgs { admin: args.admin, admin_token: args.admin_token, json: false };
    let strays = Strays::new();
    let supervisor = Supervisor {
        path: format!("/work/{}", utf8_percent_encode(&name, NON_ALPHANUMERIC)),
        name,
        query,
        command: args.command,
        address: admin.address()?,
        admin,
        guard: Guard::start(&strays.runner).map_err(Failure::with(INTERNAL_ERROR))?,
        strays,
        starting: Arc::default(),
        stopping: CancellationToken::new(),
        aborting: CancellationToken::new(),
    };
    super::client_runtime()?.block_on(async {
        tokio::spawn(follow_signals(EndSignals::listen()?, supervisor.stopping.clone(), supervisor.aborting.clone()));
        supervisor.offer_until_stopped().await
    })
}

async fn follow_signals(mut signals: EndSignals, stopping: CancellationToken, aborting: CancellationToken) {
    signals.received(1).await;
    stopping.cancel();
    signals.received(1).await;
    aborting.cancel();
}

impl RunArgs {
    fn query(&self) -> String {
        let mut query = format!("shards={}", self.shards);
        if let Some(seconds) = self.every {
            query += &format!("&every_ms={}", seconds * 1_000);
        }
        if let Some(seconds) = self.stop_within {
            query += &format!("&stop_within_ms={}", seconds * 1_000);
        }
        query
    }
}

impl Supervisor {
    /// Offers the work again whenever the node has left or restarted.
    async fn offer_until_stopped(&self) -> Result<ExitCode, Failure> {
        let mut last_said = String::new();
        while let Some(opened) = self.stopping.run_until_cancelled(Session::open(self)).await {
            let ending = match opened {
                Ok(session) => {
                    errln!("swimring: offering {} through {}", self.name, self.address);
                    last_said.clear();
                    session.run().await
                }
                Err(ending) => ending,
            };
            match ending {
                Ending::Fatal(failure) => return Err(failure),
                Ending::Interrupted(_) if self.stopping.is_cancelled() => break,
                Ending::Interrupted(why) if why != last_said => {
                    errln!("swimring: {why}; trying again");
                    last_said = why;
                }
                Ending::Interrupted(_) => {}
            }
            self.stopping.run_until_cancelled(tokio::time::sleep(RETRY_AFTER)).await;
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

fn check_program(program: &Path) -> Result<(), Failure> {
    let is_executable =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let problem = if program.as_os_str().as_bytes().contains(&b'/') {
        (!is_executable(program)).then_some("it is not an executable file")
    } else {
        // Without the variable, the system has a default.
        let Some(directories) = std::env::var_os("PATH") else { return Ok(()) };
        let is_found = std::env::split_paths(&directories).any(|directory| is_executable(&directory.join(program)));
        (!is_found).then_some("no directory of PATH has it; for a line of shell code, use `-- sh -c '…'`")
    };
    problem.map_or(Ok(()), |problem| Err(Failure(WRONG_USAGE, format!("cannot run {program:?}: {problem}"))))
}
