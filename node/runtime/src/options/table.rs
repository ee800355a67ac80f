//! The table of the options of a node. The flags of `swimring node`, its variables, the fields of its file,
//! `config show`, `Builder::from_env` and `docs/options.md` come from it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;

use swimring_membership::{Name, Preset};
use swimring_proto::leases::Tolerance;

use super::given::{Given, InvalidValue, Setting};
use super::numbers::{seconds, size, whole};
use super::parsers::{address, password, seeds, switch, tag};
use super::row::Form::{AnyText, CommaSeparated, Repeated, Switch};
use super::row::Kind::{Password, Path, SaveDirectory, Tag, Text};
use super::row::Row;
use super::row::Scope::{AllNodes, Store};
use super::seed_file;
use crate::development::ANY_PORT;

/// The names of `Eviction::ALL`, which a higher package defines.
const EVICTIONS: [&str; 4] = ["noeviction", "allkeys-lru", "volatile-lru", "volatile-ttl"];

#[derive(Copy, Clone)]
pub enum LogFormat {
    Text,
    Json,
}

/// A row has the help, a field of [`NodeOptions`], the method of [`Setting`] that reads it, and fields of its [`Row`].
/// Each group of rows begins with its heading.
macro_rules! table {
    ($([$heading:literal] $(
        $(#[doc = $help:literal])+
        $id:ident: $type:ty = $read:ident($($parser:expr)?) { $($property:ident: $value:expr),+ }
    )+)+) => {
        pub static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
            vec![$($(Row {
                heading: $heading,
                $($property: $value.into(),)+
                ..Row::new(stringify!($id), concat!($($help),+))
            },)+)+]
        });

        pub struct NodeOptions {
            $($(pub $id: $type,)+)+
            pub(super) mentions_seeds: bool,
        }

        impl NodeOptions {
            pub fn parse(given: &Given) -> Result<Self, InvalidValue> {
                let mentions_seeds = given.setting("seed").is_mentioned || given.setting("seed_file").is_mentioned;
                let mut options = Self {
                    $($($id: given.setting(stringify!($id)).$read($($parser)?)?,)+)+
                    mentions_seeds,
                };
                if options.dev && !given.setting("listen").is_given() {
                    options.listen = ANY_PORT;
                }
                Ok(options)
            }
        }
    };
}

table! {
    ["General"]
    /// TOML file with options as fields, such as `seed = ["a:7946", "b:7946"]`. Options and variables override it
    config: Option<PathBuf> = path() { value: "FILE", kind: Path, field: None }
    /// Name of the node. With a token, the default is the host name. With --identity, it must match the certificate
    name: Option<Name> = optional(str::parse) { value: "NAME", scope: AllNodes }
    /// State directory; by default, `state` in the identity directory, or with a token a directory in
    /// ~/.local/state/swimring. It holds one node's boot counter, fencing token, peer addresses, vote and job records.
    /// A node that loses it recovers from the cluster, but a cluster with --majority stops if most nodes lose theirs
    state: Option<PathBuf> = path() { value: "DIR", kind: Path, scope: AllNodes }
    /// Refuse to start unless `swimring init` has prepared the state and data directories, or a node has used them. Set
    /// it wherever a volume can be mounted late: without it, the node takes an empty directory for a first start
    require_init: bool = one(switch) { form: Switch, default: "false", scope: AllNodes }
    /// Development mode: form a cluster with the other development nodes of this user, project and program, on
    /// loopback. It needs no token, name, ports or seeds
    dev: bool = one(switch) { form: Switch, default: "false", scope: AllNodes }
    /// Name of the development cluster, so that several programs or projects share one; by default, it is derived from
    /// the program and its project
    dev_cluster: Option<Name> = optional(str::parse) { value: "NAME", scope: AllNodes }

    ["Credentials"]
    /// File with the token; read again every minute
    token_file: Option<PathBuf> = path() { value: "FILE", kind: Path, scope: AllNodes }
    /// Token from `swimring certs token`, with which the node signs its own certificate. Prefer SWIMRING_TOKEN, because
    /// other users can see the options of a process
    token: Option<String> = optional(str::parse) { value: "TOKEN", is_secret: true, form: AnyText, scope: AllNodes }
    /// Identity directory that `swimring certs issue` created; or use a token
    identity: Option<PathBuf> = path() { value: "DIR", kind: Path, scope: AllNodes }

    ["Network"]
    /// UDP address to listen on for gossip; with --dev, by default a free port
    listen: SocketAddr = one(address) { value: "IP:PORT", default: "127.0.0.1:7946", scope: AllNodes }
    /// The default of --listen in the container image. Only the variable changes that default
    default_listen: Option<SocketAddr> = optional(address) { value: "IP:PORT", is_hidden: true, field: None }
    /// UDP address to listen on for calls; by default, the gossip address with the next port
    listen_calls: Option<SocketAddr> = optional(address) { value: "IP:PORT", scope: AllNodes }
    /// Address at which other nodes reach this node: an IP address, a host name, an interface such as tailscale0, or a
    /// network such as 10.0.0.0/8. Append :PORT if a container or router maps the port. By default, the --listen
    /// address, or for 0.0.0.0 and [::] the address on the route to the seeds
    advertise: Option<String> = optional(str::parse) { value: "HOST", scope: AllNodes }
    /// Port at which other nodes reach this node for calls, with --advertise HOST:PORT; by default, the port after that
    /// one. Required if --listen-calls is set as well
    advertise_calls: Option<u16> = optional(whole(0..=u16::MAX)) { value: "PORT", scope: AllNodes }
    /// Gossip address of a cluster member to join through; can be repeated, or hold several, separated by commas or
    /// spaces. Give all nodes the same few seeds, themselves included. Without seeds, the node looks for the members
    /// that it remembers, and starts a cluster of its own if it finds none
    seed: Vec<Vec<String>> = list(seeds) { value: "HOST:PORT", form: Repeated, scope: AllNodes }
    /// File with further seeds, one in each line; read again every 10 s
    seed_file: Option<PathBuf> = optional(seed_file::path) { value: "FILE", kind: Path, scope: AllNodes }
    /// Name of this cluster, such as `production`. Nodes with different labels refuse each other, even if they have the
    /// same token and their seeds lead to each other. By default, the node has none, and accepts any
    label: Option<Name> = optional(str::parse) { value: "LABEL", scope: AllNodes }
    /// Timing of failure detection: `lan` for one data centre, `wan` for several regions, `local` for one machine
    preset: Preset = choice(&[Preset::Lan, Preset::Wan, Preset::Local])
        { value: "PRESET", default: "lan", choices: ["lan", "wan", "local"], scope: AllNodes }
    /// Seconds for which a member may be paused or cut off without losing its keys or tasks, from 2 to 60. Each failover
    /// takes longer accordingly. Set it on all nodes. By default, the preset decides, and majority mode tolerates 0.5 s
    tolerate: Option<u64> = optional(seconds(Tolerance::SECONDS)) { value: "SECONDS", scope: AllNodes }

    ["Placement"]
    /// Failure domain, such as an availability zone; a key's owner and its replicas are in different zones where
    /// possible
    zone: Option<String> = optional(str::parse) { value: "ZONE", kind: Text, scope: AllNodes }
    /// Share of the keys relative to other nodes, from 0 (none: the node forwards all calls) to 1024
    weight: u16 = one(whole(0..=1_024)) { value: "WEIGHT", default: "1", scope: AllNodes }
    /// Tag that other members see, as KEY=VALUE; can be repeated. SWIMRING_TAG takes several, separated by commas
    tag: Vec<(String, String)> = list(tag)
        { value: "TAGS", kind: Tag, form: Repeated, variable: None, field: None, scope: AllNodes }
    /// The tags of the variable or the file. Only there do commas separate tags
    environment_tags: Vec<(String, String)> = list(tag) {
        value: "TAGS", kind: Tag, form: CommaSeparated, is_hidden: true, variable: "SWIMRING_TAG",
        field: "tag", scope: AllNodes
    }

    ["Consistency"]
    /// Majority mode: serve only while this node reaches a majority of the members, so that each key is linearizable.
    /// Set it on all nodes. A new cluster starts once more than half of --expect have joined. Without it, both sides of
    /// a partition serve, and the last write wins
    majority: bool = one(switch) { form: Switch, default: "false", scope: AllNodes }
    /// Number of members that the cluster should have; `swimring health` reports when the node sees fewer. With --save,
    /// a new cluster waits for this many
    expect: usize = one(whole(0..=usize::MAX)) { value: "EXPECT", default: "1", scope: AllNodes }
    /// Number of replicas of each value besides the owner's, from 0 to 2. A write waits for them, so with at least one,
    /// a crash loses no acknowledged write
    copies: u8 = one(whole(0..=2)) { value: "N", default: "1", scope: Store }
    /// Let a new node without --majority, or without a store, take keys in a cluster in majority mode, which then stops
    /// being linearizable. Use it to leave that mode in a deploy that replaces the nodes, and remove it afterwards
    end_linearizability: bool = one(switch) { form: Switch, default: "false", scope: AllNodes }
    /// Make all fencing tokens higher than this number, such as the highest one in your database. A new cluster needs
    /// it only if an earlier one had a clock that was set to the future
    fence_above: Option<u64> = optional(whole(0..=swimring_membership::FENCE_MAX)) { value: "FENCE", scope: AllNodes }

    ["Persistence and memory"]
    /// Data directory to persist the values in, so that they survive a restart of all nodes; by default or with `off`,
    /// they are in memory only
    save: Option<PathBuf> = path() { value: "DIR", kind: SaveDirectory, scope: Store }
    /// Make each write durable: acknowledge it only once it is on the disks, so that crashes and power failures lose
    /// nothing; needs --save and --majority
    save_sync: bool = one(switch) { form: Switch, default: "false", scope: Store }
    /// Persist each change as a whole value, so that 0.1.5 can read the data files. Set it before a rollback
    save_whole: bool = one(switch) { form: Switch, default: "false", scope: Store }
    /// Memory budget of this node, such as 4GiB. Writes stop or evict at about 80 % of it. By default, the memory limit
    /// of its cgroup. In an application, it covers only the store, and has no default
    memory: Option<usize> = optional(size) { value: "SIZE", scope: Store }
    /// Maximum size of the keys and values on this node, including replicas, such as 512MiB or 4GiB. The process needs
    /// more memory than that. By default, whatever fits into --memory, or without that 1GiB
    max_memory: Option<usize> = optional(size) { value: "SIZE", scope: Store }
    /// Maximum number of values on this node, including replicas; by default, whatever fits into --memory, or without
    /// that 1000000
    max_entries: Option<usize> = optional(whole(0..=usize::MAX)) { value: "N", scope: Store }
    /// What a full node does with a new value, as in Redis: refuse it (`noeviction`, for sessions), or evict other
    /// values (for caches)
    eviction: Setting = unparsed() { value: "POLICY", default: "noeviction", choices: EVICTIONS, scope: Store }

    ["Redis and HTTP clients"]
    /// Address to serve Redis clients on, without TLS; by default, none
    redis: Option<SocketAddr> = optional(address) { value: "IP:PORT" }
    /// Address to serve Redis clients on, with TLS (rediss://), alone or beside --redis; needs --tls-cert and
    /// --tls-key; by default, none
    redis_tls: Option<SocketAddr> = optional(address) { value: "IP:PORT" }
    /// Password for Redis clients; required unless --redis and --redis-tls are loopback addresses. Prefer
    /// SWIMRING_REDIS_PASSWORD, because other users can see the options of a process
    redis_password: Option<String> = optional(password) { value: "PASSWORD", kind: Password, is_secret: true }
    /// File with the password for Redis clients, or with two during a rotation, one on each line; read again when it
    /// changes. It overrides --redis-password
    redis_password_file: Option<PathBuf> = path() { value: "FILE", kind: Path }
    /// PEM file with the certificate chain for --redis-tls and --front-tls; read again when it changes
    tls_cert: Option<PathBuf> = path() { value: "FILE", kind: Path, form: AnyText }
    /// PEM file with the private key of --tls-cert, which may be the same file; read again when it changes
    tls_key: Option<PathBuf> = path() { value: "FILE", kind: Path, form: AnyText }
    /// Address to serve the key-value service and health checks on, over plain HTTP and without authentication; by
    /// default, none
    http: Option<SocketAddr> = optional(address) { value: "IP:PORT" }

    ["Front door"]
    /// Address of the HTTP application beside this node; the front doors of all nodes send it requests
    app: Setting = unparsed() { value: "HOST:PORT" }
    /// Path that the application answers with 2xx or 3xx while it is healthy; by default, it is healthy while it
    /// accepts connections
    app_health: Setting = unparsed() { value: "PATH" }
    /// Maximum number of requests and WebSockets that the application beside this node gets at once; an eighth is
    /// reserved for requests
    app_max_requests: usize = one(whole(1..=usize::MAX)) { value: "N", default: "16384" }
    /// Seconds that an application may take to begin its response to a client of this node
    app_timeout: u64 = one(seconds(1..=86_400)) { value: "SECONDS", default: "300" }
    /// Address to accept HTTP requests and WebSockets on, for the applications of all nodes; by default, none
    front: Option<SocketAddr> = optional(address) { value: "IP:PORT" }
    /// Like --front, with HTTPS; needs --tls-cert and --tls-key
    front_tls: Option<SocketAddr> = optional(address) { value: "IP:PORT" }
    /// Name of the application's session cookie; later requests of a session go to the instance that has set it
    session_cookie: Setting = unparsed() { value: "NAME" }
    /// Name of a header in which the application hands out sessions, such as Mcp-Session-Id; later requests of a
    /// session go to the same instance
    session_header: Setting = unparsed() { value: "NAME" }
    /// Where requests have the key that decides their instance: header:NAME, query:NAME, or path:N for the Nth segment
    /// of the path; can be repeated. Of several, the first that a request has counts, and a key wins over a session
    key: Setting = unparsed() { value: "WHERE", form: CommaSeparated }
    /// Address or network of a proxy in front of this node, whose X-Forwarded-For and similar headers are trusted; can
    /// be repeated
    trust_proxy: Setting = unparsed() { value: "IP[/BITS]", form: CommaSeparated }
    /// Expect a header of the PROXY protocol, version 1 or 2, on each connection from --trust-proxy, and take the
    /// client's address from it
    proxy_protocol: bool = one(switch) { form: Switch, default: "false" }
    /// Maximum number of connections of one client address to this node; by default, no limit
    client_max_connections: Option<usize> = optional(whole(1..=usize::MAX)) { value: "N" }
    /// Maximum number of requests and WebSockets of one client address at this node at once; by default, no limit
    client_max_requests: Option<usize> = optional(whole(1..=usize::MAX)) { value: "N" }
    /// Write a line to the log for each request at the front door, without its query, cookies or credentials
    access_log: bool = one(switch) { form: Switch, default: "false" }

    ["Monitoring"]
    /// Address to serve `/metrics` for Prometheus, `/livez`, `/readyz` and the dashboard on, over plain HTTP and
    /// without authentication; by default, none
    metrics: Option<SocketAddr> = optional(address) { value: "IP:PORT" }
    /// Admin endpoint: the path of a Unix socket to create, or 127.0.0.1:PORT; by default, a socket in $XDG_RUNTIME_DIR
    /// or the state directory
    admin: Setting = unparsed() { value: "ADMIN", kind: Path, scope: AllNodes }
    /// Log level (off, error, warn, info, debug or trace) or a filter such as `info,swimring=debug`
    log: Setting = unparsed() { value: "LOG", default: "info" }
    /// Log format; with `json`, the first line on standard output is JSON as well
    log_format: LogFormat = choice(&[LogFormat::Text, LogFormat::Json])
        { value: "LOG_FORMAT", default: "text", choices: ["text", "json"] }

    ["Shutdown"]
    /// Seconds to keep serving after the node was told to shut down, while `/readyz` already answers 503; set it to the
    /// time that your load balancer needs to stop sending requests
    linger: u64 = one(seconds(0..=3_600)) { value: "LINGER", default: "0" }
    /// Seconds that requests and the processes of `swimring run` may continue once this node leaves, and requests once
    /// their key has moved
    drain: u64 = one(seconds(0..=3_600)) { value: "SECONDS", default: "30" }
    /// End when standard input closes
    until_stdin_closes: bool = one(switch)
        { form: Switch, default: "false", is_hidden: true, variable: None, field: None }
}
