//! Shards that store their position when they stop, and a job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swimring::test_kit::Sim;
use swimring::{Builder, Map, MapError, Schedule, Shard, Shards, Swimring, Tick};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::{Check, Row, SAVE_TAKES, Start, repeated};
use crate::table::column::{Column, Verdict, none};
use crate::table::events::Event;
use crate::table::ledger::Ledger;
use crate::table::requests::Request;

pub(super) const SHARDS: u32 = 6;
const PERIOD: Duration = Duration::from_secs(2);

/// The positions of consumers, which they keep in a map. Each run advances by one.
#[derive(Default)]
pub(super) struct Positions {
    /// Where the last run of each shard has stopped.
    reached: Lock<BTreeMap<String, u64>>,
    setbacks: Lock<Vec<String>>,
}

impl Positions {
    pub(super) async fn consume(&self, node: &Swimring, shard: &str, stop: impl Future) -> Result<(), MapError> {
        let stored: Map<str, u64> = node.map("positions");
        let position = stored.get(shard).await?.unwrap_or_default();
        let reached = self.reached.lock().insert(shard.into(), position + 1).unwrap_or_default();
        if position != reached {
            self.setbacks.lock().push(format!("{shard} continues at {position} instead of {reached}"));
        }
        stop.await;
        sleep(SAVE_TAKES).await;
        stored.put(shard, &(position + 1)).await.map(drop)
    }

    pub(super) fn check(&self, column: &Column) -> Verdict {
        none("a position is lost", self.setbacks.lock().iter().filter(|_| column.keeps_state_of_tasks()))
    }
}

pub(super) struct Consumers {
    ledger: Ledger,
    positions: Positions,
}

impl Consumers {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { ledger: Ledger::new(sim), positions: Positions::default() }
    }

    async fn run(self: Arc<Self>, shard: Shard) -> Result<(), MapError> {
        let name = format!("shard {}", shard.number());
        let _holding = self.ledger.begin(&name, shard.node());
        self.positions.consume(shard.node(), &name, shard.stopping().cancelled()).await
    }
}

impl Row for Consumers {
    fn name(&self) -> &'static str {
        "shard"
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        (builder.work(Shards::new("consumers", SHARDS), move |shard| Arc::clone(&self).run(shard)), Box::new(|_| None))
    }

    fn check<'a>(&'a self, column: &'a Column, _: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            vec![
                self.ledger.check_exclusion(column),
                self.ledger.check_continuity(column, SHARDS as usize),
                self.positions.check(column),
            ]
        })
    }
}

pub(super) struct Job {
    ledger: Ledger,
    /// When the runs were due.
    begun: Lock<Vec<SystemTime>>,
    finished: Lock<BTreeSet<SystemTime>>,
}

impl Job {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { ledger: Ledger::new(sim), begun: Lock::default(), finished: Lock::default() }
    }

    async fn run(self: Arc<Self>, tick: Tick) {
        let _holding = self.ledger.begin("job", tick.node());
        self.begun.lock().push(tick.due());
        sleep(SAVE_TAKES).await;
        self.finished.lock().insert(tick.due());
    }
}

impl Row for Job {
    fn name(&self) -> &'static str {
        "job"
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        (builder.job("job", Schedule::every(PERIOD), move |tick| Arc::clone(&self).run(tick)), Box::new(|_| None))
    }

    fn check<'a>(&'a self, column: &'a Column, _: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let finished = Vec::from_iter(self.finished.lock().clone());
            let gaps = finished.windows(2).filter(|pair| pair[0] + PERIOD != pair[1]);
            // A backup lacks the records of jobs.
            let allowed_gaps = usize::from(column.event == Event::Restore);
            let last_run = self.ledger.entries().pop();
            let is_running = last_run.as_ref().is_some_and(|run| run.time.start + 2 * PERIOD > self.ledger.now());
            vec![
                self.ledger.check_exclusion(column),
                none("a run is skipped", gaps.skip(allowed_gaps)),
                none("a run is repeated", repeated(&self.begun.lock()).iter().filter(|_| !column.drops_tasks())),
                none("the job has stopped after", (!is_running).then_some(last_run)),
            ]
        })
    }
}
