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
mod client;
mod cluster;
mod config;
mod demo;
mod environment;
mod local_node;
mod node;
mod secrets;
mod transfer;
mod values;

use std::fmt::Display;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use swimring::Name;
use swimring::certs::{self, CertsError};
use swimring::server::admin::AdminAddress;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::cluster::Inquiry;
use self::values::{seconds, whole};

/// The command worked, but found a problem: a check failed, or a key has no owner.
const PROBLEM_FOUND: u8 = 1;
/// Wrong usage.
const WRONG_USAGE: u8 = 2;
/// The node is unreachable, or refused the request.
const REFUSED: u8 = 3;
/// Internal error.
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

/// Whether nobody reads standard output any more.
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
    OUTPUT_ERROR.get().map_or(Ok(code), |problem| Err(Failure(INTERNAL_ERROR, format!("standard output: {problem}"))))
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

/// Runs `write`, which may block because nobody reads the output, and waits for it for at most [`OUTPUT_TIMEOUT`].
fn write_with_timeout(write: impl FnOnce() + Send + 'static) {
    let (running, ended) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        write();
        drop(running);
    });
    _ = ended.recv_timeout(OUTPUT_TIMEOUT);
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
    /// Create and inspect certificates for a cluster and its nodes
    #[command(subcommand)]
    Certs(Certs),
    /// Run a node with the built-in key-value service
    Node(Box<node::NodeArgs>),
    /// Check a configuration file, or show where each option of a node gets its value
    #[command(subcommand)]
    Config(Config),
    /// Run a test cluster on this machine: load it, kill a node, and report what callers saw
    Demo(demo::DemoArgs),
    /// Show the state of the whole cluster on one screen; the first line says whether all is well
    Status {
        /// Show it again every two seconds
        #[arg(long, env = "SWIMRING_WATCH", value_parser = clap::builder::FalseyValueParser::new())]
        watch: bool,
        #[command(flatten)]
        at: At,
    },
    /// Tell whether the next member may be restarted, for deploy scripts
    Check {
        /// Ask again for so many seconds, until it may be
        #[arg(long, env = "SWIMRING_WAIT_SECONDS", value_name = "SECONDS", default_value_t = 0, value_parser = seconds(0..=u64::MAX))]
        wait: u64,
        #[command(flatten)]
        at: At,
    },
    /// Show which members disagree about the cluster, and about what
    Views(At),
    /// Show calls, latency and values of all members, again every two seconds
    Top(At),
    /// Show what has happened in the cluster in the last day
    Events {
        /// Also show what happens from now on
        #[arg(long, env = "SWIMRING_FOLLOW", value_parser = clap::builder::FalseyValueParser::new())]
        follow: bool,
        #[command(flatten)]
        at: At,
    },
    /// Show who owns a key, who has copies of its value, and whether all members agree
    Explain {
        /// Key to explain
        key: String,
        #[command(flatten)]
        at: At,
    },
    /// List the members that a node knows
    Members(At),
    /// Show how many arcs of the ring each node owns, or what would change with other members
    Ring {
        /// Show the shares without this member; can be repeated, or hold several, separated by commas
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        without: Vec<String>,
        /// Show the shares with a new member, as NAME or NAME:WEIGHT; can be repeated, or hold several, separated by commas
        #[arg(long, value_name = "NAME:WEIGHT", value_delimiter = ',')]
        add: Vec<String>,
        #[command(flatten)]
        at: At,
    },
    /// Show which node owns a key
    Lookup {
        /// Key to look up
        key: String,
        #[command(flatten)]
        at: At,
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
        at: At,
    },
    /// Print a value
    Get {
        /// Key of the value
        key: String,
        #[command(flatten)]
        at: At,
    },
    /// Delete a value
    Del {
        /// Key of the value
        key: String,
        #[command(flatten)]
        at: At,
    },
    /// Show whether a node is ready, and what is missing if it is not
    Health(At),
    /// Repair a cluster that runs with --majority
    #[command(subcommand)]
    Majority(MajorityCommand),
    /// Make a node give up its keys, but stay a member
    Cordon {
        /// Do it even if no other member can take the keys, so that all calls fail
        #[arg(long, env = "SWIMRING_FORCE", value_parser = clap::builder::FalseyValueParser::new())]
        force: bool,
        #[command(flatten)]
        at: At,
    },
    /// Make a cordoned node take keys again
    Uncordon(At),
    /// Change a node's share of the keys relative to other nodes, from 0 (none) to 1024, until it restarts
    Weigh {
        /// New weight
        #[arg(value_parser = whole::<u16>(0..=1_024))]
        weight: u16,
        #[command(flatten)]
        at: At,
    },
    /// Show how many values a node keeps, how much memory they take, and what still moves or lacks copies; or export or import all
    /// values
    #[command(args_conflicts_with_subcommands = true)]
    Data {
        #[command(subcommand)]
        command: Option<DataCommand>,
        #[command(flatten)]
        at: At,
    },
    /// List the keys whose values a node owns, percent-encoded
    Keys(At),
    /// Change what a running node logs, until it restarts
    Log {
        /// Level or filter, as for `swimring node --log`
        level: String,
        #[command(flatten)]
        at: At,
    },
    /// Print everything that a bug report needs: members, events, metrics; no keys, values or secrets
    Bundle(At),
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
    /// Make a node leave the cluster and end
    Leave {
        /// Wait until the node has left
        #[arg(long, env = "SWIMRING_WAIT", value_parser = clap::builder::FalseyValueParser::new())]
        wait: bool,
        #[command(flatten)]
        at: At,
    },
}

/// The options of commands that ask a running node.
#[derive(Args)]
struct At {
    /// Admin endpoint of the node: the path of its Unix socket, or 127.0.0.1:PORT; by default, that of the only node on this
    /// machine
    #[arg(long, env = "SWIMRING_ADMIN")]
    admin: Option<AdminAddress>,
    /// File with the token of the admin endpoint; needed for 127.0.0.1:PORT only
    #[arg(long, env = "SWIMRING_ADMIN_TOKEN")]
    admin_token: Option<PathBuf>,
    /// Print one JSON object to standard output
    #[arg(long, env = "SWIMRING_JSON", value_parser = clap::builder::FalseyValueParser::new())]
    json: bool,
}

#[derive(Subcommand)]
enum Config {
    /// Check a configuration file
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

#[derive(Subcommand)]
enum Certs {
    /// Create the certificate authority and the secret of a new cluster
    Ca {
        /// Name of the cluster
        #[arg(long, env = "SWIMRING_CLUSTER")]
        cluster: Name,
        /// Directory to create
        #[arg(long, env = "SWIMRING_OUT")]
        out: PathBuf,
    },
    /// Create the identity directory of a node
    Issue {
        /// Directory of the certificate authority
        #[arg(long, env = "SWIMRING_CA")]
        ca: PathBuf,
        /// Name of the node
        #[arg(long, env = "SWIMRING_NAME")]
        name: Name,
        /// Directory to create
        #[arg(long, env = "SWIMRING_OUT")]
        out: PathBuf,
        /// Additional DNS name or IP address for the certificate; can be repeated
        #[arg(long = "host", env = "SWIMRING_HOST", value_delimiter = ',', value_parser = host)]
        hosts: Vec<String>,
        /// Validity of the certificate in days, from 1 to 36500
        #[arg(long, env = "SWIMRING_DAYS", default_value_t = 365, allow_negative_numbers = true, value_parser = days)]
        days: i64,
    },
    /// Renew the certificate of a node; a running node uses the new one within a minute
    Renew {
        /// Directory of the certificate authority
        #[arg(long, env = "SWIMRING_CA")]
        ca: PathBuf,
        /// Identity directory of the node
        #[arg(long, env = "SWIMRING_IDENTITY")]
        identity: PathBuf,
        /// Validity of the certificate in days, from 1 to 36500
        #[arg(long, env = "SWIMRING_DAYS", default_value_t = 365, allow_negative_numbers = true, value_parser = days)]
        days: i64,
    },
    /// Show what the certificates in a file are for
    Show {
        /// PEM file with one or more certificates
        file: PathBuf,
    },
}

/// The longest validity of a certificate, in days.
const DAYS_MAX: i64 = 36_500;

/// A negative number creates an expired certificate, for tests. 0 is refused, because some users expect it to mean
/// "no expiry".
fn days(text: &str) -> Result<i64, String> {
    match text.trim().parse() {
        Ok(0) => Err("a certificate for 0 days expires at once".into()),
        Ok(days) if (-DAYS_MAX..=DAYS_MAX).contains(&days) => Ok(days),
        _ => Err(format!("a certificate is valid for 1 to {DAYS_MAX} days")),
    }
}

/// Accepts an empty value, because an environment variable may be empty. `certs_command` drops it.
fn host(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_name = text.chars().all(|character| character.is_ascii_alphanumeric() || "-._*".contains(character));
    if is_name || text.parse::<IpAddr>().is_ok() {
        Ok(text.into())
    } else {
        Err("a host is a DNS name or an IP address, without a port".into())
    }
}

pub(crate) fn main() -> ExitCode {
    let (cli, unused) = match environment::parse::<Cli>() {
        Ok(asked) => asked,
        Err(problem) => return print_usage_error(&problem),
    };
    // A node writes these warnings to its log.
    if !matches!(cli.command, Command::Node(_)) {
        for unused in &unused {
            errln!("swimring: {unused}");
        }
    }
    let (at, request) = match cli.command {
        Command::Certs(certs) => {
            let done = certs_command(&certs).map(|()| ExitCode::SUCCESS);
            return exit(done.map_err(Failure::with(REFUSED)).and_then(check_output));
        }
        Command::Node(args) => return exit(node::run(*args, &unused)),
        Command::Demo(args) => return exit(demo::run(&args).and_then(check_output)),
        Command::Config(Config::Check { file }) => return exit(config::check_file(Cli::command(), &file)),
        Command::Config(Config::Show { config }) => {
            return exit(config::show(Cli::command(), config.as_deref()).and_then(check_output));
        }
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "swimring", &mut script);
            record_output_error(io::stdout().write_all(&script));
            return exit(check_output(ExitCode::SUCCESS));
        }
        Command::Man { command } => return exit(manual(command.as_deref()).and_then(check_output)),
        Command::Status { watch, at } => return inquire(&at, &Inquiry::Status { watch }),
        Command::Check { wait, at } => return inquire(&at, &Inquiry::Check { wait }),
        Command::Views(at) => return inquire(&at, &Inquiry::Views),
        Command::Top(at) => return inquire(&at, &Inquiry::Top),
        Command::Events { follow, at } => return inquire(&at, &Inquiry::Events { follow }),
        Command::Explain { key, at } => return inquire(&at, &Inquiry::Explain(key)),
        Command::Bundle(at) => return inquire(&at, &Inquiry::Bundle),
        Command::Ring { without, add, at } if !without.is_empty() || !add.is_empty() => {
            return inquire(&at, &Inquiry::Plan { without, add });
        }
        Command::Members(at) => (at, admin::Request::Members),
        Command::Ring { at, .. } => (at, admin::Request::Ring),
        Command::Lookup { key, at } => (at, admin::Request::Lookup(key)),
        Command::Put { key, value, ttl, at } => (at, admin::Request::Put(key, value, ttl)),
        Command::Get { key, at } => (at, admin::Request::Get(key)),
        Command::Del { key, at } => (at, admin::Request::Del(key)),
        Command::Health(at) => (at, admin::Request::Health),
        Command::Cordon { force, at } => (at, admin::Request::Cordon { force }),
        Command::Uncordon(at) => (at, admin::Request::Uncordon),
        Command::Weigh { weight, at } => (at, admin::Request::Weigh(weight)),
        Command::Log { level, at } => (at, admin::Request::Log(level)),
        Command::Data { command: Some(DataCommand::Resume(at)), .. } => (at, admin::Request::Resume),
        Command::Data { command: Some(DataCommand::GiveUp(at)), .. } => (at, admin::Request::GiveUp),
        Command::Data { command: Some(DataCommand::Transfer(asked)), .. } => {
            return exit(transfer::run(&asked).and_then(check_output));
        }
        Command::Data { at, .. } => (at, admin::Request::Data),
        Command::Majority(MajorityCommand::Reset(at)) => (at, admin::Request::ResetMajority),
        Command::Keys(at) => (at, admin::Request::Keys),
        Command::Leave { wait, at } => (at, admin::Request::Leave { wait }),
    };
    exit(admin::run(&at, &request).and_then(check_output))
}

#[derive(Subcommand)]
enum DataCommand {
    #[command(flatten)]
    Transfer(transfer::Transfer),
    /// Let a cluster that starts from saved values go on without the nodes that it waits for; values that only they have are missing
    /// until they start
    Resume(At),
    /// Take the values that only dead members have for lost, at all nodes; what was written under their keys meanwhile then replaces them
    GiveUp(At),
}

#[derive(Subcommand)]
enum MajorityCommand {
    /// Let a node, and the members that it reaches, go on although they are no majority; only if the others are gone for good
    Reset(At),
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

fn inquire(at: &At, inquiry: &Inquiry) -> ExitCode {
    exit(cluster::run(at, inquiry).and_then(check_output))
}

fn certs_command(command: &Certs) -> Result<(), CertsError> {
    match command {
        Certs::Ca { cluster, out } => {
            certs::make_authority(cluster, out)?;
            errln!(
                "created the authority of cluster {cluster} in {}: keep ca.key and cluster.key secret",
                out.display()
            );
        }
        Certs::Issue { ca, name, out, hosts, days } => {
            let hosts: Vec<String> = hosts.iter().filter(|host| !host.is_empty()).cloned().collect();
            certs::issue(ca, name, &hosts, *days, out)?;
            let validity = certs::validity_of(&out.join("node.pem"))?;
            errln!("created the identity of node {name} in {}, {validity}", out.display());
        }
        Certs::Renew { ca, identity, days } => {
            certs::renew(ca, *days, identity)?;
            let validity = certs::validity_of(&identity.join("node.pem"))?;
            errln!("renewed the certificate in {}: {validity}", identity.display());
        }
        Certs::Show { file } => outln!("{}", certs::describe(file)?),
    }
    Ok(())
}
