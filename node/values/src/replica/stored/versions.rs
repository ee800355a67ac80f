//! The versions that a store gives to its writes, and up to which version all members know them.

use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::Stored;
use super::counter::Writer;

/// The HLC time begins no earlier than this, in 2006. The versions of guesses stay below it until 2262.
pub(crate) const EARLIEST_TIME: Duration = Duration::from_nanos(1 << 60);

/// The version of a *guess*, a value that was begun for lack of the real one, is its time divided by this.
pub(crate) const DIVISOR: u64 = 8;

/// A cluster that began with 0.1.1 counts from the uptime of a machine, which lies below these versions. It makes no guesses.
const GUESSES: Range<u64> = 1 << 57..1 << 60;

pub(crate) fn is_guess(version: u64) -> bool {
    GUESSES.contains(&version)
}

/// The HLC time at which a version was written.
pub(crate) fn written_at(version: u64) -> u64 {
    if is_guess(version) { version * DIVISOR } else { version }
}

#[derive(Debug)]
pub(crate) struct Versions {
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
    pub(crate) fn new(process_id: u64) -> Self {
        Self { last: 0, writer_id: process_id, settled: 0, calm_at: None }
    }

    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    pub(crate) fn settled(&self) -> u64 {
        self.settled
    }

    /// Makes all later versions higher than this one.
    pub(crate) fn raise_to(&mut self, version: u64) {
        self.last = self.last.max(version);
    }

    /// Leaves so many versions unused.
    pub(crate) fn skip(&mut self, count: u64) {
        self.last += count;
    }

    /// Notes that a member may not know the changes after this version.
    pub(crate) fn unsettle_after(&mut self, version: u64) {
        self.settled = self.settled.min(version);
    }

    /// Settles the changes from before the previous routine check, if nothing was missing or moving then and now.
    pub(crate) fn note_routine(&mut self, is_calm: bool) {
        if is_calm && let Some(calm_at) = self.calm_at {
            self.settled = calm_at;
        }
        self.calm_at = is_calm.then_some(self.last);
    }

    pub(crate) fn note_new_view(&mut self) {
        self.calm_at = None;
    }

    pub(crate) fn note_new_ring(&mut self) {
        self.writer_id = self.writer_id.wrapping_add(1);
    }
}

impl<W> Stored<W> {
    /// Identifies the next write of this store, for counters and version vectors.
    pub(crate) fn writer(&self, now: Instant) -> Writer {
        let versions = &self.versions;
        Writer { id: versions.writer_id, time: self.time(now).max(versions.last + 1), settled: versions.settled }
    }

    pub(crate) fn next_version(&mut self, now: Instant) -> u64 {
        self.clock.begin();
        self.versions.last = self.time(now).max(self.versions.last + 1);
        self.versions.last
    }

    /// A version just above `held` that no other key of this key hash has. Offers and claims tell those apart by their versions.
    pub(crate) fn version_after(&mut self, now: Instant, key_hash: KeyHash, held: u64) -> u64 {
        // The next turn still needs a later time than this one.
        self.next_version(now);
        let version = self.entries.free_version_after(key_hash, held);
        self.versions.raise_to(version);
        version
    }

    /// Advances the clock to a version of another node. Otherwise both nodes could give the next number to their next change.
    pub(crate) fn hear_version(&mut self, now: Instant, version: u64) {
        self.clock.hear(now, written_at(version));
        self.versions.raise_to(written_at(version));
    }
}
