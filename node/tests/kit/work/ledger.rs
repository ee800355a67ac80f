//! Records the tasks of all nodes, and notes each one that acts beside another task of its shard.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{Builder, Shard, Shards, Swimring};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

/// How often a task acts.
const ACTS_EVERY: Duration = Duration::from_millis(100);

/// When two members may run the same shard.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Overlap {
    Never,
    /// While at least one of them does not consider the other present.
    WhileApart,
}

#[derive(Clone)]
pub(super) struct Ledger {
    sim: Sim,
    overlap: Overlap,
    state: Arc<Lock<State>>,
}

#[derive(Default)]
struct State {
    tasks: BTreeMap<u64, Task>,
    started: u64,
    /// How many tasks were dropped before they had ended.
    dropped: usize,
    /// The highest fence under which each shard has acted.
    fences: BTreeMap<u32, u64>,
    violations: Vec<String>,
}

struct Task {
    number: usize,
    shard: Shard,
    /// Its node was paused, and it has not acted since.
    is_paused: bool,
}

/// The entry of a task, which ends with it.
struct Entry {
    ledger: Ledger,
    id: u64,
    has_ended: bool,
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut state = self.ledger.state.lock();
        state.tasks.remove(&self.id);
        state.dropped += usize::from(!self.has_ended);
    }
}

fn considers_present(node: &Swimring, other: &Swimring) -> bool {
    let other = other.view().me();
    node.view().member(other.node).is_some_and(|member| member.state.is_present() && member.record.instance() == other)
}

impl Ledger {
    pub(super) fn new(sim: &Sim, overlap: Overlap) -> Self {
        Self { sim: sim.clone(), overlap, state: Arc::default() }
    }

    /// An application whose tasks continue for `stop_time` after they are asked to stop.
    pub(super) fn app(
        &self,
        shards: Shards,
        stop_time: Duration,
    ) -> impl Fn(usize, Builder) -> Builder + Clone + use<> {
        let ledger = self.clone();
        move |number, builder| {
            let ledger = ledger.clone();
            builder.work(shards.clone(), move |shard| ledger.clone().run(number, shard, stop_time))
        }
    }

    async fn run(self, number: usize, shard: Shard, stop_time: Duration) {
        let mut entry = self.enter(number, &shard);
        let id = entry.id;
        let acting = async {
            loop {
                self.act(id);
                sleep(ACTS_EVERY).await;
            }
        };
        let stopping = async {
            shard.stopping().cancelled().await;
            sleep(stop_time).await;
        };
        tokio::select! {
            biased;
            () = acting => {}
            () = stopping => entry.has_ended = true,
        }
        drop(entry);
    }

    fn enter(&self, number: usize, shard: &Shard) -> Entry {
        let mut state = self.state.lock();
        state.started += 1;
        let id = state.started;
        if self.overlap == Overlap::Never
            && state.fences.get(&shard.number()).is_some_and(|last| *last >= shard.fence())
        {
            let violation = format!("at {:?}, n{number} starts {shard:?} after {:?}", self.sim.elapsed(), state.fences);
            state.violations.push(violation);
        }
        state.fences.insert(shard.number(), shard.fence());
        state.tasks.insert(id, Task { number, shard: shard.clone(), is_paused: false });
        Entry { ledger: self.clone(), id, has_ended: false }
    }

    fn act(&self, id: u64) {
        let state = &mut *self.state.lock();
        state.tasks.get_mut(&id).expect("it runs").is_paused = false;
        let Task { number, shard, .. } = &state.tasks[&id];
        let now = self.sim.elapsed();
        for (_, other) in state.tasks.iter().filter(|(other, task)| **other != id && !task.is_paused) {
            if self.must_not_overlap(shard, &other.shard) {
                state
                    .violations
                    .push(format!("at {now:?}, n{number} runs {shard:?}, and n{} {:?}", other.number, other.shard));
            }
        }
        if self.overlap == Overlap::Never && state.fences[&shard.number()] > shard.fence() {
            state.violations.push(format!("at {now:?}, n{number} still runs {shard:?} after a later owner"));
        }
    }

    fn must_not_overlap(&self, one: &Shard, other: &Shard) -> bool {
        let is_same_work = one.number() == other.number() || one.count() != other.count();
        let are_together =
            || considers_present(one.node(), other.node()) && considers_present(other.node(), one.node());
        is_same_work && (self.overlap == Overlap::Never || are_together())
    }

    /// Pauses a node. Its tasks count as running again only if they act.
    pub(super) fn pause(&self, number: usize) {
        self.sim.pause(number);
        for task in self.state.lock().tasks.values_mut().filter(|task| task.number == number) {
            task.is_paused = true;
        }
    }

    /// Whether each of `count` shards has exactly one task, and none is stopping.
    pub(super) fn runs_all(&self, count: u32) -> bool {
        let state = self.state.lock();
        let settled =
            state.tasks.values().filter(|task| !task.shard.stopping().is_cancelled() && task.shard.count() == count);
        let numbers: BTreeSet<u32> = settled.map(|task| task.shard.number()).collect();
        state.tasks.len() == count as usize && numbers.len() == count as usize
    }

    pub(super) async fn wait_for_all(&self, count: u32) {
        self.sim.eventually("each shard runs once", async || self.runs_all(count)).await;
    }

    /// How many tasks each node has that has any, sorted.
    pub(super) fn loads(&self) -> Vec<usize> {
        let mut by_node: BTreeMap<usize, usize> = BTreeMap::new();
        for task in self.state.lock().tasks.values() {
            *by_node.entry(task.number).or_default() += 1;
        }
        let mut loads: Vec<usize> = by_node.into_values().collect();
        loads.sort_unstable();
        loads
    }

    /// The node that has started the shard last.
    pub(super) fn node_of(&self, shard: u32) -> usize {
        let last =
            self.state.lock().tasks.values().rev().find(|task| task.shard.number() == shard).map(|task| task.number);
        last.expect("the shard runs")
    }

    /// The fences of all tasks.
    pub(super) fn fences(&self) -> Vec<u64> {
        self.state.lock().tasks.values().map(|task| task.shard.fence()).collect()
    }

    pub(super) fn dropped(&self) -> usize {
        self.state.lock().dropped
    }

    pub(super) fn assert_clean(&self) {
        let violations = std::mem::take(&mut self.state.lock().violations);
        assert!(violations.is_empty(), "{} violations, the first: {}", violations.len(), violations[0]);
    }
}
