//! The `swimring` command: its subcommands, output and exit codes.

/// Prints a line to standard output.
macro_rules! outln {
    ($($part:tt)*) => {{
        use std::io::Write as _;
        crate::command::record_output_error(writeln!(std::io::stdout(), $($part)*));
    }};
}

/// Prints a line to standard error. Errors are ignored: nobody reads it any more.
macro_rules! errln {
    ($($part:tt)*) => {{
        use std::io::Write as _;
        _ = writeln!(std::io::stderr(), $($part)*);
    }};
}

mod admin;
mod certs;
mod child_node;
mod client;
mod cluster;
mod config;
mod consent;
mod demo;
mod dev;
mod discarding;
mod effects;
mod environment;
mod help;
mod jobs;
mod leaving;
mod local_node;
mod maps;
mod members;
mod memory;
mod node;
mod orders;
mod published;
mod run;
mod screen;
mod transfer;
mod value_parsers;
mod workers;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use futures_util::FutureExt;
use swimring::server::admin::AdminAddress;
use swimring_runtime::host::Order;
use swimring_runtime::options::numbers::{seconds, whole};
use swimring_runtime::options::secrets;
use swimring_runtime::options::variables::UnusedVariable;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::admin::Request;
use self::certs::Certs;
use self::cluster::Inquiry;
use self::cluster::preview::Changes;
use self::discarding::DiscardingArgs;
use self::orders::Target;
use self::value_parsers::{admin_address, switch};

/// The command worked, but found a problem: a check failed, or a key has no owner.
const PROBLEM_FOUND: u8 = 1;
/// The arguments, the environment or the configuration file are invalid.
const WRONG_USAGE: u8 = 2;
/// The node is unreachable, or refused the request.
const REFUSED: u8 = 3;
/// A bug, or a failure of the operating system.
const INTERNAL_ERROR: u8 = 4;

/// The exit code and the message of a failed command.
#[derive(Debug)]
struct Failure(u8, String);

impl Failure {
    /// Converts any error. For `map_err`.
    fn with<E: Display>(code: u8) -> impl Fn(E) -> Self {
        move |problem| Self(code, format!("{problem:#}"))
    }
}

/// The first error while writing to standard output.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Whether the reader of standard output has closed it.
static OUTPUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Records an error while writing to standard output. A closed pipe (`| head`) is not an error.
fn record_output_error(written: io::Result<()>) {
    match written {
        Err(problem) if problem.kind() == io::ErrorKind::BrokenPipe => OUTPUT_CLOSED.store(true, Ordering::Relaxed),
        Err(problem) => _ = OUTPUT_ERROR.set(problem),
        Ok(()) => {}
    }
}

/// Whether a command that prints again and again should end.
fn is_output_closed() -> bool {
    OUTPUT_CLOSED.load(Ordering::Relaxed) || OUTPUT_ERROR.get().is_some()
}

/// Fails if the output could not be written.
fn check_output(code: ExitCode) -> Result<ExitCode, Failure> {
    match OUTPUT_ERROR.get() {
        Some(problem) => Err(Failure(INTERNAL_ERROR, format!("standard output: {problem}"))),
        None => Ok(code),
    }
}

/// Prints the error, if there is one, and returns the exit code.
fn exit(result: Result<ExitCode, Failure>) -> ExitCode {
    result.unwrap_or_else(|Failure(code, problem)| {
        let problem = secrets::redact(problem);
        write_with_timeout(move || errln!("swimring: {problem}"));
        ExitCode::from(code)
    })
}

/// Prints the help, or the error in the arguments.
fn print_usage_error(problem: &clap::Error) -> ExitCode {
    let text = problem.render().to_string();
    let redacted = secrets::redact(text.clone());
    if redacted == text {
        problem.exit();
    }
    errln!("{}", redacted.trim_end());
    ExitCode::from(WRONG_USAGE)
}

/// How long a process that ends waits for a reader of its last output.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// This program. Linux knows its path only through `/proc`. Without that, the name that started it finds it again,
/// because no command changes its working directory or `PATH`.
fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe().or_else(|problem| std::env::args_os().next().map(PathBuf::from).ok_or(problem))
}

/// Runs `write`, which may block because nobody reads the output, and waits for it for at most [`OUTPUT_TIMEOUT`].
fn write_with_timeout(write: impl FnOnce() + Send + 'static) {
    let (running, ended) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        write();
        drop(running);
    });
    _ = ended.recv_timeout(OUTPUT_TIMEOUT);
}

/// A runtime for commands that only send requests to a node.
fn client_runtime() -> Result<ClientRuntime, Failure> {
    let built = tokio::runtime::Builder::new_current_thread().enable_all().build();
    built.map(ClientRuntime).map_err(Failure::with(INTERNAL_ERROR))
}

struct ClientRuntime(tokio::runtime::Runtime);

impl ClientRuntime {
    /// Erases the type of the work, so that all commands share one instance of tokio's schedulers.
    fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        let mut result = None;
        self.0.block_on(async { result = Some(work.await) }.boxed_local());
        result.expect("the work has ended")
    }
}

/// Signals within this time count as one: some supervisors signal both a process and its group.
const SIGNAL_ECHO: Duration = Duration::from_secs(1);

/// The signals that tell the process to end.
struct EndSignals {
    terminate: Signal,
    interrupt: Signal,
    last: Option<Instant>,
}

impl EndSignals {
    fn listen() -> Result<Self, Failure> {
        let of = |kind| signal(kind).map_err(Failure::with(INTERNAL_ERROR));
        Ok(Self { terminate: of(SignalKind::terminate())?, interrupt: of(SignalKind::interrupt())?, last: None })
    }

    /// Waits for this many signals.
    async fn received(&mut self, times: u8) {
        let mut left = times;
        while left > 0 {
            tokio::select! {
                _ = self.terminate.recv() => {}
                _ = self.interrupt.recv() => {}
            }
            if self.last.is_none_or(|last| last.elapsed() >= SIGNAL_ECHO) {
                self.last = Some(Instant::now());
                left -= 1;
            }
        }
    }
}

/// Peer-to-peer cluster membership and sharding over QUIC
#[derive(Parser)]
#[command(version, about, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a development cluster, without any setup
    ///
    /// The cluster runs on this machine until Ctrl-C. This command takes the options of `swimring node`.
    #[command(mut_args(dev::adapt_help))]
    Dev(dev::DevArgs),
    /// Create and inspect tokens and certificates
    #[command(subcommand)]
    Certs(Certs),
    /// Run a node
    ///
    /// A node stores values for Redis and HTTP clients, and can be the HTTP proxy of an application. Each option is
    /// also an environment variable, and a field of the --config file.
    Node(node::NodeFlags),
    /// Prepare the directories of a new node, for --require-init
    ///
    /// Run it once, with the volumes mounted, as the user of the node and with its options or its --config file. Run it
    /// again after you have replaced a disk. It changes no state and no values.
    ///
    /// Never run it at each start: it would also prepare the empty directories below a mount point.
    #[command(mut_args(node::adapt_init_help))]
    Init(node::InitArgs),
    /// Run a program as a singleton, in shards, or on a schedule
    ///
    /// Each shard, and each run of a job, is one process on one machine. If that machine fails, another one takes over.
    Run(run::RunArgs),
    /// List scheduled jobs, start one now, or forget one
    Jobs(jobs::JobsArgs),
    /// Be the parent of all processes of one run; `run` starts this
    #[command(hide = true)]
    RunParent,
    /// Check a configuration, or show where each option comes from
    #[command(subcommand)]
    Config(Config),
    /// Kill a node of a test cluster, and report what callers saw
    Demo(demo::DemoArgs),
    /// Show the health and the problems of the whole cluster
    ///
    /// The first line says whether the cluster is healthy. The runbook, docs/runbook.md, has an entry for each problem.
    Status {
        /// Show it again every two seconds
        #[arg(long, env = "SWIMRING_WATCH", value_parser = switch)]
        watch: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Tell whether it is safe to restart the next node
    Check {
        /// Keep asking for up to this many seconds, until a restart is safe
        #[arg(long, env = "SWIMRING_WAIT_SECONDS", value_name = "SECONDS", default_value_t = 0, value_parser = seconds(0..=u64::MAX))]
        wait: u64,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show which members disagree about the cluster, and about what
    Views(AdminArgs),
    /// Watch the calls, latency, load and values of all members
    Top {
        /// Show the keys that get a large share of their owners' calls
        #[arg(long)]
        keys: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show the cluster's events of the last day
    Events {
        /// Keep printing new events
        #[arg(long, env = "SWIMRING_FOLLOW", value_parser = switch)]
        follow: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show a key's owner and replicas, and whether all members agree
    Explain {
        /// Key to explain
        key: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// List the members that a node knows, with their tags
    Members(members::MembersArgs),
    /// Show the state that the members' applications publish
    Published(published::PublishedArgs),
    /// Show each node's share of the keys, or preview a rebalancing
    Ring {
        #[command(flatten)]
        changes: Changes,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show which node owns a key
    Lookup {
        /// Key to look up
        key: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Store a value in the key-value store
    ///
    /// Redis keys and maps are separate from the key-value store.
    Put {
        /// Key to store the value under
        key: String,
        /// Value, or `-` to read it from standard input
        value: String,
        /// Seconds after which the value expires; by default, it does not
        #[arg(long, env = "SWIMRING_TTL", value_name = "SECONDS", value_parser = seconds(1..=u64::MAX))]
        ttl: Option<u64>,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Print a value of the key-value store, or of a map
    ///
    /// Redis keys are separate from both. Read them with a Redis client, such as `redis-cli`.
    Get {
        /// Key of the value
        key: String,
        /// Print the value of this map as JSON, with its version, expiry, timers and effects; by default, that of the key-value store
        #[arg(long, value_name = "NAME")]
        map: Option<String>,
        /// The key is percent-encoded, as `keys` prints it
        #[arg(long, requires = "map")]
        encoded: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Delete a value from the key-value store
    ///
    /// Redis keys and maps are separate from the key-value store.
    Del {
        /// Key of the value
        key: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show whether a node is ready, and if not, why
    Health(AdminArgs),
    /// Recover a cluster that has permanently lost its majority
    #[command(subcommand)]
    Majority(MajorityCommand),
    /// Move all keys off a node, which stays a member
    Cordon {
        #[command(flatten)]
        target: Target,
        /// Do it even if no other member can take the keys, so that all calls fail
        #[arg(long, env = "SWIMRING_FORCE", value_parser = switch)]
        force: bool,
        /// Keep the cordon across restarts, in the node's state directory, until `uncordon`
        #[arg(long)]
        keep: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Make a cordoned node take keys again
    Uncordon {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Change a node's share of the keys, until it restarts
    ///
    /// It says what moves, and warns if that does not fit. `swimring ring --weight NAME:WEIGHT` only previews the change.
    #[command(allow_missing_positional = true)]
    Weigh {
        #[command(flatten)]
        target: Target,
        /// New weight relative to the other nodes, from 0 (no keys) to 1024
        #[arg(value_parser = whole::<u16>(0..=1_024))]
        weight: u16,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Set or remove tags of a node, until it restarts
    #[command(alias = "tags")]
    Tag(orders::TagArgs),
    /// Show a node's storage; back up, restore or recover values
    ///
    /// Without a command, it shows how many values the node keeps, how much memory they take, and which of them are
    /// still moving or lack replicas.
    #[command(args_conflicts_with_subcommands = true)]
    Data {
        #[command(subcommand)]
        command: Option<DataCommand>,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// List a node's keys in the key-value store, or the keys of a map
    ///
    /// The keys are percent-encoded. To list Redis keys, use `redis-cli --scan`.
    Keys {
        /// List the keys of this map, in the whole cluster; by default, those of the key-value store that this node owns
        #[arg(long, value_name = "NAME")]
        map: Option<String>,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// List, retry or discard permanently failed effects and messages
    Effects(effects::EffectsArgs),
    /// Change what a running node logs, until it restarts
    #[command(allow_missing_positional = true)]
    Log {
        #[command(flatten)]
        target: Target,
        /// Level or filter, as for `swimring node --log`
        level: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Print the diagnostics for a bug report
    ///
    /// They contain members, events and metrics, but no keys, values or secrets.
    Bundle(AdminArgs),
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print the manual page of this program, or of one command
    Man {
        /// The command
        command: Option<String>,
    },
    /// Make a node leave the cluster gracefully, and exit
    Leave {
        #[command(flatten)]
        target: Target,
        /// Wait until the node has left
        #[arg(long, env = "SWIMRING_WAIT", value_parser = switch)]
        wait: bool,
        #[command(flatten)]
        options: DiscardingArgs,
    },
}

/// The options of commands that ask a running node.
#[derive(Args)]
struct AdminArgs {
    /// Admin endpoint of the node: the path of its Unix socket, 127.0.0.1:PORT, or the name of a development node; by
    /// default, a node of this project's development cluster, or the only node on this machine
    #[arg(long, env = "SWIMRING_ADMIN", value_parser = admin_address)]
    admin: Option<AdminAddress>,
    /// File with the token of the admin endpoint; needed for 127.0.0.1:PORT only
    #[arg(long, env = "SWIMRING_ADMIN_TOKEN", value_parser = value_parsers::path())]
    admin_token: Option<PathBuf>,
    /// Print one JSON object to standard output
    #[arg(long, env = "SWIMRING_JSON", value_parser = switch)]
    json: bool,
}

#[derive(Subcommand)]
enum Config {
    /// Check whether a node would start on this machine with a configuration file and the variables that are set
    Check {
        /// The file
        file: PathBuf,
    },
    /// Show the options of a node, with the source of each
    Show {
        /// Configuration file
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
}

/// All commands and options, with their help.
fn definition() -> clap::Command {
    help::arrange(Cli::command())
}

pub(crate) fn main() -> ExitCode {
    let (cli, unused) = match environment::parse::<Cli>(definition()) {
        Ok(asked) => asked,
        Err(problem) => return print_usage_error(&problem),
    };
    // A node writes these warnings to its log, and `run` has given them before it starts a parent.
    if !matches!(cli.command, Command::Node(_) | Command::RunParent) {
        for unused in &unused {
            errln!("swimring: {unused}");
        }
    }
    exit(run(cli.command, &unused))
}

fn run(command: Command, unused: &[UnusedVariable]) -> Result<ExitCode, Failure> {
    let code = match command {
        // These succeed even if their output cannot be written.
        Command::Node(flags) => return node::run(flags, unused),
        Command::Dev(args) => return dev::run(args),
        Command::Config(Config::Check { file }) => return config::check_file(&file),

        Command::Certs(command) => certs::run(&command).map(|()| ExitCode::SUCCESS).map_err(Failure::with(REFUSED)),
        Command::Config(Config::Show { config }) => config::show(config.as_deref()),
        Command::Init(args) => node::init(args),
        Command::Run(args) => run::run(args),
        Command::RunParent => run::parent(),
        Command::Jobs(args) => jobs::run(&args),
        Command::Demo(args) => demo::run(&args),
        Command::Completions { shell } => Ok(completions(shell)),
        Command::Man { command } => manual(command.as_deref()),

        Command::Status { watch, options } => cluster::run(&options, &Inquiry::Status { watch }),
        Command::Check { wait, options } => cluster::run(&options, &Inquiry::Check { wait }),
        Command::Views(options) => cluster::run(&options, &Inquiry::Views),
        Command::Top { keys, options } => cluster::run(&options, &Inquiry::Top { keys }),
        Command::Events { follow, options } => cluster::run(&options, &Inquiry::Events { follow }),
        Command::Explain { key, options } => cluster::run(&options, &Inquiry::Explain(key)),
        Command::Bundle(options) => cluster::run(&options, &Inquiry::Bundle),
        Command::Ring { changes, options } if !changes.is_empty() => cluster::run(&options, &Inquiry::Preview(changes)),

        Command::Ring { options, .. } => admin::run(&options, &Request::Ring),
        Command::Members(args) => members::run(args),
        Command::Lookup { key, options } => admin::run(&options, &Request::Lookup(key)),
        Command::Put { key, value, ttl, options } => admin::run(&options, &Request::Put { key, value, ttl_s: ttl }),
        Command::Get { key, map: Some(map), encoded, options } => maps::get(&options, &map, &key, encoded),
        Command::Get { key, options, .. } => admin::run(&options, &Request::Get(key)),
        Command::Del { key, options } => admin::run(&options, &Request::Del(key)),
        Command::Keys { map: Some(map), options } => maps::keys(&options, &map),
        Command::Keys { options, .. } => admin::run(&options, &Request::Keys),
        Command::Published(args) => published::run(&args),
        Command::Effects(args) => effects::run(&args),
        Command::Health(options) => admin::run(&options, &Request::Health),
        Command::Majority(MajorityCommand::Reset(options)) => options.reset_majority(),

        Command::Cordon { target, force, keep, options } => {
            orders::run(&options, &target, &Order::Cordon { force, keep })
        }
        Command::Uncordon { target, options } => orders::run(&options, &target, &Order::Uncordon),
        Command::Weigh { target, weight, options } => orders::weigh(&options, &target, weight),
        Command::Log { target, level, options } => orders::run(&options, &target, &Order::Log { level }),
        Command::Tag(args) => orders::tag(args),
        Command::Leave { target, wait, options } => options.leave(&target, wait),

        Command::Data { command: None, options } => admin::run(&options, &Request::Data),
        Command::Data { command: Some(DataCommand::Resume(options)), .. } => options.resume(),
        Command::Data { command: Some(DataCommand::GiveUp(options)), .. } => options.give_up(),
        Command::Data { command: Some(DataCommand::Transfer(command)), .. } => transfer::run(&command),
    };
    check_output(code?)
}

#[derive(Subcommand)]
enum DataCommand {
    #[command(flatten)]
    Transfer(transfer::Transfer),
    /// Stop waiting for missing nodes after a restart of the whole cluster
    ///
    /// Values that only the missing nodes have are unavailable until those nodes start. Under --majority, they are
    /// discarded.
    Resume(DiscardingArgs),
    /// Accept the loss of the values that only dead members have
    ///
    /// This applies to the whole cluster. Values that clients have since written under the same keys replace the lost
    /// ones. Under --majority, these keys are then absent or have older values, and members that return set their files
    /// aside.
    GiveUp(DiscardingArgs),
}

#[derive(Subcommand)]
enum MajorityCommand {
    /// Make the surviving members serve, although they are a minority
    ///
    /// Use it only if the other members are permanently lost. If they still run, the result is a split brain.
    /// docs/recovery.md has the steps.
    Reset(DiscardingArgs),
}

fn completions(shell: Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut definition(), "swimring", &mut script);
    record_output_error(io::stdout().write_all(&script));
    ExitCode::SUCCESS
}

/// Prints a manual page.
fn manual(command: Option<&str>) -> Result<ExitCode, Failure> {
    let mut all = definition();
    all.build();
    let page = match command {
        None => all,
        Some(name) => {
            let unknown = || Failure(WRONG_USAGE, format!("there is no command {name:?}"));
            all.find_subcommand(name).cloned().ok_or_else(unknown)?
        }
    };
    record_output_error(clap_mangen::Man::new(page).render(&mut io::stdout()));
    Ok(ExitCode::SUCCESS)
}
