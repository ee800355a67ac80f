//! The settings of a node, and its assembly: the control plane, the data plane, and the tasks that follow both.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::wire::SERVICE_BYTES_MAX;
use swimring_forwarder::{Admission, Limits};
use swimring_membership::{Config, Name, NodeId, Preset, Profile, Rng, Settings, Start};
use swimring_ring::{ARCS_LOG2_MAX, ARCS_LOG2_MIN, Hashing, KeyHasher, Placement};
use tower::Service;

use super::address::follow_address;
use super::extension::{Extensions, Starting};
use super::node::{Parts, Swimring, discover, follow};
use super::renewal::{Renewal, keep_identity};
use super::report;
pub use super::start_error::StartError;
use crate::proto::control::Control;
use crate::proto::hello::Class;
use crate::proto::link::LinkLimits;
use crate::proto::majority::LEASE;
use crate::proto::peers::{Peers, PeersConfig};
use crate::runtime::calls::long_streams::{LongStreams, StreamService};
use crate::runtime::calls::{Calls, CallsStart};
use crate::runtime::gossip::{self, GossipStart};
use crate::runtime::service::{Entry, Request, ServiceError, Services};
use crate::runtime::state::{Found, State};
use crate::telemetry::journal::Journal;
use crate::telemetry::metrics;
use crate::transport::endpoint::{Port, TransportKeys};
use crate::transport::identity::Identity;
use crate::transport::relay::Relay;
use crate::transport::system::{Clock, OperatingSystem, Socket, System};
use crate::transport::tls::{IdleTimeouts, Tls};

/// The shortest idle timeout. QUIC takes zero for "never", and needs time for a few keep-alive packets.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// Configures a node. [`start`](Self::start) starts it.
///
/// Only the identity directory is required. A new node without [seeds](Self::seed) begins a cluster of its own.
///
/// ```no_run
/// use swimring::{Builder, Preset};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Builder::new("/etc/swimring/a")
///     .listen("10.0.0.7:7946".parse()?)
///     .seed("10.0.0.1:7946")
///     .preset(Preset::Lan)
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a builder does nothing until it is started"]
pub struct Builder {
    identity: PathBuf,
    name: Option<Name>,
    state: Option<PathBuf>,
    listen: SocketAddr,
    listen_calls: Option<SocketAddr>,
    advertise: Option<std::net::IpAddr>,
    /// The ports for gossip and for calls.
    advertise_ports: Option<[u16; 2]>,
    seeds: Vec<String>,
    zone: Option<String>,
    weight: u16,
    tags: Vec<(String, String)>,
    settings: Settings,
    idle: IdleTimeouts,
    placement: Placement,
    hashing: Hashing,
    limits: Limits,
    services: BTreeMap<Arc<str>, Entry>,
    pub(super) stream_services: BTreeMap<String, StreamService>,
    pub(crate) extensions: Extensions,
    /// A service name that is invalid or was used twice. `start` reports it.
    invalid_service: Option<String>,
    system: Arc<dyn System>,
    journal: Journal,
    /// With the majority rule: the expected number of members.
    pub(super) majority: Option<usize>,
}

impl Builder {
    /// A node with the identity in this directory, which `swimring certs issue` or
    /// [`certs::issue`](crate::certs::issue) creates.
    pub fn new(identity: impl Into<PathBuf>) -> Self {
        Self {
            identity: identity.into(),
            name: None,
            state: None,
            listen: SocketAddr::from(([127, 0, 0, 1], 7_946)),
            listen_calls: None,
            advertise: None,
            advertise_ports: None,
            seeds: Vec::new(),
            zone: None,
            weight: 1,
            tags: Vec::new(),
            settings: Settings::preset(Preset::Lan),
            idle: IdleTimeouts::default(),
            placement: Placement::default(),
            hashing: Hashing::default(),
            limits: Limits::default(),
            services: BTreeMap::new(),
            stream_services: BTreeMap::new(),
            extensions: crate::extensions(),
            invalid_service: None,
            system: Arc::new(OperatingSystem),
            journal: Journal::default(),
            majority: None,
        }
    }

    /// The name that the certificate must be for. Default: any; the node takes its name from the certificate.
    pub fn name(mut self, name: Name) -> Self {
        self.name = Some(name);
        self
    }

    /// The directory for what the node must remember across restarts: its boot counter, its fence, and the members
    /// that it knew. Default: `state` in the identity directory.
    pub fn state(mut self, directory: impl Into<PathBuf>) -> Self {
        self.state = Some(directory.into());
        self
    }

    /// The UDP address to listen on for gossip. Default: 127.0.0.1:7946, which only nodes on the same machine can
    /// reach. With port 0, the system chooses the ports for gossip and for calls.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.listen = address;
        self
    }

    /// The UDP address to listen on for calls. Default: the gossip address with the next port.
    pub fn listen_calls(mut self, address: SocketAddr) -> Self {
        self.listen_calls = Some(address);
        self
    }

    /// The IP address at which other nodes reach this node. Default: the one that it listens on. Required if that is
    /// `0.0.0.0` or `::`.
    pub fn advertise(mut self, address: std::net::IpAddr) -> Self {
        self.advertise = Some(address);
        self
    }

    /// The ports at which other nodes reach this node for gossip and for calls, if a container or a router maps them.
    /// Default: the ports that the node listens on.
    pub fn advertise_ports(mut self, gossip: u16, calls: u16) -> Self {
        self.advertise_ports = Some([gossip, calls]);
        self
    }

    /// The gossip address of a cluster member to join through, as `HOST:PORT`. Can be called several times. Host
    /// names are resolved again every 10 s.
    ///
    /// Give all nodes the same few seeds, themselves included. A node without seeds looks for the members that its state directory
    /// remembers. It begins a cluster of its own if there are none, or if none of them answers within about 20 s.
    pub fn seed(mut self, seed: impl Into<String>) -> Self {
        self.seeds.push(seed.into());
        self
    }

    /// The node's failure domain, such as a data centre or a rack: 1 to 32 printable bytes. The first owners of a key
    /// are in different zones as far as possible. Default: none.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// The node's share of the keys relative to other nodes, from 0 to 1,024. Default: 1. A node with weight 0 owns no
    /// keys.
    pub fn weight(mut self, weight: u16) -> Self {
        self.weight = weight;
        self
    }

    /// A key and a value that other members see in this node's profile. Swimring does not use them. At most 16 tags,
    /// each with a different key of 1 to 32 printable bytes and a value of at most 128.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.tags.push((key.into(), value.into()));
        self
    }

    /// Sets all membership timing for a kind of network. Default: [`Preset::Lan`]. Replaces earlier
    /// [`settings`](Self::settings).
    pub fn preset(self, preset: Preset) -> Self {
        self.settings(Settings::preset(preset))
    }

    /// Sets each membership setting, if no preset fits. Default: those of [`Preset::Lan`].
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    /// How long a connection may be silent before it counts as lost, for gossip and calls alike. At least 1 s;
    /// shorter values are raised. Default: 10 min for gossip and 2 min for calls.
    ///
    /// Gossip connections need more than the time between two probes of the same member, because nothing else keeps
    /// them alive.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        let timeout = timeout.max(IDLE_MIN);
        self.idle = IdleTimeouts { gossip: timeout, calls: timeout };
        self
    }

    /// The number of arcs on the ring, as a power of two: 8 to 24. Default: 20 (1,048,576 arcs). Must be the same on
    /// all nodes of a cluster: others are refused.
    pub fn arcs_log2(mut self, arcs_log2: u32) -> Self {
        self.placement = Placement { arcs_log2 };
        self
    }

    /// How keys are hashed. Default: [`Hashing::Keyed`]. Must be the same on all nodes of a cluster: others are
    /// refused.
    pub fn hashing(mut self, hashing: Hashing) -> Self {
        self.hashing = hashing;
        self
    }

    /// Registers a service, which runs the calls for keys that this node owns. `name` has 1 to 64 bytes and is unique
    /// on the node. Names that begin with `swimring.` are those of the node itself.
    ///
    /// A call from another node runs in a task of its own. A call from this node runs within the caller's future.
    pub fn service<S>(self, name: &str, service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.add(name, Entry::new(service))
    }

    /// Registers a service whose handlers take microseconds, or only wait. A call from another node starts in the
    /// task that reads it from the network, and gets a task of its own only if it waits for long. This saves much of
    /// the cost of a short call.
    ///
    /// The handler must never block its thread, not even with `block_in_place`: other calls on the same connection
    /// wait behind it. If handlers that take more than 100 us to start use more than 1 % of the time, their calls get
    /// tasks of their own for a while.
    pub fn quick_service<S>(self, name: &str, service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.add(name, Entry::new(service).quick())
    }

    /// Registers a service that other members than a key's owner may run as well: [`Swimring::call_owners`],
    /// [`Swimring::call_member`] and [`Swimring::call_members`] reach it. [`Request::scope`] says at which members a
    /// call may run.
    pub fn service_everywhere<S>(self, name: &str, service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.add(name, Entry::new(service).everywhere())
    }

    fn add(mut self, name: &str, entry: Entry) -> Self {
        let replaced = self.services.insert(name.into(), entry);
        self.check_service_name(name, replaced.is_some())
    }

    pub(super) fn check_service_name(mut self, name: &str, is_taken: bool) -> Self {
        if is_taken || name.starts_with(OWN_SERVICES) || name.is_empty() || name.len() > SERVICE_BYTES_MAX {
            self.invalid_service = Some(name.into());
        }
        self
    }

    /// How many calls and bytes this node accepts from other nodes, and how long the bodies of its own calls may be.
    /// A call above a limit is refused at once, and has not run. Default: [`Limits::default`], with bodies of up to
    /// 16 MiB. Bodies can have at most 128 MiB.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// The source of sockets, time, randomness, files and threads. Default: the operating system. Tests can replace it.
    pub fn system(mut self, system: Arc<dyn System>) -> Self {
        self.system = system;
        self
    }

    /// Where the application writes what the node has logged. Other members show it to operators. Default: nowhere.
    pub fn journal(mut self, journal: Journal) -> Self {
        self.journal = journal;
        self
    }

    /// Starts the node: it listens, joins its cluster in the background, and then owns keys. [`Swimring::ready`]
    /// waits for that. Must be called within a tokio runtime, which the node uses for its calls.
    ///
    /// Metrics go to the recorder of the [`metrics`](::metrics) facade, if one was installed before.
    ///
    /// # Errors
    /// If the identity, an address, the state directory, a service or a setting is invalid or cannot be used.
    pub async fn start(mut self) -> Result<Swimring, StartError> {
        metrics::describe();
        self.check()?;
        let identity = self.system.identity(&self.identity)?;
        if let Some(wanted) = self.name.take().filter(|name| *name != identity.name) {
            return Err(StartError::OtherNode { certified: identity.name, wanted });
        }
        if self.majority.is_some() {
            self.settings.suspicion_floor = self.settings.suspicion_floor.max(LEASE);
        }
        let config = Config::new(self.settings.clone())?;
        if !(ARCS_LOG2_MIN..=ARCS_LOG2_MAX).contains(&self.placement.arcs_log2) {
            return Err(StartError::Arcs(self.placement.arcs_log2));
        }
        let tls = Tls::new(&identity, self.idle, Clock::new(Arc::clone(&self.system)))?;
        let (gossip_socket, calls_socket) = self.bind()?;
        let [gossip_port, calls_port] =
            self.advertise_ports.unwrap_or([gossip_socket.local_addr().port(), calls_socket.local_addr().port()]);
        let gossip_address = self.advertised(gossip_socket.local_addr(), gossip_port)?;
        let calls_address = self.advertised(calls_socket.local_addr(), calls_port)?;
        let directory = self.state.clone().unwrap_or_else(|| self.identity.join("state"));
        // Errors name it to people who do not know where the process was started.
        let directory = std::path::absolute(&directory).unwrap_or(directory);
        let state = open_state(self.system.as_ref(), &directory, identity.id()).await?;
        self.tags.sort();
        let profile = Profile {
            name: identity.name.clone(),
            gossip: gossip_address,
            calls: calls_address,
            zone: self.zone.clone(),
            weight: self.weight,
            tags: std::mem::take(&mut self.tags),
        };
        profile.validate()?;
        let hasher = KeyHasher::new(self.hashing, &identity.secret);
        let withholds_keys =
            self.extensions.prepare(Starting { system: &self.system, name: &identity.name, hasher }).await?;
        self.assemble(identity, tls, (config, profile, withholds_keys), state, (gossip_socket, calls_socket))
    }

    fn check(&mut self) -> Result<(), StartError> {
        if let Some(name) = self.invalid_service.take() {
            return Err(StartError::Service(name));
        }
        if self.limits.body_bytes_max > LinkLimits::default().bytes_max {
            return Err(StartError::Bodies(self.limits.body_bytes_max));
        }
        self.extensions.iter().try_for_each(|extension| extension.check(&self.limits))?;
        if let Some(seed) = self.seeds.iter().find(|seed| !is_seed(seed)) {
            return Err(StartError::Seed(seed.clone()));
        }
        let is_elsewhere = |seed: &&String| seed.parse().is_ok_and(|seed: SocketAddr| !seed.ip().is_loopback());
        let listens_here = self.listen.ip().is_loopback();
        if let Some(address) = self.advertise.filter(|address| address.is_loopback() != listens_here) {
            tracing::warn!(
                listen = %self.listen,
                advertise = %address,
                "only one of the two addresses is on loopback: other machines cannot reach this node"
            );
        } else if let Some(seed) = self.seeds.iter().find(is_elsewhere).filter(|_| listens_here) {
            tracing::warn!(listen = %self.listen, seed, "this node listens on loopback only: its seed on another machine cannot reach it");
        }
        Ok(())
    }

    /// Composes the control plane, the data plane, and the tasks that follow both.
    fn assemble(
        mut self,
        identity: Identity,
        tls: Tls,
        (config, profile, withholds_keys): (Config, Profile, bool),
        state: State,
        (gossip_socket, calls_socket): (Socket, Socket),
    ) -> Result<Swimring, StartError> {
        let answering = self.add_own_services();
        let (local, system) = (gossip_socket.local_addr(), self.system);
        let fingerprint = identity.fingerprint(self.placement, self.hashing);
        let secret = state.secret();
        let keys = |class| TransportKeys::of(class, &secret, &fingerprint);
        let clock = Clock::new(Arc::clone(&system));
        let relay = Relay::new(&fingerprint, clock.clone(), calls_socket.local_addr());
        let (cluster, process_id, seed) = (identity.cluster.clone(), system.seed(), system.seed());
        let start = Start { cluster, profile, boot: state.boot(), process_id, seed };
        let mut control = Control::new(clock.now(), config, PeersConfig::default(), start, fingerprint)?;
        state.remind(clock.now(), &mut control);
        let majority = self.majority.map(|expected| {
            control.obey_majority(clock.now(), expected);
            Arc::default()
        });
        control.withhold_keys(clock.now(), withholds_keys);
        let remembered = state.members();
        let (me, peer) = (control.membership().record().instance(), control.membership().record().peer());
        let (gossip, to_dial) = gossip::start(GossipStart {
            control,
            state,
            tls: tls.clone(),
            system: Arc::clone(&system),
            socket: gossip_socket,
            keys: keys(Class::Gossip),
            placement: self.placement,
            relay: Arc::clone(&relay),
            majority: majority.clone(),
        })?;
        let rng = Rng::new(system.seed());
        let port = Port::open(Class::Calls, calls_socket, &system, tls.clone(), keys(Class::Calls), Some(relay))?;
        let calls = Calls::start(CallsStart {
            me,
            fingerprint,
            clock,
            hasher: KeyHasher::new(self.hashing, &identity.secret),
            view: Arc::clone(&gossip.published.view),
            behind: Arc::clone(&gossip.published.behind),
            lease: Arc::clone(&gossip.lease),
            majority,
            control: gossip.inbox.clone(),
            to_dial,
            services: Services::new(self.services),
            long_streams: LongStreams::new(self.stream_services, gossip.published.clone()),
            port,
            peers: Peers::new(Class::Calls, peer, me.life, PeersConfig::calls(), rng.fork(1)),
            admission: Admission::new(me, self.limits),
            rng: rng.fork(2),
        });
        let (cluster, name, secret) = (identity.cluster.clone(), identity.name.clone(), identity.secret);
        let renewal = Renewal::new(self.identity, identity, tls, calls.clock.clone());
        let (journal, started, probe_period) = (self.journal, calls.clock.now(), self.settings.probe_period);
        let (extensions, reporters) = (self.extensions, report::Reporters::default());
        let parts = Parts {
            cluster,
            name,
            gossip,
            calls,
            renewal,
            extensions,
            journal,
            reporters,
            secret,
            started,
            probe_period,
        };
        let node = Swimring(Arc::new(parts));
        answering.set(Arc::downgrade(&node.0)).expect("it is set once");
        start_tasks(&node, local, self.seeds, remembered);
        Ok(node)
    }

    /// Adds the services of the node itself. Returns where the one for reports expects the node.
    fn add_own_services(&mut self) -> report::Answering {
        let answering = report::Answering::default();
        self.services.insert(report::SERVICE.into(), report::service(answering.clone()));
        for extension in self.extensions.iter() {
            self.services.extend(extension.services(&self.extensions).into_iter().map(|(name, of)| (name.into(), of)));
            self.stream_services.extend(extension.stream_services().into_iter().map(|(name, of)| (name.into(), of)));
        }
        answering
    }

    fn bind(&self) -> Result<(Socket, Socket), StartError> {
        let bind =
            |address: SocketAddr| self.system.bind(address).map_err(|source| StartError::Listen { address, source });
        let bind_calls = |address: SocketAddr| {
            self.system.bind(address).map_err(|source| StartError::ListenCalls { address, source })
        };
        if let Some(calls) = self.listen_calls {
            return Ok((bind(self.listen)?, bind_calls(calls)?));
        }
        if self.listen.port() != 0 {
            let Some(next) = self.listen.port().checked_add(1) else {
                let source = io::Error::new(io::ErrorKind::InvalidInput, "no port for calls comes after it");
                return Err(StartError::Listen { address: self.listen, source });
            };
            return Ok((bind(self.listen)?, bind_calls(SocketAddr::new(self.listen.ip(), next))?));
        }
        // The system chooses both ports. They need not be neighbours, because members tell each other both.
        Ok((bind(self.listen)?, bind(self.listen)?))
    }

    fn advertised(&self, local: SocketAddr, port: u16) -> Result<SocketAddr, StartError> {
        let address = SocketAddr::new(self.advertise.unwrap_or(local.ip()), port);
        if address.ip().is_unspecified() || port == 0 { Err(StartError::Unspecified(address)) } else { Ok(address) }
    }
}

/// Starts the extensions of a node, and the tasks that follow its view, identity, address and seeds.
fn start_tasks(node: &Swimring, local: SocketAddr, seeds: Vec<String>, remembered: Vec<SocketAddr>) {
    node.0.extensions.iter().for_each(|extension| extension.start(node));
    tokio::spawn(follow(node.clone()));
    tokio::spawn(keep_identity(node.clone()));
    if local.ip().is_unspecified() {
        tokio::spawn(follow_address(node.clone()));
    }
    tokio::spawn(discover(node.clone(), local, seeds, remembered));
}

impl Debug for Builder {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (identity, listen, seeds) = (&self.identity, &self.listen, &self.seeds);
        let mut output = f.debug_struct("Builder");
        output.field("identity", identity).field("listen", listen).field("seeds", seeds).finish_non_exhaustive()
    }
}

/// How the names of the node's own services begin, also those of later releases.
const OWN_SERVICES: &str = "swimring.";

/// Whether the text is one seed, `HOST:PORT`, with a port above 0.
pub fn is_seed(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// Whether the text can be a host name or an IP address. Lists and URLs are refused here: a lookup of one would fail
/// forever.
fn is_host(text: &str) -> bool {
    let address = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    // A link-local address may name its interface after a `%`.
    let is_ipv6 = address.split('%').next().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
    let is_invalid = |letter: char| letter.is_whitespace() || letter.is_control() || ":,;/[]\"'".contains(letter);
    is_ipv6 || !text.is_empty() && !text.contains(is_invalid)
}

/// How long to wait for a process that is just ending to release the state directory.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);

async fn open_state(system: &dyn System, directory: &Path, id: NodeId) -> Result<State, StartError> {
    let end = tokio::time::Instant::now() + STATE_TIMEOUT;
    let opened = loop {
        match State::open(system, directory, id) {
            Err(held) if held.kind() == io::ErrorKind::WouldBlock && tokio::time::Instant::now() < end => {
                tokio::time::sleep(STATE_TIMEOUT / 40).await;
            }
            opened => break opened,
        }
    };
    let (state, found) = opened.map_err(|source| StartError::State { path: directory.into(), source })?;
    if let Found::Unusable(why) = found {
        metrics::finding("state_unusable");
        tracing::warn!(path = %directory.display(), why, "the state could not be used and was set aside; the node learns its last incarnation from the cluster");
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_one_host_with_a_port() {
        for seed in
            ["a:1", "node-1.swimring_net:7946", "10.0.0.1:7946", "[fd00::1]:7946", "fd00::1:7946", "fe80::1%eth0:7946"]
        {
            assert!(is_seed(seed), "{seed}");
        }
        for wrong in
            ["", "a", ":1", "a:0", "a:b", "a:1 b:2", "a:1,b:2", "a:1;b:2", "http://a:1", "\"a:1", "a :1", "a\n:1"]
        {
            assert!(!is_seed(wrong), "{wrong:?}");
        }
    }
}
