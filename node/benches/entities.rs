//! Entities under load on five real processes, through two deploys and ten `kill -9`. Also what idle watchers cost.
//!
//! `cargo bench -p swimring --bench entities -- [--entities N] [--rate N] [--kills N] [--watchers N] [--json]`
//!
//! This process is a sixth node without keys, and makes calls at a fixed rate. The first deploy changes the type of the entities, and the
//! second one changes it back. It fails if a call fails, or an entity has not counted each of its calls once. Needs Linux.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swimring::typed::typed;
use swimring::{Builder, CallRequest, Map, Method, Name, Store, Swimring, certs};
use tokio::task::JoinSet;
use tokio::time::sleep;

const NODES: usize = 5;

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

fn builder(identity: &Path) -> Builder {
    Swimring::builder(identity).listen(([127, 0, 0, 1], 0).into())
}

/// Runs until its standard input ends.
async fn run_node(identity: &str, seed: &str, build: &str) {
    let store = Store::default();
    let builder = builder(identity.as_ref()).seed(seed).store(store.clone());
    let builder = match build {
        "first" => builder.method(COUNT, |entity, (), _| entity.calls += 1),
        _ => builder.method(Method::new("count"), |entity: &mut Second, (), _| entity.calls += 1),
    };
    let is_settled = typed(move |request: swimring::Request, (): ()| {
        let data = store.data();
        let owners = request.view.ring().members().iter().filter(|member| member.weight > 0);
        std::future::ready(Ok::<_, String>(
            owners.count() == NODES && data.claiming + data.offering + data.checking == 0 && data.copying < 10,
        ))
    });
    let builder = builder.reading_method(ABOVE, |entity, seen| (entity.calls > seen).then_some(entity.calls));
    let node = builder.service_everywhere("is_settled", is_settled).start().await.expect("the node starts");
    node.ready().await.expect("it joins");
    println!("ready");
    _ = tokio::task::spawn_blocking(|| std::io::stdin().read(&mut [0])).await;
    node.leave(Duration::from_secs(30)).await;
}

struct Cluster {
    directory: PathBuf,
    node: Swimring,
    processes: [Option<Child>; NODES],
}

impl Cluster {
    async fn start() -> Self {
        let directory = std::env::temp_dir().join(format!("swimring-bench-{}", std::process::id()));
        let name = |name: &str| Name::new(name).expect("the name is valid");
        certs::make_authority(&name("bench"), &directory.join("ca")).expect("the CA can be created");
        for node in (0..NODES).map(|number| format!("n{number}")).chain(["caller".into()]) {
            certs::issue(&directory.join("ca"), &name(&node), &[], 2, &directory.join(node)).expect("it can be issued");
        }
        let node = builder(&directory.join("caller")).weight(0).start().await.expect("the node starts");
        let mut cluster = Self { directory, node, processes: Default::default() };
        for number in 0..NODES {
            cluster.spawn(number, "first");
        }
        cluster.settled().await;
        cluster
    }

    fn spawn(&mut self, number: usize, build: &str) {
        let mut command = Command::new(std::env::current_exe().expect("the program has a path"));
        command
            .arg("--node")
            .arg(self.directory.join(format!("n{number}")))
            .args([&self.node.gossip_address().to_string(), build]);
        let process = self.processes[number]
            .insert(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts"));
        let output = process.stdout.take().expect("it is piped");
        assert!(BufReader::new(output).lines().next().is_some(), "n{number} has not joined");
    }

    async fn restart(&mut self, number: usize, build: &str, is_killed: bool) {
        let mut process = self.processes[number].take().expect("it runs");
        if is_killed {
            process.kill().expect("it can be killed");
            self.node.wait_for(|view| view.members().any(|member| !member.state.is_present())).await;
        }
        // Also closes its standard input.
        process.wait().expect("it ends");
        self.spawn(number, build);
        self.settled().await;
    }

    async fn settled(&self) {
        let question = CallRequest::with_value("is_settled", "-", &()).expect("it can be encoded");
        loop {
            sleep(Duration::from_millis(300)).await;
            let answers = self.node.call_members(question.clone()).await.into_iter().map(|(_, answer)| answer.value());
            if answers.filter(|answer| *answer == Ok(true)).count() == NODES {
                return;
            }
        }
    }

    /// What this process and the five others use during the next 5 s.
    async fn usage(&self) -> ClusterUsage {
        const SPAN: Duration = Duration::from_secs(5);
        let caller = [std::process::id()];
        let owners: Vec<u32> = self.processes.iter().flatten().map(Child::id).collect();
        let caller_before = cpu_seconds(&caller);
        let owners_before = cpu_seconds(&owners);
        sleep(SPAN).await;
        let usage = |processes: &[u32], before: f64| Usage {
            bytes: resident_bytes(processes),
            cpu_share: (cpu_seconds(processes) - before) / SPAN.as_secs_f64(),
        };
        ClusterUsage { caller: usage(&caller, caller_before), owners: usage(&owners, owners_before) }
    }
}

struct ClusterUsage {
    caller: Usage,
    owners: Usage,
}

/// What some processes use together.
struct Usage {
    bytes: f64,
    /// 1 is one whole CPU.
    cpu_share: f64,
}

fn cpu_seconds(processes: &[u32]) -> f64 {
    const USER_TICKS: usize = 13;
    const SYSTEM_TICKS: usize = 14;
    (sum_of_stat(processes, USER_TICKS) + sum_of_stat(processes, SYSTEM_TICKS)) / 100.0
}

fn resident_bytes(processes: &[u32]) -> f64 {
    const RESIDENT_PAGES: usize = 23;
    sum_of_stat(processes, RESIDENT_PAGES) * 4_096.0
}

/// Adds up one field of `/proc/PID/stat`.
fn sum_of_stat(processes: &[u32], field: usize) -> f64 {
    let read = |id: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).expect("this is Linux");
        stat.split(' ').nth(field).and_then(|number| number.parse::<f64>().ok()).expect("the field is a number")
    };
    processes.iter().map(read).sum()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            _ = process.kill().and_then(|()| process.wait());
        }
        _ = std::fs::remove_dir_all(&self.directory);
    }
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
        [identity, seed, build] => return run_node(identity, seed, build).await,
        _ if !arguments.bench => return,
        _ => {}
    }
    let mut cluster = Cluster::start().await;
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
