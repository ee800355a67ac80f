//! The evictions that a full store asks of the owners of its replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant};

use crate::replica::stored::entries::Room;

/// An owner gets at most one request in this time, so that a full cache does not double its messages.
const SENT_EVERY: Duration = Duration::from_millis(10);
/// For how long an owner is left alone that has had nothing to evict, or has not answered.
const SPARED_FOR: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Demands {
    by_owner: BTreeMap<Instance, Demand>,
    /// The sum of what is unsent or in flight.
    outstanding: Room,
}

#[derive(Debug, Default)]
struct Demand {
    unsent: Room,
    in_flight: Option<Room>,
    next_at: Instant,
    spared_until: Instant,
}

impl Demand {
    fn due_at(&self) -> Option<Instant> {
        (self.unsent != Room::default() && self.in_flight.is_none()).then_some(self.next_at)
    }
}

impl Demands {
    /// The room that is about to be freed.
    pub(super) fn outstanding(&self) -> Room {
        self.outstanding
    }

    pub(super) fn may_ask(&self, now: Instant, owner: Instance) -> bool {
        self.by_owner.get(&owner).is_none_or(|demand| demand.spared_until <= now)
    }

    pub(super) fn add(&mut self, owner: Instance, room: Room) {
        self.by_owner.entry(owner).or_default().unsent += room;
        self.outstanding += room;
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        if self.outstanding == Room::default() { None } else { self.by_owner.values().filter_map(Demand::due_at).min() }
    }

    pub(super) fn poll_due(&mut self, now: Instant) -> Option<(Instance, Room)> {
        let (owner, demand) =
            self.by_owner.iter_mut().find(|(_, demand)| demand.due_at().is_some_and(|at| at <= now))?;
        let room = std::mem::take(&mut demand.unsent);
        demand.in_flight = Some(room);
        demand.next_at = now + SENT_EVERY;
        Some((*owner, room))
    }

    pub(super) fn end(&mut self, now: Instant, owner: Instance, has_evicted: bool) {
        let Some(demand) = self.by_owner.get_mut(&owner) else { return };
        let mut ended = demand.in_flight.take().unwrap_or_default();
        if !has_evicted {
            ended += std::mem::take(&mut demand.unsent);
            demand.spared_until = now + SPARED_FOR;
        }
        self.outstanding = self.outstanding.without(ended);
    }

    pub(super) fn retain(&mut self, is_present: impl Fn(Instance) -> bool) {
        self.by_owner.retain(|owner, _| is_present(*owner));
        let open = self.by_owner.values().map(|demand| demand.unsent + demand.in_flight.unwrap_or_default());
        self.outstanding = open.fold(Room::default(), |sum, room| sum + room);
    }
}
