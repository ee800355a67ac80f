//! The methods of a replica that one of its parts answers alone.

#![expect(missing_docs, reason = "each part documents its own methods")]

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Instant};
use swimring_ring::KeyHash;

use super::epochs::Receipt;
use super::mode::Mode;
use super::moving::Received;
use super::moving::conflicts::LostWrites;
use super::moving::message::answer_under_epochs;
use super::saving::start::Saved;
use super::stored::counter::Writer;
use super::stored::entries::KeyValue;
use super::{Access, Merger, Outgoing, Progress, Replica, RequestOutcome, WatcherId, room, transfer};

impl<W> Replica<W> {
    /// An operation on a key that [is missing](Self::is_missing) does not wait: it has to answer with a refusal.
    pub fn access(&self, key_hash: KeyHash) -> Access {
        match self.stored.access(key_hash) {
            Access::Claiming if self.is_missing(key_hash) => Access::Served,
            access => access,
        }
    }

    /// Loads what [`access`](Self::access) reads into the CPU's cache, for all key hashes at the same time.
    pub fn prefetch_access(&self, key_hashes: impl Iterator<Item = KeyHash>) {
        std::hint::black_box(key_hashes.filter(|key_hash| self.stored.access(*key_hash) == Access::Served).count());
    }

    pub fn owns_keys(&self) -> bool {
        self.stored.owns_keys()
    }

    pub fn allocate(&self, key: &[u8], value: &[u8]) -> KeyValue {
        self.stored.allocate(key, value)
    }

    #[doc(hidden)]
    pub fn note_import(&mut self) {
        self.stored.note_import();
    }

    #[doc(hidden)]
    pub fn is_reserved(&self, key_hash: KeyHash) -> bool {
        self.stored.is_reserved(key_hash)
    }

    pub fn writer(&self, now: Instant) -> Writer {
        self.stored.writer(now)
    }

    pub fn poll_due(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.stored.poll_due(now)
    }

    pub fn await_due(&mut self, now: Instant, runner: W) -> Option<Duration> {
        self.stored.await_due(now, runner)
    }

    pub fn await_change(&mut self, key_hash: KeyHash, watcher: W) -> WatcherId {
        self.stored.await_change(key_hash, watcher)
    }

    pub fn forget_watcher(&mut self, id: WatcherId) {
        self.stored.forget_watcher(id);
    }

    /// Sets the one watcher that waits until this very key changes, or this node no longer serves it.
    #[doc(hidden)]
    pub fn set_key_watcher(&mut self, key_hash: KeyHash, key: &[u8], watcher: Option<W>) {
        self.stored.set_key_watcher(key_hash, key, watcher);
    }
}

impl<W> Replica<W> {
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        let of_mode = match &self.mode {
            Mode::Epochs(epochs, _) => epochs.poll_timeout(now, &self.stored),
            Mode::Moving(moving) => moving.poll_timeout(now, &self.stored),
        };
        of_mode.into_iter().chain(self.mode.transfers().poll_timeout()).chain(self.poll_room_timeout(now)).min()
    }

    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        self.handle_transfer_timeout(now);
        if !self.follows_epochs() {
            self.estimate_fitting_copies(now);
        }
        let lacks_room = self.handle_room_timeout(now);
        let has_more = match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.handle_timeout(now, &mut self.stored),
            Mode::Moving(moving) => moving.handle_timeout(now, &mut self.stored),
        };
        has_more || lacks_room
    }

    pub fn await_claim(&mut self, key_hash: KeyHash, caller: W) {
        match &mut self.mode {
            Mode::Epochs(..) => self.stored.released.push(caller),
            Mode::Moving(moving) => moving.await_claim(&mut self.stored, key_hash, caller),
        }
    }

    /// Like [`await_claim`](Self::await_claim), for one key hash of a group or for all, and also under epochs.
    pub(crate) fn await_service(&mut self, now: Instant, group: u16, key_hash: Option<KeyHash>, caller: W) {
        match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.await_claim(now, &mut self.stored, group, key_hash, caller),
            Mode::Moving(_) => self.await_claim(self.stored.config.layout.start_of_cell(group.into(), 0), caller),
        }
    }

    pub(crate) fn await_confirmation(&mut self, now: Instant, key_hash: KeyHash, caller: impl FnOnce() -> W) {
        if let Mode::Epochs(epochs, _) = &mut self.mode {
            epochs.await_confirmation(now, &mut self.stored, key_hash, caller);
        }
    }

    /// Whether all operations at a key hash have to be refused, because its holders are absent.
    #[doc(hidden)]
    pub fn is_missing(&self, key_hash: KeyHash) -> bool {
        self.mode.epochs().is_some_and(|epochs| epochs.is_missing(key_hash))
    }

    #[doc(hidden)]
    pub fn is_leftover(&self, key_hash: KeyHash) -> bool {
        self.mode.epochs().is_some_and(|epochs| epochs.is_leftover(key_hash))
    }

    /// Whether a node without keys has to stay, because the next owners may need its report.
    pub(crate) fn is_needed_as_witness(&self) -> bool {
        let has_successors = self.stored.view.as_ref().is_some_and(|view| !view.ring.members().is_empty());
        has_successors && self.mode.epochs().is_some_and(|epochs| epochs.is_needed())
    }

    pub(crate) fn handle_segment(&mut self, now: Instant, from: Instance, body: &[u8]) -> Option<Receipt> {
        // An owner refuses writes until the next receipt, so an outdated measurement must not make this store look full.
        if self.stored.is_full_holder() {
            self.recount_memory();
        }
        let Mode::Epochs(epochs, _) = &mut self.mode else { return None };
        epochs.handle_segment(now, &mut self.stored, from, body)
    }

    pub(crate) fn partial_receipt(&self, from: Instance, receipt: Receipt) -> Option<Receipt> {
        self.mode.epochs()?.partial_receipt(from, receipt)
    }

    pub fn serves_group(&self, ring: u128, group: u16) -> Option<bool> {
        let epochs = match &self.mode {
            Mode::Epochs(epochs, _) => epochs,
            Mode::Moving(moving) => return moving.serves_group(ring, group),
        };
        let can_tell = self.stored.view.as_ref()?.ring.digest() == ring && !epochs.has_missing();
        can_tell.then(|| !epochs.is_claiming(&self.stored, group, None))
    }

    pub(crate) fn lost_writes(&self) -> LostWrites {
        match &self.mode {
            Mode::Epochs(_, retired) => retired.conflicts.lost_writes(),
            Mode::Moving(moving) => moving.conflicts.lost_writes(),
        }
    }

    pub(crate) fn poll_lost_writes(&mut self) -> Vec<KeyHash> {
        match &mut self.mode {
            Mode::Epochs(_, retired) => retired.conflicts.poll_lost_writes(),
            Mode::Moving(moving) => moving.conflicts.poll_lost_writes(),
        }
    }

    pub(crate) fn awaited_changes(&self) -> usize {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.count_waiters(),
            Mode::Moving(moving) => moving.awaited_changes(),
        }
    }

    pub fn await_copies(&mut self, key: &[u8], caller: impl FnOnce() -> W) -> bool {
        match &mut self.mode {
            Mode::Epochs(..) => false,
            Mode::Moving(moving) => moving.await_copies(&self.stored, key, caller),
        }
    }

    #[doc(hidden)]
    pub fn may_lack(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.is_missing(key_hash),
            Mode::Moving(moving) => moving.may_lack(&self.stored, key_hash, key, copies),
        }
    }

    pub(crate) fn give_up_gaps(&mut self, now: Instant) {
        match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.give_up(now, &mut self.stored),
            Mode::Moving(moving) => moving.give_up_gaps(now),
        }
    }

    #[doc(hidden)]
    pub fn prefetch_holders(&self, key_hashes: impl Iterator<Item = KeyHash>) {
        if let Mode::Moving(moving) = &self.mode {
            moving.prefetch_holders(key_hashes);
        }
    }

    pub fn has_holders(&self, key_hash: KeyHash, copies: u8) -> bool {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.count_owners() > copies.into(),
            Mode::Moving(moving) => moving.has_holders(key_hash, copies),
        }
    }

    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        if let Mode::Moving(moving) = &mut self.mode {
            moving.note_majority(confirmed_at);
        }
    }

    #[doc(hidden)]
    pub fn refuses(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.is_missing(key_hash),
            Mode::Moving(moving) => moving.refuses(&self.stored, key_hash, key, copies),
        }
    }

    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        match &mut self.mode {
            Mode::Epochs(..) => false,
            Mode::Moving(moving) => moving.poll_needs_majority(),
        }
    }

    pub fn set_merger(&mut self, merger: Arc<dyn Merger>) {
        match &mut self.mode {
            Mode::Epochs(_, retired) => retired.merger = Some(merger),
            Mode::Moving(moving) => moving.merger = Some(merger),
        }
    }

    pub fn is_complete(&self) -> bool {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.is_complete(),
            Mode::Moving(moving) => moving.is_complete(&self.stored),
        }
    }

    pub fn leftovers(&self) -> usize {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.leftovers(&self.stored),
            Mode::Moving(_) => self.stored.leftovers(),
        }
    }

    /// What a node without keys still waits for. Under epochs, it may still be a holder, so clients change its entries.
    pub(crate) fn steps_of_hand_over(&self) -> usize {
        self.mode.epochs().map_or_else(|| self.stored.leftovers(), |epochs| epochs.unstamped_groups())
    }

    /// How many values this node has handed over without all their replicas, because their holders are full.
    pub(crate) fn unreplicated(&self) -> u64 {
        self.mode.moving().map_or(0, |moving| moving.unreplicated)
    }

    pub fn progress(&self) -> Progress {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.progress(),
            Mode::Moving(moving) => moving.progress(&self.stored),
        }
    }

    pub fn missing_copies(&self) -> usize {
        match &self.mode {
            Mode::Epochs(epochs, _) => epochs.missing_copies(&self.stored),
            Mode::Moving(moving) => moving.missing_copies(&self.stored),
        }
    }

    pub fn has_requests(&self) -> bool {
        match &self.mode {
            mode if mode.transfers().has_requests() || self.has_room_requests() => true,
            Mode::Epochs(epochs, _) => epochs.has_requests(),
            Mode::Moving(moving) => moving.has_requests(),
        }
    }

    pub fn poll_request(&mut self, now: Instant) -> Option<Outgoing> {
        let of_mode = match &mut self.mode {
            Mode::Epochs(epochs, _) => epochs.poll_request(now, &self.stored),
            Mode::Moving(moving) => moving.poll_request(now, &mut self.stored),
        };
        of_mode
            .or_else(|| self.poll_room_request())
            .or_else(|| self.mode.transfers_mut().poll_request(now, &self.stored))
    }

    pub fn handle_answer(&mut self, now: Instant, id: u64, answer: RequestOutcome<'_>) {
        match &mut self.mode {
            _ if room::has_sent(id) => self.handle_room_answer(now, id, answer),
            _ if transfer::has_sent(id) => self.handle_transfer_answer(now, id, answer),
            Mode::Epochs(epochs, _) => epochs.handle_answer(now, &mut self.stored, id, answer),
            Mode::Moving(moving) => moving.handle_answer(now, &mut self.stored, id, answer),
        }
    }

    pub fn handle_request(&mut self, now: Instant, from: Instance, body: &[u8]) -> Vec<u8> {
        self.handle_received(now, from, Received::new(body, self.stored.config.allocate))
    }

    pub(crate) fn handle_received(&mut self, now: Instant, from: Instance, received: Received<'_>) -> Vec<u8> {
        let body = received.body;
        match &mut self.mode {
            _ if room::is_request(body) => self.handle_room_request(now, from, body),
            _ if transfer::is_request(body) => self.handle_transfer_request(now, from, body),
            Mode::Epochs(..) => answer_under_epochs(body),
            Mode::Moving(moving) => moving.handle_request(now, &mut self.stored, from, received),
        }
    }

    pub(crate) fn note_starting(&mut self, now: Instant, process: Instance, saved: &Saved, is_waiting: bool) {
        if let Mode::Moving(moving) = &mut self.mode {
            let Saved { checkpoint, facts, .. } = saved;
            moving.note_starting(now, &mut self.stored, process, checkpoint, facts.coverage, is_waiting);
        }
    }

    pub(crate) fn awaits_files(&mut self) -> bool {
        match &mut self.mode {
            Mode::Epochs(..) => false,
            Mode::Moving(moving) => moving.awaits_files(),
        }
    }
}
