//! One simulated machine: its process, clock and disk, and the faults that affect it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swimring::proto::control::Control;
use swimring::proto::hello::{Class, Hello};
use swimring::proto::peers::{ConnId, DialId, Peers, PeersConfig};
use swimring::proto::publishing::Publishing;
use swimring::proto::view::Rings;
use swimring::ring::Placement;
use swimring_membership::{Config, Instant, Name, NodeId, Peer, Profile, Reader, Rng, Settings, Start};

use crate::network::connections::Process;
use crate::network::flow::Packet;
use crate::plan::{Limits, Memory, WorldSpec};
use crate::world::detours::Ways;
use crate::world::faults::Impairment;
use crate::world::shared;
use crate::world::whole::{Files, WholeNode};

/// Inputs that can be queued for a stalled process. The operating system drops further packets.
const INBOX_MAX: usize = 4_096;
/// In worlds with more nodes than this, nodes share decoded records and computed observers to save memory and time. In
/// smaller worlds each node does its own work, as in production.
const SHARING_ABOVE: usize = 64;
/// Time that a process needs for one input when it is not slowed down.
pub(crate) const SERVICE: Duration = Duration::from_micros(10);

/// The port on which every node listens for gossip.
pub(super) const GOSSIP_PORT: u16 = 7_946;

/// An input to a process.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// A deadline may have passed.
    Wake,
    /// A packet arrived on a connection.
    Packet { conn: u64, end: u8, packet: Packet },
    /// A datagram arrived for a whole node.
    Datagram(Box<swimring::test_kit::driven::Datagram>),
    /// A message from a rogue peer, which has no simulated connection.
    Message(ConnId, Vec<u8>),
    /// A dial succeeded. The peer answered with this hello.
    Dialled(DialId, ConnId, Box<Hello>),
    /// A dial failed, for this reason.
    DialFailed(DialId, String),
    /// A dial reached the process itself.
    Oneself(DialId),
    /// A new connection was accepted, after its hello was checked.
    Accepted(ConnId, Box<Hello>),
    /// A connection ended.
    Closed(ConnId),
    /// An input to the data plane.
    Call(Box<crate::world::calls::CallInput>),
}

impl Input {
    /// Whether the input arises inside the process, not from the network: a timer, or a handler that has finished.
    pub(crate) fn is_internal(&self) -> bool {
        matches!(self, Self::Wake) || matches!(self, Self::Call(input) if input.is_internal())
    }

    /// The connection that the dialler learns of with this input.
    pub(crate) fn dialled(&self) -> Option<ConnId> {
        match self {
            Self::Dialled(_, conn, _) => Some(*conn),
            Self::Call(input) => match **input {
                crate::world::calls::CallInput::Dialled(_, conn, ..) => Some(conn),
                _ => None,
            },
            _ => None,
        }
    }
}

/// The state directory of a node. It survives the process.
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Disk {
    /// The highest boot number that was stored.
    pub boot: u32,
    /// The highest fence that was minted.
    pub fence: u64,
    /// The contacts that the previous process stored.
    pub contacts: Vec<Peer>,
}

/// A simulated machine.
#[derive(Debug)]
pub struct Host {
    /// Position in the list of hosts, from 0.
    pub index: usize,
    /// Name of its node.
    pub name: Name,
    /// Id of its node.
    pub id: NodeId,
    /// Gossip address. Calls use the next port.
    pub address: SocketAddr,
    /// The control plane of the running process.
    pub control: Option<Control>,
    /// The data plane of the running process.
    pub(crate) app: Option<crate::world::calls::App>,
    /// The running process in a plan with values. It takes the place of both planes.
    pub(crate) whole: Option<Box<WholeNode>>,
    /// The state directory of a whole node.
    pub(crate) files: Box<Files>,
    /// The ways that its packets for calls take.
    pub(crate) ways: Ways,
    /// Number of processes started so far. It identifies the current one.
    pub life: u32,
    /// When the current process started.
    pub started: Instant,
    /// When a process last joined.
    pub(crate) joined: Option<Instant>,
    /// When the last process ended.
    pub ended: Option<Instant>,
    /// When the process was last stalled or slow.
    pub troubled: Option<Instant>,
    /// Since when the process has been paused.
    pub(crate) paused_since: Option<Instant>,
    /// Whether the process was paused long enough to be removed by its peers and has read no gossip since. It must not
    /// run calls.
    pub(crate) may_be_removed: bool,
    /// Weight of the node, which sets its share of the keys.
    pub(crate) weight: u16,
    /// The state directory.
    pub disk: Disk,
    /// An old copy of the state directory, for restarts with stale data.
    stale_disk: Disk,
    /// Whether another machine took over its address or name, so that nothing starts here again.
    pub retired: bool,
    /// Whether its process gave up its name to another process.
    pub yielded_name: bool,
    /// The same, under its name in 0.1.0.
    pub gave_way: bool,
    /// The cluster that it belongs to.
    pub home: Home,
    /// Whether it runs a later release.
    pub upgraded: bool,
    /// Whether the process is paused: it does nothing at all.
    pub paused: bool,
    /// Whether network I/O of the process is blocked. Its timers still run.
    pub blocked: bool,
    /// When the last impairment of each kind ends, indexed by [`Impairment`].
    pub(crate) impaired_until: [Instant; Impairment::ALL.len()],
    /// Whether the process is leaving the cluster.
    pub(crate) leaving: bool,
    /// Whether the process starts again after it has left.
    pub(crate) restarts: bool,
    /// Whether the process has closed its connections and accepts no new ones.
    pub(crate) closed: bool,
    /// The connections that it closed when it left.
    pub(crate) closed_connections: Vec<ConnId>,
    /// Queued inputs.
    pub(crate) inbox: VecDeque<Input>,
    /// Factor by which the process is slowed down. 1 is normal speed.
    pub slow: u32,
    /// When the process has finished its current work.
    pub busy_until: Instant,
    /// The time of the scheduled wake-up.
    pub armed: Option<Instant>,
    clock: Clock,
    rng: Rng,
}

/// A clock with an arbitrary origin and a constant drift.
#[derive(Copy, Clone, Debug)]
struct Clock {
    /// A moment of world time, and what the clock showed then.
    set_at: Instant,
    shown_then: Instant,
    ppm: i32,
}

impl Clock {
    fn shown_at(&self, time: Instant) -> Instant {
        let passed = time.since(self.set_at);
        if self.ppm == 0 {
            return self.shown_then + passed;
        }
        let drift = scaled(passed, self.ppm.unsigned_abs().into(), MILLION);
        if self.ppm < 0 { self.shown_then + passed - drift } else { self.shown_then + passed + drift }
    }

    /// The first moment of world time at which the clock shows `shown_time` or more.
    fn time_when(&self, shown_time: Instant) -> Instant {
        let passed = shown_time.since(self.shown_then);
        if self.ppm == 0 {
            return self.set_at + passed;
        }
        let shown = MILLION.saturating_add_signed(self.ppm.into()).max(1);
        self.set_at + scaled(passed, MILLION, shown) + Duration::from_nanos(1)
    }
}

const MILLION: u64 = 1_000_000;

/// Returns `span * by / of`. The fast path in 64 bits matters, because every event reads a clock.
fn scaled(span: Duration, by: u64, of: u64) -> Duration {
    let nanos = span.as_nanos() as u64;
    let product = nanos.checked_mul(by).map(|product| product / of);
    Duration::from_nanos(product.unwrap_or_else(|| (u128::from(nanos) * u128::from(by) / u128::from(of)) as u64))
}

/// The connection limits of a process. Tight limits let connections expire within a run, so that their replacement is
/// tested.
pub(crate) fn peers_config(class: Class, limits: Limits) -> PeersConfig {
    let shipped = match class {
        Class::Gossip => PeersConfig::default(),
        Class::Calls => PeersConfig::calls(),
    };
    match limits {
        Limits::Tight => {
            PeersConfig { age_max: Duration::from_secs(150), connections_max: 512, dials_max: 24, ..shipped }
        }
        Limits::Shipped => shipped,
    }
}

/// The value of every tag.
pub(super) const TAG: &str = "what the application wants the others to know of this node";

/// Name of the simulated cluster.
pub fn cluster() -> Name {
    Name::new("sim").expect("the name is valid")
}

/// The cluster that a machine belongs to.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Home {
    /// The simulated cluster.
    Here,
    /// Another cluster, whose nodes took over addresses of the simulated one.
    Foreign,
}

impl Home {
    pub(super) fn cluster(self) -> Name {
        match self {
            Self::Here => cluster(),
            Self::Foreign => crate::world::identities::elsewhere(),
        }
    }

    fn reader(self) -> Reader {
        match self {
            Self::Here => shared::here,
            Self::Foreign => shared::elsewhere,
        }
    }

    /// Fingerprint of the cluster's secret and constants.
    pub(crate) fn fingerprint(self) -> [u8; 16] {
        match self {
            Self::Here => [7; 16],
            Self::Foreign => [9; 16],
        }
    }
}

impl Host {
    /// Creates a machine without a process.
    pub fn new(index: usize, seed: u64) -> Self {
        let name = Name::new(&format!("n{}", index + 1)).expect("the name is valid");
        let mut rng = Rng::new(seed).fork(0x686f_7374).fork(index as u64);
        let origin = Instant::from_nanos(rng.below(1 << 50));
        Self {
            index,
            id: NodeId::of(&cluster(), &name),
            name,
            address: SocketAddr::from((
                [10, (index >> 14) as u8, (index >> 7 & 127) as u8, (index & 127) as u8 + 1],
                GOSSIP_PORT,
            )),
            control: None,
            app: None,
            whole: None,
            files: Box::default(),
            ways: Ways::default(),
            life: 0,
            started: Instant::ORIGIN,
            ended: None,
            troubled: None,
            joined: None,
            paused_since: None,
            may_be_removed: false,
            weight: 1,
            disk: Disk::default(),
            stale_disk: Disk::default(),
            retired: false,
            yielded_name: false,
            gave_way: false,
            home: Home::Here,
            upgraded: false,
            paused: false,
            blocked: false,
            impaired_until: [Instant::ORIGIN; Impairment::ALL.len()],
            leaving: false,
            restarts: false,
            closed: false,
            closed_connections: Vec::new(),
            inbox: VecDeque::new(),
            slow: 1,
            busy_until: Instant::ORIGIN,
            armed: None,
            clock: Clock { set_at: Instant::ORIGIN, shown_then: origin, ppm: 0 },
            rng,
        }
    }

    /// Makes the machine run the node `name` of the cluster `home`.
    pub(crate) fn set_identity(&mut self, name: Name, home: Home) {
        self.id = NodeId::of(&home.cluster(), &name);
        self.name = name;
        self.home = home;
    }

    /// Gives the machine an unused address. Returns the old one.
    pub(crate) fn renumber(&mut self, now: Instant) -> SocketAddr {
        let now = self.local(now);
        let before = self.address;
        if let SocketAddr::V4(address) = &mut self.address {
            let [network, rest @ ..] = address.ip().octets();
            address.set_ip([network + 1, rest[0], rest[1], rest[2]].into());
        }
        let calls = self.calls_address();
        if let Some(app) = &mut self.app {
            app.peers.move_to(now, self.address);
        }
        if let Some(control) = &mut self.control {
            control.move_to(now, self.address, calls);
        }
        before
    }

    /// A copy of the state directory, as far as `memory` preserves it.
    pub(crate) fn copied_disk(&self, memory: Memory) -> Disk {
        match memory {
            Memory::Kept => self.disk.clone(),
            Memory::Lost => Disk::default(),
            Memory::Stale => self.stale_disk.clone(),
        }
    }

    /// The address for calls.
    pub(crate) fn calls_address(&self) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.address.port() + 1)
    }

    /// The current process, or the last one.
    pub fn process(&self) -> Process {
        Process { host: self.index, life: self.life }
    }

    /// Whether the node can rejoin without a seed: it is in the cluster, or has stored contacts.
    pub(crate) fn can_rejoin(&self) -> bool {
        let joined = self.control.as_ref().is_some_and(|control| control.membership().is_joined());
        joined || self.whole.as_ref().is_some_and(|whole| whole.view.has_joined()) || !self.disk.contacts.is_empty()
    }

    /// Whether a process is running, stalled or not.
    pub fn is_up(&self) -> bool {
        self.control.is_some() || self.whole.is_some()
    }

    /// The connections of a class.
    pub(crate) fn peers(&self, class: Class) -> Option<&Peers> {
        match class {
            Class::Gossip => self.control.as_ref().map(Control::peers),
            Class::Calls => self.app.as_ref().map(|app| &app.peers),
        }
    }

    /// What the host's clock shows at a moment of world time.
    pub fn local(&self, world: Instant) -> Instant {
        self.clock.shown_at(world)
    }

    /// When the host's clock shows `local`, in world time.
    pub fn world(&self, local: Instant) -> Instant {
        self.clock.time_when(local)
    }

    /// Sets the drift of the clock, in parts per million.
    pub fn drift(&mut self, now: Instant, ppm: i32) {
        self.clock = Clock { set_at: now, shown_then: self.local(now), ppm };
    }

    /// Starts a process with what `memory` preserves of the state directory.
    pub fn start(
        &mut self,
        now: Instant,
        spec: &WorldSpec,
        zone: char,
        memory: Memory,
        seeds: &[SocketAddr],
        rings: &Arc<Rings>,
    ) {
        assert!(self.control.is_none(), "a machine runs at most one process");
        self.disk = self.copied_disk(memory);
        self.begin_process(now);
        if self.life == 1 {
            self.disk.boot = self.disk.boot.max(spec.boots);
        }
        self.disk.boot += 1;
        let calls = self.calls_address();
        let start = Start {
            cluster: self.home.cluster(),
            profile: Profile {
                zone: (spec.zones > 1).then(|| zone.to_string()),
                weight: self.weight,
                tags: (0..spec.tags).map(|tag| (format!("tag-{tag:02}"), TAG.into())).collect(),
                ..Profile::new(self.name.clone(), self.address, calls)
            },
            boot: self.disk.boot,
            process_id: self.rng.next_u64(),
            seed: self.rng.next_u64(),
        };
        let settings = Settings { mesh_max: spec.mesh, ..Settings::preset(spec.preset) };
        let config = Config::new(settings).expect("presets are valid with every mesh size that the plan parser allows");
        let local = self.local(now);
        let mut control =
            Control::new(local, config, peers_config(Class::Gossip, spec.limits), start, self.home.fingerprint())
                .expect("the profile is within its limits");
        let disk = self.disk.clone();
        control.command(local, |membership| {
            if spec.nodes > SHARING_ABOVE {
                membership.share(self.home.reader(), shared::observers);
            }
            membership.remember_contacts(disk.contacts);
            membership.remember_fence(disk.fence);
        });
        control.command(local, |membership| membership.join(local, seeds));
        let record = control.membership().record();
        let publishing = Publishing::new(self.id, Placement { arcs_log2: spec.arcs }, Arc::clone(rings));
        let rng = self.rng.fork(u64::from(self.life));
        let me = record.instance();
        let peer = record.peer();
        self.app = Some(crate::world::calls::App::new(me, peer, self.home, publishing, spec.limits, rng));
        self.control = Some(control);
        self.ways = Ways::default();
    }

    /// Resets what the host knows of its last process.
    pub(super) fn begin_process(&mut self, now: Instant) {
        self.life += 1;
        self.started = now;
        self.paused = false;
        self.blocked = false;
        self.slow = 1;
        self.armed = None;
        self.impaired_until = [Instant::ORIGIN; Impairment::ALL.len()];
        self.leaving = false;
        self.restarts = false;
        self.closed = false;
        self.paused_since = None;
        self.may_be_removed = false;
        self.inbox.clear();
        self.busy_until = now;
    }

    /// Ends the process without a goodbye.
    pub fn kill(&mut self) {
        if let Some(control) = self.control.take() {
            let contacts = control.membership().contacts().take(64).collect();
            let older = std::mem::replace(&mut self.disk.contacts, contacts);
            // The stale copy is what the directory held one process earlier.
            self.stale_disk = Disk { boot: self.disk.boot.saturating_sub(1), fence: 0, contacts: older };
        }
        self.app = None;
        self.whole = None;
        self.paused = false;
        self.blocked = false;
        self.armed = None;
        self.inbox.clear();
    }

    /// Whether the process is paused or its network I/O is blocked.
    pub fn is_stalled(&self) -> bool {
        self.paused || self.blocked
    }

    /// Whether an input can be queued. Only packets and messages are dropped when the queue is full.
    pub(crate) fn has_room_for(&self, input: &Input) -> bool {
        self.inbox.len() < INBOX_MAX || !matches!(input, Input::Packet { .. } | Input::Datagram(_) | Input::Message(..))
    }

    /// Queues an input, or drops it if the queue is full.
    pub(crate) fn wait(&mut self, input: Input) {
        if self.has_room_for(&input) {
            self.inbox.push_back(input);
        }
    }

    /// Accounts for the time that one input takes.
    pub fn work(&mut self, now: Instant) {
        self.busy_until = self.busy_until.max(now) + SERVICE * self.slow;
    }
}
