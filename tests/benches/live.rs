//! Virtual actors in five processes: the memory of an idle one, the rate of calls beside plain ones, a deploy under load, and alarms.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use clap::Parser;
use swimring::typed::typed;
use swimring::{Activation, Builder, CallRequest, Live, Request, Store, Swimring};
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::nodes::{Cluster, NODES, run_node};

#[allow(dead_code, reason = "other benchmarks use the rest")]
mod nodes;

const COUNTERS: Live<u64, u64> = Live::new("counters");
/// An alarm has its time. The reply says how late it has come.
const SLEEPERS: Live<Option<SystemTime>, Option<Duration>> = Live::new("sleepers").alarms();
const ALARMS_BEGIN_AFTER: Duration = Duration::from_secs(15);
const ALARMS_SPAN: Duration = Duration::from_secs(60);
/// How long a load or a save takes.
const QUERY: Duration = Duration::from_millis(5);
const CLIENTS: u64 = 64;
const ROUND: Duration = Duration::from_secs(3);

#[derive(Parser)]
struct Arguments {
    #[arg(long, default_value_t = 100_000)]
    tasks: u64,
    /// How many alarms are due within one minute.
    #[arg(long, default_value_t = 100_000)]
    alarms: u32,
    #[arg(long, hide = true, num_args = 3)]
    node: Vec<String>,
    /// `cargo bench` passes it.
    #[arg(long, hide = true)]
    bench: bool,
}

async fn counter(mut live: Activation<u64, u64>) {
    sleep(QUERY).await;
    let mut sum = 0;
    while let Some((more, reply)) = live.next().await {
        sum += more;
        reply.send(&sum);
    }
    sleep(QUERY).await;
}

async fn sleeper(mut live: Activation<Option<SystemTime>, Option<Duration>>) {
    sleep(QUERY).await;
    let mut late = None;
    while let Some((due, reply)) = live.next().await {
        late = late.or(due.map(|due| due.elapsed().expect("no alarm is early")));
        reply.send(&late);
    }
}

/// How late each alarm has started its actor, in ascending order.
async fn ring_alarms(node: &Swimring, count: u32) -> Vec<Duration> {
    let first_due = SystemTime::now() + ALARMS_BEGIN_AFTER;
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS as u32 {
        let sleepers = node.actors(SLEEPERS);
        let keys = (client..count).step_by(CLIENTS as usize);
        clients.spawn(async move {
            let all_have_rung = sleep(ALARMS_BEGIN_AFTER + ALARMS_SPAN + ROUND);
            for key in keys.clone() {
                let due = first_due + ALARMS_SPAN * key / count;
                sleepers.set_alarm(key.to_string(), due, &Some(due)).await.expect("the store takes it");
            }
            all_have_rung.await;
            let mut delays = Vec::new();
            for key in keys {
                let late = sleepers.call(key.to_string(), &None).await.expect("the actor replies");
                delays.push(late.expect("its alarm has rung"));
            }
            delays
        });
    }
    let mut delays = clients.join_all().await.concat();
    delays.sort();
    delays
}

fn app(builder: Builder) -> Builder {
    builder
        .actors(COUNTERS, counter)
        .actors(SLEEPERS, sleeper)
        .service("plain", typed(async |_: Request, more: u64| Ok::<_, String>(more)))
}

#[derive(Copy, Clone)]
enum Callee {
    Plain,
    Task,
}

impl Callee {
    async fn call(self, node: &Swimring, key: u64) -> Result<u64, String> {
        let key = format!("counter:{key}");
        match self {
            Self::Task => node.actors(COUNTERS).call(key, &1).await.map_err(|error| error.to_string()),
            Self::Plain => {
                let request = CallRequest::with_value("plain", key, &1_u64).expect("a number can be encoded");
                node.call(request).await.value().map_err(|error| error.to_string())
            }
        }
    }
}

#[derive(Default)]
struct Tally {
    calls: u64,
    failures: Vec<String>,
    longest: Duration,
}

/// Calls all keys in turn, at least once, until `during` has ended. Returns the calls a second too.
async fn load(node: &Swimring, callee: Callee, keys: u64, during: impl Future) -> (f64, Tally) {
    let is_over = Arc::new(AtomicBool::new(false));
    let began = Instant::now();
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let node = node.clone();
        let is_over = Arc::clone(&is_over);
        clients.spawn(async move {
            let mut tally = Tally::default();
            while tally.calls * CLIENTS < keys || !is_over.load(Ordering::Relaxed) {
                let sent = Instant::now();
                tally.failures.extend(callee.call(&node, (tally.calls * CLIENTS + client) % keys).await.err());
                tally.longest = tally.longest.max(sent.elapsed());
                tally.calls += 1;
            }
            tally
        });
    }
    during.await;
    is_over.store(true, Ordering::Relaxed);
    let mut all = Tally::default();
    for tally in clients.join_all().await {
        all.calls += tally.calls;
        all.failures.extend(tally.failures);
        all.longest = all.longest.max(tally.longest);
    }
    (all.calls as f64 / began.elapsed().as_secs_f64(), all)
}

#[tokio::main]
async fn main() {
    let Arguments { tasks, alarms, node, bench } = Arguments::parse();
    if let [identity, seed, _] = &*node {
        return run_node(identity, seed, Store::default(), app, drop).await;
    }
    if !bench {
        return;
    }
    let mut cluster = Cluster::start(Builder::services_only).await;
    let node = cluster.node.clone();
    load(&node, Callee::Plain, tasks, sleep(ROUND)).await;
    let before = cluster.usage().await.owners.bytes;
    load(&node, Callee::Task, tasks, async {}).await;
    let idle = cluster.usage().await.owners;
    println!(
        "{tasks} idle tasks: {:.0} bytes each, {:.1} % of a CPU",
        (idle.bytes - before) / tasks as f64,
        100.0 * idle.cpu_share
    );

    for _ in 0..5 {
        let (plain, _) = load(&node, Callee::Plain, tasks, sleep(ROUND)).await;
        let (of_tasks, tally) = load(&node, Callee::Task, tasks, sleep(ROUND)).await;
        assert_eq!(tally.failures.first(), None);
        println!("calls a second: {of_tasks:.0} to tasks, {plain:.0} plain, ratio {:.2}", of_tasks / plain);
    }

    let deploy = async {
        for number in 0..NODES {
            cluster.restart(number, "first", false).await;
        }
    };
    let (_, Tally { calls, failures, longest }) = load(&node, Callee::Task, tasks, deploy).await;
    println!("a rolling deploy: {} of {calls} calls failed, the longest took {longest:.0?}", failures.len());
    assert_eq!(failures.first(), None);

    let delays = ring_alarms(&node, alarms).await;
    if let Some(latest) = delays.last() {
        let median = delays[delays.len() / 2];
        println!("{alarms} alarms in a minute: half were under {median:.0?} late, and the latest {latest:.0?}");
    }
}
