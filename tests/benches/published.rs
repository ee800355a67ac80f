//! Published state beside chitchat: how long a change takes until all members know it, and the traffic of each member.
//!
//! ```sh
//! cargo bench -p swimring-benches --features chitchat --bench published -- [--members 5,20,50] [--seconds N] [--rounds N]
//! ```
//!
//! All members run in this process, and each changes one value a second. The traffic is that of the loopback interface, with
//! all headers, so nothing else may use that meanwhile. It prints one line of JSON for each cluster. Needs Linux.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chitchat::transport::UdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, ProtocolVersion, spawn_chitchat};
use clap::Parser;
use serde::Serialize;
use serde_json::json;
use swimring::published::Published;
use swimring::{Builder, Name, Swimring, certs};
use tokio::time::{Instant, interval, sleep};

const LOAD: Published<u64> = Published::new("load");
const SHARDS: Published<String> = Published::new("shards");
/// That of Quickwit, for which chitchat is made.
const GOSSIP_INTERVAL: Duration = Duration::from_secs(1);
/// The traffic of a start is over by then.
const CALM_AFTER: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// What each member has for a joiner.
const KEYS: usize = 1_800;
const VALUE_BYTES: usize = 100;

#[derive(Parser)]
struct Arguments {
    /// The sizes of the clusters.
    #[arg(long, value_delimiter = ',', default_value = "5,20,50")]
    members: Vec<usize>,
    /// For how long the members change their values.
    #[arg(long, default_value_t = 20)]
    seconds: usize,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Set by `cargo bench`. Without it, nothing is measured.
    #[arg(long)]
    bench: bool,
    /// The output is always JSON.
    #[arg(long)]
    json: bool,
}

/// For each member and each author, the values that have arrived, with their times. Values only grow.
#[derive(Clone, Default)]
struct Arrivals(Arc<Mutex<BTreeMap<Link, Vec<Arrival>>>>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    author: String,
    reader: usize,
}

struct Arrival {
    value: u64,
    at: Instant,
}

impl Arrivals {
    fn note(&self, link: Link, value: u64) {
        let arrival = Arrival { value, at: Instant::now() };
        self.0.lock().expect("no thread panics").entry(link).or_default().push(arrival);
    }

    /// When the last of the other members had this value of an author, or a later one.
    fn known_to_all_at(&self, members: usize, author: usize, value: u64) -> Option<Instant> {
        let arrivals = self.0.lock().expect("no thread panics");
        let known_at = |reader| {
            let of_link = arrivals.get(&Link { author: name_of(author), reader })?;
            of_link.iter().find(|arrival| arrival.value >= value).map(|arrival| arrival.at)
        };
        let times: Option<Vec<Instant>> = (0..members).filter(|reader| *reader != author).map(known_at).collect();
        times?.into_iter().max()
    }

    async fn wait_until_known(&self, members: usize, author: usize, value: u64) -> Instant {
        loop {
            if let Some(at) = self.known_to_all_at(members, author, value) {
                return at;
            }
            sleep(POLL_EVERY).await;
        }
    }
}

fn name_of(number: usize) -> String {
    format!("n{number}")
}

trait Contender {
    async fn set(&self, member: usize, value: u64);
}

struct OfSwimring {
    directory: PathBuf,
    nodes: Vec<Swimring>,
}

impl OfSwimring {
    async fn start(members: usize, arrivals: &Arrivals) -> Self {
        let directory = std::env::temp_dir().join(format!("swimring-bench-{}", std::process::id()));
        let cluster = Name::new("bench").expect("the name is valid");
        certs::make_authority(&cluster, &directory.join("ca")).expect("the CA can be created");
        let mut contender = Self { directory, nodes: Vec::new() };
        for reader in 0..members {
            let mut watch = contender.add_node().await.watch_published(LOAD, "").expect("there are few watches");
            let arrivals = arrivals.clone();
            tokio::spawn(async move {
                while let Some(change) = watch.next().await {
                    let link = Link { author: change.peer.name().to_string(), reader };
                    arrivals.note(link, change.value.unwrap_or(0));
                }
            });
        }
        contender
    }

    async fn add_node(&mut self) -> Swimring {
        let name = Name::new(&name_of(self.nodes.len())).expect("the name is valid");
        let identity = self.directory.join(name.as_str());
        certs::issue(&self.directory.join("ca"), &name, &[], 2, &identity).expect("it can be issued");
        let mut builder = Builder::new(identity).listen(([127, 0, 0, 1], 0).into());
        if let Some(seed) = self.nodes.first() {
            builder = builder.seed(seed.gossip_address().to_string());
        }
        let node = builder.start().await.expect("the node starts");
        self.nodes.push(node.clone());
        node
    }

    /// The time from the start of a further node until it has many keys of each member.
    async fn measure_joiner(&mut self) -> Duration {
        let expected = self.nodes.len() * KEYS;
        for node in &self.nodes {
            for key in 0..KEYS {
                node.publish(SHARDS, &format!("index-{key}"), &"x".repeat(VALUE_BYTES)).expect("it fits");
            }
        }
        let began = Instant::now();
        let watch = self.add_node().await.watch_published(SHARDS, "").expect("there are few watches");
        assert_eq!(watch.entries().await.map(|entries| entries.len()), Some(expected));
        began.elapsed()
    }

    async fn close(self) {
        for node in &self.nodes {
            node.close().await;
        }
        std::fs::remove_dir_all(&self.directory).expect("the directory can be removed");
    }
}

impl Contender for OfSwimring {
    async fn set(&self, member: usize, value: u64) {
        self.nodes[member].publish(LOAD, "load", &value).expect("it fits");
    }
}

struct OfChitchat(Vec<ChitchatHandle>);

impl OfChitchat {
    async fn start(members: usize, arrivals: &Arrivals) -> Self {
        let mut handles: Vec<ChitchatHandle> = Vec::new();
        for reader in 0..members {
            let address = free_address();
            let seed = handles.first().map(|first| first.chitchat_id().gossip_advertise_addr.to_string());
            let config = ChitchatConfig {
                chitchat_id: ChitchatId::new(name_of(reader), 0, address),
                cluster_id: "bench".into(),
                gossip_interval: GOSSIP_INTERVAL,
                listen_addr: address,
                seed_nodes: seed.into_iter().collect(),
                failure_detector_config: Default::default(),
                marked_for_deletion_grace_period: Duration::from_secs(3_600),
                catchup_callback: None,
                extra_liveness_predicate: None,
                // The latest one, which compresses its digests.
                protocol_version: ProtocolVersion::V1,
            };
            let handle = spawn_chitchat(config, Vec::new(), &UdpTransport).await.expect("the node starts");
            let arrivals = arrivals.clone();
            let listener = handle.chitchat().lock().await.subscribe_event("load", move |event| {
                let link = Link { author: event.node.node_id.to_string(), reader };
                arrivals.note(link, event.value.parse().expect("it is a number"));
            });
            listener.forever();
            handles.push(handle);
        }
        Self(handles)
    }

    async fn close(self) {
        for handle in self.0 {
            handle.shutdown().await.expect("the node ends");
        }
    }
}

impl Contender for OfChitchat {
    async fn set(&self, member: usize, value: u64) {
        self.0[member].with_chitchat(|chitchat| chitchat.self_node_state().set("load", value)).await;
    }
}

fn free_address() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.local_addr()).expect("a port is free")
}

fn bytes_on_loopback() -> u64 {
    let table = std::fs::read_to_string("/proc/net/dev").expect("this is Linux");
    let counters = table.lines().find_map(|line| line.trim_start().strip_prefix("lo:")).expect("there is a loopback");
    counters.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).expect("it counts bytes")
}

#[derive(Serialize)]
struct Figures {
    /// From a change until all members know it.
    median_ms: f64,
    p99_ms: f64,
    /// What one member sends.
    bytes_per_s: f64,
}

async fn measure(contender: &impl Contender, arrivals: &Arrivals, members: usize, seconds: usize) -> Figures {
    for member in 0..members {
        contender.set(member, 1).await;
    }
    for member in 0..members {
        arrivals.wait_until_known(members, member, 1).await;
    }
    sleep(CALM_AFTER).await;

    let bytes_before = bytes_on_loopback();
    let began = Instant::now();
    let mut turns = interval(Duration::from_secs(1) / members as u32);
    let mut changes = Vec::new();
    for turn in 0..seconds * members {
        turns.tick().await;
        let author = turn % members;
        let value = 2 + (turn / members) as u64;
        changes.push((author, Arrival { value, at: Instant::now() }));
        contender.set(author, value).await;
    }
    turns.tick().await;
    let bytes_per_s = (bytes_on_loopback() - bytes_before) as f64 / began.elapsed().as_secs_f64() / members as f64;

    let mut delays = Vec::new();
    for (author, change) in changes {
        delays.push(arrivals.wait_until_known(members, author, change.value).await - change.at);
    }
    delays.sort_unstable();
    let percentile_ms = |percent: usize| delays[delays.len() * percent / 100].as_secs_f64() * 1_000.0;
    Figures { median_ms: percentile_ms(50), p99_ms: percentile_ms(99), bytes_per_s }
}

async fn compare(members: usize, seconds: usize) {
    let arrivals = Arrivals::default();
    let mut cluster = OfSwimring::start(members, &arrivals).await;
    let ours = measure(&cluster, &arrivals, members, seconds).await;
    let joiner = cluster.measure_joiner().await;
    cluster.close().await;

    let arrivals = Arrivals::default();
    let cluster = OfChitchat::start(members, &arrivals).await;
    let theirs = measure(&cluster, &arrivals, members, seconds).await;
    cluster.close().await;

    let line = json!({
        "members": members,
        "times_as_quick": theirs.median_ms / ours.median_ms,
        "times_the_bytes": ours.bytes_per_s / theirs.bytes_per_s,
        "swimring": ours,
        "chitchat": theirs,
        "joiner_s": joiner.as_secs_f64(),
    });
    println!("{line}");
}

#[tokio::main]
async fn main() {
    let arguments = Arguments::parse();
    if !arguments.bench {
        return;
    }
    assert!(arguments.seconds > 0 && arguments.members.iter().all(|members| *members > 1), "that measures nothing");
    for _ in 0..arguments.rounds {
        for members in &arguments.members {
            compare(*members, arguments.seconds).await;
        }
    }
}
