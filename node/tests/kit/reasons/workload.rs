//! Shards, and tasks for keys, that take 3 s to save. A run panics if it takes a step after its successor has begun.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use swimring::{Activation, Builder, Live, Shard, Shards, Swimring};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

const TASKS: Live<(), ()> = Live::new("tasks");
const SHARDS: u32 = 6;
const KEYS: usize = 12;
const SAVE_TAKES: Duration = Duration::from_secs(3);
const STEP_EVERY: Duration = Duration::from_millis(100);

struct Run {
    process_id: u64,
    has_saved: bool,
}

/// The runs of each shard and key, in the order of their beginnings.
#[derive(Clone, Default)]
pub(super) struct Workload(Arc<Lock<BTreeMap<String, Vec<Run>>>>);

fn process_id(node: &Swimring) -> u64 {
    node.view().me().life
}

/// Sends commands to all keys, until it is dropped.
pub(super) async fn keep_commanding(node: Swimring) {
    loop {
        join_all((0..KEYS).map(async |key| node.live(TASKS).call(&format!("key {key}"), &()).await)).await;
        sleep(3 * STEP_EVERY).await;
    }
}

impl Workload {
    pub(super) fn add_to(&self, builder: Builder) -> Builder {
        let of_shards = self.clone();
        let of_keys = self.clone();
        builder
            .work(Shards::new("shards", SHARDS), move |shard| of_shards.clone().run_shard(shard))
            .live(TASKS, move |live| of_keys.clone().run_task(live))
    }

    async fn run_shard(self, shard: Shard) {
        self.run(format!("shard {}", shard.number()), process_id(shard.node()), shard.stopping().cancelled()).await;
    }

    async fn run_task(self, mut live: Activation<(), ()>) {
        let name = String::from_utf8_lossy(live.key()).into();
        let process_id = process_id(live.node());
        let serve = async move {
            while let Some(((), reply)) = live.next().await {
                reply.send(&());
            }
        };
        self.run(name, process_id, serve).await;
    }

    async fn run(&self, name: String, process_id: u64, serve: impl Future<Output = ()>) {
        self.0.lock().entry(name.clone()).or_default().push(Run { process_id, has_saved: false });
        let count = self.0.lock()[&name].len();
        let serve_and_save = async {
            serve.await;
            sleep(SAVE_TAKES).await;
        };
        let mut work = std::pin::pin!(serve_and_save);
        while tokio::time::timeout(STEP_EVERY, &mut work).await.is_err() {
            assert_eq!(self.0.lock()[&name].len(), count, "{name} runs twice");
        }
        self.0.lock().entry(name).or_default()[count - 1].has_saved = true;
    }

    /// The shards and keys whose last run has begun at this process.
    pub(super) fn last_begun_at(&self, node: &Swimring) -> Vec<String> {
        let is_last = |runs: &[Run]| runs.last().is_some_and(|run| run.process_id == process_id(node));
        self.0.lock().iter().filter(|(_, runs)| is_last(runs)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn has_shard_and_task_at(&self, node: &Swimring) -> bool {
        let all = self.0.lock();
        let is_running = |run: &Run| run.process_id == process_id(node) && !run.has_saved;
        let has = |kind| all.iter().any(|(name, runs)| name.starts_with(kind) && runs.last().is_some_and(is_running));
        has("shard") && has("key")
    }

    /// For each run of this process, whether it has saved.
    pub(super) fn saves_at(&self, node: &Swimring) -> Vec<bool> {
        let all = self.0.lock();
        all.values().flatten().filter(|run| run.process_id == process_id(node)).map(|run| run.has_saved).collect()
    }
}
