//! The address that a node advertises, while it runs. The node follows what the operator has named, and replaces only
//! its own guess by another one.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_proto::eligibility::Reason;
use swimring_proto::guessed_address::{Guess, Observation, is_link_local};
use tokio::sync::{oneshot, watch};

pub use self::place::Place;
pub(super) use self::route::address_towards_seeds;
use super::{Host, StartError};
use crate::gossip::ControlRequest;
use crate::log_event;
use crate::options::advertise::resolve_host;
use crate::os::system::System;
use crate::transport::families::reaches;

mod place;
mod route;

/// How often the node checks the addresses and routes of its machine.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often it resolves a host name again.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);
/// The most seeds, and the most members, whose routes it checks.
const ROUTES_MAX: usize = 8;

/// Which address a node advertises.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Advertise {
    /// The one that it listens on. For `0.0.0.0` and `::`, that on the route to its seeds, which is a guess.
    #[default]
    Listening,
    /// A guess from elsewhere.
    Guessed(IpAddr),
    Given(IpAddr),
    /// That of a host name, beginning with this one.
    HostName(String, IpAddr),
    Place(Place),
}

impl Advertise {
    /// `None` if the start has to find it.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Guessed(address) | Self::Given(address) | Self::HostName(_, address) => Some(*address),
            Self::Listening | Self::Place(_) => None,
        }
    }
}

impl Host {
    pub async fn advertise(&self, address: IpAddr) -> Result<(), StartError> {
        if address.is_unspecified() {
            return Err(StartError::Unspecified(SocketAddr::new(address, self.gossip_address().port())));
        }
        self.0.has_address_from_application.store(true, Relaxed);
        self.move_to(address).await;
        Ok(())
    }

    async fn move_to(&self, address: IpAddr) {
        let gossip = SocketAddr::new(address, self.gossip_address().port());
        let calls = SocketAddr::new(address, self.calls_address().port());
        if gossip == self.gossip_address() {
            return;
        }
        self.0.calls.move_to(gossip);
        let (done, applied) = oneshot::channel();
        self.ask(ControlRequest::Move([gossip, calls], done)).await;
        // If the node has ended, there is no answer and nothing to advertise.
        _ = applied.await;
    }
}

/// Keeps the advertised address up to date.
pub(super) struct Follower {
    node: Host,
    advertise: Advertise,
    listen: SocketAddr,
    seeds: watch::Receiver<Vec<SocketAddr>>,
    guess: Guess,
    /// The advertised address that the machine has had most recently. That of a router never is one.
    last_local: Option<IpAddr>,
    /// The address whose loss the log has reported, until that is over.
    lost: Option<IpAddr>,
}

impl Follower {
    pub(super) fn new(
        node: Host,
        advertise: Advertise,
        listen: SocketAddr,
        seeds: watch::Receiver<Vec<SocketAddr>>,
    ) -> Self {
        Self { node, advertise, listen, seeds, guess: Guess::default(), last_local: None, lost: None }
    }

    pub(super) async fn run(mut self) {
        let is_host_name = matches!(self.advertise, Advertise::HostName(..));
        loop {
            let next = self.next_address().await;
            if let Some(address) = next.filter(|_| !self.node.0.has_address_from_application.load(Relaxed)) {
                self.replace_address(address).await;
            }
            self.report_loss();
            tokio::select! {
                biased;
                () = tokio::time::sleep(if is_host_name { RESOLVE_EVERY } else { CHECK_EVERY }) => {}
                () = self.node.0.gossip.inbox.closed() => return,
            }
        }
    }

    fn system(&self) -> &dyn System {
        self.node.clock().system().as_ref()
    }

    /// `None`: the present one stays, also if nothing else can be found just now.
    async fn next_address(&mut self) -> Option<IpAddr> {
        let present = self.node.gossip_address().ip();
        match &self.advertise {
            Advertise::Listening | Advertise::Guessed(_) if self.listen.ip().is_unspecified() => {
                let observation = self.observe(present);
                self.guess.revise(self.node.clock().now(), &observation)
            }
            Advertise::Listening | Advertise::Guessed(_) | Advertise::Given(_) => None,
            Advertise::HostName(name, _) => {
                let addresses = resolve_host(name, self.listen).await.ok()?;
                addresses.first().copied().filter(|first| !first.is_unspecified() && !addresses.contains(&present))
            }
            Advertise::Place(_) if self.system().has_address(present) && !is_link_local(present) => None,
            Advertise::Place(place) => place.address(self.system(), self.listen).ok().filter(|found| *found != present),
        }
    }

    fn observe(&self, present: IpAddr) -> Observation {
        let view = self.node.view();
        let others = view.members().filter(|member| member.record.id() != self.node.id());
        let seeds = self.seeds.borrow();
        Observation {
            present,
            is_local: self.system().has_address(present),
            to_seeds: self.routes_to(seeds.iter().copied()),
            to_members: self.routes_to(others.map(|member| member.record.profile().gossip)),
            is_unreached: self.node.calls().why_not_ready() == Some(Reason::Unreached),
        }
    }

    /// The local addresses from which packets to other machines leave. Sends nothing.
    fn routes_to(&self, peers: impl Iterator<Item = SocketAddr>) -> Vec<IpAddr> {
        let reached = peers.filter(|peer| reaches(self.listen, *peer)).take(ROUTES_MAX);
        reached.filter_map(|peer| self.system().address_towards(peer).filter(|local| *local != peer.ip())).collect()
    }

    async fn replace_address(&self, address: IpAddr) {
        let advertised = self.node.gossip_address().ip();
        if matches!(self.advertise, Advertise::Listening | Advertise::Guessed(_)) {
            log_event!(self.node.log(), WARN, %advertised, %address, "this node has guessed its address again, because the routes have changed or members cannot dial it; set --advertise to prevent that");
        }
        self.node.move_to(address).await;
    }

    fn report_loss(&mut self) {
        let present = self.node.gossip_address().ip();
        let is_local = self.system().has_address(present);
        let log = self.node.log();
        if let Some(address) = self.lost.take_if(|lost| is_local || *lost != present) {
            log_event!(log, INFO, event = "address_back", %address, "this node no longer advertises an address that its machine has lost");
        }
        if is_local {
            self.last_local = Some(present);
        } else if self.last_local == Some(present) && self.lost.is_none() {
            self.lost = Some(present);
            log_event!(log, WARN, event = "address_lost", address = %present, "this machine has lost the advertised address, so no member can dial this node");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::system::OperatingSystem;

    #[test]
    fn the_loopback_address_is_local_and_reaches_itself() {
        let here = IpAddr::from([127, 0, 0, 1]);
        let elsewhere = IpAddr::from([192, 0, 2, 1]);
        assert_eq!([here, elsewhere].map(|address| OperatingSystem.has_address(address)), [true, false]);
        assert_eq!(OperatingSystem.address_towards(SocketAddr::new(here, 9)), Some(here));
        assert!(OperatingSystem.interfaces().unwrap().iter().any(|local| local.address == here));
    }
}
