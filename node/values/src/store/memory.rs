//! Keeps the budget of a store up to date with what only its node knows: its clients, its published state, and the memory of its process.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_proto::capacity::{Layout, Seat};
use swimring_proto::member_report::MemoryUse;
use swimring_ring::{Ring, RingMember};

use super::pool::Pool;
use super::{Held, Store};
use crate::replica::stored::budget::{Budget, ENTRY_BYTES};
use crate::replica::stored::entries::StoreLimits;
use crate::replica::stored::view::Chosen;

/// A busy store measures so often. Meanwhile, it counts its entries.
const MEASURED_EVERY: Duration = Duration::from_millis(10);
/// An idle connection with its task.
const CONNECTION_BYTES: usize = 8 << 10;

/// The memory that the clients of a store take.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ClientMemory {
    /// How many are connected.
    pub connections: AtomicUsize,
    /// Their commands, replies and messages.
    pub pool: Pool,
}

impl ClientMemory {
    fn connection_bytes(&self) -> usize {
        self.connections.load(Relaxed) * CONNECTION_BYTES
    }
}

/// Limits that a store with this budget never reaches.
pub(super) fn limits_within(budget: Budget) -> StoreLimits {
    StoreLimits { entries_max: budget.room() / ENTRY_BYTES, bytes_max: budget.room() }
}

impl Store {
    /// A store that takes at most so many bytes of memory, including its replicas, tombstones and logs, and the buffers of its Redis
    /// clients. Writes stop or [evict](Self::evicting) at about 80 % of that.
    pub fn with_memory(bytes: usize) -> Self {
        let budget = Budget::of_store(bytes);
        Self::with_limits(limits_within(budget)).within(budget)
    }

    pub(super) fn within(self, budget: Budget) -> Self {
        self.set_budget(budget);
        self
    }

    /// Gives a running store another budget. A smaller one drops nothing by itself: the store is then full.
    pub(super) fn resize(&self, budget: Budget, limits: StoreLimits) {
        self.set_budget(budget);
        self.settings().limits = limits;
        self.change(|replica| replica.resize(budget, limits));
    }

    fn set_budget(&self, budget: Budget) {
        self.settings().budget = Some(budget);
        self.0.clients.pool.set_capacity(budget.client_bytes_max());
    }

    #[doc(hidden)]
    pub fn client_memory(&self) -> Arc<ClientMemory> {
        Arc::clone(&self.0.clients)
    }

    /// What takes the memory of this node.
    #[doc(hidden)]
    pub fn memory_use(&self) -> MemoryUse {
        let clients = &self.0.clients;
        MemoryUse {
            resident: self.resident_bytes(),
            clients: (clients.connection_bytes() + clients.pool.taken()) as u64,
            published: self.published_bytes() as u64,
            ..self.now().and_then(|now| self.with(|replica| replica.memory_use(now))).unwrap_or_default()
        }
    }

    /// The state that the node publishes or watches.
    fn published_bytes(&self) -> usize {
        let calls = self.0.node.get().and_then(|(calls, _)| calls.upgrade());
        calls.map_or(0, |calls| calls.member_state().memory())
    }

    fn resident_bytes(&self) -> Option<u64> {
        self.0.node.get()?.1.system().resident_memory()
    }

    pub(super) fn measure_if_due(&self, now: Instant, held: &mut Held) {
        let Some(replica) = held.replica.as_mut().filter(|_| now >= held.measure_at) else { return };
        held.measure_at = now + MEASURED_EVERY;
        let covers_process = replica.entries().budget.covers_process();
        let resident_bytes = if covers_process { self.resident_bytes() } else { None };
        let node_bytes = self.0.clients.connection_bytes() + self.published_bytes();
        replica.follow_memory(node_bytes, resident_bytes.map(|bytes| bytes as usize));
        self.0.clients.pool.note_spare(replica.entries().spare_memory());
        self.0.clients.pool.note_lasting_spare(replica.entries().lasting_spare_memory());
        if let Some((budget, resident)) = replica.entries().budget.bytes().zip(resident_bytes) {
            self.0.clients.pool.note_free(budget.saturating_sub(resident as usize));
        }
        if held.repacking.is_none() && replica.entries().needs_repacking() {
            held.repacking = Some(replica.stored.entries.begin_repacking());
            self.0.timers.notify_one();
        }
    }

    /// Does a step of the repacking, if one runs. Returns whether more are left.
    pub(super) fn repack_some(&self) -> bool {
        let Held { replica: Some(replica), repacking, .. } = &mut *self.lock() else { return false };
        *repacking = repacking.take().and_then(|rest| replica.stored.entries.repack(rest));
        repacking.is_some()
    }

    /// Under epochs, a holder cannot refuse a replica. So a complete cluster keeps room for those of one member.
    ///
    /// This leaves zones out. With them, some stores would have to stop at half of what they hold today.
    pub(super) fn takeover_growth(&self, me: NodeId, chosen: Option<&Chosen>) -> f64 {
        let expected = self.settings().expected;
        let complete = chosen.filter(|chosen| chosen.lists.is_settled() && chosen.ring.members().len() >= expected);
        let without_zone = |member: &RingMember| Seat { weight: member.weight, zone: None };
        complete.and_then(|chosen| growth_in(&chosen.ring, me, chosen.lists.copies(), without_zone)).unwrap_or(1.0)
    }
}

/// By which factor the store of `me` would grow at the most, without one other member of a ring.
pub(super) fn growth_in(ring: &Ring, me: NodeId, copies: u8, seat_of: fn(&RingMember) -> Seat) -> Option<f64> {
    let own = ring.members().iter().find(|member| member.id == me)?;
    Layout::new(ring.members().iter().map(seat_of), copies).growth_without_one(&seat_of(own))
}
