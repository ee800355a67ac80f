//! The methods of a replica that one of its parts answers alone.

#![expect(missing_docs, reason = "each part documents its own methods")]

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Instant};
use swimring_ring::KeyHash;

use super::moving::conflicts::LostWrites;
use super::stored::counter::Writer;
use super::stored::entries::KeyValue;
use super::stored::log::Checkpoint;
use super::{Access, Merger, Outgoing, Progress, Replica, RequestOutcome, WatcherId};

impl<W> Replica<W> {
    pub fn access(&self, key_hash: KeyHash) -> Access {
        self.stored.access(key_hash)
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
        self.moving.poll_timeout(now, &self.stored)
    }

    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        self.moving.handle_timeout(now, &mut self.stored)
    }

    pub fn await_claim(&mut self, key_hash: KeyHash, caller: W) {
        self.moving.await_claim(&mut self.stored, key_hash, caller);
    }

    pub fn serves_group(&self, ring: u128, group: u16) -> Option<bool> {
        self.moving.serves_group(ring, group)
    }

    pub(crate) fn lost_writes(&self) -> LostWrites {
        self.moving.lost_writes()
    }

    pub(crate) fn poll_lost_writes(&mut self) -> Vec<KeyHash> {
        self.moving.poll_lost_writes()
    }

    pub(crate) fn awaited_changes(&self) -> usize {
        self.moving.awaited_changes()
    }

    pub fn await_copies(&mut self, key: &[u8], caller: impl FnOnce() -> W) -> bool {
        self.moving.await_copies(&self.stored, key, caller)
    }

    #[doc(hidden)]
    pub fn may_lack(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        self.moving.may_lack(&self.stored, key_hash, key, copies)
    }

    pub(crate) fn give_up_gaps(&mut self, now: Instant) {
        self.moving.give_up_gaps(now);
    }

    pub fn has_holders(&self, key_hash: KeyHash, copies: u8) -> bool {
        self.moving.has_holders(key_hash, copies)
    }

    pub(crate) fn note_majority(&mut self, confirmed_at: Instant) {
        self.moving.note_majority(confirmed_at);
    }

    #[doc(hidden)]
    pub fn refuses(&self, key_hash: KeyHash, key: &[u8], copies: u8) -> bool {
        self.moving.refuses(&self.stored, key_hash, key, copies)
    }

    pub(crate) fn poll_needs_majority(&mut self) -> bool {
        self.moving.poll_needs_majority()
    }

    pub fn set_merger(&mut self, merger: Arc<dyn Merger>) {
        self.moving.set_merger(merger);
    }

    pub fn is_complete(&self) -> bool {
        self.moving.is_complete(&self.stored)
    }

    pub fn leftovers(&self) -> usize {
        self.moving.leftovers(&self.stored)
    }

    pub fn progress(&self) -> Progress {
        self.moving.progress(&self.stored)
    }

    pub fn missing_copies(&self) -> usize {
        self.moving.missing_copies(&self.stored)
    }

    pub fn has_requests(&self) -> bool {
        self.moving.has_requests()
    }

    pub fn poll_request(&mut self, now: Instant) -> Option<Outgoing> {
        self.moving.poll_request(now, &mut self.stored)
    }

    pub fn handle_answer(&mut self, now: Instant, id: u64, answer: RequestOutcome<'_>) {
        self.moving.handle_answer(now, &mut self.stored, id, answer);
    }

    pub fn handle_request(&mut self, now: Instant, from: Instance, body: &[u8]) -> Vec<u8> {
        self.moving.handle_request(now, &mut self.stored, from, body)
    }

    pub(crate) fn note_starting(&mut self, now: Instant, process: Instance, checkpoint: &Checkpoint, is_waiting: bool) {
        self.moving.note_starting(now, &mut self.stored, process, checkpoint, is_waiting);
    }

    pub(crate) fn awaits_files(&mut self) -> bool {
        self.moving.awaits_files()
    }
}
