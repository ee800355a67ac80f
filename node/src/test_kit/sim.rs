//! What a test does to its nodes, and asks of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join;
use swimring_membership::{NodeId, Phase, Rng, State};
use swimring_proto::eligibility::Reason;
use swimring_values::replica::Progress;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub use self::random_faults::Faults;
use super::disk::{Disk, DiskFault};
use super::incident::history::Process;
use super::incident::script::{CERTAIN, Port, Quality};
use super::links::Rule;
use super::registry::DiscoveryFault;
use super::world::{App, ClientShutdown, Request, Running, Shared, Slot};
use crate::stopping::StopPolicy;
use crate::{Builder, StartError, Swimring};

mod plans;
mod random_faults;
mod traffic;

/// How long [`Sim::settled`] and [`Sim::eventually`] wait, in virtual time.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
/// How often they check.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// How long to wait for the copies of the latest writes. While the application writes all the time, some are always in flight.
const COPIED_WITHIN: Duration = Duration::from_secs(2);
/// How long a node that leaves may take.
const GRACE: Duration = Duration::from_secs(30);
/// A store with so many bytes may need longer than that over a slow link.
const LARGE_STORE_BYTES: usize = 64 * 1_024;

/// A simulated cluster. Its nodes are called `n0`, `n1` and so on, and are named by these numbers.
///
/// Each node has a tokio runtime of its own, whose clock advances only while the test waits. A `tokio::time::Instant` means the
/// same in the test and on all nodes, to within a millisecond. Clones are the same cluster.
#[derive(Clone)]
pub struct Sim(Arc<Shared>);

impl std::fmt::Debug for Sim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Sim(seed {})", self.0.seed)
    }
}

impl Sim {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.0
    }

    /// Starts `count` more nodes, and waits until all nodes are [settled](Self::settled). `app` configures each as in
    /// production. Its addresses, seeds and certificates come from the test, and its ring has 4,096 arcs unless `app` sets
    /// [`arcs_log2`](Builder::arcs_log2).
    ///
    /// # Panics
    /// If a node does not start.
    pub async fn start(&self, count: usize, app: impl Fn(Builder) -> Builder + Send + Sync + 'static) -> Vec<Swimring> {
        self.start_with(count, move |builder| app(builder).start()).await
    }

    /// Like [`start`](Self::start), for an application that also starts tasks of its own: `app` starts the node and them, on
    /// the runtime of the node. They end when it is killed, and begin again when it is restarted.
    ///
    /// # Panics
    /// If a node does not start.
    pub async fn start_with<F>(&self, count: usize, app: impl Fn(Builder) -> F + Send + Sync + 'static) -> Vec<Swimring>
    where
        F: Future<Output = Result<Swimring, StartError>> + Send + 'static,
    {
        let app: App = Arc::new(move |builder| Box::pin(app(builder)));
        let nodes = self.add(count, |_| Arc::clone(&app)).await;
        self.settled().await;
        nodes
    }

    /// Like [`start`](Self::start), but does not wait until the nodes are settled, so that a fault can hit them while they join. `app`
    /// also gets the number of the node.
    ///
    /// # Panics
    /// If a node does not start.
    pub async fn launch(
        &self,
        count: usize,
        app: impl Fn(usize, Builder) -> Builder + Send + Sync + 'static,
    ) -> Vec<Swimring> {
        let app = Arc::new(app);
        let app_of = |number| -> App {
            let app = Arc::clone(&app);
            Arc::new(move |builder| Box::pin(app(number, builder).start()))
        };
        self.add(count, app_of).await
    }

    /// Gives the nodes that start from now on a [token](Builder::from_token) instead of a certificate. They work together with the
    /// earlier ones. To make them renew their certificates, [set their clocks ahead](Self::set_clock_ahead) by a month.
    pub fn use_token(&self) {
        self.0.lock().uses_token = true;
    }

    /// Lets the nodes that start from now on [discover](Builder::discover) their seeds in a registry, which lists the nodes that run.
    /// Otherwise, the seeds are the first three nodes.
    pub fn use_discovery(&self) {
        self.0.lock().uses_discovery = true;
    }

    /// Lets that registry fail, or work again.
    pub fn fail_discovery(&self, fault: Option<DiscoveryFault>) {
        self.note(format!("the discovery of seeds has the fault {fault:?}"));
        self.0.lock().discovery_fault = fault;
    }

    /// Replaces what [`leave`](Self::leave) and deploys do at a node with the application's own handler of SIGTERM.
    /// It gets the number of the node and runs on its runtime. The process ends when it returns, or after 30 s.
    pub fn on_shutdown<F>(&self, shutdown: impl Fn(usize, Swimring) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.lock().shutdown = Some(Arc::new(move |number, node| Box::pin(shutdown(number, node))));
    }

    /// Returns the numbers of the new nodes, which do not run yet.
    pub(super) fn add_slots(&self, count: usize, app_of: impl Fn(usize) -> App) -> Range<usize> {
        let slots = &mut self.0.lock().slots;
        let numbers = slots.len()..slots.len() + count;
        slots.extend(numbers.clone().map(app_of).map(Slot::new));
        numbers
    }

    pub(super) async fn add(&self, count: usize, app_of: impl Fn(usize) -> App) -> Vec<Swimring> {
        // All nodes start in the same step.
        let starting: Vec<Starting> = self.add_slots(count, app_of).map(|number| self.begin(number)).collect();
        let mut nodes = Vec::new();
        for node in starting {
            nodes.push(node.finish().await);
        }
        nodes
    }

    pub(super) fn begin(&self, number: usize) -> Starting {
        let (done, started) = oneshot::channel();
        self.0.lock().requests.push(Request::Start { number, done });
        Starting { number, started }
    }

    /// The node with this number.
    ///
    /// # Panics
    /// If it does not run.
    pub fn node(&self, number: usize) -> Swimring {
        self.running(number).node
    }

    fn running(&self, number: usize) -> Running {
        let running = self.0.lock().slots.get(number).and_then(|slot| slot.running.clone());
        running.unwrap_or_else(|| panic!("n{number} does not run"))
    }

    /// The numbers of the nodes that run, paused ones included.
    pub fn numbers(&self) -> Vec<usize> {
        self.0.lock().running_numbers()
    }

    /// The number of a node that a load balancer might choose, from the seed: it runs, is not paused and does not leave.
    ///
    /// # Panics
    /// If there is none.
    pub fn any_node(&self) -> usize {
        let available = self.available();
        assert!(!available.is_empty(), "no node runs that is neither paused nor leaving");
        available[self.random().index(available.len())]
    }

    /// The numbers of the nodes that run, are not paused and do not leave.
    fn available(&self) -> Vec<usize> {
        let state = self.0.lock();
        let mut numbers = state.running_numbers();
        numbers.retain(|number| state.slots[*number].process() == Process::Running);
        numbers
    }

    /// Runs `request` as a task of [any node](Self::any_node), like a request that a client has sent there, and returns its result.
    ///
    /// Returns `None` if the process of that node ends first. The request may then have had its effect or not. If the node is paused
    /// meanwhile, the request continues when it resumes.
    ///
    /// # Panics
    /// If there is no such node, or if the request panics.
    pub async fn on_any_node<F>(&self, request: impl FnOnce(Swimring) -> F) -> Option<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.on_node(self.any_node(), request).await
    }

    async fn on_node<F>(&self, number: usize, request: impl FnOnce(Swimring) -> F) -> Option<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let Running { node, runtime } = self.running(number);
        match runtime.spawn(request(node)).await {
            Ok(result) => Some(result),
            Err(ended) if ended.is_panic() => resume_unwind(ended.into_panic()),
            Err(_) => None,
        }
    }

    /// Runs a task on the runtime of a node. It ends when the node is killed.
    ///
    /// # Panics
    /// If the node does not run.
    pub fn spawn_on<T: Send + 'static>(
        &self,
        number: usize,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.running(number).runtime.spawn(task)
    }

    pub(super) fn note(&self, fault: String) {
        let mut state = self.0.lock();
        let now = state.now;
        state.faults.push((now, fault));
    }

    /// Kills a node, as `kill -9` does. All its tasks end, those of the application too. Its state directory stays.
    pub async fn kill(&self, number: usize) {
        self.note(format!("kill n{number}"));
        self.end(number).await;
    }

    async fn end(&self, number: usize) {
        let (done, ended) = oneshot::channel();
        self.0.lock().requests.push(Request::Kill { number, done });
        ended.await.expect("the loop answers each request");
        self.stage().observe();
    }

    /// Lets a node leave the cluster, as a deploy does, and ends its process. With 64 KiB of values or more, it
    /// [hands them over](Swimring::hand_over) before its grace period begins.
    ///
    /// # Panics
    /// If the node does not run.
    pub async fn leave(&self, number: usize) {
        self.note(format!("n{number} leaves"));
        let Running { node, runtime } = self.running(number);
        self.0.lock().slots[number].is_leaving = true;
        self.stage().observe();
        let shutdown = self.0.lock().shutdown.clone();
        let clients = std::mem::take(&mut self.0.lock().slots[number].client_shutdown);
        let leaving = runtime.spawn(async move {
            match shutdown {
                Some(shutdown) => _ = tokio::time::timeout(GRACE, shutdown(number, node)).await,
                None => shut_down(&node, clients).await,
            }
        });
        match leaving.await {
            Ok(()) => {
                self.0.lock().slots[number].afterwards = Process::Left;
                self.end(number).await;
            }
            Err(ended) if ended.is_panic() => resume_unwind(ended.into_panic()),
            // It was killed, and may have started again.
            Err(_) => {}
        }
    }

    /// Starts a node again, with the state directory that it had. Kills it first if it runs.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn restart(&self, number: usize) -> Swimring {
        self.note(format!("restart n{number}"));
        self.end(number).await;
        self.begin(number).finish().await
    }

    /// Starts a node again with an empty disk, as on a new machine. Kills it first if it runs.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn restart_without_state(&self, number: usize) -> Swimring {
        self.note(format!("restart n{number} without its state"));
        self.end(number).await;
        self.replace_disk(number);
        self.begin(number).finish().await
    }

    /// Lets the disk of a node fail when it [saves values](crate::Store::saved_in), or work again.
    pub fn fail_disk(&self, number: usize, fault: Option<DiskFault>) {
        self.note(format!("the disk of n{number} has the fault {fault:?}"));
        self.0.lock().slots[number].disk.set_fault(fault);
    }

    /// Lets each sync of a node's disk take this long. A batch of saved values needs one, and a change of the state directory two.
    /// A crash meanwhile may lose that write. Zero makes the disk quick again.
    pub fn slow_disk(&self, number: usize, sync_time: Duration) {
        self.note(format!("each sync at n{number} takes {sync_time:?}"));
        self.disk(number).set_sync_time(sync_time);
    }

    pub(super) fn replace_disk(&self, number: usize) {
        let slot = &mut self.0.lock().slots[number];
        slot.disk = slot.disk.replacement();
        slot.has_new_disk = true;
    }

    pub(super) fn disk(&self, number: usize) -> Disk {
        self.0.lock().slots[number].disk.clone()
    }

    /// Changes the files with the saved values of a node, which come in the order in which they were written. A test can tear the last one,
    /// or damage any.
    pub fn damage_saved(&self, number: usize, damage: impl FnOnce(Vec<&mut Vec<u8>>)) {
        self.note(format!("the saved values of n{number} are damaged"));
        let disk = self.0.lock().slots[number].disk.clone();
        disk.change_saved(damage);
    }

    /// A copy of the directory in which a node [saves values](crate::Store::saved_in): the content of each file, by its name.
    pub fn saved_files(&self, number: usize) -> BTreeMap<String, Vec<u8>> {
        self.0.lock().slots[number].disk.saved_files()
    }

    /// Replaces all files in that directory, for example with an earlier [copy](Self::saved_files), or with none.
    ///
    /// # Panics
    /// If the node has never saved values on its present disk.
    pub fn replace_saved_files(&self, number: usize, files: BTreeMap<String, Vec<u8>>) {
        self.note(format!("the saved files of n{number} are replaced with {:?}", files.keys()));
        let disk = self.0.lock().slots[number].disk.clone();
        disk.replace_saved_files(files);
        self.0.lock().slots[number].has_new_disk = true;
    }

    /// Stops all tasks of a node until [`resume`](Self::resume), as a suspended virtual machine does.
    pub fn pause(&self, number: usize) {
        self.note(format!("pause n{number}"));
        self.0.lock().slots[number].is_paused = true;
    }

    /// Resumes a paused node. Its clock has advanced meanwhile.
    pub fn resume(&self, number: usize) {
        self.note(format!("resume n{number}"));
        self.0.lock().slots[number].is_paused = false;
    }

    /// Skews the wall clock of a node by this many milliseconds. That clock decides when values expire and whether certificates are
    /// valid.
    pub fn set_clock_ahead(&self, number: usize, milliseconds: i64) {
        self.note(format!("the clock of n{number} is {milliseconds} ms ahead"));
        self.0.lock().slots[number].ahead_ms.store(milliseconds, Ordering::Relaxed);
    }

    /// Loses everything between the nodes of `one` and those of `other`. Nodes in neither reach both.
    pub fn partition(&self, one: &[usize], other: &[usize]) {
        self.note(format!("partition {one:?} from {other:?}"));
        let [from, to] = [one, other].map(|side| side.iter().copied().collect());
        self.0.network.links(|links| links.add(Rule { from, to, is_one_way: false, quality: Quality::cut() }));
    }

    fn set_link(&self, from: usize, to: usize, quality: Quality) {
        self.0
            .network
            .links(|links| links.add(Rule { from: [from].into(), to: [to].into(), is_one_way: true, quality }));
    }

    /// Loses everything between two nodes. Other nodes may relay it.
    pub fn cut(&self, one: usize, other: usize) {
        self.partition(&[one], &[other]);
    }

    /// Loses what one node sends to another, but nothing in the other direction.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.note(format!("cut from n{from} to n{to}"));
        self.set_link(from, to, Quality::cut());
    }

    /// Loses the calls and answers that one node sends to another, but not its gossip.
    pub fn cut_calls_one_way(&self, from: usize, to: usize) {
        self.note(format!("cut calls from n{from} to n{to}"));
        self.set_link(from, to, Quality { port: Some(Port::Calls), ..Quality::cut() });
    }

    /// Puts a node behind a NAT router that forwards its ports. Connections that the node opens get other source ports, which the
    /// router forgets after `lifetime` without a packet. Call it before the node starts, and again to restart the router.
    pub fn behind_router(&self, number: usize, lifetime: Duration) {
        self.note(format!("a router starts in front of n{number}"));
        self.0.network.set_router(number, lifetime);
    }

    /// Loses this share of all packets, from 0 to 1.
    pub fn lose(&self, share: f64) {
        self.note(format!("lose {} % of all packets", share * 100.0));
        let loss = Some(per_million(share));
        self.0.network.links(|links| links.usual.loss = loss);
    }

    /// Loses this share of the packets from one node to another.
    pub fn lose_from(&self, from: usize, to: usize, share: f64) {
        self.note(format!("lose {} % of the packets from n{from} to n{to}", share * 100.0));
        self.set_link(from, to, Quality { loss: Some(per_million(share)), ..Quality::default() });
    }

    /// Sets how long packets travel. At first, that is 1 to 3 ms. They arrive at the next
    /// whole millisecond, and up to 4 ms later if nothing else is in flight.
    pub fn latency(&self, latency: Range<Duration>) {
        self.note(format!("packets travel for {latency:?}"));
        self.0.network.links(|links| links.usual.latency = Some(latency));
    }

    /// Sets how long packets travel from one node to another.
    pub fn latency_from(&self, from: usize, to: usize, latency: Range<Duration>) {
        self.note(format!("packets travel for {latency:?} from n{from} to n{to}"));
        self.set_link(from, to, Quality { latency: Some(latency), ..Quality::default() });
    }

    /// Ends all partitions, cuts and losses. Latencies stay, and so do paused nodes and wrong clocks.
    pub fn heal(&self) {
        self.note("heal the network".into());
        self.0.network.links(|links| links.heal());
    }

    /// Random numbers from the seed of the test, for its own decisions.
    pub fn random(&self) -> Rng {
        let mut random = self.0.random.lock();
        Rng::new(random.next_u64())
    }

    /// The seed of this run.
    pub fn seed(&self) -> u64 {
        self.0.seed
    }

    /// The virtual time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.0.lock().now
    }

    /// Waits until `is_true` returns true. `what` describes it if it never does.
    ///
    /// # Panics
    /// If it is false for ten minutes of virtual time.
    pub async fn eventually(&self, what: &str, is_true: impl AsyncFn() -> bool) {
        let end = self.elapsed() + WAIT_TIMEOUT;
        while !is_true().await {
            assert!(self.elapsed() < end, "for {} s, this was never true: {what}", WAIT_TIMEOUT.as_secs());
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Waits until all nodes that run and reach each other are ready and agree on the members, and all values are at their
    /// owners and have their copies. During a partition, each part settles for itself. Paused nodes are left out, and so
    /// are parts that have stopped for lack of a [majority](Builder::majority). A node that [may not take keys](Builder::end_linearizability)
    /// need not be ready.
    ///
    /// # Panics
    /// If that takes more than ten minutes of virtual time.
    pub async fn settled(&self) {
        let end = self.elapsed() + WAIT_TIMEOUT;
        let mut calm_since = self.elapsed();
        let is_copying =
            |number: &usize| self.node(*number).values.store().is_some_and(|store| store.progress().copying > 0);
        loop {
            if let Some(problem) = self.unsettled() {
                assert!(
                    self.elapsed() < end,
                    "the nodes have not settled within {} s: {problem}",
                    WAIT_TIMEOUT.as_secs()
                );
                calm_since = self.elapsed();
            } else if self.elapsed() >= calm_since + COPIED_WITHIN || !self.parts().iter().flatten().any(is_copying) {
                return;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// The number of the node that owns a key. All nodes that run and reach each other have to agree on it.
    ///
    /// # Panics
    /// If they do not agree, or nobody owns it. Wait until they are [settled](Self::settled).
    pub fn owner(&self, key: impl AsRef<[u8]>) -> usize {
        let key = key.as_ref();
        let parts = self.parts();
        let [part] = &parts[..] else { panic!("the nodes cannot all reach each other: {parts:?}") };
        let named: BTreeSet<_> = part.iter().map(|number| self.node(*number).owner(key).ok()).collect();
        let numbers = named.iter().map(|owner| part.iter().find(|number| Some(self.id(**number)) == *owner));
        let owners: Vec<_> = numbers.collect();
        match owners[..] {
            [Some(owner)] => *owner,
            _ => panic!("the nodes do not agree on one owner of {:?}: {owners:?}", String::from_utf8_lossy(key)),
        }
    }

    fn id(&self, number: usize) -> NodeId {
        self.node(number).view().me().node
    }

    /// The nodes that run and are not paused, grouped by the parts of a partition.
    fn parts(&self) -> Vec<Vec<usize>> {
        let is_paused = |number: &usize| self.0.lock().slots[*number].is_paused;
        let mut left: Vec<usize> = self.numbers().into_iter().filter(|number| !is_paused(number)).collect();
        let network = &self.0.network;
        let mut parts = Vec::new();
        while !left.is_empty() {
            let mut part = vec![left.remove(0)];
            let mut visited = 0;
            while let Some(one) = part.get(visited).copied() {
                visited += 1;
                let (near, far) = left
                    .into_iter()
                    .partition::<Vec<_>, _>(|other| network.connects(one, *other) && network.connects(*other, one));
                part.extend(near);
                left = far;
            }
            part.sort_unstable();
            parts.push(part);
        }
        parts
    }

    /// Why the nodes are not settled yet.
    pub(super) fn unsettled(&self) -> Option<String> {
        let parts = self.parts();
        let has_stopped =
            |part: &[usize]| parts.len() > 1 && !part.iter().any(|number| self.node(*number).has_majority());
        parts.iter().filter(|part| !has_stopped(part)).find_map(|part| {
            let nodes: Vec<Swimring> = part.iter().map(|number| self.node(*number)).collect();
            part.iter().find_map(|number| {
                let problem = unsettled(&self.node(*number), &nodes)?;
                Some(format!("n{number} {problem}"))
            })
        })
    }
}

/// What a node does at SIGTERM, unless the test has its own handler.
async fn shut_down(node: &Swimring, clients: ClientShutdown) {
    if node.values.store().is_some_and(|store| store.data().bytes >= LARGE_STORE_BYTES) {
        let wound_down = node.host.wind_down(StopPolicy::after_values(GRACE), clients.finish_requests).await;
        // If values are left, the departure continues waiting for them.
        node.values.hand_over().await;
        clients.disconnect.await;
        node.host.depart(wound_down).await;
    } else {
        clients.finish_requests.await;
        join(clients.disconnect, node.leave(GRACE)).await;
    }
}

/// Whether a node stays without keys, because it cannot follow the epochs of its cluster, or has no room for its share.
pub(super) fn is_refused(node: &Swimring) -> bool {
    node.host.calls().why_not_ready().is_some_and(|reason| reason.protects_epochs() || reason == Reason::NoRoom)
}

/// Why a node is not settled yet, if it reaches the members `part`.
pub(super) fn unsettled(node: &Swimring, part: &[Swimring]) -> Option<String> {
    let view = node.view();
    let alive: BTreeSet<NodeId> = view
        .members()
        .filter(|member| member.state == State::Alive)
        .map(|member| member.record.instance().node)
        .collect();
    let is_cordoned = || view.member(view.me().node).is_some_and(|own| own.record.phase() == Phase::Draining);
    if alive != part.iter().map(Swimring::id).collect() || view.members().any(|member| member.state == State::Suspect) {
        return Some(format!("sees {} members alive, and {} can reach each other", alive.len(), part.len()));
    }
    if view.has_leaseholders() || view.awaits_rivals() {
        return Some("waits for the lease of a member that is down".into());
    }
    let is_joining = |other: &Swimring| {
        view.member(other.id()).is_some_and(|member| member.record.phase() == Phase::Joining) && !is_refused(other)
    };
    if !node.is_ready() && !is_cordoned() && !is_refused(node) {
        return Some(format!("is not ready: {}", node.why_not_ready().unwrap_or_default()));
    }
    if part.iter().any(is_joining) {
        return Some("sees a member that is joining".into());
    }
    let progress = node.values.store().map(|store| store.progress()).unwrap_or_default();
    // `settled` waits for the copies separately.
    let is_moving = Progress { copying: 0, ..progress } != Progress::default();
    is_moving.then(|| format!("still moves or checks values: {progress:?}"))
}

/// A node whose start has been requested.
pub(super) struct Starting {
    number: usize,
    started: oneshot::Receiver<Result<Swimring, String>>,
}

impl Starting {
    pub(super) async fn result(self) -> Result<Swimring, String> {
        let number = self.number;
        self.started
            .await
            .unwrap_or_else(|_| panic!("n{number} does not start: the application has panicked, or was killed"))
    }

    pub(super) async fn finish(self) -> Swimring {
        let number = self.number;
        self.result().await.unwrap_or_else(|problem| panic!("n{number} does not start: {problem}"))
    }
}

fn per_million(share: f64) -> u32 {
    assert!((0.0..=1.0).contains(&share), "{share} is no share from 0 to 1");
    // A loss of all packets is no cut: a later call can lower it.
    ((share * 1e6) as u32).min(CERTAIN - 1)
}
