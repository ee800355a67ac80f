//! The versions that a store gives to its writes, and up to which version all members know them.

use swimring_membership::Instant;

use super::Replica;
use super::counter::Writer;
use super::guesses::written_at;

#[derive(Debug)]
pub(super) struct Versions {
    /// The highest version that this store has made or seen.
    last: u64,
    /// See [`Writer::id`].
    writer_id: u64,
    /// All members know the changes up to this version.
    settled: u64,
    /// The last version at the last routine check, if nothing was missing or moving then and the view is still the same.
    calm_at: Option<u64>,
}

impl Versions {
    pub(super) fn new(process_id: u64) -> Self {
        Self { last: 0, writer_id: process_id, settled: 0, calm_at: None }
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn settled(&self) -> u64 {
        self.settled
    }

    /// Makes all later versions higher than this one.
    pub(super) fn raise_to(&mut self, version: u64) {
        self.last = self.last.max(version);
    }

    /// Leaves so many versions unused.
    pub(super) fn skip(&mut self, count: u64) {
        self.last += count;
    }

    /// Notes that a member may not know the changes after this version.
    pub(super) fn unsettle_after(&mut self, version: u64) {
        self.settled = self.settled.min(version);
    }

    pub(super) fn note_new_view(&mut self) {
        self.calm_at = None;
    }

    pub(super) fn note_new_ring(&mut self) {
        self.writer_id = self.writer_id.wrapping_add(1);
    }
}

impl<W> Replica<W> {
    /// Identifies the next write of this store, for counters and version vectors.
    pub fn writer(&self, now: Instant) -> Writer {
        let versions = &self.versions;
        Writer { id: versions.writer_id, time: self.time(now).max(versions.last + 1), settled: versions.settled }
    }

    pub(super) fn next_version(&mut self, now: Instant) -> u64 {
        self.clock.begin();
        self.versions.last = self.time(now).max(self.versions.last + 1);
        self.versions.last
    }

    /// Advances the clock to a version of another node. Otherwise both nodes could give the next number to their next change.
    pub(super) fn hear_version(&mut self, now: Instant, version: u64) {
        self.clock.hear(now, written_at(version));
        self.versions.raise_to(written_at(version));
    }

    /// Settles the changes from before the previous routine check, if nothing was missing or moving at that one and at this one.
    pub(super) fn note_settled(&mut self) {
        let is_calm =
            self.missing.is_empty() && self.is_complete() && self.peers.values().all(|peer| peer.offers.is_empty());
        let versions = &mut self.versions;
        if is_calm && let Some(calm_at) = versions.calm_at {
            versions.settled = calm_at;
        }
        versions.calm_at = is_calm.then_some(versions.last);
    }
}
