//! The methods of a replica that one of its parts answers alone.

#![expect(missing_docs, reason = "each part documents its own methods")]

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Instant};
use swimring_ring::KeyHash;

use super::epochs::Receipt;
use super::moving::conflicts::LostWrites;
use super::moving::message::answer_under_epochs;
use super::saving::start::Saved;
use super::stored::counter::Writer;
use super::stored::entries::KeyValue;
use super::{Access, Merger, Outgoing, Progress, Replica, RequestOutcome, WatcherId};

impl<W> Replica<W> {
    /// An operation on a key that [is missing](Self::is_missing) does not wait: it has to answer with a refusal.
    pub fn access(&self, key_hash: KeyHash) -> Access {
        match self.stored.access(key_hash) {
            Access::Claiming if self.is_missing(key_hash) => Access::Served,
            access => access,
        }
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
}

impl<W> Replica<W> {
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        match &self.epochs {
            Some(epochs) => epochs.poll_timeout(now, &self.stored),
            None => self.moving.poll_timeout(now, &self.stored),
        }
    }

    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        if let Some(epochs) = &mut self.epochs {
            return epochs.handle_timeout(now, &mut self.stored);
        }
        self.estimate_fitting_copies(now);
        self.moving.handle_timeout(now, &mut self.stored)
    }

    pub fn await_claim(&mut self, key_hash: KeyHash, caller: W) {
        self.moving.await_claim(&mut self.stored, key_hash, caller);
    }

    /// Like [`await_claim`](Self::await_claim), for one key hash of a group or for all, and also under epochs.
    pub(crate) fn await_service(&mut self, now: Instant, group: u16, key_hash: Option<KeyHash>, caller: W) {
        match &mut self.epochs {
            Some(epochs) => epochs.await_claim(now, &mut self.stored, group, key_hash, caller),
            None => self.await_claim(self.stored.config.layout.place_of(group.into(), 0), caller),
        }
    }

    pub(crate) fn await_confirmation(&mut self, now: Instant, key_hash: KeyHash, caller: impl FnOnce() -> W) {
        if let Some(epochs) = &mut self.epochs {
            epochs.await_confirmation(now, &mut self.stored, key_hash, caller);
        }
    }

    /// Whether all operations at a key hash have to be refused, because its holders are absent.
    #[doc(hidden)]
    pub fn is_missing(&self, key_hash: KeyHash) -> bool {
        self.epochs.as_ref().is_some_and(|epochs| epochs.is_missing(key_hash))
    }

    #[doc(hidden)]
    pub fn is_leftover(&self, key_hash: KeyHash) -> bool {
        self.epochs.as_ref().is_some_and(|epochs| epochs.is_leftover(key_hash))
    }

    /// Whether a node without keys has to stay, because the next owners may need its report.
    pub(crate) fn is_needed_as_witness(&self) -> bool {
        let has_successors = self.stored.view.as_ref().is_some_and(|view| !view.ring.members().is_empty());
        has_successors && self.epochs.as_ref().is_some_and(|epochs| epochs.is_needed())
    }

    pub(crate) fn handle_segment(&mut self, now: Instant, from: Instance, body: &[u8]) -> Option<Receipt> {
        self.epochs.as_mut()?.handle_segment(now, &mut self.stored, from, body)
    }

    pub fn serves_group(&self, ring: u128, group: u16) -> Option<bool> {
        let Some(epochs) = &self.epochs else { return self.moving.serves_group(ring, group) };
        let can_tell = self.stored.view.as_ref()?.ring.digest() == ring && !epochs.has_missing();
        can_tell.then(|| !epochs.is_claiming(&self.stored, group, None))
    }

    pub(crate) fn lost_writes(&self) -> LostWrites {
        self.moving.lost_writes()
    }

    pub(crate) fn poll_lost_writes(&mut self) -> Vec<KeyHash> {
        self.moving.poll_lost_writes()
    }

    pub(crate) fn awaited_changes(&self) -> usize {
        match &self.epochs {
            Some(epochs) => epochs.count_waiters(),
            None => self.moving.awaited_changes(),
        }
    }

    pub fn await_copies(&mut self, key: &[u8], caller: impl FnOnce() -> W) -> bool {
        self.moving.await_copies(&self.stored, key, caller)
    }

    #[doc(hidden)]
    pub fn may_lack(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        self.is_missing(key_hash) || self.moving.may_lack(&self.stored, key_hash, key, copies)
    }

    pub(crate) fn give_up_gaps(&mut self, now: Instant) {
        match &mut self.epochs {
            Some(epochs) => epochs.give_up(now, &mut self.stored),
            None => self.moving.give_up_gaps(now),
        }
    }

    pub fn has_holders(&self, key_hash: KeyHash, copies: u8) -> bool {
        match &self.epochs {
            Some(epochs) => epochs.count_owners() > copies.into(),
            None => self.moving.has_holders(key_hash, copies),
        }
    }

    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        self.moving.note_majority(confirmed_at);
    }

    #[doc(hidden)]
    pub fn refuses(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        self.is_missing(key_hash) || self.moving.refuses(&self.stored, key_hash, key, copies)
    }

    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        self.moving.poll_needs_majority()
    }

    pub fn set_merger(&mut self, merger: Arc<dyn Merger>) {
        self.moving.set_merger(merger);
    }

    pub fn is_complete(&self) -> bool {
        match &self.epochs {
            Some(epochs) => epochs.is_complete(),
            None => self.moving.is_complete(&self.stored),
        }
    }

    pub fn leftovers(&self) -> usize {
        match &self.epochs {
            Some(epochs) => epochs.leftovers(&self.stored),
            None => self.stored.leftovers(),
        }
    }

    pub fn progress(&self) -> Progress {
        match &self.epochs {
            Some(epochs) => epochs.progress(),
            None => self.moving.progress(&self.stored),
        }
    }

    pub fn missing_copies(&self) -> usize {
        match &self.epochs {
            Some(epochs) => epochs.missing_copies(&self.stored),
            None => self.moving.missing_copies(&self.stored),
        }
    }

    pub fn has_requests(&self) -> bool {
        match &self.epochs {
            Some(epochs) => epochs.has_requests(),
            None => self.moving.has_requests(),
        }
    }

    pub fn poll_request(&mut self, now: Instant) -> Option<Outgoing> {
        match &mut self.epochs {
            Some(epochs) => epochs.poll_request(now, &self.stored),
            None => self.moving.poll_request(now, &mut self.stored),
        }
    }

    pub fn handle_answer(&mut self, now: Instant, id: u64, answer: RequestOutcome<'_>) {
        match &mut self.epochs {
            Some(epochs) => epochs.handle_answer(now, &mut self.stored, id, answer),
            None => self.moving.handle_answer(now, &mut self.stored, id, answer),
        }
    }

    pub fn handle_request(&mut self, now: Instant, from: Instance, body: &[u8]) -> Vec<u8> {
        if self.epochs.is_some() {
            return answer_under_epochs(body);
        }
        self.moving.handle_request(now, &mut self.stored, from, body)
    }

    pub(crate) fn note_starting(&mut self, now: Instant, process: Instance, saved: &Saved, is_waiting: bool) {
        if self.epochs.is_none() {
            let Saved { checkpoint, facts, .. } = saved;
            self.moving.note_starting(now, &mut self.stored, process, checkpoint, facts.coverage, is_waiting);
        }
    }

    pub(crate) fn awaits_files(&mut self) -> bool {
        self.moving.awaits_files()
    }
}
