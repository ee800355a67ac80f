//! A 128-byte call forwarded on loopback, compared with other transports that carry the same bytes in the same run.
//!
//! `cargo bench -p swimring-benches --features peers --bench forward -- [--json] [--only NAME]... [--in-flight N]... [--rounds N]`
//!
//! | contender | what it is |
//! |---|---|
//! | `swimring` | a call from one node to another, with mutual TLS |
//! | `futures` | raw quinn: frames on long-lived streams, as many and batched in the same way as ours, with a future per request |
//! | `batched` | raw quinn: the same frames without a future per request; each answered frame is replaced by a new one |
//! | `two-hops` | like `batched`, but the server passes each frame on to a third end, as an owner does with a write |
//! | `tonic` | unary gRPC calls without TLS, with tonic's defaults |
//! | `redis` | `redis-benchmark` GET without pipelining or TLS; skipped with a message if Redis is not installed |
//!
//! Each end of a contender has its own single-threaded runtime in this process (Redis uses two processes). Each round measures
//! all contenders in turn. Prints every round, and the median ratios of the first contender to each other one.

use std::time::{Duration, Instant};

use clap::Parser;
use figures::{Begun, Figures, median_ratio};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

mod connection;
mod figures;
mod ours;
mod raw;
mod redis_get;
mod tls;
mod tonic_unary;

const BODY: usize = 128;
const NAMES: [&str; 6] = ["swimring", "futures", "batched", "two-hops", "tonic", "redis"];

#[derive(Parser)]
struct Arguments {
    /// Print one JSON object at the end instead of text.
    #[arg(long)]
    json: bool,
    /// Measure only these contenders.
    #[arg(long, value_parser = NAMES)]
    only: Vec<String>,
    /// How many calls are in flight at once.
    #[arg(long, default_values_t = [1, 16, 64, 256])]
    in_flight: Vec<usize>,
    /// How many rounds to measure.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Set by `cargo bench`. Without it, as in `cargo test --benches`, one short round shows that the benchmark works.
    #[arg(long)]
    bench: bool,
}

type Measure = Box<dyn Fn(usize, Duration) -> Figures>;

fn main() {
    let arguments = Arguments::parse();
    let rounds = if arguments.bench { arguments.rounds } else { 1 };
    let span = Duration::from_millis(if arguments.bench { 1_000 } else { 50 });
    let contenders: Vec<(&str, Measure)> = NAMES
        .into_iter()
        .filter(|name| arguments.only.is_empty() || arguments.only.iter().any(|only| only == name))
        .filter_map(|name| Some((name, start(name)?)))
        .collect();
    let mut rows = Vec::new();
    for &in_flight in &arguments.in_flight {
        let mut taken: Vec<Vec<Figures>> = contenders.iter().map(|_| Vec::new()).collect();
        for round in 0..rounds {
            for ((name, measure), taken) in contenders.iter().zip(&mut taken) {
                let figures = measure(in_flight, span);
                if !arguments.json {
                    println!("in flight {in_flight:>3}  round {round}  {name:<8}  {figures}");
                }
                taken.push(figures);
            }
        }
        rows.push(compared(in_flight, &contenders, &taken, arguments.json));
    }
    if arguments.json {
        println!("{}", json!({ "body_bytes": BODY, "rows": rows }));
    }
}

/// Starts a contender. Returns `None` if it is not installed.
fn start(name: &str) -> Option<Measure> {
    Some(match name {
        "swimring" => {
            let it = ours::Ours::start();
            Box::new(move |in_flight, span| it.measure(in_flight, span))
        }
        "futures" => {
            let it = raw::Futures::start();
            Box::new(move |in_flight, span| it.measure(in_flight, span))
        }
        "batched" => {
            let it = raw::Batched::start();
            Box::new(move |in_flight, span| it.measure(in_flight, span))
        }
        "two-hops" => {
            let it = raw::Batched::start_with_second_hop();
            Box::new(move |in_flight, span| it.measure(in_flight, span))
        }
        "tonic" => {
            let it = tonic_unary::Tonic::start();
            Box::new(move |in_flight, span| it.measure(in_flight, span))
        }
        _ => {
            let Some(it) = redis_get::Redis::start() else {
                eprintln!("redis: skipped, because redis-server or redis-benchmark is not installed");
                return None;
            };
            Box::new(move |in_flight, span| it.measure(in_flight, span))
        }
    })
}

/// Prints the median ratios of the first contender to each other one. Returns all results as JSON.
fn compared(in_flight: usize, contenders: &[(&str, Measure)], taken: &[Vec<Figures>], json: bool) -> Value {
    let mut row = json!({ "in_flight": in_flight });
    for ((name, _), figures) in contenders.iter().zip(taken) {
        row[*name] = figures.iter().map(Figures::json).collect();
        let ours = &taken[0];
        let per_second = median_ratio(ours, figures, |round| Some(round.per_second));
        let p99 = median_ratio(ours, figures, |round| round.p99_us);
        let cpu = median_ratio(ours, figures, |round| round.cpu_us);
        row["ratios"][*name] = json!({ "per_second": per_second, "p99": p99, "cpu": cpu });
        if !json && *name != contenders[0].0 {
            let or_dash = |ratio: Option<f64>| ratio.map_or("-".into(), |ratio| format!("{ratio:.2}"));
            println!(
                "in flight {in_flight:>3}  {} to {name}: calls per second {}, p99 {}, cpu {}",
                contenders[0].0,
                or_dash(per_second),
                or_dash(p99),
                or_dash(cpu)
            );
        }
    }
    row
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("the runtime starts")
}

/// Keeps `in_flight` requests in flight for `span`, and measures each.
fn drive<F, Fut>(runtime: &Runtime, in_flight: usize, span: Duration, ask: F) -> Figures
where
    F: Fn() -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = ()> + Send,
{
    runtime.block_on(async {
        let begun = Begun::now();
        let until = Instant::now() + span;
        let tasks: Vec<_> = (0..in_flight)
            .map(|_| {
                let ask = ask.clone();
                tokio::spawn(async move {
                    let mut latencies = Vec::new();
                    let mut asked = Instant::now();
                    while asked < until {
                        ask().await;
                        let answered = Instant::now();
                        latencies.push(answered - asked);
                        asked = answered;
                    }
                    latencies
                })
            })
            .collect();
        let mut all = Vec::new();
        for task in tasks {
            all.extend(task.await.expect("a request does not panic"));
        }
        begun.timed(all)
    })
}
