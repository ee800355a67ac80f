//! What the gossip thread tells the rest of a node about its majority.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_proto::epochs::StoreStatus;
use swimring_proto::majority::Standing;

use crate::lock::Lock;

/// For how long after the loss of the majority calls wait for it instead of failing. A process that was paused has it again by then.
const REGAINED_WITHIN: Duration = Duration::from_millis(900);

/// The state of the majority rule at a node that obeys it.
#[derive(Debug, Default)]
pub struct MajorityState {
    pub(crate) expected: usize,
    /// When the lease ends, in nanoseconds of the clock. 0: the node has never had one.
    lease_until: AtomicU64,
    /// When the gossip thread noticed that the lease was over. 0: it has not.
    lost_at: AtomicU64,
    /// How often that has happened.
    lapses: AtomicU64,
    /// When a majority was last known to be reachable, in nanoseconds.
    confirmed_at: AtomicU64,
    /// For how long the node asks for long leases because of a hiccup.
    fallback_left: Lock<Duration>,
    standing: Lock<Standing>,
    may_leave: AtomicBool,
    /// The voters that were no members when the node first had a majority.
    absent_at_first: OnceLock<Vec<NodeId>>,
    /// What the store tells the gossip thread in turn.
    store: Lock<StoreStatus>,
}

/// Whether a call for a key may go ahead, has to wait for the majority, or fails.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Admits {
    Now,
    NotYet,
    No,
}

/// A change of the majority.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Change {
    Gained,
    Lost,
}

impl MajorityState {
    pub(crate) fn expecting(expected: usize) -> Self {
        Self { expected, ..Self::default() }
    }

    pub(super) fn update(
        &self,
        now: Instant,
        lease_until: Instant,
        standing: Standing,
        may_leave: bool,
    ) -> Option<Change> {
        *self.standing.lock() = standing;
        self.may_leave.store(may_leave, Ordering::Relaxed);
        let until_before = self.lease_until.swap(lease_until.as_nanos(), Ordering::AcqRel);
        let had_lease = until_before > 0 && self.lost_at.load(Ordering::Acquire) == 0;
        let has_lease = now < lease_until;
        if has_lease == had_lease {
            None
        } else if has_lease {
            self.lost_at.store(0, Ordering::Release);
            Some(Change::Gained)
        } else {
            self.lapses.fetch_add(1, Ordering::AcqRel);
            self.lost_at.store(now.as_nanos(), Ordering::Release);
            Some(Change::Lost)
        }
    }

    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        now.as_nanos() < self.lease_until.load(Ordering::Acquire)
    }

    pub(crate) fn has_never_had_lease(&self) -> bool {
        self.lease_until.load(Ordering::Acquire) == 0
    }

    /// When a majority was last known to be reachable.
    pub fn confirmed_at(&self) -> Instant {
        Instant::from_nanos(self.confirmed_at.load(Ordering::Acquire))
    }

    pub(super) fn set_confirmed_at(&self, at: Instant) {
        self.confirmed_at.store(at.as_nanos(), Ordering::Release);
    }

    pub(crate) fn fallback_left(&self) -> Duration {
        *self.fallback_left.lock()
    }

    /// Returns whether the fallback has just begun.
    pub(super) fn set_fallback_left(&self, left: Duration) -> bool {
        std::mem::replace(&mut *self.fallback_left.lock(), left).is_zero() && !left.is_zero()
    }

    /// How often the node has lost its majority.
    pub fn lapses(&self) -> u64 {
        self.lapses.load(Ordering::Acquire)
    }

    pub(super) fn note_absent(&self, voters: Vec<NodeId>) {
        self.absent_at_first.get_or_init(|| voters);
    }

    pub fn absent_at_first(&self) -> &[NodeId] {
        self.absent_at_first.get().map_or(&[], Vec::as_slice)
    }

    pub fn set_store_status(&self, status: StoreStatus) {
        *self.store.lock() = status;
    }

    pub(crate) fn store_status(&self) -> StoreStatus {
        *self.store.lock()
    }

    pub fn standing(&self) -> Standing {
        *self.standing.lock()
    }

    pub(crate) fn may_leave(&self) -> bool {
        self.may_leave.load(Ordering::Relaxed)
    }

    /// A node that is still starting has lost nothing. It owns no keys, and forwards calls to owners that have a majority.
    pub fn is_lost(&self) -> bool {
        self.lost_at.load(Ordering::Acquire) > 0
    }

    pub(crate) fn admits_calls(&self, now: Instant) -> Admits {
        match self.lost_at.load(Ordering::Acquire) {
            0 => Admits::Now,
            lost_at if now < Instant::from_nanos(lost_at) + REGAINED_WITHIN => Admits::NotYet,
            _ => Admits::No,
        }
    }
}
