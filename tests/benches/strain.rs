//! The latency of calls during trouble: a stuck owner, a hot key, gigantic bodies, and an owner with three times the load that
//! it can handle.
//!
//! `cargo bench -p swimring-benches --bench strain -- [--json]`. All nodes are in this process, each with its own runtime, and share
//! its CPUs. Rounds without and with trouble alternate. Prints every round, and the median of the ratios.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use serde_json::{Value, json};
use swimring::{CallRequest, Limits, Name, NodeId, Outcome, Preset, Request, Swimring, certs, handler};
use tokio::runtime::Runtime;

const BODY: usize = 128;
/// How many calls per second are measured.
const RATE: f64 = 2_000.0;
/// The capacity of the overloaded owner: this many calls at once.
const SLOTS: usize = 64;
/// How long the overloaded owner takes for each call.
const SLOT_TIME: Duration = Duration::from_millis(5);
/// The load on the overloaded owner, as a multiple of its capacity.
const OVERLOAD_FACTOR: f64 = 3.0;
/// After the overload, the share of answered calls is computed for each window of this length.
const WINDOW: Duration = Duration::from_millis(500);
/// The owner counts as recovered when it answers this percentage of calls.
const RECOVERED_PERCENT: u64 = 95;

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    // `cargo test --benches` runs this without `--bench`. One short round then shows that it works.
    let measuring = arguments.iter().any(|argument| argument == "--bench");
    let json = arguments.iter().any(|argument| argument == "--json");
    let say = |line: String| {
        if !json {
            println!("{line}");
        }
    };
    let refusal_times = Arc::new(RefusalTimes::default());
    metrics::set_global_recorder(RefusalRecorder(Arc::clone(&refusal_times))).expect("there is no other recorder");
    let cluster = Cluster::start();
    let (rounds, span) = if measuring { (5, Duration::from_secs(3)) } else { (1, Duration::from_millis(100)) };
    let mut fairness = Vec::new();
    for trouble in [Trouble::StuckOwner, Trouble::HotKey, Trouble::GiganticBodies] {
        fairness.push(cluster.compare(trouble, rounds, span, &say));
    }
    let (load, after) = if measuring { (10, 4) } else { (1, 1) };
    let overload = cluster.overload(Duration::from_secs(load), Duration::from_secs(after), &refusal_times, &say);
    if json {
        println!("{}", json!({ "fairness": fairness, "overload": overload }));
    }
    let _ = std::fs::remove_dir_all(&cluster.directory);
    std::process::exit(0);
}

/// How long the nodes took to write each refusal, in seconds, from their own metric.
#[derive(Default)]
struct RefusalTimes(Mutex<Vec<f64>>);

impl RefusalTimes {
    /// The values since the last call, in ascending order.
    fn take(&self) -> Vec<f64> {
        let mut taken = std::mem::take(&mut *self.0.lock().expect("no thread panics"));
        taken.sort_by(f64::total_cmp);
        taken
    }
}

impl HistogramFn for RefusalTimes {
    fn record(&self, took: f64) {
        self.0.lock().expect("no thread panics").push(took);
    }
}

/// Records that one metric, and ignores all others.
struct RefusalRecorder(Arc<RefusalTimes>);

impl Recorder for RefusalRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        if key.name() == swimring::metrics::REFUSAL {
            Histogram::from_arc(Arc::clone(&self.0))
        } else {
            Histogram::noop()
        }
    }
}

/// What happens at the third node while calls to the second are measured.
#[derive(Copy, Clone, Debug)]
enum Trouble {
    /// A thousand calls are in flight, and none is ever answered.
    StuckOwner,
    /// Two hundred callers use one key, and each call takes 15 to 25 ms.
    HotKey,
    /// Bodies of 16 MiB are sent and echoed, one after the other.
    GiganticBodies,
}

impl Trouble {
    fn name(self) -> &'static str {
        match self {
            Self::StuckOwner => "a stuck owner",
            Self::HotKey => "a hot key",
            Self::GiganticBodies => "gigantic bodies",
        }
    }

    fn load(self) -> Load {
        match self {
            Self::StuckOwner => Load { callers: 1_000, service: "stuck", body_bytes: BODY },
            Self::HotKey => Load { callers: 200, service: "slow", body_bytes: BODY },
            Self::GiganticBodies => Load { callers: 1, service: "echo", body_bytes: 16 << 20 },
        }
    }
}

/// The calls that cause a trouble.
struct Load {
    callers: usize,
    service: &'static str,
    body_bytes: usize,
}

/// Four nodes. The first makes all calls. The others each own one of `keys`: for the measured calls, for the trouble, and for
/// the overload.
struct Cluster {
    runtimes: Vec<Runtime>,
    caller: Swimring,
    keys: [String; 3],
    directory: PathBuf,
}

impl Cluster {
    fn start() -> Self {
        let directory = std::env::temp_dir().join(format!("swimring-strain-{}", std::process::id()));
        let cluster = Name::new("strain").expect("the name is valid");
        certs::make_authority(&cluster, &directory.join("ca")).expect("the CA can be created");
        let runtimes: Vec<Runtime> = (0..4).map(|_| runtime()).collect();
        let mut nodes: Vec<Swimring> = Vec::new();
        for (number, runtime) in runtimes.iter().enumerate() {
            let name = format!("n{number}");
            certs::issue(
                &directory.join("ca"),
                &Name::new(&name).expect("the name is valid"),
                &[],
                2,
                &directory.join(&name),
            )
            .expect("the identity can be issued");
            let mut builder = Swimring::builder(directory.join(&name))
                .listen("127.0.0.1:0".parse().expect("the address is valid"))
                .preset(Preset::Local)
                .quick_service("echo", handler(|request: Request| async move { Ok(request.body) }))
                .service("stuck", handler(|_: Request| std::future::pending()))
                .service("slow", handler(|request: Request| echo_after(caller_delay(&request), request)))
                .service("slot", handler(|request: Request| echo_after(SLOT_TIME, request)));
            if number == 3 {
                let limits = Limits { calls_max: SLOTS, calls_of_peer_max: SLOTS, ..Limits::default() };
                builder = builder.limits(limits);
            }
            if let Some(first) = nodes.first() {
                builder = builder.seed(first.gossip_address().to_string());
            }
            nodes.push(runtime.block_on(builder.start()).expect("the node starts"));
        }
        while !nodes.iter().all(|node| node.is_ready() && node.view().ring().members().len() == 4) {
            std::thread::yield_now();
        }
        let key_of = |owner: NodeId| {
            let there = |key: &String| nodes[0].owner(key.as_bytes()) == Ok(owner);
            (0..).map(|number| format!("k{number}")).find(there).expect("each node owns about a quarter of the keys")
        };
        let keys = [1, 2, 3].map(|number: usize| key_of(nodes[number].view().me().node));
        Self { runtimes, caller: nodes[0].clone(), keys, directory }
    }

    fn compare(&self, trouble: Trouble, rounds: usize, span: Duration, say: &impl Fn(String)) -> Value {
        let mut taken = Vec::new();
        for round in 0..rounds {
            let calm = self.p99(span);
            let troubled = {
                let over = self.start_trouble(trouble);
                let p99 = self.p99(span);
                over.store(true, Ordering::Relaxed);
                p99
            };
            say(format!(
                "{}, round {round}: p99 of calls to another owner {calm:.0} us without, {troubled:.0} us with it",
                trouble.name()
            ));
            taken.push((calm, troubled));
        }
        let mut ratios: Vec<f64> = taken.iter().map(|(calm, troubled)| troubled / calm).collect();
        ratios.sort_by(f64::total_cmp);
        let ratio = ratios[ratios.len() / 2];
        say(format!("{}: median ratio {ratio:.2}", trouble.name()));
        let rounds =
            taken.iter().map(|(calm, troubled)| json!({ "calm_p99_us": calm.round(), "p99_us": troubled.round() }));
        json!({ "trouble": trouble.name(), "rounds": rounds.collect::<Vec<_>>(), "median_ratio": ratio })
    }

    /// Starts the trouble. It ends when the returned flag is set.
    fn start_trouble(&self, trouble: Trouble) -> Arc<AtomicBool> {
        let over = Arc::new(AtomicBool::new(false));
        let Load { callers, service, body_bytes } = trouble.load();
        for caller in 0..callers {
            let body = bytes::Bytes::from(vec![caller as u8; body_bytes]);
            let node = self.caller.clone();
            let key = self.keys[1].clone();
            let over = Arc::clone(&over);
            self.runtimes[0].spawn(async move {
                while !over.load(Ordering::Relaxed) {
                    let request = CallRequest::new(service, key.clone(), body.clone());
                    let _ = node.call(request.timeout(Duration::from_millis(500))).await;
                }
            });
        }
        over
    }

    /// The 99th percentile of the latency of calls to the second node at a steady rate, in microseconds.
    fn p99(&self, span: Duration) -> f64 {
        let tally = Arc::new(Tally::default());
        self.load(&tally, &self.keys[0], "echo", RATE, span);
        let latencies = tally.take(&tally.answered);
        assert!(!latencies.is_empty(), "no call was answered");
        quantile(&latencies, 0.99)
    }

    /// Makes calls at a steady rate for `span`, whether they succeed or not. Returns once each has its outcome.
    fn load(&self, tally: &Arc<Tally>, key: &str, service: &'static str, rate: f64, span: Duration) {
        let node = self.caller.clone();
        let key = bytes::Bytes::copy_from_slice(key.as_bytes());
        let tally = Arc::clone(tally);
        self.runtimes[0].block_on(async move {
            let begun = Instant::now();
            let mut made = 0u64;
            let mut ticks = tokio::time::interval(Duration::from_millis(1));
            let mut calls = tokio::task::JoinSet::new();
            while begun.elapsed() < span {
                ticks.tick().await;
                let due = (begun.elapsed().as_secs_f64() * rate) as u64;
                for _ in made..due {
                    let node = node.clone();
                    let key = key.clone();
                    let tally = Arc::clone(&tally);
                    calls.spawn(async move {
                        let asked = Instant::now();
                        let answered = node.call(CallRequest::new(service, key, vec![7; BODY])).await;
                        tally.count(asked.elapsed(), &answered);
                    });
                }
                made = due;
                while calls.try_join_next().is_some() {}
            }
            while calls.join_next().await.is_some() {}
        });
    }

    /// Puts three times its capacity on the fourth node, and then half of it.
    fn overload(&self, span: Duration, after: Duration, refusal_times: &RefusalTimes, say: &impl Fn(String)) -> Value {
        let capacity = SLOTS as f64 / SLOT_TIME.as_secs_f64();
        let before = resident_mib();
        let peak = Arc::new(AtomicU64::new(0));
        let over = Arc::new(AtomicBool::new(false));
        let watching = {
            let peak = Arc::clone(&peak);
            let over = Arc::clone(&over);
            std::thread::spawn(move || {
                while !over.load(Ordering::Relaxed) {
                    peak.fetch_max(resident_mib(), Ordering::Relaxed);
                    std::thread::park_timeout(Duration::from_millis(100));
                }
            })
        };
        let tally = Arc::new(Tally::default());
        refusal_times.take();
        self.load(&tally, &self.keys[2], "slot", capacity * OVERLOAD_FACTOR, span);
        over.store(true, Ordering::Relaxed);
        watching.join().expect("the thread does not panic");
        let answered = tally.take(&tally.answered);
        let refused = tally.take(&tally.refused);
        let goodput = answered.len() as f64 / span.as_secs_f64();
        let refusals = [0.5, 0.99, 0.999].map(|of| quantile(&refused, of) / 1e3);
        let refusal_times = refusal_times.take();
        let writes = [0.5, 0.99, 0.999].map(|of| quantile(&refusal_times, of) * 1e3);
        let peak = peak.load(Ordering::Relaxed);
        say(format!(
            "overload: {:.0} calls/s sent to an owner that can answer {capacity:.0}, for {:.0} s: {goodput:.0} answered/s, {:.0} \
                 refused/s, {} other outcomes in all",
            capacity * OVERLOAD_FACTOR,
            span.as_secs_f64(),
            refused.len() as f64 / span.as_secs_f64(),
            tally.others.load(Ordering::Relaxed)
        ));
        say(format!(
            "  owner's time from reading a call to writing its refusal: p50 {:.2} ms, p99 {:.2} ms, p99.9 {:.2} ms",
            writes[0], writes[1], writes[2]
        ));
        say(format!(
            "  round trip of refused calls that were not retried: p50 {:.1} ms, p99 {:.1} ms, p99.9 {:.1} ms",
            refusals[0], refusals[1], refusals[2]
        ));
        say(format!("  memory of this process: {before} MiB before, {peak} MiB at most"));
        let ended = Instant::now();
        let mut back = None;
        let mut windows = Vec::new();
        while ended.elapsed() < after {
            let window = Arc::new(Tally::default());
            self.load(&window, &self.keys[2], "slot", capacity / 2.0, WINDOW);
            let answered = window.take(&window.answered).len();
            let failed = window.take(&window.refused).len() as u64 + window.others.load(Ordering::Relaxed);
            windows.push(answered as u64 * 100 / (answered as u64 + failed).max(1));
            if (answered as u64) * 100 < (answered as u64 + failed) * RECOVERED_PERCENT {
                back = None;
            } else if back.is_none() {
                back = Some(ended.elapsed().saturating_sub(WINDOW));
            }
        }
        let back = back.map(|back| back.as_secs_f64());
        let recovery = back.map_or("never".into(), |back| format!("after {back:.1} s"));
        say(format!("  then, at half its capacity, the owner answers {RECOVERED_PERCENT} % again: {recovery}"));
        let shown: Vec<String> = windows.iter().map(|percent| format!("{percent} %")).collect();
        say(format!("  answered in each window of {} ms: {}", WINDOW.as_millis(), shown.join(", ")));
        json!({
            "asked_per_second": capacity * OVERLOAD_FACTOR, "possible_per_second": capacity,
            "answered_per_second": goodput.round(),
            "refused": refused.len(), "others": tally.others.load(Ordering::Relaxed), "refusal_ms": refusals,
            "refusal_written_ms": writes, "memory_mib": [before, peak], "back_after_s": back,
            "answered_after_percent": windows,
        })
    }
}

/// The latencies of calls by outcome, in microseconds.
#[derive(Default)]
struct Tally {
    answered: Mutex<Vec<f64>>,
    refused: Mutex<Vec<f64>>,
    others: AtomicU64,
}

impl Tally {
    fn count(&self, took: Duration, answered: &swimring::CallResponse) {
        let push = |into: &Mutex<Vec<f64>>| into.lock().expect("no thread panics").push(took.as_secs_f64() * 1e6);
        match &answered.outcome {
            Outcome::Ok(_) => push(&self.answered),
            Outcome::NotExecuted(no) if no.retry_after().is_some() => {
                if answered.repeats == 0 {
                    push(&self.refused);
                }
            }
            _ => _ = self.others.fetch_add(1, Ordering::Relaxed),
        }
    }

    fn take(&self, of: &Mutex<Vec<f64>>) -> Vec<f64> {
        let mut taken = std::mem::take(&mut *of.lock().expect("no thread panics"));
        taken.sort_by(f64::total_cmp);
        taken
    }
}

fn quantile(sorted: &[f64], of: f64) -> f64 {
    sorted.get((sorted.len() as f64 * of) as usize).copied().unwrap_or(0.0)
}

/// Each caller has its own delay, from 15 ms on, so that the calls do not end all at once.
fn caller_delay(request: &Request) -> Duration {
    Duration::from_micros(15_000 + u64::from(request.body[0]) * 40)
}

/// A handler that echoes the body after a delay.
async fn echo_after(delay: Duration, request: Request) -> Result<bytes::Bytes, swimring::ServiceError> {
    tokio::time::sleep(delay).await;
    Ok(request.body)
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("the runtime starts")
}

/// The resident memory of this process, in MiB.
fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|kib| kib.parse::<u64>().ok());
    kib.unwrap_or(0) / 1_024
}
