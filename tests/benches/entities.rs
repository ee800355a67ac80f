//! Entities under load on five real processes, through two deploys and ten `kill -9`. Also what idle watchers cost.
//!
//! `cargo bench -p swimring-benches --bench entities -- [--entities N] [--rate N] [--kills N] [--watchers N] [--json]`
//!
//! This process is a sixth node without keys, and makes calls at a fixed rate. The first deploy changes the type of the entities, and the
//! second one changes it back. It fails if a call fails, or an entity has not counted each of its calls once. Needs Linux.

#[expect(dead_code, reason = "the benchmark `effects` uses the rest")]
mod nodes;

use std::time::{Duration, Instant};

use clap::Parser;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swimring::{Builder, Map, Method, Store};
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::nodes::{Cluster, NODES, Usage, run_node};

#[derive(Parser)]
struct Arguments {
    /// How many entities there are.
    #[arg(long, default_value_t = 100_000)]
    entities: u64,
    /// Calls a second.
    #[arg(long, default_value_t = 2_000)]
    rate: u32,
    /// How often a process is killed.
    #[arg(long, default_value_t = 10)]
    kills: usize,
    /// How many entities get an idle watcher.
    #[arg(long, default_value_t = 10_000)]
    watchers: u64,
    /// Print one JSON object at the end.
    #[arg(long)]
    json: bool,
    /// Set by `cargo bench`. Without it, nothing is measured.
    #[arg(long)]
    bench: bool,
    /// Run as one of the five: the identity, the seed, and the build.
    #[arg(long, num_args = 3, hide = true)]
    node: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct First {
    user: u64,
    calls: u64,
    lost: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Second {
    gained: Vec<u64>,
    calls: u64,
    user: u64,
}

const COUNT: Method<First, (), ()> = Method::new("count");
const ABOVE: Method<First, u64, Option<u64>> = Method::new("above");

fn app(builder: Builder, build: &str) -> Builder {
    let builder = match build {
        "first" => builder.method(COUNT, |entity, (), _| entity.calls += 1),
        _ => builder.method(Method::new("count"), |entity: &mut Second, (), _| entity.calls += 1),
    };
    builder.reading_method(ABOVE, |entity, seen| (entity.calls > seen).then_some(entity.calls))
}

/// Calls the entities in turn while `faults` run. `made` counts the calls.
async fn under_load(
    map: &Map<str, First>,
    arguments: &Arguments,
    made: &mut u64,
    faults: impl Future<Output = ()>,
) -> Value {
    let map = map.clone();
    let first = *made;
    let entities = arguments.entities;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / arguments.rate);
    let load = tokio::spawn(async move {
        let mut calls = JoinSet::new();
        while !*stopped.borrow() {
            let due = ticks.tick().await;
            let map = map.clone();
            let key = ((first + calls.len() as u64) % entities).to_string();
            calls.spawn(async move { map.call(COUNT, &key, &()).await.map(|()| due.elapsed()) });
        }
        calls.join_all().await.into_iter().collect::<Result<Vec<Duration>, _>>()
    });
    faults.await;
    stop.send_replace(true);
    let mut took = load.await.expect("no call panics").expect("no call fails");
    took.sort_unstable();
    *made += took.len() as u64;
    let ms_at = |per_mille: usize| took[(took.len() - 1) * per_mille / 1_000].as_millis();
    json!({ "calls": took.len(), "p50_ms": ms_at(500), "p99_ms": ms_at(990), "p999_ms": ms_at(999), "max_ms": ms_at(1_000) })
}

async fn idle_watchers(cluster: &Cluster, map: &Map<str, First>, count: u64) -> Value {
    let before = cluster.usage().await;
    let mut watchers = JoinSet::new();
    for key in 0..count {
        let key = key.to_string();
        let map = map.clone();
        watchers.spawn(async move { map.wait_for(ABOVE, &key, &u64::MAX).await });
    }
    sleep(Duration::from_secs(2)).await;
    let after = cluster.usage().await;
    assert!(watchers.try_join_next().is_none(), "all still wait");
    let cost = |before: &Usage, after: &Usage| {
        let bytes_each = ((after.bytes - before.bytes) / count as f64).round();
        let percent = [before, after].map(|usage| (usage.cpu_share * 1e3).round() / 10.0);
        json!({ "bytes_each": bytes_each, "processor_percent_without_and_with": percent })
    };
    let here = cost(&before.caller, &after.caller);
    let owners = cost(&before.owners, &after.owners);
    json!({ "count": count, "their_node": here, "owners": owners })
}

#[tokio::main]
async fn main() {
    let arguments = Arguments::parse();
    match &*arguments.node {
        [identity, seed, build] => {
            return run_node(identity, seed, Store::default(), |builder| app(builder, build), drop).await;
        }
        _ if !arguments.bench => return,
        _ => {}
    }
    let mut cluster = Cluster::start(|builder| builder.weight(0)).await;
    let mut figures = json!({});
    let mut made = 0;
    let mut note = |name: &str, figure: Value| {
        println!("{name}: {figure}");
        figures[name] = figure;
    };
    let map: Map<str, First> = cluster.node.map("entities").timeout(Duration::from_secs(30));
    note("idle_watchers", idle_watchers(&cluster, &map, arguments.watchers).await);
    let all: Vec<_> =
        (0..arguments.entities).map(|user| (user.to_string(), First { user, ..First::default() })).collect();
    assert!(map.put_many(all.iter().map(|(key, entity)| (&**key, entity))).await.iter().all(Result::is_ok));
    let deploys = async {
        for step in 0..2 * NODES {
            cluster.restart(step % NODES, ["second", "first"][step / NODES], false).await;
        }
    };
    note("deploys", under_load(&map, &arguments, &mut made, deploys).await);
    let kills = async {
        for step in 0..arguments.kills {
            cluster.restart(step % NODES, "first", true).await;
        }
        cluster.settled().await;
    };
    note("kills", under_load(&map, &arguments, &mut made, kills).await);
    let begun = Instant::now();
    let mut calls = JoinSet::new();
    for (key, _) in &all {
        let key = key.clone();
        let map = map.clone();
        calls.spawn(async move { map.call(COUNT, &key, &()).await });
    }
    for called in calls.join_all().await {
        called.expect("no call fails");
    }
    note("all_called_at_once_ms", json!(begun.elapsed().as_millis()));
    let read = map.get_many(all.iter().map(|(key, _)| &**key)).await.into_iter().zip(0..);
    let calls_of = |user| 1 + made / arguments.entities + u64::from(user < made % arguments.entities);
    let wrong = read
        .filter(|(read, user)| !matches!(read, Ok(Some(read)) if read.user == *user && read.calls == calls_of(*user)));
    note("wrong_entities", json!(wrong.count()));
    if arguments.json {
        println!("{figures}");
    }
    assert_eq!(figures["wrong_entities"], 0);
}
