//! The application that each node of an incident runs: its Redis port, methods, effects, shards, jobs and tasks for keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::FutureExt;
use futures_util::future::join_all;
use swimring::test_kit::incident::ClientShutdown;
use swimring::test_kit::incident::player::Stage;
use swimring::test_kit::incident::redis::RedisPort;
use swimring::{Activation, Actor, Builder, Copies, Effect, MapOf, Method, Shard, Shards, StartError, Swimring, Tick};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use self::routed::Entrance;
use super::history::{NEVER, Run, Task, mark};
use super::script::{Cluster, Work};

mod routed;

/// Small rings are cheap to build, and still give each node several arcs.
const ARCS_LOG2: u32 = 10;
const TICK_EVERY: Duration = Duration::from_millis(500);
/// How long a run of a job takes, and a shard to stop.
const WORK_TAKES: Duration = Duration::from_millis(200);

pub(super) const MAP: &str = "values";
/// Each returns the value that it has found.
pub(super) const BOOK: Method<String, usize, String> = Method::new("book");
/// Also takes the key to which it sends a message.
pub(super) const ORDER: Method<String, (usize, String), String> = Method::new("order");
pub(super) const TICK: Method<u64, (), ()> = Method::new("tick");
pub(super) const TASKS: Actor<(), ()> = Actor::new("tasks-of-keys");
const RECEIVE: Method<String, usize, ()> = Method::new("receive");
const SHIP: Effect<String, usize> = Effect::new("ship");

/// The key that gets the messages of an order.
pub(super) fn inbox_of(order: &str) -> String {
    format!("inbox-{order}")
}

pub(super) fn copies(count: u8) -> Copies {
    if count == 0 { Copies::None } else { Copies::Before(count) }
}

/// Starts the processes of all nodes. Clones are the same one.
#[derive(Clone)]
pub(super) struct Application {
    stage: Stage,
    work: Arc<[Work]>,
    copies: Copies,
    /// Of the last process of each node.
    redis_ports: Arc<Lock<BTreeMap<usize, RedisPort>>>,
}

impl Application {
    pub(super) fn new(stage: Stage, work: Vec<Work>, count_of_copies: u8) -> Self {
        Self { stage, work: work.into(), copies: copies(count_of_copies), redis_ports: Arc::default() }
    }

    pub(super) async fn start(self, number: usize, builder: Builder) -> Result<Swimring, StartError> {
        if self.stage.cluster_of(number) == Cluster::Second {
            // The history is that of the first cluster.
            return builder.arcs_log2(ARCS_LOG2).start().await;
        }
        let recorder = Recorder { stage: self.stage.clone(), node: number };
        let mut builder = configure(builder, recorder.clone(), &self.work, self.copies);
        let mut entrances = Vec::new();
        for work in self.work.iter() {
            let Work::Routed { keys, via } = *work else { continue };
            let (attached, entrance) = Entrance::attach(builder, recorder.clone(), keys, via);
            builder = attached;
            entrances.push(entrance);
        }
        let node = builder.start().await?;
        let closings = Vec::from_iter(entrances.into_iter().map(|entrance| entrance.open(&node)));
        let finish_requests = Box::pin(join_all(closings).map(drop));
        let port = RedisPort::open(&node);
        self.redis_ports.lock().insert(number, port.clone());
        let shutdown = ClientShutdown { finish_requests, disconnect: Box::pin(port.close()) };
        self.stage.set_client_shutdown(number, shutdown);
        Ok(node)
    }

    pub(super) fn redis_port(&self, node: usize) -> RedisPort {
        self.redis_ports.lock()[&node].clone()
    }
}

/// Records what one node runs.
#[derive(Clone)]
struct Recorder {
    stage: Stage,
    node: usize,
}

/// A run in the history. It ends when this is dropped, also by a crash.
struct Running {
    stage: Stage,
    index: usize,
}

impl Recorder {
    fn begin(&self, task: Task) -> Running {
        let run = Run { task, node: self.node, time: self.stage.now()..NEVER };
        let runs = &mut self.stage.history().runs;
        runs.push(run);
        Running { stage: self.stage.clone(), index: runs.len() - 1 }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let now = self.stage.now();
        self.stage.history().runs[self.index].time.end = now;
    }
}

fn append(value: &mut String, write: usize) -> String {
    let found = value.clone();
    value.push_str(&mark(write));
    found
}

fn configure(builder: Builder, recorder: Recorder, work: &[Work], copies: Copies) -> Builder {
    let inboxes = MapOf::<str, String>::new(MAP).copies(copies).guessing();
    let builder = work.iter().fold(builder, |builder, work| add_work(builder, recorder.clone(), work));
    builder
        .arcs_log2(ARCS_LOG2)
        .method(BOOK, |value, write, _| append(value, write))
        .method(RECEIVE, |value, write, _| _ = append(value, write))
        .method(ORDER, move |value, (write, inbox), turn| {
            turn.effect(SHIP, write);
            turn.send(inboxes, &*inbox, RECEIVE, write);
            append(value, write)
        })
        .effect(SHIP, async move |effect, write| {
            recorder.begin(Task::Effect(write));
            effect.done()
        })
}

fn add_work(builder: Builder, recorder: Recorder, work: &Work) -> Builder {
    match work.clone() {
        Work::Shards { name, count } => {
            builder.work(Shards::named(&name, count), move |shard| run_shard(recorder.clone(), name.clone(), shard))
        }
        Work::Job { name, period } => {
            builder.every(&name.clone(), period, move |tick| run_job(recorder.clone(), name.clone(), tick))
        }
        Work::Tasks { save, .. } => builder.live(TASKS, move |live| run_task(recorder.clone(), save, live)),
        // It also has a part after the start.
        Work::Routed { .. } => builder,
        Work::Timers(_) => builder.method(TICK, move |ticks, (), turn| {
            recorder.begin(Task::Timer);
            *ticks += 1;
            turn.later(TICK_EVERY, TICK, ());
        }),
    }
}

async fn run_shard(recorder: Recorder, work: String, shard: Shard) {
    let _running = recorder.begin(Task::Shard { work, number: shard.number() });
    shard.stopping().cancelled().await;
    sleep(WORK_TAKES).await;
}

async fn run_task(recorder: Recorder, save: Duration, mut live: Activation<(), ()>) {
    let _running = recorder.begin(Task::Key(String::from_utf8_lossy(live.key()).into()));
    while let Some(((), reply)) = live.next().await {
        reply.send(&());
    }
    sleep(save).await;
}

async fn run_job(recorder: Recorder, name: String, tick: Tick) {
    let due_s = tick.due().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let _running = recorder.begin(Task::Job { name, due_s });
    sleep(WORK_TAKES).await;
}
