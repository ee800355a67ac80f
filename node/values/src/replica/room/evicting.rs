//! Which node evicts when a store is full. Only an owner may, so a full holder draws one of its values, and its owner has to
//! evict as much. Each owner thus loses values in proportion to what it has there, whichever node fills up first.

use std::cell::Cell;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::KeyHash;

use crate::replica::mode::Mode;
use crate::replica::stored::agenda::has_obligations;
use crate::replica::stored::budget::Level;
use crate::replica::stored::entries::{
    self, EVICTED_FOR, EVICTED_IN_CROWD_FOR, Entry, Eviction, Full, KeyValue, Room, Victim,
};
use crate::replica::{Access, Basis, Replica, WriteOptions};

/// So many evictions hold the store's lock for a few milliseconds.
const EVICTED_AT_ONCE: usize = 1_024;
/// When a store that has found nothing to evict looks again.
const SEARCHED_EVERY: Duration = Duration::from_millis(250);
/// For how long such a search counts for `swimring status`.
const REPORTED_FOR: Duration = Duration::from_secs(30);

/// Why no value was evicted.
#[derive(Copy, Clone, PartialEq, Eq)]
enum NoVictim {
    /// The policy allows none.
    ByPolicy,
    /// It allows only others than those that were asked for.
    Unwanted,
}

impl<W> Replica<W> {
    /// Sets what the store does when it is full.
    pub(crate) fn set_eviction(&mut self, policy: Eviction) {
        self.stored.evictions.policy = policy;
    }

    /// How many values the store has evicted.
    pub(crate) fn evicted(&self) -> u64 {
        self.stored.evictions.count
    }

    /// Whether the store has a policy, and has recently found nothing that it allows to evict.
    pub(crate) fn has_nothing_to_evict(&self, now: Instant) -> bool {
        let evictions = &self.stored.evictions;
        evictions.policy != Eviction::None && evictions.exhausted_at.is_some_and(|at| now < at + REPORTED_FOR)
    }

    /// Removes expired values, and has others evicted, until so many more values and bytes fit into this store.
    ///
    /// A store that is far above its limits, as after the death of another node, frees twice what each write adds. So no write
    /// takes long.
    pub(super) fn make_own_room(&mut self, now: Instant, key_hash: KeyHash, growth: Room) -> Result<(), Full> {
        self.recount_memory();
        let mut freed = Room::default();
        while !self.stored.entries.fits(growth, Level::Clients) {
            let entries = &self.stored.entries;
            if freed.entries > growth.entries && freed.bytes >= 2 * growth.bytes {
                break;
            }
            // The reserve bridges the time until other owners have evicted.
            let may_wait = entries.fits(growth, Level::HalfReserve);
            let demanded = self.housekeeping.demands.outstanding();
            if may_wait && demanded != Room::default() && !entries.stays_beyond_limits(growth, demanded) {
                break;
            }
            if self.sweep(now) {
                continue;
            }
            if may_wait && let Some(demanded) = self.demand_drawn(now) {
                freed += demanded;
                continue;
            }
            match self.evict(now, |_, entry| entry.key_hash() != key_hash) {
                Ok(evicted) => freed += evicted,
                Err(why) => return self.borrow_reserve(now, key_hash, growth, why),
            }
        }
        Ok(())
    }

    /// Lets a write pass for which this node has nothing to evict, if replicas are about to make room.
    fn borrow_reserve(&mut self, now: Instant, key_hash: KeyHash, growth: Room, why: NoVictim) -> Result<(), Full> {
        let has_held_values = Cell::new(false);
        let is_evictable_replica = |entry: &Entry| {
            let is_replica = self.stored.access(entry.key_hash()) != Access::Served;
            let is_held = has_obligations(entry);
            has_held_values.set(has_held_values.get() || is_held && !is_replica && entry.key_hash() != key_hash);
            is_replica && !is_held
        };
        let has_replicas =
            why == NoVictim::Unwanted && matches!(self.find_victim(is_evictable_replica).0, Victim::Found(_));
        // The timers and effects of held values need the second half of the reserve.
        let level = if has_held_values.get() { Level::HalfReserve } else { Level::WholeReserve };
        if has_replicas && self.has_peers() && self.stored.entries.fits(growth, level) {
            return Ok(());
        }
        self.stored.evictions.exhausted_at = Some(now);
        Err(Full)
    }

    /// Evicts own values that another node holds too, but none at `spared`. Returns how much that frees there.
    pub(super) fn evict_at(&mut self, now: Instant, holder: NodeId, wanted: Room, spared: Option<KeyHash>) -> Room {
        let is_there =
            |store: &Self, entry: &Entry| Some(entry.key_hash()) != spared && store.is_held_by(entry, holder);
        // A write needs all its room, and a holder asks again.
        let count_max = if spared.is_some() { usize::MAX } else { EVICTED_AT_ONCE };
        let mut freed = Room::default();
        while !freed.covers(wanted)
            && freed.entries < count_max
            && let Ok(evicted) = self.evict(now, is_there)
        {
            freed += evicted;
        }
        freed
    }

    fn is_held_by(&self, entry: &Entry, node: NodeId) -> bool {
        match &self.mode {
            Mode::Moving(moving) => moving.holders(entry.key_hash(), entry.copies()).contains(&node),
            Mode::Epochs(epochs, _) => epochs.is_held_by(entry.key_hash(), node),
        }
    }

    pub(super) fn poll_relief_timeout(&self, now: Instant) -> Option<Instant> {
        let evictions = &self.stored.evictions;
        let is_possible = evictions.policy != Eviction::None && self.stored.shares_room && !self.stored.past.is_loading;
        let demanded = self.housekeeping.demands.outstanding();
        let is_needed = is_possible && self.stored.entries.stays_beyond_limits(Room::default(), demanded);
        is_needed.then(|| evictions.exhausted_at.map_or(now, |at| at + SEARCHED_EVERY))
    }

    /// Has some values evicted, if replicas have taken the store beyond the level of clients. Returns whether more have to go.
    pub(super) fn relieve(&mut self, now: Instant) -> bool {
        self.recount_memory();
        for _ in 0..EVICTED_AT_ONCE {
            if self.poll_relief_timeout(now).is_none_or(|at| at > now) {
                return false;
            }
            let has_freed = self.sweep(now)
                || self.demand_drawn(now).is_some()
                || self.evict(now, |_, _| true).is_ok()
                || self.demand_any(now);
            self.stored.evictions.exhausted_at = (!has_freed).then_some(now);
        }
        true
    }

    /// Draws a value. If it is a replica, asks its owner to evict as much, and returns that.
    fn demand_drawn(&mut self, now: Instant) -> Option<Room> {
        if !self.stored.shares_room {
            return None;
        }
        let drawn = self.stored.entries.draw(self.stored.evictions.policy, &mut self.housekeeping.draw_cursor)?;
        let owner = self.owner_to_ask(now, drawn)?;
        let room = Room::of(drawn);
        self.housekeeping.demands.add(owner, room);
        Some(room)
    }

    /// Like [`demand_drawn`](Self::demand_drawn), for a store in which few values may be evicted. Returns whether it has one.
    fn demand_any(&mut self, now: Instant) -> bool {
        let (Victim::Found(replica), _) = self.find_victim(|entry| self.owner_to_ask(now, entry).is_some()) else {
            return false;
        };
        let room = Room::of(replica);
        self.owner_to_ask(now, replica).inspect(|owner| self.housekeeping.demands.add(*owner, room)).is_some()
    }

    fn owner_to_ask(&self, now: Instant, replica: &Entry) -> Option<Instance> {
        let view = self.stored.view.as_ref()?;
        let owner = view.others.get(&view.ring.owner(replica.key_hash()).ok()?)?.process;
        (self.housekeeping.demands.may_ask(now, owner) && !has_obligations(replica)).then_some(owner)
    }

    /// Also returns where the next search begins.
    fn find_victim(&self, is_wanted: impl Fn(&Entry) -> bool) -> (Victim<'_>, usize) {
        let mut cursor = self.stored.evictions.cursor;
        let victim = self.stored.entries.victim(self.stored.evictions.policy, &mut cursor, is_wanted);
        (victim, cursor)
    }

    /// Evicts one of the values that this node serves. Returns what that frees.
    fn evict(&mut self, now: Instant, is_wanted: impl Fn(&Self, &Entry) -> bool) -> Result<Room, NoVictim> {
        let may_go = |entry: &Entry| {
            self.stored.access(entry.key_hash()) == Access::Served && !has_obligations(entry) && is_wanted(self, entry)
        };
        let (victim, cursor) = self.find_victim(may_go);
        let found = match victim {
            Victim::Found(entry) => {
                Ok((entry.key_hash(), KeyValue::new(entry.content().key(), b""), entry.copies(), Room::of(entry)))
            }
            Victim::OfOthers => Err(NoVictim::Unwanted),
            Victim::None => Err(NoVictim::ByPolicy),
        };
        self.stored.evictions.cursor = cursor;
        let (key_hash, tombstone, copies, freed) = found?;
        let options = WriteOptions { expires: Some(self.eviction_ends(now)), copies, awaits_copies: false };
        self.put_tombstone(now, key_hash, tombstone, options, Basis::EarlierValue);
        self.stored.evictions.count += 1;
        self.stored.evictions.exhausted_at = None;
        Ok(freed)
    }

    /// When the tombstone of a value that is evicted now expires.
    fn eviction_ends(&self, now: Instant) -> Instant {
        if self.stored.entries.is_crowded_by_tombstones() {
            now + EVICTED_IN_CROWD_FOR
        } else if self.stored.entries.has_many_tombstones() {
            now + EVICTED_FOR
        } else {
            entries::deletion_ends(now)
        }
    }
}
