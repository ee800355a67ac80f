//! Processes to which calls wait for a connection, until a dial shows whether there will be one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimring_forwarder::Unsent;
use swimring_membership::{Instance, Instant, Peer};

use super::interface::{Route, Target};
use super::{Need, OTHER_PROCESS_RETRY, Peers, Wait};

/// How long a failed dial says something about the way to a peer.
const FAILURE_COUNTS: Duration = Duration::from_secs(20);

/// The awaited processes of each peer, and those that could not be connected.
#[derive(Debug, Default)]
pub(super) struct Awaited {
    by_peer: BTreeMap<Peer, BTreeSet<Instance>>,
    unreached: VecDeque<(Instance, Unsent)>,
}

impl Awaited {
    /// The dial of `peer` has ended: no awaited process will be connected, except `connected`, which is connected now.
    pub(super) fn end(&mut self, peer: Peer, connected: Option<Instance>, why: Unsent) {
        let awaited = self.by_peer.remove(&peer).unwrap_or_default();
        let in_vain = awaited.into_iter().filter(|to| Some(*to) != connected);
        self.unreached.extend(in_vain.map(|to| (to, why)));
    }
}

impl Peers {
    /// The peers that could not be dialled at least twice in a row, and have no connection. Earlier failures do not count,
    /// because no call may have needed a connection since.
    pub fn unreached(&self, now: Instant) -> impl Iterator<Item = Peer> {
        let failing = self.failures.iter();
        let failing =
            failing.filter(move |(_, failures)| failures.count > 1 && now.since(failures.before_last) < FAILURE_COUNTS);
        let peers = failing.filter_map(|(target, _)| match target {
            Target::Peer(peer, _) => Some(*peer),
            Target::Seed(_) => None,
        });
        peers.filter(|peer| self.connection(*peer).is_none())
    }

    /// Asks for a connection to the process `to` of `peer`, for which calls wait. Dials the class's own `address` unless
    /// a dial is in progress. If there will be no connection, [`poll_unreached`](Self::poll_unreached) reports it.
    pub fn connect(&mut self, now: Instant, peer: Peer, address: SocketAddr, to: Instance) {
        match self.route_to_process(now, peer, address, to.life) {
            Route::Dialling => {
                self.awaited.by_peer.entry(peer).or_default().insert(to);
                self.dial_lone_target(now);
            }
            route => self.awaited.unreached.push_back((to, self.why_unreached(peer, route))),
        }
    }

    /// The next process that could not be connected, and the reason.
    pub fn poll_unreached(&mut self) -> Option<(Instance, Unsent)> {
        self.awaited.unreached.pop_front()
    }

    /// The processes that calls wait for.
    pub fn awaited(&self) -> impl Iterator<Item = Instance> {
        self.awaited.by_peer.values().flatten().copied()
    }

    /// Stops waiting for the processes for which `is_gone` holds.
    pub fn give_up_awaited(&mut self, is_gone: impl Fn(Instance) -> bool) {
        for awaited in self.awaited.by_peer.values_mut() {
            let (gone, left) = std::mem::take(awaited).into_iter().partition::<BTreeSet<_>, _>(|to| is_gone(*to));
            *awaited = left;
            self.awaited.unreached.extend(gone.into_iter().map(|to| (to, Unsent::Unreachable)));
        }
    }

    /// The route to one process of `peer`, at the class's own `address`. If another process of the peer is connected,
    /// that connection is dead or about to be closed, and a dial shows which process is there now.
    pub fn route_to_process(&mut self, now: Instant, peer: Peer, address: SocketAddr, process_id: u64) -> Route {
        let held = self.connection(peer);
        if let Some(conn) = held.filter(|conn| self.conns[conn].process_id == process_id) {
            return Route::Connected(conn);
        }
        let target = Target::Peer(peer, address);
        let need = if held.is_some() { Need::NewConnection } else { Need::AnyConnection };
        let route = self.dial_unless_waiting(now, target, need);
        if route == Route::Dialling && held.is_some() {
            // A caller with an old view asks for this process often, and each dial may reach the other process again.
            self.waits.set(Wait::Retry(target), now + OTHER_PROCESS_RETRY);
        }
        route
    }

    /// Why calls that wait for a process of `peer` fail, if this is the route to it.
    pub fn why_unreached(&self, peer: Peer, route: Route) -> Unsent {
        match route {
            // The process is connected, and would take the calls if it had not said goodbye.
            Route::Connected(_) => Unsent::Leaving,
            _ if self.connection(peer).is_some() => Unsent::Replaced,
            _ => Unsent::Unreachable,
        }
    }
}
