//! Faults that the seed chooses, one at a time.

use std::time::Duration;

use swimring_membership::{NodeId, Rng};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{POLL_EVERY, Sim};
use crate::test_kit::incident::script::{Action, Link, ProcessAction, Script, Start, Step, Who};

/// The longest time between a cluster that has settled and the next fault.
const MAX_CALM: Duration = Duration::from_secs(2);
/// A brief outage is shorter than this, so that hardly any node notices it.
const BRIEF: Duration = Duration::from_secs(1);
/// Around this time into an outage at the latest, nodes with the default preset declare a member dead.
const DETECTED: Duration = Duration::from_secs(8);
/// How long an outage continues at most after its nodes were declared dead.
const MAX_DEAD: Duration = Duration::from_secs(10);

/// The kinds of faults that [`Sim::random_faults`] chooses from.
///
/// ```
/// use swimring::test_kit::Faults;
///
/// let without_partitions = Faults::none().crashes().deploys().pauses();
/// assert_eq!(without_partitions.partitions(), Faults::all());
/// ```
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[must_use = "pass it to `Sim::random_faults`"]
pub struct Faults {
    crashes: bool,
    deploys: bool,
    pauses: bool,
    partitions: bool,
}

impl Faults {
    /// Crashes, deploys, pauses and partitions.
    pub const fn all() -> Self {
        Self::none().crashes().deploys().pauses().partitions()
    }

    /// No faults. The other methods add kinds.
    pub const fn none() -> Self {
        Self { crashes: false, deploys: false, pauses: false, partitions: false }
    }

    /// A node is [killed](Sim::kill), and restarts with its state directory, before or after the others have declared it dead.
    pub const fn crashes(mut self) -> Self {
        self.crashes = true;
        self
    }

    /// A node [leaves](Sim::leave) gracefully, and restarts within a second.
    pub const fn deploys(mut self) -> Self {
        self.deploys = true;
        self
    }

    /// A node is [paused](Sim::pause), and resumes before or after the others have declared it dead.
    pub const fn pauses(mut self) -> Self {
        self.pauses = true;
        self
    }

    /// The cluster is [split](Sim::partition) into two sides, which meet again before or after they have declared each other dead. One
    /// time in four, only the link between two nodes is cut, in both directions or in one.
    ///
    /// Each ends with [`Sim::heal`], which also ends the cuts and losses that the test has made itself. Without the
    /// [majority rule](crate::Builder::majority) or a merge function, a partition can lose acknowledged writes.
    pub const fn partitions(mut self) -> Self {
        self.partitions = true;
        self
    }

    fn kinds(self) -> Vec<Kind> {
        let is_chosen = |kind: &Kind| match kind {
            Kind::Crash => self.crashes,
            Kind::Deploy => self.deploys,
            Kind::Pause => self.pauses,
            Kind::Partition => self.partitions,
        };
        [Kind::Crash, Kind::Deploy, Kind::Pause, Kind::Partition].into_iter().filter(is_chosen).collect()
    }
}

#[derive(Copy, Clone)]
enum Kind {
    Crash,
    Deploy,
    Pause,
    Partition,
}

impl Sim {
    /// Injects faults from the seed for `duration` of virtual time. Returns once their nodes run again, the network is healed and the
    /// cluster has [settled](Self::settled).
    ///
    /// One fault happens at a time, and the next one after the cluster has settled, so values with one copy survive crashes, deploys
    /// and pauses. Each kind occurs once before any is repeated. Nodes that the test itself has killed or paused are left alone.
    ///
    /// Run the load beside it with `tokio::join!`, and send it through [`on_any_node`](Self::on_any_node).
    ///
    /// # Panics
    /// If a fault is due while fewer than two nodes run, if a node does not start again, or if the cluster does not settle.
    pub async fn random_faults(&self, faults: Faults, duration: Duration) {
        let began = Instant::now();
        let end = began + duration;
        match self.replacement() {
            Some(script) => self.play_script(&script).await,
            None => Injector { sim: self, random: self.random(), faults, round: Vec::new(), began, end }.run().await,
        }
        sleep_until(end).await;
        self.settled().await;
    }
}

/// One run of [`Sim::random_faults`].
struct Injector<'a> {
    sim: &'a Sim,
    random: Rng,
    faults: Faults,
    /// The kinds that occur before any is repeated.
    round: Vec<Kind>,
    began: Instant,
    /// No fault begins after this, and the last one ends then.
    end: Instant,
}

impl Injector<'_> {
    async fn run(&mut self) {
        self.sim.0.lock().played.push(Script { counts_from_zero: true, ..Script::default() });
        self.sim.settled().await;
        while let Some(kind) = self.next_kind().await {
            self.inject(kind).await;
            self.sim.settled().await;
        }
    }

    /// Adds a fault that begins now to the script, with which a failed test is shrunk.
    fn record(&self, action: Action) {
        let step = Step::new(Start::At(self.began.elapsed()), action, Some(self.end - Instant::now()));
        self.sim.0.lock().played.last_mut().expect("`run` has added it").steps.push(step);
    }

    fn record_end(&self) {
        let played = &mut self.sim.0.lock().played;
        if let Some(Step { start: Start::At(at), lasts, .. }) =
            played.last_mut().and_then(|script| script.steps.last_mut())
        {
            *lasts = Some(self.began.elapsed() - *at);
        }
    }

    /// Waits until the next fault is due. `None` if there are no more.
    async fn next_kind(&mut self) -> Option<Kind> {
        self.wait(Duration::ZERO, MAX_CALM).await;
        if Instant::now() >= self.end {
            return None;
        }
        if self.round.is_empty() {
            self.round = self.faults.kinds();
            self.random.shuffle(&mut self.round);
        }
        self.round.pop()
    }

    /// Begins a fault, and ends it.
    async fn inject(&mut self, kind: Kind) {
        let mut nodes = self.sim.available();
        assert!(nodes.len() >= 2, "random faults need two nodes that run, but there are {}: start more", nodes.len());
        self.random.shuffle(&mut nodes);
        match kind {
            Kind::Crash => self.crash(nodes[0], &nodes[1..]).await,
            Kind::Deploy => self.deploy(nodes[0]).await,
            Kind::Pause => self.pause(nodes[0], &nodes[1..]).await,
            Kind::Partition if self.random.index(4) == 0 => self.cut(nodes[0], nodes[1]).await,
            Kind::Partition => self.split(&mut nodes).await,
        }
        self.record_end();
    }

    async fn crash(&mut self, victim: usize, others: &[usize]) {
        let id = self.sim.id(victim);
        self.record(Action::Process(ProcessAction::Crash, Who::Nodes(vec![victim])));
        self.sim.kill(victim).await;
        self.outage(id, others).await;
        self.sim.restart(victim).await;
    }

    async fn deploy(&mut self, victim: usize) {
        self.record(Action::Process(ProcessAction::Leave, Who::Nodes(vec![victim])));
        self.sim.leave(victim).await;
        self.wait(Duration::ZERO, BRIEF).await;
        self.sim.restart(victim).await;
    }

    async fn pause(&mut self, victim: usize, others: &[usize]) {
        self.record(Action::Process(ProcessAction::Pause, Who::Nodes(vec![victim])));
        self.sim.pause(victim);
        self.outage(self.sim.id(victim), others).await;
        self.sim.resume(victim);
    }

    async fn cut(&mut self, from: usize, to: usize) {
        let is_one_way = self.random.index(2) != 0;
        self.record(Action::Link(Link { is_one_way, ..Link::cut(Who::Nodes(vec![from]), Who::Nodes(vec![to])) }));
        if is_one_way {
            self.sim.cut_one_way(from, to);
        } else {
            self.sim.cut(from, to);
        }
        // Other nodes relay around a cut, so no node is declared dead.
        self.wait(Duration::ZERO, DETECTED + MAX_DEAD).await;
        self.sim.heal();
    }

    async fn split(&mut self, nodes: &mut [usize]) {
        let size = 1 + self.random.index(nodes.len() / 2);
        let (smaller, larger) = nodes.split_at_mut(size);
        smaller.sort_unstable();
        larger.sort_unstable();
        self.record(Action::Link(Link::cut(Who::Nodes(smaller.into()), Who::Nodes(larger.into()))));
        self.sim.partition(smaller, larger);
        self.outage(self.sim.id(smaller[0]), larger).await;
        self.sim.heal();
    }

    /// Lets an outage last: briefly, about as long as its detection takes, or until `others` have declared the member `lost` dead.
    async fn outage(&mut self, lost: NodeId, others: &[usize]) {
        match self.random.index(3) {
            0 => self.wait(Duration::ZERO, BRIEF).await,
            1 => self.wait(BRIEF, DETECTED).await,
            _ => {
                _ = timeout_at(self.end, self.declared_dead(lost, others)).await;
                self.wait(Duration::ZERO, MAX_DEAD).await;
            }
        }
    }

    async fn declared_dead(&self, lost: NodeId, others: &[usize]) {
        let lists_it = |number: &usize| {
            let view = self.sim.node(*number).view();
            view.member(lost).is_some_and(|member| member.state.is_present())
        };
        while self.sim.available().iter().filter(|number| others.contains(number)).any(lists_it) {
            sleep(POLL_EVERY).await;
        }
    }

    /// Waits for a random time in this range, but not beyond the end.
    async fn wait(&mut self, shortest: Duration, longest: Duration) {
        let until = Instant::now() + self.random.span(shortest, longest);
        sleep_until(until.min(self.end)).await;
    }
}
