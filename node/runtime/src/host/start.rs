//! The settings of a node, and its assembly: the control plane, the data plane, and the tasks that follow both.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swimring_forwarder::{Admission, Limits};
use swimring_membership::{Config, Formats, Name, NodeId, Preset, Profile, Rng, Settings, Start};
use swimring_proto::affiliation::{self, ClusterId, Files};
use swimring_proto::control::Control;
use swimring_proto::eligibility::Reason;
use swimring_proto::epochs::FoundValues;
use swimring_proto::fences::fence_at;
use swimring_proto::hello::Class;
use swimring_proto::leases::Tolerance;
use swimring_proto::peers::{Peers, PeersConfig};
use swimring_proto::winding_down::Cordon;
use swimring_ring::{ARCS_LOG2_MAX, ARCS_LOG2_MIN, Hashing, KeyHasher, Placement};

use super::address::{Advertise, Follower, address_towards_seeds};
use super::departures::follow_departures;
use super::development::follow_registry;
use super::discovery::{await_other_node, discover};
use super::renewal::{Renewal, keep_identity};
use super::seeds::{Discover, Seeds};
use super::{Host, Parts, StartError, informing, report};
use crate::calls::long_streams::{LongStreams, StreamService};
use crate::calls::{Calls, CallsStart, Connections, Routing};
use crate::credentials::identity::{Identity, IdentityError};
use crate::credentials::identity_source::{Credentials, IdentitySource, name_of_host};
use crate::development::{self, ANY_PORT, Addresses, Registry};
use crate::gossip::{self, GossipStart};
use crate::majority::MajorityState;
use crate::os::system::{Clock, OperatingSystem, Socket, System};
use crate::preparation::{Directories, Owner};
use crate::service::{Entry, Services};
use crate::spawning::spawn;
use crate::state::{Found, State};
use crate::tasks::Tasks;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::journal::Journal;
use crate::telemetry::metrics;
use crate::transport::endpoint::{Port, TransportKeys};
use crate::transport::relay::Relay;
use crate::transport::tls::{IdleTimeouts, Tls};
use crate::typed::format::Readers;
use crate::{log_event, member_state};

/// What `swimring::Builder` collects. Its methods document the fields.
#[non_exhaustive]
pub struct HostSettings {
    pub identity: IdentitySource,
    pub name: Option<Name>,
    pub state: Option<PathBuf>,
    pub requires_init: bool,
    pub listen: SocketAddr,
    pub listen_calls: Option<SocketAddr>,
    pub advertise: Advertise,
    /// The ports for gossip and for calls.
    pub advertise_ports: Option<[u16; 2]>,
    pub seeds: Vec<String>,
    pub discover: Option<Discover>,
    /// Whether the options have set the seeds to nothing, although they expect other members.
    pub has_empty_seed: bool,
    pub label: Option<Name>,
    pub zone: Option<String>,
    pub weight: u16,
    pub services_only: bool,
    pub starts_ready: bool,
    pub tags: Vec<(String, String)>,
    pub membership: Settings,
    pub tolerance: Tolerance,
    pub idle: IdleTimeouts,
    pub placement: Placement,
    pub hashing: Hashing,
    pub limits: Limits,
    pub services: BTreeMap<Arc<str>, Entry>,
    pub stream_services: BTreeMap<String, StreamService>,
    pub system: Arc<dyn System>,
    pub journal: Journal,
    /// Writes to `journal`, unless the application fills that.
    pub log: EventLog,
    /// With the majority rule: the expected number of members.
    pub majority: Option<usize>,
    pub ends_linearizability: bool,
    pub has_key_tasks: bool,
    pub command_readers: Readers,
    /// For keys or for shards.
    pub has_actors: bool,
    pub expected: usize,
    pub fence_above: u64,
    /// Only for simulated upgrades: the node hides all other formats.
    pub released_formats: Option<Formats>,
}

/// A node that has its identity, its sockets and its state directory, and does not run yet.
pub struct Prepared {
    settings: HostSettings,
    identity: Identity,
    hasher: KeyHasher,
    tls: Tls,
    config: Config,
    profile: Profile,
    state: State,
    state_directory: PathBuf,
    seeds: Seeds,
    /// `None` outside the development mode.
    entry: Option<development::Entry>,
    gossip_socket: Socket,
    calls_socket: Socket,
    withholds_keys: bool,
    has_files: bool,
    found_values: Option<FoundValues>,
    has_saved_alone: bool,
}

impl HostSettings {
    pub fn new(identity: IdentitySource) -> Self {
        let journal = Journal::default();
        let listen = match identity {
            IdentitySource::Development(_) => ANY_PORT,
            _ => SocketAddr::from(([127, 0, 0, 1], 7_946)),
        };
        Self {
            identity,
            name: None,
            state: None,
            requires_init: false,
            listen,
            listen_calls: None,
            advertise: Advertise::default(),
            advertise_ports: None,
            seeds: Vec::new(),
            discover: None,
            has_empty_seed: false,
            label: None,
            zone: None,
            weight: 1,
            services_only: false,
            starts_ready: true,
            tags: Vec::new(),
            membership: Settings::preset(Preset::Lan),
            tolerance: Tolerance::default(),
            idle: IdleTimeouts::default(),
            placement: Placement::default(),
            hashing: Hashing::default(),
            limits: Limits::default(),
            services: BTreeMap::new(),
            stream_services: BTreeMap::new(),
            system: Arc::new(OperatingSystem),
            log: EventLog::writing_to(journal.clone()),
            journal,
            majority: None,
            ends_linearizability: false,
            has_key_tasks: false,
            command_readers: Readers::default(),
            has_actors: false,
            expected: 1,
            fence_above: 0,
            released_formats: None,
        }
    }

    /// Reads the identity, binds both ports, and opens the state directory. The settings have passed [`check`](Self::check).
    ///
    /// `data` is the directory in which the node will save values.
    pub async fn prepare(mut self, data: Option<PathBuf>) -> Result<Prepared, StartError> {
        metrics::describe();
        let arrival = self.arrive().await?;
        let identity = self.load_identity()?;
        let config = Config::new(self.tolerance.apply_to(self.membership.clone()))?;
        if !(ARCS_LOG2_MIN..=ARCS_LOG2_MAX).contains(&self.placement.arcs_log2) {
            return Err(StartError::Arcs(self.placement.arcs_log2));
        }
        let tls = Tls::new(&identity, self.idle, Clock::new(Arc::clone(&self.system)))?;
        let (gossip_socket, calls_socket) = match arrival.as_ref().and_then(|arrival| self.bind_again(arrival)) {
            Some(sockets) => sockets,
            None => self.bind()?,
        };
        let bound = Addresses { gossip: gossip_socket.local_addr(), calls: calls_socket.local_addr() };
        let entry = arrival.map(|arrival| arrival.enter(bound)).transpose()?;
        let [gossip_port, calls_port] =
            self.advertise_ports.unwrap_or([gossip_socket.local_addr().port(), calls_socket.local_addr().port()]);
        let mut seeds = Seeds::new(
            Arc::clone(&self.system),
            gossip_socket.local_addr(),
            self.seeds.clone(),
            self.discover.clone(),
            self.log.clone(),
        );
        let state_directory = self.state_directory(&identity)?;
        if self.requires_init {
            let owner = Owner { id: identity.id(), name: &identity.name };
            Directories { state: state_directory.clone(), data }.check(self.system.as_ref(), Some(owner))?;
        }
        let opened = open_state(&self.system, &state_directory, identity.id(), &self.log).await;
        let state = opened.map_err(|problem| self.explain_state_error(problem, &identity))?;
        let named = self.named_address().await?;
        self.warn_if_unreachable(named);
        let routed = self.routed_address(&mut seeds, &state.members()).await?;
        let gossip_address = SocketAddr::new(named.unwrap_or_else(|| own_address(&gossip_socket, routed)), gossip_port);
        let calls_address = SocketAddr::new(named.unwrap_or_else(|| own_address(&calls_socket, routed)), calls_port);
        let mut profile = self.profile(identity.name.clone(), gossip_address, calls_address);
        if self.services_only {
            profile.weight = 0;
        }
        let hasher = KeyHasher::new(self.hashing, &identity.secret);
        Ok(Prepared {
            settings: self,
            identity,
            hasher,
            tls,
            config,
            profile,
            state,
            state_directory,
            seeds,
            entry,
            gossip_socket,
            calls_socket,
            withholds_keys: false,
            has_files: false,
            found_values: None,
            has_saved_alone: false,
        })
    }

    /// Reads the credentials as a start does.
    pub fn check_identity(&self) -> Result<(), StartError> {
        if self.is_for_development() { Ok(()) } else { self.load_identity().map(drop) }
    }

    /// The directories that a start would use. Reads the credentials only if the state directory depends on them.
    pub fn directories(&self, data: Option<PathBuf>) -> Result<Directories, StartError> {
        if self.is_for_development() {
            return Err(development::refusal("prepared directories"));
        }
        let state = match &self.state {
            Some(state) => std::path::absolute(state)?,
            None => self.state_directory(&self.load_identity()?)?,
        };
        Ok(Directories { state, data })
    }

    /// Checks the directories as a start with `--require-init` does, as far as the credentials are at hand.
    pub fn check_prepared(&self, data: Option<PathBuf>) -> Result<(), StartError> {
        let identity = self.load_identity().ok();
        let owner = identity.as_ref().map(|identity| Owner { id: identity.id(), name: &identity.name });
        self.directories(data)?.check(self.system.as_ref(), owner)
    }

    fn load_identity(&self) -> Result<Identity, StartError> {
        let identity = match self.identity.read(self.system.as_ref())? {
            Credentials::Issued(identity) => *identity,
            Credentials::Token(token) => {
                token.sign(&self.name_or_host()?, self.system.as_ref()).map_err(IdentityError::from)?
            }
        };
        match self.name.clone().filter(|name| *name != identity.name) {
            Some(wanted) => Err(StartError::OtherNode { certified: identity.name, wanted }),
            None => Ok(identity),
        }
    }

    fn name_or_host(&self) -> Result<Name, StartError> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        let host = self.system.host_name();
        name_of_host(&host).ok_or(StartError::NoName { host })
    }

    fn state_directory(&self, identity: &Identity) -> Result<PathBuf, StartError> {
        let directory = match (&self.state, &self.identity) {
            (Some(directory), _) => directory.clone(),
            (None, IdentitySource::Directory(directory)) => directory.join("state"),
            (None, _) => {
                let home = self.system.state_home().map_err(|source| StartError::NoStateDirectory { source })?;
                let directory = home.join(identity.directory_name());
                tracing::info!(path = %directory.display(), "using the default state directory");
                directory
            }
        };
        // Errors show this path, and their reader may not know the working directory.
        Ok(std::path::absolute(&directory).unwrap_or(directory))
    }

    /// The default state directory of a node with a token depends on its name. If that is locked, the name is the mistake.
    fn explain_state_error(&self, problem: StartError, identity: &Identity) -> StartError {
        let is_locked =
            matches!(&problem, StartError::State { source, .. } if source.kind() == io::ErrorKind::WouldBlock);
        if is_locked && self.state.is_none() && identity.token.is_some() {
            return StartError::NameInUse { name: identity.name.clone() };
        }
        problem
    }

    /// The address that `--advertise` stands for, if it is set.
    async fn named_address(&self) -> Result<Option<IpAddr>, StartError> {
        match &self.advertise {
            Advertise::Place(place) => place.await_address(self.system.as_ref(), self.listen).await.map(Some),
            other => Ok(other.address()),
        }
    }

    /// The address that stands for `0.0.0.0` or `::`, if the node needs one and has seeds to find it.
    async fn routed_address(&self, seeds: &mut Seeds, remembered: &[SocketAddr]) -> Result<Option<IpAddr>, StartError> {
        if !self.advertises_route() {
            return Ok(None);
        }
        address_towards_seeds(self.system.as_ref(), seeds, remembered).await.map(Some)
    }

    fn bind(&self) -> Result<(Socket, Socket), StartError> {
        let address = self.listen;
        let gossip = self.system.bind(address).map_err(|source| StartError::Listen { address, source })?;
        let address = self.calls_listen_address()?;
        let calls = self.system.bind(address).map_err(|source| StartError::ListenCalls { address, source })?;
        Ok((gossip, calls))
    }
}

fn own_address(socket: &Socket, routed: Option<IpAddr>) -> IpAddr {
    let local = socket.local_addr().ip();
    routed.filter(|_| local.is_unspecified()).unwrap_or(local)
}

impl Prepared {
    pub fn system(&self) -> &Arc<dyn System> {
        &self.settings.system
    }

    pub fn name(&self) -> &Name {
        &self.identity.name
    }

    pub fn is_for_development(&self) -> bool {
        self.entry.is_some()
    }

    pub fn hasher(&self) -> KeyHasher {
        self.hasher
    }

    /// Of the actors that this node runs.
    pub fn command_readers(&self) -> &Readers {
        &self.settings.command_readers
    }

    /// The records of jobs that the last process has stored.
    pub fn job_records(&self) -> Vec<swimring_proto::jobs::Record> {
        self.state.jobs()
    }

    /// Makes the node take no keys until it has loaded its values, and says so with [`Host::set_reason`].
    pub fn withhold_keys(&mut self, has_files: bool) {
        self.has_files = has_files;
        self.withholds_keys = true;
    }

    /// The node's files have values, so its voters must not give way to those of an empty cluster.
    pub fn note_saved_values(&mut self, found: FoundValues) {
        self.found_values = Some(found);
    }

    /// The node's saved values name no other member, so it needs none to start.
    pub fn note_saved_alone(&mut self) {
        self.has_saved_alone = true;
    }

    /// Adds a service of Swimring itself.
    pub fn add_service(&mut self, name: &str, service: Entry) {
        self.settings.services.insert(name.into(), service);
    }

    /// Adds a service of Swimring itself for long streams.
    pub fn add_stream_service(&mut self, name: &str, service: StreamService) {
        self.settings.stream_services.insert(name.into(), service);
    }

    /// Runs the node. `before_joining` starts the layers above, so that they see its first view.
    pub fn start<T>(mut self, tasks: Box<dyn Tasks>, before_joining: impl FnOnce(Host) -> T) -> Result<T, StartError> {
        let answering = report::Answering::default();
        self.add_service(report::SERVICE, report::service(answering.clone()));
        self.add_service(report::LOAD_SERVICE, report::load_service(answering.clone()));
        self.add_service(informing::SERVICE, informing::service(answering.clone()));
        self.add_service(super::orders::SERVICE, super::orders::service(answering.clone()));
        let local = self.gossip_socket.local_addr();
        let advertise = self.settings.advertise.clone();
        let remembered = self.state.members();
        let has_key_tasks = self.settings.has_key_tasks;
        let has_empty_seed = self.settings.has_empty_seed && !self.seeds.is_configured();
        let entry = self.entry.take();
        let registry = entry.as_ref().map(|entry| entry.registry.clone());
        let (parts, seeds) = self.assemble(tasks, registry)?;
        let host = Host(Arc::new(parts));
        answering.set(Arc::downgrade(&host.0)).expect("it is set once");

        let started = before_joining(host.clone());
        host.calls().spawn(super::preparing::prepare(host.clone()));
        host.tasks().start(&host);
        if has_key_tasks {
            host.calls().spawn(host.clone().report_ended_tasks());
        }
        spawn(follow_departures(host.clone()));
        spawn(keep_identity(host.clone()));
        // A socket on one address stays there, and its errors tell when that is gone.
        if local.ip().is_unspecified() || advertise != Advertise::Listening {
            spawn(Follower::new(host.clone(), advertise, local, seeds.watch()).run());
        }
        match entry {
            Some(entry) => spawn(follow_registry(host, entry)),
            None if has_empty_seed => spawn(await_other_node(host, remembered)),
            None => spawn(discover(host, seeds, remembered)),
        };
        Ok(started)
    }

    /// Also returns the seeds, which the node needs to join.
    fn assemble(self, tasks: Box<dyn Tasks>, registry: Option<Registry>) -> Result<(Parts, Seeds), StartError> {
        let Self {
            settings,
            identity,
            hasher,
            tls,
            config,
            profile,
            mut state,
            state_directory,
            seeds,
            entry: _,
            gossip_socket,
            calls_socket,
            withholds_keys,
            has_files,
            found_values,
            has_saved_alone,
        } = self;
        let offers = settings.offers();
        let system = settings.system;
        let fingerprint = identity.fingerprint(settings.placement, settings.hashing);
        let secret = state.secret();
        let keys = |class| TransportKeys::of(class, &secret, &fingerprint);
        let clock = Clock::new(Arc::clone(&system));
        let relay = Relay::new(&fingerprint, clock.clone(), calls_socket.local_addr());
        let cluster = identity.cluster.clone();
        let process_id = system.seed();
        let seed = system.seed();
        let start = Start { cluster, profile, boot: state.boot(), process_id, seed };
        let mut control = Control::new(clock.now(), config, PeersConfig::default(), start, fingerprint)?;
        control.tolerate(settings.tolerance);
        control.command(clock.now(), |membership| membership.update_offers(clock.now(), |own| *own = offers));
        if let Some(formats) = settings.released_formats {
            control.command(clock.now(), |membership| membership.limit_formats(clock.now(), formats));
        }
        state.remind(clock.now(), &mut control);
        if control.membership().record().formats().contains(Formats::CLUSTER_IDS) {
            let files = match found_values {
                Some(_) => Files::WithValues,
                None if withholds_keys => Files::WithoutValues,
                None => Files::Unused,
            };
            let start = affiliation::Start {
                memory: state.cluster(),
                had_members: state.has_members(),
                files,
                label: settings.label,
                fixed_seeds: settings.seeds,
                discovers_seeds: settings.discover.is_some(),
                own_founding: ClusterId::new(clock.time_of_day(), process_id),
            };
            control.affiliate(clock.now(), start);
        } else {
            state.forget_cluster();
        }
        control.command(clock.now(), |membership| {
            membership.remember_fence(settings.fence_above);
            membership.begin_fences_at(fence_at(clock.time_of_day()), !state.members().is_empty());
        });
        let majority = settings.majority.map(|expected| {
            control
                .command_majority(clock.now(), |majority| majority.set_time_of_day(clock.now(), clock.time_of_day()));
            control.obey_majority(clock.now(), expected);
            Arc::new(MajorityState::expecting(expected))
        });
        if settings.ends_linearizability {
            control.allow_ending_epochs();
        }
        if settings.has_key_tasks {
            control.expect_tasks();
        }
        // A development node has to wait for an earlier one that is paused.
        if has_saved_alone && registry.is_none() {
            control.note_saved_alone();
        }
        control.report(clock.now(), Reason::NotReady, !settings.starts_ready);
        let keeps_cordon = state.keeps_cordon();
        control.report(clock.now(), Reason::KeptCordon, keeps_cordon);
        control.withhold_keys(clock.now(), withholds_keys);
        if withholds_keys {
            control.command_majority(clock.now(), |majority| majority.note_saving(found_values));
        }
        // Saved values and voters say more exactly than seeds which members a node has to wait for.
        if !has_files && (majority.is_none() || control.majority().count_voters() == 0) {
            let expected = settings.majority.unwrap_or(settings.expected);
            control.command(clock.now(), |membership| membership.await_silent_seeds(clock.now(), expected));
        }
        let me = control.membership().record().instance();
        let peer = control.membership().record().peer();
        let (gossip, to_dial) = gossip::start(GossipStart {
            control,
            state,
            log: settings.log.clone(),
            tls: tls.clone(),
            system: Arc::clone(&system),
            socket: gossip_socket,
            keys: keys(Class::Gossip),
            placement: settings.placement,
            relay: Arc::clone(&relay),
            majority: majority.clone(),
            lone_pause_max: gossip::lone_pause_max(registry.is_some(), settings.has_actors),
        })?;
        // An application that has never been ready gets no keys, not even in a stop of all nodes.
        *gossip.not_ready.lock() = (!settings.starts_ready).then(|| Cordon { since: clock.now(), is_hand_over: false });
        if keeps_cordon {
            *gossip.kept_cordon.lock() = Some(Cordon { since: clock.now(), is_hand_over: false });
            log_event!(settings.log, INFO, event = "draining", "{}", Reason::KeptCordon.text());
        }
        let rng = Rng::new(system.seed());
        let port = Port::open(
            Class::Calls,
            calls_socket,
            &system,
            tls.clone(),
            keys(Class::Calls),
            Some(relay),
            Arc::clone(&gossip.closed_ports),
        )?;
        let peers = Peers::new(Class::Calls, peer, me.life, PeersConfig::calls(), rng.fork(1));
        let requests = Arc::default();
        let member_state = Arc::default();
        let mut stream_services = settings.stream_services;
        stream_services.insert(member_state::SERVICE.into(), member_state::service(Arc::clone(&member_state), me.life));
        let calls = Calls::start(CallsStart {
            me,
            services: Services::new(settings.services, &clock, &requests),
            requests,
            clock,
            log: settings.log,
            routing: Routing::new(hasher, &gossip),
            reason: Arc::clone(&gossip.reason),
            majority,
            control: gossip.inbox.clone(),
            to_dial,
            long_streams: LongStreams::new(stream_services, gossip.published.clone()),
            member_state,
            connections: Connections::new(port, fingerprint, peers),
            admission: Admission::new(me, settings.limits),
            rng: rng.fork(2),
        });
        let parts = Parts {
            cluster: identity.cluster.clone(),
            name: identity.name.clone(),
            secret: identity.secret,
            renewal: Renewal::new(settings.identity, identity, tls, calls.clock.clone()),
            state_directory,
            registry,
            journal: settings.journal,
            reporters: report::Reporters::default(),
            process_controls: Default::default(),
            started: calls.clock.now(),
            probe_period: settings.membership.probe_period,
            has_address_from_application: false.into(),
            gossip,
            calls,
            tasks,
        };
        Ok((parts, seeds))
    }
}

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
    let is_invalid = |c: char| c.is_whitespace() || c.is_control() || ":,;/[]\"'".contains(c);
    is_ipv6 || !text.is_empty() && !text.contains(is_invalid)
}

/// How long to wait for a process that is just ending to release the state directory.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);

async fn open_state(
    system: &Arc<dyn System>,
    directory: &Path,
    id: NodeId,
    log: &EventLog,
) -> Result<State, StartError> {
    let end = tokio::time::Instant::now() + STATE_TIMEOUT;
    let opened = loop {
        match State::open(system, directory, id, log.clone()) {
            Err(held) if held.kind() == io::ErrorKind::WouldBlock && tokio::time::Instant::now() < end => {
                tokio::time::sleep(STATE_TIMEOUT / 40).await;
            }
            opened => break opened,
        }
    };
    let (state, found) = opened.map_err(|source| StartError::State { path: directory.into(), source })?;
    if let Found::Unusable(why) = found {
        metrics::finding("state_unusable");
        log_event!(log, WARN, path = %directory.display(), why, "the state could not be used and was set aside; the node learns its last incarnation from the cluster");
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
