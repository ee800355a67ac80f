//! Operations on values at another node, compared with a forwarded call in the same run, and how fast values move.
//!
//! `cargo bench -p swimring-benches --bench state -- [--rounds N] [--in-flight N] [--mib N] [--only NAME]`
//!
//! Two nodes run in this process, each with one worker thread, and all keys belong to the other node than the caller's. Each round
//! measures everything in turn; the ratios are medians over all rounds. Redis is `redis-benchmark` without pipelining or TLS.
//! Afterwards, one node gives all values of 1 KiB to the other. Beside that, one stream of quinn moves as many bytes and drops them, and one
//! thread fills as much new memory, which the receiver of the values has to do as well.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use figures::{Begun, Figures, median_ratio};
use swimring::{
    CallRequest, Copies, Map, Method, Name, Outcome, Preset, Request, Store, StoreLimits, Swimring, certs, handler,
};
use tokio::runtime::Runtime;

#[path = "forward/connection.rs"]
mod connection;
#[path = "forward/figures.rs"]
mod figures;
#[path = "forward/redis_get.rs"]
mod redis_get;

const BODY: usize = 128;
/// How many keys the operations use.
const KEYS: usize = 1_000;
const NAMES: [&str; 9] = [
    "call",
    "get",
    "put",
    "put, copy after",
    "put, copy before",
    "reading method",
    "method, reads",
    "method, changes",
    "one entity",
];

type Value = [u64; BODY / 8];
const READ: Method<Value, (), u64> = Method::new("read");
const SUBTRACT: Method<Value, u64, ()> = Method::new("subtract");

#[derive(Parser)]
struct Arguments {
    /// How many rounds to measure.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// How many operations are in flight at once.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// Measure only this operation, for a profiler.
    #[arg(long, value_parser = NAMES)]
    only: Option<String>,
    /// How many MiB of values to move.
    #[arg(long, default_value_t = 1_024)]
    mib: usize,
    /// Print one JSON object at the end.
    #[arg(long)]
    json: bool,
    /// Set by `cargo bench`. Without it, one short round shows that the benchmark works.
    #[arg(long)]
    bench: bool,
}

/// Two nodes with their stores.
struct Pair {
    caller: Runtime,
    other: Runtime,
    nodes: [Swimring; 2],
    stores: [Store; 2],
    directory: PathBuf,
}

impl Pair {
    fn start() -> Self {
        let directory = std::env::temp_dir().join(format!("swimring-bench-{}", std::process::id()));
        let name = |name: &str| Name::new(name).expect("the name is valid");
        certs::make_authority(&name("bench"), &directory.join("ca")).expect("the CA can be created");
        let runtime =
            || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("it starts");
        let runtimes = [runtime(), runtime()];
        let limits = StoreLimits { entries_max: 100_000_000, bytes_max: 1 << 40 };
        let stores = [Store::with_limits(limits), Store::with_limits(limits)];
        let listen: SocketAddr = "127.0.0.1:0".parse().expect("the address is valid");
        let mut nodes: Vec<Swimring> = Vec::new();
        for ((node, runtime), store) in ["a", "b"].into_iter().zip(&runtimes).zip(&stores) {
            certs::issue(&directory.join("ca"), &name(node), &[], 2, &directory.join(node)).expect("it can be issued");
            let echo = handler(|request: Request| async move { Ok(request.body) });
            let builder = Swimring::builder(directory.join(node)).listen(listen).preset(Preset::Local);
            let builder = builder.quick_service("echo", echo).store(store.clone());
            let builder =
                builder.reading_method(READ, |value, ()| value[0]).method(SUBTRACT, |value, by, _| value[0] -= by);
            let seeds = nodes.iter().map(|node| node.gossip_address().to_string());
            let builder = seeds.fold(builder, |builder, seed| builder.seed(seed));
            nodes.push(runtime.block_on(builder.start()).expect("the node starts"));
        }
        while !nodes.iter().all(|node| node.is_ready() && node.view().ring().members().len() == 2) {
            std::thread::yield_now();
        }
        let nodes = nodes.try_into().expect("there are two");
        let [caller, other] = runtimes;
        Self { caller, other, nodes, stores, directory }
    }

    fn measure(&self, what: &str, in_flight: usize, span: Duration) -> Figures {
        let [node, other] = &self.nodes;
        let is_there = |key: &String| node.owner(key.as_bytes()) == Ok(other.view().me().node);
        let keys: Arc<Vec<String>> = Arc::new((0..).map(|key| format!("k{key}")).filter(is_there).take(KEYS).collect());
        let map: Map<str, Value> = node.map("bench");
        let map = map.copies(match what {
            "put" => Copies::None,
            "put, copy after" => Copies::Behind(1),
            _ => Copies::Before(1),
        });
        let value = [u64::MAX; BODY / 8];
        self.caller.block_on(async {
            for key in keys.iter() {
                map.put(key, &value).await.expect("it is stored");
            }
            let begun = Begun::now();
            let until = Instant::now() + span;
            let tasks = (0..in_flight).map(|task| {
                let what = what.to_owned();
                let keys = Arc::clone(&keys);
                let map = map.clone();
                let node = node.clone();
                tokio::spawn(async move {
                    let mut latencies = Vec::new();
                    let mut asked = Instant::now();
                    let mut turn = task * 7;
                    while asked < until {
                        turn += 1;
                        let key = &keys[turn % KEYS];
                        match &*what {
                            "call" => {
                                let answer = node.call(CallRequest::new("echo", key.clone(), vec![7; BODY])).await;
                                assert!(matches!(answer.outcome, Outcome::Ok(_)), "{answer:?}");
                            }
                            "get" => assert!(map.get(key).await.expect("it answers").is_some()),
                            "reading method" => _ = map.call(READ, key, &()).await.expect("it answers"),
                            "method, reads" => map.call(SUBTRACT, key, &0).await.expect("it answers"),
                            "method, changes" => map.call(SUBTRACT, key, &1).await.expect("it answers"),
                            "one entity" => map.call(SUBTRACT, &keys[0], &1).await.expect("it answers"),
                            _ => _ = map.put(key, &value).await.expect("it is stored"),
                        }
                        let answered = Instant::now();
                        latencies.push(answered - asked);
                        asked = answered;
                    }
                    latencies
                })
            });
            let mut all = Vec::new();
            for task in tasks.collect::<Vec<_>>() {
                all.extend(task.await.expect("an operation does not panic"));
            }
            begun.timed(all)
        })
    }

    /// How many MiB a second one stream of quinn moves between the runtimes of the nodes.
    fn stream_rate(&self, mib: usize) -> f64 {
        let (dialled, accepted) = connection::connect(&self.caller, &self.other);
        let begun = Instant::now();
        self.caller.spawn(async move {
            let mut stream = dialled.open_uni().await.ok()?;
            let chunk = bytes::Bytes::from(vec![7; 1 << 20]);
            stream.write_all_chunks(&mut vec![chunk; mib]).await.ok()?;
            stream.finish().ok()?;
            Some(dialled.closed().await)
        });
        let read = self.other.spawn(async move {
            let mut stream = accepted.accept_uni().await.expect("the stream opens");
            while stream.read_chunk(usize::MAX, true).await.expect("the stream can be read").is_some() {}
        });
        self.caller.block_on(read).expect("everything arrives");
        mib as f64 / begun.elapsed().as_secs_f64()
    }

    /// Lets one node own everything, fills it, and gives all of it to the other node.
    fn move_all(&self, mib: usize) -> serde_json::Value {
        let [node, other] = &self.nodes;
        let map: Map<str, Vec<u64>> = node.map("moved");
        let map = map.copies(Copies::None);
        let count = mib * 1_024;
        let stream_rate = self.stream_rate(mib);
        self.caller.block_on(async {
            other.cordon(true).await;
            while node.view().ring().members().len() != 1 {
                tokio::task::yield_now().await;
            }
            let before = resident();
            let value = vec![u64::MAX; 113];
            for key in 0..count {
                map.put(&key.to_string(), &value).await.expect("it is stored");
            }
            let bytes = (resident() - before) as f64 / count as f64;
            println!(
                "{count} values of 1 KiB take {bytes:.0} bytes each, {:.0} of them besides key and value",
                bytes - 1_030.0
            );
            // Kept until the end, so that the values cannot get the same pages.
            let (memory_rate, _filled) = fill_new_memory(mib);
            other.cordon(false).await;
            node.cordon(true).await;
            let begun = Instant::now();
            while self.stores[0].leftovers() > 0 || self.stores[1].len() < count {
                assert!(begun.elapsed() < Duration::from_secs(600), "the values have not moved after 10 minutes");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let took = begun.elapsed();
            let rate = mib as f64 / took.as_secs_f64();
            let of_both = rate / stream_rate + rate / memory_rate;
            println!("{mib} MiB moved to the other node in {took:.1?}: {rate:.0} MiB/s, {:.2} of one stream", rate / stream_rate);
            println!("one stream: {stream_rate:.0} MiB/s; new memory: {memory_rate:.0} MiB/s; the move: {of_both:.2} of both in a row");
            for key in (0..count).step_by(1_000) {
                assert!(map.get(&key.to_string()).await.expect("it answers").is_some());
            }
            serde_json::json!({
                "mib": mib, "seconds": took.as_secs_f64(), "bytes_each": bytes,
                "stream_mib_per_s": stream_rate, "new_memory_mib_per_s": memory_rate,
            })
        })
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// How many MiB of new memory one thread fills in a second, and that memory.
fn fill_new_memory(mib: usize) -> (f64, Vec<u8>) {
    let begun = Instant::now();
    let filled = std::hint::black_box(vec![7; mib << 20]);
    (mib as f64 / begun.elapsed().as_secs_f64(), filled)
}

/// The memory of this process, in bytes.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<usize>().ok()).unwrap_or(0) * 1_024
}

fn main() {
    let arguments = Arguments::parse();
    let rounds = if arguments.bench { arguments.rounds } else { 1 };
    let span = Duration::from_millis(if arguments.bench { 1_000 } else { 50 });
    let mib = if arguments.bench { arguments.mib } else { 1 };
    let pair = Pair::start();
    let redis = redis_get::Redis::start();
    if redis.is_none() {
        eprintln!("redis: skipped, because redis-server or redis-benchmark is not installed");
    }
    let mut taken: Vec<Vec<Figures>> = NAMES.iter().map(|_| Vec::new()).collect();
    let mut of_redis = Vec::new();
    for round in 0..rounds {
        for (name, taken) in NAMES.iter().zip(&mut taken) {
            if arguments.only.as_ref().is_some_and(|only| only != name) {
                continue;
            }
            let figures = pair.measure(name, arguments.in_flight, span);
            println!("round {round}  {name:<16}  {figures}");
            taken.push(figures);
        }
        if let Some(redis) = &redis {
            let figures = redis.measure(arguments.in_flight, span);
            println!("round {round}  {:<16}  {figures}", "redis get");
            of_redis.push(figures);
        }
    }
    for (name, figures) in NAMES.iter().zip(&taken) {
        let ratio = |to| median_ratio(figures, to, |figures| Some(figures.per_second));
        let to_redis = ratio(&of_redis).map_or(String::new(), |ratio| format!(", {ratio:.2} of Redis's GET"));
        println!("{name:<16}  {:.2} of the rate of a forwarded call{to_redis}", ratio(&taken[0]).unwrap_or(0.0));
    }
    let moved = pair.move_all(mib);
    if arguments.json {
        let rows = NAMES.iter().zip(&taken);
        let rows =
            rows.map(|(name, figures)| (*name, figures.iter().map(Figures::json).collect::<serde_json::Value>()));
        let rows: std::collections::BTreeMap<_, _> = rows.collect();
        println!("{}", serde_json::json!({ "in_flight": arguments.in_flight, "rows": rows, "moved": moved }));
    }
}
