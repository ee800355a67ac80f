//! The processes of a simulation, and the loop that lets them take their steps, all on one thread.

use std::fmt;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use swimring_membership::Rng;
use swimring_runtime::credentials::simulated_identity::{cluster, name_of, token_of};
use swimring_runtime::host::{Advertise, Place};
use swimring_runtime::lock::Lock;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::addresses::{VPN_INTERFACE, VPN_NETWORK};
use super::disk::Disk;
use super::epoch::Epoch;
use super::host::{Host, QUIET_STEP, STEP, Test, TestStatus};
use super::incident::history::{History, Process, Volume};
use super::incident::player::StageState;
use super::incident::script::{Advertised, Cluster, Release, Script};
use super::network::{Network, PORT};
use super::panics::{Fatal, PanicWatch};
use super::quic_runtime::QuicRuntime;
use super::registry::{DiscoveryFault, list_seeds};
use super::system::SimulatedSystem;
use super::trace::Trace;
use crate::{Builder, StartError, Swimring};

/// A small ring, unless the application sets another size. With the default of a million arcs, building rings would take most of the time.
const ARCS_LOG2: u32 = 12;
/// How many of the first nodes are the seeds of all.
const SEEDS: usize = 3;

pub(super) type Starting = Pin<Box<dyn Future<Output = Result<Swimring, StartError>> + Send>>;
/// Starts the application's process.
pub(super) type App = Arc<dyn Fn(Builder) -> Starting + Send + Sync>;

/// The application's handler of SIGTERM.
pub(super) type Shutdown = Arc<dyn Fn(usize, Swimring) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// What the servers of a process add to its graceful shutdown.
#[expect(clippy::exhaustive_structs, reason = "not a part of the released surface")]
pub struct ClientShutdown {
    /// Ends when the clients have finished their requests.
    pub finish_requests: BoxFuture<'static, ()>,
    /// Closes the connections of clients that are served to the last.
    pub disconnect: BoxFuture<'static, ()>,
}

impl Default for ClientShutdown {
    fn default() -> Self {
        Self { finish_requests: Box::pin(async {}), disconnect: Box::pin(async {}) }
    }
}

/// What the test asks of the loop, which alone can begin and end processes.
pub(super) enum Request {
    Start { number: usize, done: oneshot::Sender<Result<Swimring, String>> },
    Kill { number: usize, done: oneshot::Sender<()> },
}

/// A node, whether it runs or not.
pub(super) struct Slot {
    pub(super) app: App,
    pub(super) disk: Disk,
    /// Whether an operator has to run `swimring init` before its next start with `--require-init`.
    pub(super) has_new_disk: bool,
    pub(super) ahead_ms: Arc<AtomicI64>,
    /// By how many millionths its clocks run too fast.
    pub(super) drift_ppm: i32,
    pub(super) is_paused: bool,
    pub(super) is_leaving: bool,
    /// Whether only its gossip runs.
    pub(super) is_stuck: bool,
    /// What a step has installed for the next process, in place of the release with which its plan begins.
    pub(super) installed: Option<Release>,
    pub(super) running: Option<Running>,
    /// Of the present process, until it leaves.
    pub(super) client_shutdown: ClientShutdown,
    /// Its state while it does not run.
    pub(super) afterwards: Process,
    /// While it has the seeds of the second cluster: the state in which it has left the first one.
    pub(super) in_second_cluster: Option<Process>,
}

impl Slot {
    pub(super) fn new(app: App) -> Self {
        Self {
            app,
            disk: Disk::default(),
            has_new_disk: true,
            ahead_ms: Arc::default(),
            drift_ppm: 0,
            is_paused: false,
            is_leaving: false,
            is_stuck: false,
            installed: None,
            running: None,
            client_shutdown: ClientShutdown::default(),
            afterwards: Process::Spare,
            in_second_cluster: None,
        }
    }

    pub(super) fn cluster(&self) -> Cluster {
        if self.in_second_cluster.is_some() { Cluster::Second } else { Cluster::First }
    }

    /// Gives a node that does not run the seeds of the other cluster.
    pub(super) fn move_to_other_cluster(&mut self) {
        match self.in_second_cluster.take() {
            Some(earlier) => self.afterwards = earlier,
            None => self.in_second_cluster = Some(self.afterwards),
        }
    }

    /// Its state as a node of the first cluster.
    pub(super) fn process(&self) -> Process {
        self.in_second_cluster.unwrap_or_else(|| self.process_in_any_cluster())
    }

    pub(super) fn process_in_any_cluster(&self) -> Process {
        match self {
            Self { running: None, .. } => self.afterwards,
            Self { is_paused: true, .. } => Process::Paused,
            Self { is_stuck: true, .. } => Process::Stuck,
            Self { is_leaving: true, .. } => Process::Leaving,
            _ => Process::Running,
        }
    }
}

/// A node that runs, with its tokio runtime.
#[derive(Clone)]
pub(super) struct Running {
    pub(super) node: Swimring,
    pub(super) runtime: Handle,
}

/// What the test and the loop share.
pub(super) struct Shared {
    pub(super) seed: u64,
    pub(super) network: Network,
    pub(super) random: Lock<Rng>,
    pub(super) history: Lock<History>,
    state: Lock<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) slots: Vec<Slot>,
    pub(super) requests: Vec<Request>,
    /// What the test did to the nodes, and when.
    pub(super) faults: Vec<(Duration, String)>,
    /// When the last step ended.
    pub(super) now: Duration,
    /// How many processes were started.
    started: u64,
    /// Whether processes that start get the cluster's token instead of a certificate.
    pub(super) uses_token: bool,
    /// Whether they get their seeds from the registry.
    pub(super) uses_discovery: bool,
    pub(super) discovery_fault: Option<DiscoveryFault>,
    pub(super) shutdown: Option<Shutdown>,
    /// The number in the name of the first node.
    pub(super) first: usize,
    /// The script that has the options and zones of the nodes.
    pub(super) started_for: Option<Script>,
    pub(super) stage: StageState,
    /// The lost writes that processes have counted before they ended.
    pub(super) lost_writes_of_ended: u64,
    /// The scripts that the test has played or drawn.
    pub(super) played: Vec<Script>,
    /// While a failure is shrunk: a script, after the index of the one that it replaces.
    pub(super) replacement: Option<(usize, Script)>,
    /// Whether the run prints neither panics nor its impact.
    pub(super) is_quiet: bool,
}

impl State {
    pub(super) fn running_numbers(&self) -> Vec<usize> {
        self.running_in(Cluster::First)
    }

    pub(super) fn running_in(&self, cluster: Cluster) -> Vec<usize> {
        let runs = |slot: &Slot| slot.running.is_some() && slot.cluster() == cluster;
        (0..self.slots.len()).filter(|number| runs(&self.slots[*number])).collect()
    }

    /// The first nodes with which a cluster has begun. A node with seeds waits for another one, so a single one has none.
    fn seeds_of(&self, cluster: Cluster) -> Vec<usize> {
        let nodes: Vec<usize> = match self.started_for.as_ref().filter(|script| script.has_second_cluster()) {
            Some(script) => script.nodes_of(cluster).filter(|node| !script.nodes[*node].is_spare).collect(),
            None => (0..self.slots.len()).collect(),
        };
        if nodes.len() == 1 { Vec::new() } else { nodes.into_iter().take(SEEDS).collect() }
    }
}

/// The gossip address of a node, by its name.
pub(super) fn seed_of(number: usize) -> String {
    format!("n{number}:{PORT}")
}

impl Shared {
    pub(super) fn new(seed: u64, trace: Trace) -> Arc<Self> {
        let random = Rng::new(seed);
        let network = Network::new(random.fork(1), trace);
        Arc::new(Self {
            seed,
            network,
            random: Lock::new(random.fork(2)),
            history: Lock::default(),
            state: Lock::default(),
        })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The runtimes of a process.
struct Runtimes {
    application: Host,
    /// Only if a script lets the other one get stuck, because it doubles the cost of a step.
    gossip: Option<Host>,
}

impl Runtimes {
    fn step(&self, until: Duration, is_paused: bool, is_stuck: bool) {
        let until = self.application.clock().reading_at(until);
        if is_paused || is_stuck {
            self.application.skip(until)
        } else {
            self.application.step(until)
        }
        if let Some(gossip) = self.gossip.as_ref().filter(|_| !is_paused) {
            gossip.step(until);
        }
    }
}

/// The loop. Dropping it ends all processes.
pub(super) struct World {
    shared: Arc<Shared>,
    epoch: Epoch,
    /// Where the test runs.
    test: Host,
    nodes: Vec<Option<Runtimes>>,
    pub(super) panics: PanicWatch,
}

impl World {
    pub(super) fn new(shared: Arc<Shared>, fatal: Fatal) -> Self {
        let (epoch, runtime) = Epoch::begin();
        let test = Host::new(runtime, Duration::ZERO);
        Self { shared, epoch, test, nodes: Vec::new(), panics: PanicWatch::begin(fatal) }
    }

    /// Runs the test to its end. Returns false if that is not reached at the time `limit`.
    pub(super) fn run(&mut self, test: Pin<&mut dyn Future<Output = ()>>, limit: Duration) -> bool {
        let mut test = Test::new(test);
        let mut now = Duration::ZERO;
        let mut is_quiet = false;
        while now < limit {
            let until = now + if is_quiet { QUIET_STEP } else { STEP };
            let status = self.test.step_with(until, &mut test);
            self.fail_after_panic(format_args!("a task or a call of the test"));
            if status == TestStatus::Ended {
                self.end_processes();
                self.fail_after_panic(format_args!("a node, when the test ended,"));
                return true;
            }
            let requests = std::mem::take(&mut self.shared.lock().requests);
            for request in requests {
                self.carry_out(request, now);
            }
            let first = self.shared.lock().first;
            for (number, node) in self.nodes.iter().enumerate() {
                let Some(node) = node else { continue };
                let Slot { is_paused, is_stuck, drift_ppm, .. } = self.shared.lock().slots[number];
                node.application.clock().drift(until - now, drift_ppm);
                node.step(until, is_paused, is_stuck);
                self.fail_after_panic(format_args!("n{}", first + number));
            }
            now = until;
            self.shared.lock().now = now;
            is_quiet = !self.shared.network.deliver(now) && status == TestStatus::Waited;
        }
        false
    }

    /// Fails the test if there was a fatal panic in `process`, which has just run.
    fn fail_after_panic(&self, process: fmt::Arguments<'_>) {
        if let Some(panic) = self.panics.take_fatal() {
            panic!("{process} {panic}");
        }
    }

    fn end_processes(&mut self) {
        let slots = std::mem::take(&mut self.shared.lock().slots);
        let shutdown = self.shared.lock().shutdown.take();
        self.nodes.clear();
        drop((slots, shutdown));
    }

    fn carry_out(&mut self, request: Request, now: Duration) {
        match request {
            Request::Start { number, done } => self.start(number, now, done),
            Request::Kill { number, done } => {
                self.shared.network.unplug(number);
                let running = self.shared.lock().slots[number].running.take();
                let client_shutdown = std::mem::take(&mut self.shared.lock().slots[number].client_shutdown);
                let store = running.as_ref().and_then(|running| running.node.values.store());
                let is_in_first_cluster = self.shared.lock().slots[number].cluster() == Cluster::First;
                let lost_writes = store.filter(|_| is_in_first_cluster).map_or(0, |store| store.lost_writes());
                self.shared.lock().lost_writes_of_ended += lost_writes;
                drop(self.nodes.get_mut(number).and_then(Option::take));
                drop(client_shutdown);
                drop(running);
                self.fail_after_panic(format_args!("n{number}"));
                _ = done.send(());
            }
        }
    }

    /// A builder with the credentials and the seeds of the next process.
    fn builder(&self, state: &State, number: usize) -> Builder {
        let mut builder =
            if state.uses_token { Builder::from_token(token_of(&cluster())) } else { Builder::new("identity") };
        let mut release = state.slots[number].installed;
        if let Some(script) = &state.started_for {
            let machine = script.nodes.get(number).cloned().unwrap_or_default();
            builder = script.options_of(&machine).apply(builder);
            builder.host.zone = machine.zone;
            release = release.or(Some(machine.release));
        }
        builder.host.released_formats = release.and_then(Release::formats);
        let cluster = state.slots[number].cluster();
        if state.uses_discovery {
            let shared = Arc::downgrade(&self.shared);
            return builder.discover(move || list_seeds(shared.clone(), cluster));
        }
        state.seeds_of(cluster).into_iter().map(seed_of).fold(builder, Builder::seed)
    }

    fn listen(&self, builder: Builder, number: usize, vpn: Option<Advertised>) -> Builder {
        let address = self.shared.network.address(number);
        let Some(advertised) = vpn else { return builder.listen((address, PORT).into()) };
        let mut builder = builder.listen((Ipv4Addr::UNSPECIFIED, PORT).into());
        builder.host.advertise = match advertised {
            Advertised::Address => Advertise::Given(address),
            Advertised::Interface => Advertise::Place(Place::Interface(VPN_INTERFACE.into())),
            Advertised::Network => Advertise::Place(Place::Network(VPN_NETWORK.parse().expect("it is a network"))),
            Advertised::Route => Advertise::Listening,
        };
        builder
    }

    fn start(&mut self, number: usize, now: Duration, done: oneshot::Sender<Result<Swimring, String>>) {
        let host = Host::new(self.epoch.runtime_at(now), now);
        let mut state = self.shared.lock();
        state.started += 1;
        let random = Rng::new(self.shared.seed).fork(2 + state.started);
        let builder = self.builder(&state, number);
        let named_after = state.started_for.as_ref().map_or(number, |script| script.named_after(number));
        let name = name_of(state.first + named_after);
        let vpn = state.started_for.as_ref().and_then(|script| script.vpn);
        let may_get_stuck = state.started_for.as_ref().is_some_and(Script::has_stuck_runtimes);
        let gossip = may_get_stuck.then(|| Host::new(self.epoch.runtime_at(now), now));
        let slot = &mut state.slots[number];
        slot.is_paused = false;
        slot.is_leaving = false;
        slot.is_stuck = false;
        let system = SimulatedSystem {
            cluster: cluster(),
            name,
            gossip_runtime: gossip.as_ref().map(|gossip| gossip.handle().clone()),
            address: self.shared.network.address(number),
            behind_vpn: vpn.map(|_| number),
            network: self.shared.network.clone(),
            clock: host.clock().clone(),
            quic_runtime: Arc::new(QuicRuntime),
            random: Lock::new(random),
            disk: slot.disk.clone(),
            ahead_ms: Arc::clone(&slot.ahead_ms),
        };
        let builder = self.listen(builder, number, vpn).simulated(Arc::new(system)).arcs_log2(ARCS_LOG2);
        // The operator knows whether the volume is mounted, and tries again at the next start if the disk fails.
        if builder.host.requires_init && slot.has_new_disk && slot.disk.volume() == Volume::Mounted {
            slot.has_new_disk = builder.init().is_err();
        }
        let app = Arc::clone(&slot.app);
        let shared = Arc::clone(&self.shared);
        let runtime = host.handle().clone();
        drop(state);
        host.handle().spawn(async move {
            let started = app(builder).await.map_err(|problem| problem.to_string());
            if let Ok(node) = &started {
                let slot = &mut shared.lock().slots[number];
                slot.afterwards = Process::Crashed;
                slot.running = Some(Running { node: node.clone(), runtime });
            }
            _ = done.send(started);
        });
        if self.nodes.len() <= number {
            self.nodes.resize_with(number + 1, || None);
        }
        self.nodes[number] = Some(Runtimes { application: host, gossip });
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.end_processes();
    }
}
