//! Whether a write has room, at its owner and at all other holders of its key. `ROOM.md` has the rules.
//!
//! The owner *admits* a write, or all writes of one step, before anything changes. The other holders then take it.

use smallvec::SmallVec;
use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::KeyHash;

use self::demands::Demands;
pub(super) use self::message::is_request;
use self::message::{Answer, Request};
use self::releasing::Releasing;
use self::requests::Requests;
pub(super) use self::requests::has_sent;
use super::mode::Mode;
use super::stored::budget::Level;
use super::stored::collection::ELEMENT_BYTES;
use super::stored::entries::{COPIES_MAX, DrawCursor, Full, Room};
use super::stored::view::ClusterView;
use super::{Outgoing, Replica, RequestOutcome};

mod demands;
mod evicting;
mod message;
mod releasing;
mod requests;

/// What a store does about its room, in either mode.
#[derive(Debug, Default)]
pub(super) struct Housekeeping {
    /// The writes at this key hash are those of a step that has its room already.
    admitted: Option<KeyHash>,
    refused_writes: u64,
    /// The connections of clients and the published state, at the last measurement.
    pub(super) node_bytes: usize,
    /// Until the budget has it.
    pub(super) next_takeover_growth: Option<f64>,
    draw_cursor: DrawCursor,
    demands: Demands,
    releasing: Releasing,
    requests: Requests,
}

/// What one step is about to do with a key.
#[doc(hidden)]
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Intent<'a> {
    Delete,
    Put(&'a [u8]),
    Edit(&'a [u8]),
}

/// The most that the writes of one step can add.
#[doc(hidden)]
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct GrowthBound {
    pub keys: usize,
    pub elements: usize,
    pub bytes: usize,
}

impl<W> Replica<W> {
    /// Makes room for all changes of one step, counting what they free. Until [`end_admission`](Self::end_admission), no
    /// write at this key hash is refused for lack of room.
    ///
    /// # Errors
    /// If they do not fit, or a value would be too long.
    #[doc(hidden)]
    pub fn admit<'a>(
        &mut self,
        now: Instant,
        key_hash: KeyHash,
        copies: u8,
        intents: impl Iterator<Item = (&'a [u8], Intent<'a>)>,
    ) -> Result<(), Full> {
        let mut added = Room::default();
        let mut freed = Room::default();
        for (key, intent) in intents {
            let held = self.get(now, key_hash, key).filter(|_| self.may_write(key_hash));
            match intent {
                Intent::Delete => freed += held.map(Room::of).unwrap_or_default(),
                Intent::Put(value) if self.is_too_long_value(key, value) || !self.may_write(key_hash) => {
                    return Err(Full);
                }
                Intent::Put(value) => {
                    added += Room { entries: 1, bytes: key.len() + value.len() };
                    freed += held.map(Room::of).unwrap_or_default();
                }
                Intent::Edit(edits) => added += self.growth_by_edits(held.ok_or(Full)?, edits)?.unwrap_or_default(),
            }
        }
        self.admit_growth(now, key_hash, copies, added.without(freed))
    }

    /// Like [`admit`](Self::admit), for a step whose changes are not known yet.
    ///
    /// # Errors
    /// If so much does not fit.
    #[doc(hidden)]
    pub fn admit_up_to(&mut self, now: Instant, key_hash: KeyHash, copies: u8, bound: GrowthBound) -> Result<(), Full> {
        let growth = Room { entries: bound.keys, bytes: bound.bytes + bound.elements * ELEMENT_BYTES };
        self.admit_growth(now, key_hash, copies, growth)
    }

    fn admit_growth(&mut self, now: Instant, key_hash: KeyHash, copies: u8, growth: Room) -> Result<(), Full> {
        if growth != Room::default() && !self.has_room(key_hash, copies, growth) {
            self.make_room(now, key_hash, copies, growth)?;
        }
        self.housekeeping.admitted = Some(key_hash);
        Ok(())
    }

    #[doc(hidden)]
    pub fn end_admission(&mut self) {
        self.housekeeping.admitted = None;
    }

    /// Whether all members have [`Formats::SHARED_ROOM`](swimring_membership::Formats::SHARED_ROOM).
    #[doc(hidden)]
    pub fn all_share_room(&self) -> bool {
        self.stored.shares_room || !self.has_peers()
    }

    /// Lets the caller of a command tell a refusal for lack of room from the command's own errors.
    #[doc(hidden)]
    pub fn note_refused_write(&mut self) {
        self.housekeeping.refused_writes += 1;
    }

    #[doc(hidden)]
    pub fn refused_writes(&self) -> u64 {
        self.housekeeping.refused_writes
    }

    /// Whether all holders have the room without an eviction.
    pub(super) fn has_room(&self, key_hash: KeyHash, copies: u8, growth: Room) -> bool {
        let fits = || self.stored.entries.fits(growth, Level::Clients);
        self.housekeeping.admitted == Some(key_hash)
            || fits() && self.full_holders(key_hash, copies).is_empty() && !self.has_long_backlog(key_hash)
    }

    /// Evicts values for each holder that lacks the room. Values at `key_hash` stay, because the running step may use them.
    pub(super) fn make_room(&mut self, now: Instant, key_hash: KeyHash, copies: u8, growth: Room) -> Result<(), Full> {
        let limits = self.stored.entries.limits();
        let never_fits = growth.entries > limits.entries_max
            || growth.bytes > limits.bytes_max
            || growth.memory() > self.stored.entries.budget.usual_limit();
        if never_fits || self.has_long_backlog(key_hash) {
            return Err(Full);
        }
        for holder in self.full_holders(key_hash, copies) {
            // Twice as much, so that a holder which is beyond its limit gets back to it.
            if !self.evict_at(now, holder, growth + growth, Some(key_hash)).covers(growth) {
                return Err(Full);
            }
            if let Mode::Moving(moving) = &mut self.mode {
                moving.note_room_made(holder, self.stored.time(now));
            }
        }
        self.make_own_room(now, key_hash, growth)
    }

    fn full_holders(&self, key_hash: KeyHash, copies: u8) -> SmallVec<[NodeId; COPIES_MAX]> {
        match &self.mode {
            Mode::Moving(moving) => moving.full_holders(key_hash, copies),
            Mode::Epochs(epochs, _) => epochs.full_holders(key_hash).collect(),
        }
    }

    fn has_long_backlog(&self, key_hash: KeyHash) -> bool {
        self.mode.epochs().is_some_and(|epochs| epochs.has_long_backlog(key_hash))
    }
}

/// What the driver asks of this part.
impl<W> Replica<W> {
    /// To be called while `stored` still has the previous view.
    pub(super) fn follow_members_for_room(&mut self, now: Instant, view: &ClusterView) {
        if let Some(before) = &self.stored.view {
            self.housekeeping.releasing.follow(now, before, view);
        }
        self.housekeeping.demands.retain(|owner| view.has_other(owner));
    }

    pub(super) fn poll_room_timeout(&self, now: Instant) -> Option<Instant> {
        let timeouts =
            [self.poll_relief_timeout(now), self.housekeeping.demands.poll_timeout(), self.poll_release_timeout(now)];
        timeouts.into_iter().flatten().min()
    }

    /// Does a little of what has to be done by now. Returns whether there is more.
    pub(super) fn handle_room_timeout(&mut self, now: Instant) -> bool {
        let has_tombstones = self.release_tombstones(now);
        let has_excess = self.relieve(now);
        let Housekeeping { demands, requests, .. } = &mut self.housekeeping;
        while let Some((owner, Room { entries, bytes })) = demands.poll_due(now) {
            requests.send(owner, Request::Evict { entries, bytes });
        }
        has_tombstones || has_excess
    }

    pub(super) fn has_room_requests(&self) -> bool {
        self.housekeeping.requests.has_unsent()
    }

    pub(super) fn poll_room_request(&mut self) -> Option<Outgoing> {
        self.housekeeping.requests.poll()
    }

    pub(super) fn handle_room_request(&mut self, now: Instant, from: Instance, body: &[u8]) -> Vec<u8> {
        let answer = match Request::decode(body) {
            None => return Vec::new(),
            Some(Request::Evict { entries, bytes }) => {
                let freed = self.evict_at(now, from.node, Room { entries, bytes }, None);
                self.stored.entries.log.end_step();
                Answer::Evicted { entries: freed.entries }
            }
            Some(Request::Horizon { time }) => {
                self.stored.clock.hear(now, time);
                Answer::Horizon { horizon: self.horizon(now), time: self.stored.time(now) }
            }
        };
        answer.encode()
    }

    pub(super) fn handle_room_answer(&mut self, now: Instant, id: u64, outcome: RequestOutcome<'_>) {
        let Some((from, request)) = self.housekeeping.requests.end(id) else { return };
        let answer = if let RequestOutcome::Body(body) = outcome { Answer::decode(body) } else { None };
        match (request, answer) {
            (Request::Evict { .. }, answer) => {
                let has_evicted = matches!(answer, Some(Answer::Evicted { entries: 1.. }));
                self.housekeeping.demands.end(now, from, has_evicted);
            }
            (Request::Horizon { .. }, Some(Answer::Horizon { horizon, time })) => {
                self.stored.clock.hear(now, time);
                self.housekeeping.releasing.hear(from, horizon);
            }
            // A member without a store keeps no values.
            (Request::Horizon { .. }, _) if outcome == RequestOutcome::Body(&[]) => {
                self.housekeeping.releasing.hear(from, u64::MAX);
            }
            (Request::Horizon { .. }, _) => {}
        }
    }
}
