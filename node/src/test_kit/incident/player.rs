//! Carries out the steps of a script on the nodes of a [`Sim`], each at its time.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use futures_util::future::join_all;
use swimring_membership::Rng;
use swimring_runtime::lock::Lock;
use tokio::time::{Instant, sleep, sleep_until};

use self::actions::Lasting;
use self::files::Files;
use self::metering::Metering;
use self::second_cluster::Origins;
use super::history::{History, NEVER, Nodes, PlayedStep, Process};
use super::script::{Action, Load, Repeat, Script, Start, Step, Who};
use crate::test_kit::Sim;
use crate::test_kit::world::{App, ClientShutdown};
use crate::{Builder, StartError, Swimring};

mod actions;
mod files;
mod metering;
mod observer;
mod processes;
mod second_cluster;

const POLL_EVERY: Duration = Duration::from_millis(50);

/// A simulated cluster, with its history. Clones are the same one.
#[derive(Clone, Debug)]
pub struct Stage {
    pub sim: Sim,
}

/// What a stage remembers besides the history.
#[derive(Default)]
pub(in crate::test_kit) struct StageState {
    /// When the first script began.
    origin: Option<Duration>,
    /// Set by the last `load` step, with the nodes at which clients write.
    load: Option<(Load, Nodes)>,
    /// The index in the history of each ring, by its digest.
    rings: BTreeMap<u128, usize>,
    /// The nodes whose stores were nearly full since the last snapshot.
    full_stores: Nodes,
    /// While a script with sizes plays.
    metering: Option<Metering>,
    origins: Origins,
}

/// One run of a script.
struct Player<'a> {
    stage: &'a Stage,
    sim: &'a Sim,
    began: Instant,
    /// The faults that `heal` ends, after the indexes of their steps in the history.
    until_healed: Lock<Vec<(usize, Lasting)>>,
    backups: Lock<BTreeMap<usize, Files>>,
    starting: Lock<Nodes>,
}

impl Stage {
    /// Starts the nodes of a script with its options, and waits until they are settled.
    pub async fn start<F>(&self, script: &Script, app: impl Fn(usize, Builder) -> F + Clone + Send + Sync + 'static)
    where
        F: Future<Output = Result<Swimring, StartError>> + Send + 'static,
    {
        self.sim.shared().lock().first = script.first();
        let app_of = |node| -> App {
            let app = app.clone();
            std::sync::Arc::new(move |builder| Box::pin(app(node, builder)))
        };
        self.start_apps(script, app_of).await;
    }

    /// Call it when a process starts.
    pub fn set_client_shutdown(&self, node: usize, clients: ClientShutdown) {
        self.sim.shared().lock().slots[node].client_shutdown = clients;
    }

    pub(in crate::test_kit) async fn start_apps(
        &self,
        script: &Script,
        app_of: impl Fn(usize) -> App,
    ) -> Vec<Swimring> {
        {
            let mut state = self.sim.shared().lock();
            assert!(state.slots.is_empty(), "a plan starts all nodes of a test, but some have started already");
            state.started_for = Some(script.clone());
            state.uses_discovery |= script.discovers_seeds;
        }
        if script.has_second_cluster() {
            return self.start_both_clusters(script, app_of).await;
        }
        let running = script.nodes.iter().filter(|machine| !machine.is_spare).count();
        let nodes = self.sim.add(running, &app_of).await;
        self.sim.settled().await;
        self.sim.add_slots(script.nodes.len() - running, app_of);
        nodes
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.sim.shared().history.lock()
    }

    /// The time of the history. It is zero until a script begins.
    pub fn now(&self) -> Duration {
        let state = self.sim.shared().lock();
        state.stage.origin.map_or(Duration::ZERO, |origin| state.now - origin)
    }

    pub fn load(&self) -> Option<(Load, Nodes)> {
        self.sim.shared().lock().stage.load.clone()
    }

    pub fn nodes_with(&self, holds: impl Fn(Process) -> bool) -> Nodes {
        let state = self.sim.shared().lock();
        (0..state.slots.len()).filter(|node| holds(state.slots[*node].process())).collect()
    }

    /// Waits until `is_true`, at most for `patience`.
    pub async fn wait_until(&self, patience: Duration, is_true: impl Fn() -> bool) {
        let end = Instant::now() + patience;
        while !is_true() && Instant::now() < end {
            sleep(POLL_EVERY).await;
        }
    }

    /// Returns when the last step has ended. The history continues until the test ends.
    pub async fn play(&self, script: &Script) {
        self.begin_history(script);
        self.begin_metering(script);
        let player = Player {
            stage: self,
            sim: &self.sim,
            began: Instant::now(),
            until_healed: Lock::default(),
            backups: Lock::default(),
            starting: Lock::default(),
        };
        let mut random = self.sim.random();
        for link in &script.links {
            player.add_link(link, &mut random);
        }
        let sequences = script.steps.chunk_by(|_, next| matches!(next.start, Start::Then(_)));
        join_all(sequences.map(|steps| player.play_sequence(steps))).await;
        player.heal().await;
    }
}

impl Player<'_> {
    async fn play_sequence(&self, steps: &[Step]) {
        for step in steps {
            match step.start {
                Start::At(at) => sleep_until(self.began + at).await,
                Start::Then(after) => sleep(after).await,
            }
            self.play_step(step).await;
        }
    }

    async fn play_step(&self, step: &Step) {
        let index = self.record(step);
        self.stage.record_traffic();
        let began = Instant::now();
        let Repeat { every, times } = step.repeat.unwrap_or(Repeat { every: Duration::ZERO, times: 1 });
        // Removing another step changes none of its choices, which helps shrinking.
        let mut random =
            step.action.to_string().bytes().fold(Rng::new(self.sim.seed()), |random, byte| random.fork(byte.into()));
        random = random
            .fork(self.stage.history().steps.iter().filter(|other| other.text == step.to_string()).count() as u64);
        for repetition in 1..=times {
            self.play_once(step, index, &mut random).await;
            if repetition < times {
                sleep_until(began + every * repetition).await;
            }
        }
    }

    fn record(&self, step: &Step) -> usize {
        let is_fault = step.action.is_fault();
        let has_hit = matches!(step.action, Action::Load(_) | Action::Settle);
        let steps = &mut self.stage.history().steps;
        steps.push(PlayedStep { text: step.to_string(), periods: Vec::new(), nodes: Nodes::new(), is_fault, has_hit });
        steps.len() - 1
    }

    async fn play_once(&self, step: &Step, index: usize, random: &mut Rng) {
        let now = self.stage.now();
        self.stage.history().steps[index].periods.push(now..NEVER);
        // A node that crashes now may have changed its view since the last snapshot.
        self.stage.observe();
        let lasting = self.begin(&step.action, random).await;
        self.stage.observe();
        self.stage.history().steps[index].nodes.extend(&lasting.nodes);
        match step.lasts {
            Some(lasts) => {
                sleep(lasts).await;
                self.undo_and_record(index, lasting).await;
            }
            None if step.action.is_healed() => self.until_healed.lock().push((index, lasting)),
            None => self.record_end(index, !lasting.nodes.is_empty()),
        }
    }

    async fn undo_and_record(&self, index: usize, lasting: Lasting) {
        let has_hit = self.undo(lasting).await;
        self.stage.observe();
        self.record_end(index, has_hit);
    }

    fn record_end(&self, index: usize, has_hit: bool) {
        let now = self.stage.now();
        let step = &mut self.stage.history().steps[index];
        step.has_hit |= has_hit;
        for period in &mut step.periods {
            period.end = period.end.min(now);
        }
    }

    /// Returns the nodes whose faults have ended.
    async fn heal(&self) -> Nodes {
        let faults = std::mem::take(&mut *self.until_healed.lock());
        let mut healed = Nodes::new();
        for (index, lasting) in faults {
            healed.extend(&lasting.nodes);
            self.undo_and_record(index, lasting).await;
        }
        healed
    }

    fn select(&self, who: &Who, random: &mut Rng) -> Nodes {
        let mut running = Vec::from_iter(self.stage.nodes_with(|process| process == Process::Running));
        match who {
            Who::Random(count) => {
                random.shuffle(&mut running);
                running.into_iter().take(*count).collect()
            }
            Who::Owner(key) => {
                let owns = |node: Swimring| node.owner(key.as_bytes()) == Ok(node.id());
                running.into_iter().filter(|node| owns(self.sim.node(*node))).take(1).collect()
            }
            fixed => self.stage.history().select(fixed),
        }
    }
}
