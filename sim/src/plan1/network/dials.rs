//! Remembers the recent dials of every process, so that the world can check the retry rules.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimring::proto::hello::Class;
use swimring::proto::peers::{DialId, Target};
use swimring_membership::{Instant, NodeId, Peer};

use crate::network::connections::Process;

/// How long dials are remembered.
const REMEMBERED_FOR: Duration = Duration::from_secs(120);

/// The recent and current dials of all processes.
#[derive(Debug, Default)]
pub(crate) struct Dials {
    of: BTreeMap<(Process, Class), Dialled>,
    /// When each process was last without any connection.
    last_alone: BTreeMap<Process, Instant>,
}

/// The dials of one process for one class of connections.
#[derive(Debug, Default)]
struct Dialled {
    /// Recent dials by address.
    times: BTreeMap<SocketAddr, VecDeque<Instant>>,
    /// Recent successful dials by address.
    reached: BTreeMap<SocketAddr, VecDeque<Instant>>,
    in_flight: BTreeSet<DialId>,
    /// The peers to which it has a connection.
    connected: BTreeSet<Peer>,
    /// Failures in a row by target.
    failures: BTreeMap<Target, u32>,
    /// When the process last reset the failures of a peer.
    forgotten: BTreeMap<Peer, Instant>,
    /// Retry delays by address and expected node: when each began and when it ends.
    waits: BTreeMap<(SocketAddr, Option<NodeId>), (Instant, Instant)>,
}

impl Dials {
    fn of(&mut self, process: Process, class: Class) -> &mut Dialled {
        self.of.entry((process, class)).or_default()
    }

    /// Forgets the dials of a process that has ended.
    pub(crate) fn end_process(&mut self, process: Process) {
        self.last_alone.remove(&process);
        for class in [Class::Gossip, Class::Calls] {
            _ = self.of.remove(&(process, class));
        }
    }

    /// Records a dial. Returns the number of dials to this address within the last minute.
    pub(crate) fn note(&mut self, now: Instant, process: Process, class: Class, address: SocketAddr) -> usize {
        let times = self.of(process, class).times.entry(address).or_default();
        times.push_back(now);
        while times.front().is_some_and(|at| now.since(*at) > REMEMBERED_FOR) {
            times.pop_front();
        }
        times.iter().filter(|at| now.since(**at) <= Duration::from_secs(60)).count()
    }

    /// Records a successful dial. Returns the number of successes at this address within the last second.
    pub(crate) fn reach(&mut self, now: Instant, process: Process, class: Class, address: SocketAddr) -> usize {
        let times = self.of(process, class).reached.entry(address).or_default();
        times.push_back(now);
        while times.front().is_some_and(|at| now.since(*at) > Duration::from_secs(1)) {
            times.pop_front();
        }
        times.len()
    }

    /// Records that a dial has started. Returns the number of dials in flight.
    pub(crate) fn begin(&mut self, process: Process, class: Class, dial: DialId) -> usize {
        let dials = &mut self.of(process, class).in_flight;
        dials.insert(dial);
        dials.len()
    }

    /// Records the outcome of a dial. Returns the number of failures in a row.
    pub(crate) fn failures(&mut self, process: Process, class: Class, target: Target, reached: bool) -> u32 {
        let failures = self.of(process, class).failures.entry(target).or_insert(0);
        *failures = if reached { 0 } else { *failures + 1 };
        *failures
    }

    /// The process has reset its failures and retry delays for a peer.
    pub(crate) fn forget(&mut self, now: Instant, process: Process, class: Class, of: Peer) {
        let dialled = self.of(process, class);
        dialled.forgotten.insert(of, now);
        dialled.failures.retain(|target, _| !matches!(target, Target::Peer(peer, _) if *peer == of));
        dialled.waits.retain(|(address, who), _| *who != Some(of.id) || address.ip() != of.address.ip());
    }

    /// The first connection to a peer ends the retry delays for it.
    pub(crate) fn connect(&mut self, now: Instant, process: Process, class: Class, peer: Peer) {
        if self.of(process, class).connected.insert(peer) {
            self.forget(now, process, class, peer);
        }
    }

    pub(crate) fn disconnect(&mut self, process: Process, class: Class, peer: Peer) {
        self.of(process, class).connected.remove(&peer);
    }

    /// Whether a process has no connection, or had none at some time within the last minute.
    pub(crate) fn was_alone(&mut self, now: Instant, process: Process, is_alone: bool) -> bool {
        if is_alone {
            self.last_alone.insert(process, now);
        }
        self.last_alone.get(&process).is_some_and(|at| now.since(*at) <= Duration::from_secs(60))
    }

    /// Whether the process reset the failures of this target at this very moment. Either of two simultaneous events may
    /// have come first.
    pub(crate) fn forgets(&self, now: Instant, process: Process, class: Class, target: Target) -> bool {
        let forgotten = self.of.get(&(process, class)).map(|dialled| &dialled.forgotten);
        matches!(target, Target::Peer(peer, _) if forgotten.and_then(|held| held.get(&peer)) == Some(&now))
    }

    /// Whether a process has dialled an address recently.
    pub(crate) fn has_tried(&self, now: Instant, process: Process, class: Class, address: SocketAddr) -> bool {
        let times = self.of.get(&(process, class)).and_then(|dialled| dialled.times.get(&address));
        times.is_some_and(|times| times.iter().any(|at| now.since(*at) <= REMEMBERED_FOR))
    }

    /// Records that a target must not be dialled before `until`, because a dial has failed.
    pub(crate) fn wait(&mut self, now: Instant, process: Process, class: Class, target: Target, until: Instant) {
        let (address, who) = match target {
            Target::Peer(peer, address) => (address, Some(peer.id)),
            Target::Seed(address) => (address, None),
        };
        self.of(process, class).waits.insert((address, who), (now, until));
    }

    /// Whether the target must not be dialled yet, because a dial has failed earlier than at this very moment.
    pub(crate) fn waits(
        &self,
        now: Instant,
        process: Process,
        class: Class,
        address: SocketAddr,
        who: Option<NodeId>,
    ) -> bool {
        let waits = self.of.get(&(process, class)).and_then(|dialled| dialled.waits.get(&(address, who)));
        waits.is_some_and(|(since, until)| *since < now && now < *until)
    }

    /// Whether no dial is in flight.
    pub(crate) fn none_in_flight(&self, process: Process, class: Class) -> bool {
        self.of.get(&(process, class)).is_none_or(|dialled| dialled.in_flight.is_empty())
    }

    /// Whether the target is a seed whose retry delay is not over, so that it will be dialled later.
    pub(crate) fn seed_waits(&self, now: Instant, process: Process, target: Target) -> bool {
        let Target::Seed(address) = target else { return false };
        let dialled = self.of.get(&(process, Class::Gossip));
        let waits = dialled.and_then(|dialled| dialled.waits.get(&(address, None)));
        // Retry delays are recorded slightly too short, to allow for clock drift.
        waits.is_some_and(|(_, until)| now < *until + Duration::from_millis(50))
    }

    /// Records the end of a dial. Returns `false` if the process had aborted it before.
    pub(crate) fn end(&mut self, process: Process, class: Class, dial: DialId) -> bool {
        self.of(process, class).in_flight.remove(&dial)
    }
}
