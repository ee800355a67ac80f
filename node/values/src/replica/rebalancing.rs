//! Connects the transfers of a replica to its mode, which decides what becomes of the entries that they bring.

use std::time::Duration;

use swimring_membership::{Instance, Instant};
use swimring_ring::RingMember;

use super::mode::Mode;
use super::transfer::{Named, Replication, TransferProgress};
use super::{Replica, RequestOutcome};

impl<W> Replica<W> {
    /// Begins to get what this node will keep once it is in the ring as `me`.
    pub(crate) fn prefill_own(&mut self, now: Instant, me: &RingMember) {
        if let Some(view) = &self.stored.view {
            self.mode.transfers_mut().prefill_own(now, view, me);
        }
    }

    /// Lets the other owners get what they will keep without this node.
    pub(crate) fn prefill_successors(&mut self, now: Instant) {
        self.mode.transfers_mut().prefill_successors(now, &self.stored);
    }

    /// Notes how long the disk has taken for a batch.
    pub(crate) fn note_write(&mut self, bytes: usize, took: Duration) {
        self.mode.transfers_mut().note_write(bytes, took);
    }

    pub(crate) fn has_member_without_shared_room(&self) -> bool {
        self.stored.view.as_ref().is_some_and(|view| !view.shares_room())
    }

    pub(crate) fn transfer_progress(&self) -> TransferProgress {
        TransferProgress { moved_bytes: self.stored.moved_bytes, prefill: self.mode.transfers().prefill_progress() }
    }

    pub(super) fn handle_transfer_request(&mut self, now: Instant, from: Instance, body: &[u8]) -> Vec<u8> {
        let replication = match &self.mode {
            _ if !self.awaited_members(None, self.switch.wanted_copies).is_empty() => None,
            Mode::Epochs(epochs, _) => epochs.copies_if_current().map(Replication::Uniform),
            Mode::Moving(_) => Some(Replication::ByEntry),
        };
        let answer = self.mode.transfers_mut().handle_request(now, &mut self.stored, from, body, replication);
        self.stored.entries.are_moving = self.mode.transfers().is_active();
        answer
    }

    pub(super) fn handle_transfer_answer(&mut self, now: Instant, id: u64, answer: RequestOutcome<'_>) {
        let staged = self.mode.transfers_mut().handle_answer(now, &mut self.stored, id, answer);
        self.take_transferred(now, &staged);
    }

    pub(super) fn handle_transfer_timeout(&mut self, now: Instant) {
        let has_ended = self.mode.transfers_mut().handle_timeout(now);
        self.stored.entries.are_moving &= self.mode.transfers().is_active();
        if has_ended && let Mode::Epochs(epochs, _) = &mut self.mode {
            epochs.drop_all_partial(&mut self.stored);
        }
    }

    pub(super) fn take_transferred(&mut self, now: Instant, staged: &[Named]) {
        match &mut self.mode {
            Mode::Epochs(epochs, _) => {
                epochs.store_partial(now, &mut self.stored, staged);
                epochs.adopt_arrivals(now, &mut self.stored);
            }
            Mode::Moving(moving) => moving.take_arrivals(now, &mut self.stored),
        }
    }
}
