//! The options of `swimring node`, and how their values are checked.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use swimring::server::admin::AdminAddress;
use swimring::{Eviction, Name};
use swimring_runtime::options::numbers::{seconds, size, whole};
use swimring_runtime::options::parsers::{self, address, switch, tag};
use swimring_runtime::options::seed_file;
use swimring_values::store::options;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

use super::addresses::default_listen;
use super::credentials::Credentials;
use super::front::FrontArgs;

#[derive(Args)]
pub(in crate::command) struct NodeArgs {
    /// TOML file with options as fields, such as `seed = ["a:7946", "b:7946"]`. Options and variables override it
    #[arg(long, env = "SWIMRING_CONFIG", value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Name of the node. With a token, by default the host name. With --identity, the name that the certificate must be for
    #[arg(long, env = "SWIMRING_NAME")]
    pub(super) name: Option<Name>,
    #[command(flatten)]
    pub(super) credentials: Credentials,
    /// UDP address to listen on for gossip
    #[arg(long, env = "SWIMRING_LISTEN", default_value = default_listen(), value_name = "IP:PORT", value_parser = address)]
    pub(super) listen: SocketAddr,
    /// The default of --listen in the container image. Only the variable changes that default.
    #[arg(long, hide = true, env = "SWIMRING_DEFAULT_LISTEN", value_parser = address)]
    pub(super) default_listen: Option<SocketAddr>,
    /// UDP address to listen on for calls; by default, the gossip address with the next port
    #[arg(long, env = "SWIMRING_LISTEN_CALLS", value_name = "IP:PORT", value_parser = address)]
    pub(super) listen_calls: Option<SocketAddr>,
    /// Address at which other nodes reach this node: HOST, or HOST:PORT if a container or router maps the port. A
    /// host name is resolved again every 10 s. By default, the --listen address, or for 0.0.0.0 and [::] the address on
    /// the route to the seeds
    #[arg(long, env = "SWIMRING_ADVERTISE", value_name = "HOST")]
    pub(super) advertise: Option<String>,
    /// Port at which other nodes reach this node for calls, with --advertise HOST:PORT; by default, the port after
    /// that one
    #[arg(long, env = "SWIMRING_ADVERTISE_CALLS", value_name = "PORT", value_parser = whole::<u16>(0..=u16::MAX))]
    pub(super) advertise_calls: Option<u16>,
    /// Gossip address of a cluster member to join through; can be repeated, or hold several, separated by commas or
    /// spaces. Give all nodes the same few seeds, themselves included. Without seeds, the node looks for the members
    /// that it remembers, and begins a cluster of its own if it finds none
    #[arg(long = "seed", env = "SWIMRING_SEED", value_name = "HOST:PORT", value_parser = seeds)]
    seeds: Vec<Seeds>,
    /// File with further seeds, one in each line; read again every 10 s
    #[arg(long, env = "SWIMRING_SEED_FILE", value_name = "FILE", value_parser = seed_file::path)]
    pub(super) seed_file: Option<PathBuf>,
    /// Number of members that the cluster should have; `swimring health` reports when the node sees fewer. With --save and no
    /// saved values, the node waits for this many
    #[arg(long, env = "SWIMRING_EXPECT", default_value_t = 1, value_parser = whole::<usize>(0..=usize::MAX))]
    pub(super) expect: usize,
    /// Serve only while this node reaches a majority of the members. That stops the minority of a partition, but does not make values
    /// linearizable. Set it at all nodes. A new cluster begins once more than half of --expect are there
    #[arg(long, env = "SWIMRING_MAJORITY", value_parser = switch)]
    pub(super) majority: bool,
    /// Address to serve the key-value service on, over plain HTTP and without authentication; by default, none
    #[arg(long, env = "SWIMRING_HTTP", value_name = "IP:PORT", value_parser = address)]
    pub(super) http: Option<SocketAddr>,
    /// Address to serve Redis clients on, without TLS; by default, none
    #[arg(long, env = "SWIMRING_REDIS", value_name = "IP:PORT", value_parser = address)]
    pub(super) redis: Option<SocketAddr>,
    /// Address to serve Redis clients on, with TLS (rediss://); needs --tls-cert and --tls-key; by default, none
    #[arg(long, env = "SWIMRING_REDIS_TLS", value_name = "IP:PORT", value_parser = address)]
    pub(super) redis_tls: Option<SocketAddr>,
    /// PEM file with the certificate chain for --redis-tls and --front-tls; read again when it changes
    // Here and below, PEM text in place of the path must count as a value: clap would print it as an unknown option.
    #[arg(long, env = "SWIMRING_TLS_CERT", value_name = "FILE", allow_hyphen_values = true)]
    pub(super) tls_cert: Option<PathBuf>,
    /// PEM file with the private key of --tls-cert, which may be the same file; read again when it changes
    #[arg(long, env = "SWIMRING_TLS_KEY", value_name = "FILE", allow_hyphen_values = true)]
    pub(super) tls_key: Option<PathBuf>,
    /// Password for Redis clients; required unless --redis and --redis-tls are loopback addresses. Better set
    /// SWIMRING_REDIS_PASSWORD: other users can see the options of a process
    #[arg(long, env = "SWIMRING_REDIS_PASSWORD", hide_env_values = true, value_name = "PASSWORD", value_parser = password)]
    pub(super) redis_password: Option<String>,
    /// Most entries of the key-value store on this node; by default, 1000000, or fewer to fit into the memory limit of its cgroup
    #[arg(long, env = "SWIMRING_MAX_ENTRIES", value_name = "N", value_parser = whole::<usize>(0..=usize::MAX))]
    pub(super) max_entries: Option<usize>,
    /// Most bytes of keys and values on this node, such as 512MiB or 4GiB; the process takes more. By default, 1GiB, or less
    /// to fit into the memory limit of its cgroup
    #[arg(long, env = "SWIMRING_MAX_MEMORY", value_name = "SIZE", value_parser = size)]
    pub(super) max_memory: Option<usize>,
    /// What a full node does with a new value, as in Redis: refuse it (`noeviction`, for sessions), or evict other values (for caches)
    #[arg(long, env = "SWIMRING_EVICTION", default_value = "noeviction", value_name = "POLICY", ignore_case = true, value_parser = eviction())]
    pub(super) eviction: Eviction,
    /// Directory to save the values in, so that they survive a stop of all nodes; by default, they are in memory only
    #[arg(long, env = "SWIMRING_SAVE", value_name = "DIR")]
    pub(super) save: Option<PathBuf>,
    /// How many other nodes keep a copy of each value, from 0 to 2; the answer to a write waits for them
    #[arg(long, env = "SWIMRING_COPIES", default_value_t = 1, value_name = "N", value_parser = whole::<u8>(0..=2))]
    pub(super) copies: u8,
    /// Address to serve `/metrics` for Prometheus, `/livez` and `/readyz` on, over plain HTTP and without
    /// authentication; by default, none
    #[arg(long, env = "SWIMRING_METRICS", value_name = "IP:PORT", value_parser = address)]
    pub(super) metrics: Option<SocketAddr>,
    /// Seconds to keep serving after the node was told to end, while `/readyz` already answers 503; set it to the
    /// time that your load balancer needs to stop sending requests
    #[arg(long, env = "SWIMRING_LINGER", default_value_t = 0, value_parser = seconds(0..=3_600))]
    pub(super) linger: u64,
    /// Admin endpoint: the path of a Unix socket to create, or 127.0.0.1:PORT; by default, a socket in
    /// $XDG_RUNTIME_DIR or the state directory
    #[arg(long, env = "SWIMRING_ADMIN")]
    pub(super) admin: Option<AdminAddress>,
    /// State directory; by default, `state` in the identity directory, or with a token a directory in ~/.local/state/swimring
    #[arg(long, env = "SWIMRING_STATE")]
    pub(super) state: Option<PathBuf>,
    /// Tag that other members see, as KEY=VALUE; can be repeated. SWIMRING_TAG takes several, separated by commas
    #[arg(long = "tag", value_parser = tag)]
    pub(super) tags: Vec<(String, String)>,
    /// The tags from the environment. Only there do commas separate them: on the command line, a value may contain
    /// commas.
    #[arg(long, hide = true, env = "SWIMRING_TAG", value_parser = tag, value_delimiter = ',')]
    pub(super) environment_tags: Vec<(String, String)>,
    /// Share of the keys relative to other nodes, from 0 (none) to 1024
    #[arg(long, env = "SWIMRING_WEIGHT", default_value_t = 1, value_parser = whole::<u16>(0..=1_024))]
    pub(super) weight: u16,
    /// Failure domain, such as a data centre; the first owners of a key are in different zones as far as possible
    #[arg(long, env = "SWIMRING_ZONE")]
    pub(super) zone: Option<String>,
    /// Timing of failure detection: `lan` for one data centre, `wan` for several regions, `local` for one machine
    #[arg(long, env = "SWIMRING_PRESET", value_enum, ignore_case = true, default_value_t = PresetArg::Lan)]
    pub(super) preset: PresetArg,
    /// Log level (off, error, warn, info, debug or trace) or a filter such as `info,swimring=debug`
    #[arg(long, env = "SWIMRING_LOG", default_value = "info", value_parser = log)]
    pub(super) log: Targets,
    /// Log format; with `json`, the first line on standard output is JSON as well
    #[arg(long, env = "SWIMRING_LOG_FORMAT", value_enum, ignore_case = true, default_value_t = LogFormat::Text)]
    pub(super) log_format: LogFormat,
    /// End when standard input closes
    #[arg(long, hide = true)]
    pub(super) until_stdin_closes: bool,
    #[command(flatten)]
    pub(super) front: FrontArgs,
}

#[derive(Copy, Clone, ValueEnum)]
pub(super) enum PresetArg {
    Lan,
    Wan,
    Local,
}

#[derive(Copy, Clone, PartialEq, Eq, ValueEnum)]
pub(super) enum LogFormat {
    Text,
    Json,
}

fn eviction() -> impl TypedValueParser<Value = Eviction> {
    PossibleValuesParser::new(Eviction::ALL.iter().map(|policy| policy.name())).try_map(|name| options::eviction(&name))
}

/// Refuses an empty password. Line breaks at the end do not count: secrets are often stored with them, and the server ignores them.
fn password(text: &str) -> Result<String, String> {
    let is_empty = text.trim_end_matches(['\r', '\n']).is_empty();
    if is_empty { Err("the password is empty".into()) } else { Ok(text.into()) }
}

/// The seeds of one option or variable.
#[derive(Clone)]
pub(super) struct Seeds(Vec<String>);

fn seeds(list: &str) -> Result<Seeds, String> {
    parsers::seeds(list).map(Seeds)
}

impl NodeArgs {
    pub(super) fn has_seeds(&self) -> bool {
        self.seeds().next().is_some() || self.seed_file.is_some()
    }

    /// All seeds that were given.
    pub(super) fn seeds(&self) -> impl Iterator<Item = &String> {
        self.seeds.iter().flat_map(|Seeds(seeds)| seeds)
    }
}

/// Parses a log filter. `Targets` would take an unknown level for the name of a module, and log nothing else.
pub(super) fn log(text: &str) -> Result<Targets, String> {
    // An empty word would count as the level `error`.
    let words: Vec<&str> = text.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
    let stray = words.iter().find(|word| {
        let names_a_module = word.contains('=') || word.starts_with("swimring");
        !names_a_module && word.parse::<LevelFilter>().is_err()
    });
    match stray {
        Some(word) => Err(format!("{word:?} is neither off, error, warn, info, debug, trace nor MODULE=LEVEL")),
        None => words.join(",").parse().map_err(|problem: ParseError| problem.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_filter_may_have_spaces_and_a_comma_too_many() {
        for text in ["info", " INFO ", "info,", ",info", "swimring=debug , info,"] {
            assert_eq!(log(text).unwrap().default_level(), Some(LevelFilter::INFO), "{text}");
        }
        assert!(log("verbose").is_err());
        assert!(log("swimring=loud").is_err());
    }
}
