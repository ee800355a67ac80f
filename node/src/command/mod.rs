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
mod jobs;
mod leaving;
mod local_node;
mod maps;
mod node;
mod run;
mod screen;
mod transfer;
mod value_parsers;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use swimring::server::admin::AdminAddress;
use swimring_runtime::options::numbers::{seconds, whole};
use swimring_runtime::options::secrets;
use swimring_runtime::options::variables::UnusedVariable;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::admin::Request;
use self::certs::Certs;
use self::cluster::Inquiry;
use self::discarding::DiscardingArgs;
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
fn client_runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::with(INTERNAL_ERROR))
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
    /// Run a cluster for development on this machine, until Ctrl-C; it needs no setup, and takes the options of `node`
    #[command(mut_args(dev::adapt_help))]
    Dev(dev::DevArgs),
    /// Create and inspect certificates for a cluster and its nodes
    #[command(subcommand)]
    Certs(Certs),
    /// Run a node with the built-in key-value service
    Node(node::NodeFlags),
    /// Run a command on one machine of the cluster: one process for each shard, or on a schedule
    Run(run::RunArgs),
    /// List the last and next runs of all jobs; start one now, or forget one
    Jobs(jobs::JobsArgs),
    /// Be the parent of all processes of one run; `run` starts this
    #[command(hide = true)]
    RunParent,
    /// Check a configuration file, or show where each option of a node gets its value
    #[command(subcommand)]
    Config(Config),
    /// Run a test cluster on this machine: load it, kill a node, and report what callers saw
    Demo(demo::DemoArgs),
    /// Show the state of the whole cluster on one screen; the first line says whether it is healthy
    Status {
        /// Show it again every two seconds
        #[arg(long, env = "SWIMRING_WATCH", value_parser = switch)]
        watch: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Tell whether the next member may be restarted, for deploy scripts
    Check {
        /// Keep asking for up to this many seconds, until a restart is safe
        #[arg(long, env = "SWIMRING_WAIT_SECONDS", value_name = "SECONDS", default_value_t = 0, value_parser = seconds(0..=u64::MAX))]
        wait: u64,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show which members disagree about the cluster, and about what
    Views(AdminArgs),
    /// Show calls, latency, load and values of all members, again every two seconds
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
    /// Show who owns a key, who has copies of its value, and whether all members agree
    Explain {
        /// Key to explain
        key: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// List the members that a node knows
    Members(AdminArgs),
    /// Show how many arcs of the ring each node owns, or what would change with other members
    Ring {
        /// Show the shares without this member; can be repeated, or hold several, separated by commas
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        without: Vec<String>,
        /// Show the shares with a new member, as NAME or NAME:WEIGHT; can be repeated, or hold several, separated by commas
        #[arg(long, value_name = "NAME:WEIGHT", value_delimiter = ',')]
        add: Vec<String>,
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
    /// Store a value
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
    /// Print a value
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
    /// Delete a value
    Del {
        /// Key of the value
        key: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show whether a node is ready, and what is missing if it is not
    Health(AdminArgs),
    /// Repair a cluster that runs with --majority
    #[command(subcommand)]
    Majority(MajorityCommand),
    /// Make a node give up its keys, but stay a member
    Cordon {
        /// Do it even if no other member can take the keys, so that all calls fail
        #[arg(long, env = "SWIMRING_FORCE", value_parser = switch)]
        force: bool,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Make a cordoned node take keys again
    Uncordon(AdminArgs),
    /// Change a node's share of the keys relative to other nodes, from 0 (none) to 1024, until it restarts
    Weigh {
        /// New weight
        #[arg(value_parser = whole::<u16>(0..=1_024))]
        weight: u16,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Show how many values a node keeps, how much memory they take, and what still moves or lacks copies; or export or import all
    /// values
    #[command(args_conflicts_with_subcommands = true)]
    Data {
        #[command(subcommand)]
        command: Option<DataCommand>,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// List the keys whose values a node owns, or all keys of a map, percent-encoded
    Keys {
        /// List the keys of this map, in the whole cluster; by default, those of the key-value store that this node owns
        #[arg(long, value_name = "NAME")]
        map: Option<String>,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// List the effects and messages that have failed for good, in the whole cluster; retry or discard them
    Effects(effects::EffectsArgs),
    /// Change what a running node logs, until it restarts
    Log {
        /// Level or filter, as for `swimring node --log`
        level: String,
        #[command(flatten)]
        options: AdminArgs,
    },
    /// Print everything that a bug report needs: members, events, metrics; no keys, values or secrets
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

pub(crate) fn main() -> ExitCode {
    let (cli, unused) = match environment::parse::<Cli>() {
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
        Command::Ring { without, add, options } if !without.is_empty() || !add.is_empty() => {
            cluster::run(&options, &Inquiry::Plan { without, add })
        }

        Command::Ring { options, .. } => admin::run(&options, &Request::Ring),
        Command::Members(options) => admin::run(&options, &Request::Members),
        Command::Lookup { key, options } => admin::run(&options, &Request::Lookup(key)),
        Command::Put { key, value, ttl, options } => admin::run(&options, &Request::Put { key, value, ttl_s: ttl }),
        Command::Get { key, map: Some(map), encoded, options } => maps::get(&options, &map, &key, encoded),
        Command::Get { key, options, .. } => admin::run(&options, &Request::Get(key)),
        Command::Del { key, options } => admin::run(&options, &Request::Del(key)),
        Command::Keys { map: Some(map), options } => maps::keys(&options, &map),
        Command::Keys { options, .. } => admin::run(&options, &Request::Keys),
        Command::Effects(args) => effects::run(&args),
        Command::Health(options) => admin::run(&options, &Request::Health),
        Command::Cordon { force, options } => admin::run(&options, &Request::Cordon { force }),
        Command::Uncordon(options) => admin::run(&options, &Request::Uncordon),
        Command::Weigh { weight, options } => admin::run(&options, &Request::Weigh(weight)),
        Command::Log { level, options } => admin::run(&options, &Request::Log(level)),
        Command::Majority(MajorityCommand::Reset(options)) => options.reset_majority(),
        Command::Leave { wait, options } => options.leave(wait),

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
    /// Let a cluster that starts from saved values continue without the nodes that it waits for; values that only they have are missing
    /// until they start, or discarded under --majority
    Resume(DiscardingArgs),
    /// Declare the values lost that only dead members have, at all nodes; values that were written under their keys meanwhile replace them
    ///
    /// Under --majority these keys are then absent or have older values. Members that return set their files aside.
    GiveUp(DiscardingArgs),
}

#[derive(Subcommand)]
enum MajorityCommand {
    /// Let a node, and the members that it reaches, serve although they are a minority; only if the other members are gone for good
    Reset(DiscardingArgs),
}

fn completions(shell: Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "swimring", &mut script);
    record_output_error(io::stdout().write_all(&script));
    ExitCode::SUCCESS
}

/// Prints a manual page.
fn manual(command: Option<&str>) -> Result<ExitCode, Failure> {
    let mut all = Cli::command();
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
