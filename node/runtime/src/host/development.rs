//! How a node starts in the development mode: the registry of its cluster replaces its credentials and its seeds.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use swimring_membership::Name;
use swimring_proto::affiliation::Lookup;
use tokio::time::Instant;

use super::{Advertise, Host, HostSettings, StartError};
use crate::credentials::identity_source::IdentitySource;
use crate::development::{ANY_PORT, Addresses, Arrival, Entry, Project, Registry, refusal, require_loopback};
use crate::gossip::ControlRequest;
use crate::os::system::Socket;
use crate::telemetry::event_log::tell_user;

/// How long a node waits for others that start at the same time, or for one with its name that is just ending.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
const ARRIVAL_RETRY_AFTER: Duration = Duration::from_millis(10);
/// How often a node looks for others in the registry.
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl HostSettings {
    pub fn is_for_development(&self) -> bool {
        matches!(self.identity, IdentitySource::Development(_))
    }

    pub(super) fn check_development(&self) -> Result<(), StartError> {
        if !self.seeds.is_empty() || self.discover.is_some() {
            return Err(refusal("seeds"));
        }
        if self.requires_init {
            return Err(refusal("--require-init"));
        }
        // These come first, because a node that listens on all addresses advertises one without being asked.
        require_loopback("listen", self.listen)?;
        require_loopback("listen-calls", self.calls_listen_address()?)?;
        if self.advertise != Advertise::Listening || self.advertise_ports.is_some() {
            return Err(refusal("an address to advertise"));
        }
        Ok(())
    }

    /// Gives a development node its token, its name and its state directory. `None` for other nodes.
    pub(super) async fn arrive(&mut self) -> Result<Option<Arrival>, StartError> {
        let IdentitySource::Development(cluster) = &self.identity else { return Ok(None) };
        let cluster = match cluster {
            Some(cluster) => cluster.clone(),
            None => Project::of_this_process()?.cluster_of_this_program(),
        };
        let home = self.system.state_home().map_err(|problem| {
            io::Error::other(format!("the development mode needs a private directory ({problem}): set XDG_STATE_HOME"))
        })?;
        let registry = Registry::of(&home, cluster);
        let arrival = arrive_in_turn(&registry, self.name.as_ref()).await?;
        let state_directories = self.state.take().unwrap_or_else(|| registry.state_directories());
        self.state = Some(state_directories.join(arrival.name.as_str()));
        self.name = Some(arrival.name.clone());
        self.identity = IdentitySource::Token(arrival.token.clone());
        Ok(Some(arrival))
    }

    /// Binds the ports of the last process, if they are free. At other ports, the members would first wait for that
    /// process to answer.
    pub(super) fn bind_again(&self, arrival: &Arrival) -> Option<(Socket, Socket)> {
        let may_choose = self.listen == ANY_PORT && self.listen_calls.is_none();
        let Addresses { gossip, calls } =
            arrival.last_addresses.filter(|last| may_choose && last.gossip.ip() == ANY_PORT.ip())?;
        Some((self.system.bind(gossip).ok()?, self.system.bind(calls).ok()?))
    }
}

async fn arrive_in_turn(registry: &Registry, name: Option<&Name>) -> Result<Arrival, StartError> {
    let end = Instant::now() + ARRIVAL_TIMEOUT;
    let may_pass = |problem: &StartError| match problem {
        StartError::DevelopmentDirectory { source, .. } => source.kind() == io::ErrorKind::WouldBlock,
        other => matches!(other, StartError::NameInUse { .. }),
    };
    loop {
        match registry.arrive(name) {
            Err(problem) if may_pass(&problem) && Instant::now() < end => tokio::time::sleep(ARRIVAL_RETRY_AFTER).await,
            arrived => return arrived,
        }
    }
}

/// Makes the running nodes of the registry this node's seeds, and keeps its entry there until it ends.
///
/// Until it has joined, only the nodes that arrived before it count. So exactly one node has no seeds and begins the
/// cluster, also if several start at once, or if the first one dies meanwhile.
pub(super) async fn follow_registry(node: Host, entry: Entry) {
    tell_user(&format!("{} runs in the development cluster {}, on this machine only", node.name(), node.cluster()));
    let mut is_joined = false;
    let mut last_seeds = None;
    loop {
        let is_seed =
            |other: &SocketAddr| *other != node.gossip_address() && (is_joined || entry.earlier.contains(other));
        let began = Some(node.clock().now());
        let running: Vec<SocketAddr> = entry.registry.running().iter().map(|other| other.gossip).collect();
        let seeds: Vec<SocketAddr> = running.iter().copied().filter(is_seed).collect();
        let lookup = Lookup { began, addresses: running.into_iter().collect(), ..Lookup::default() };
        node.ask(ControlRequest::LookedUp(Box::new(lookup))).await;
        if last_seeds.as_ref() != Some(&seeds) {
            last_seeds = Some(seeds.clone());
            node.ask(ControlRequest::Seeds(seeds)).await;
        }
        tokio::select! {
            biased;
            () = node.0.gossip.inbox.closed() => return,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
        is_joined = is_joined || node.is_joined().await;
    }
}

impl Host {
    /// Lets commands find the admin socket of a development node.
    pub fn register_admin_socket(&self, socket: &Path) -> io::Result<()> {
        match &self.0.registry {
            Some(registry) => registry.add_admin_socket(self.name(), socket),
            None => Ok(()),
        }
    }
}
