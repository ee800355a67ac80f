//! Names the entries of some cells by fingerprints, so that another store can tell which of them it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::{Staging, Transfers};
use crate::replica::stored::arcs::Arcs;
use crate::replica::stored::encoding::bytes_of;
use crate::replica::stored::entries::{Base, Entry, LARGE_BYTES_MIN};
use crate::replica::stored::{Stored, VersionRef, entity};

/// About how many bytes of small entries share a fingerprint. A manifest then has a hundredth of their size.
const BUCKET_BYTES: usize = 1 << 10;
/// With these limits, a manifest has less than 400 KiB.
const BUCKETS_MAX: usize = 24_576;
const LARGE_ENTRIES_MAX: usize = 2_048;
/// Longer values are told apart by their versions alone, unless they are entities.
const HASHED_BYTES_MAX: usize = 256;
/// The revision of a manifest that one store has built and another one supplies. That store sends whatever it has, so only
/// a prefill may use this.
pub(super) const ANY_REVISION: u64 = u64::MAX;

/// Entries that are compared and pulled together.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Unit {
    Bucket(u16),
    /// One entry, by the hash of its key.
    Large(u64),
}

/// Which entries a manifest covers, and how it divides them into units.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Scope {
    /// See [`Transfers::void_manifests`].
    pub(super) revision: u64,
    pub(crate) group: u16,
    pub(crate) cells: Arcs,
    pub(super) large_from_bytes: usize,
    pub(super) buckets: u16,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) scope: Scope,
    /// The sum of the fingerprints in each unit that has entries.
    pub(crate) units: BTreeMap<Unit, u64>,
    /// The sum over all values. Each store drops its tombstones at its own time.
    pub(super) checksum: u64,
    /// Of the entries.
    pub(crate) bytes: usize,
}

/// An entry that the sender of a manifest has.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Named {
    pub(crate) version: VersionRef,
    pub(crate) is_deleted: bool,
}

#[derive(Debug)]
pub(crate) struct Comparison {
    /// The entries of the equal units, stored or staged.
    pub(crate) matched: Vec<Named>,
    pub(crate) lacked: BTreeSet<Unit>,
    pub(super) outdated: Outdated,
    /// An estimate.
    pub(crate) lacked_bytes: usize,
}

/// The versions that a receiver has of large values, by the hashes of their keys.
pub(super) type Outdated = BTreeMap<u64, Base>;

/// The same at all stores and in all releases.
pub(super) fn hash_of_key(entry: &Entry) -> u64 {
    SipHasher13::new().hash(entry.content().key())
}

pub(super) fn fingerprint(entry: &Entry) -> u64 {
    let key = entry.content().key();
    let mut hasher = SipHasher13::new_with_keys(entry.version(), entry.whole_bytes() as u64);
    hasher.write(key);
    hasher.write(&[entry.is_deleted().into()]);
    // Two owners can give the same version to different attempts of an effect.
    if entry.whole_bytes() <= HASHED_BYTES_MAX || entity::is_entity(key) {
        hasher.write(&entry.whole());
    }
    hasher.finish()
}

impl Named {
    pub(crate) fn of<W>(stored: &Stored<W>, entry: &Entry) -> Self {
        let key = stored.entries.key_number(entry.content().key());
        let version = VersionRef { group: stored.group(entry.key_hash()), key, version: entry.version() };
        Self { version, is_deleted: entry.is_deleted() }
    }
}

impl Scope {
    pub(crate) fn is_valid<W>(&self, stored: &Stored<W>) -> bool {
        usize::from(self.group) < stored.config.layout.groups() && self.buckets > 0
    }

    pub(crate) fn covers<W>(&self, stored: &Stored<W>, entry: &Entry) -> bool {
        self.cells.has(stored.cell(entry.key_hash()))
    }

    pub(crate) fn entries<'a, W>(&self, stored: &'a Stored<W>) -> impl Iterator<Item = &'a Entry> {
        stored.entries.group(self.group.into()).iter().filter(|entry| self.covers(stored, entry))
    }

    pub(crate) fn unit_of(&self, entry: &Entry) -> Unit {
        let hash = hash_of_key(entry);
        if bytes_of(entry) >= self.large_from_bytes {
            Unit::Large(hash)
        } else {
            Unit::Bucket((hash % u64::from(self.buckets)) as u16)
        }
    }
}

/// Adds up the fingerprints of each unit.
struct Sums {
    buckets: Vec<u64>,
    large: BTreeMap<u64, u64>,
}

impl Sums {
    fn new(scope: &Scope) -> Self {
        Self { buckets: vec![0; scope.buckets.into()], large: BTreeMap::new() }
    }

    fn of(&mut self, unit: Unit) -> &mut u64 {
        let buckets = self.buckets.len();
        match unit {
            Unit::Bucket(number) => &mut self.buckets[usize::from(number) % buckets],
            Unit::Large(hash) => self.large.entry(hash).or_default(),
        }
    }

    fn add(&mut self, unit: Unit, fingerprint: u64) {
        let sum = self.of(unit);
        *sum = sum.wrapping_add(fingerprint);
    }

    fn into_units(self) -> BTreeMap<Unit, u64> {
        let buckets = self.buckets.into_iter().zip(0..).map(|(sum, number)| (Unit::Bucket(number), sum));
        let large = self.large.into_iter().map(|(hash, sum)| (Unit::Large(hash), sum));
        buckets.chain(large).filter(|(_, sum)| *sum != 0).collect()
    }
}

impl Transfers {
    /// Names all stored entries in these cells of a group.
    pub(crate) fn manifest<W>(&self, stored: &Stored<W>, group: u16, cells: Arcs) -> Manifest {
        let mut scope = Scope { revision: self.shipments.revision, group, cells, large_from_bytes: 0, buckets: 0 };
        let entries: Vec<&Entry> = scope.entries(stored).collect();
        let sizes = || entries.iter().map(|entry| bytes_of(entry));
        let bytes: usize = sizes().sum();
        scope.large_from_bytes = BUCKET_BYTES.max(bytes / LARGE_ENTRIES_MAX);
        let small_bytes: usize = sizes().filter(|size| *size < scope.large_from_bytes).sum();
        scope.buckets = (small_bytes / BUCKET_BYTES).clamp(1, BUCKETS_MAX) as u16;

        let mut sums = Sums::new(&scope);
        let mut checksum = 0_u64;
        for entry in entries {
            let fingerprint = fingerprint(entry);
            sums.add(scope.unit_of(entry), fingerprint);
            if !entry.is_deleted() {
                checksum = checksum.wrapping_add(fingerprint);
            }
        }
        Manifest { scope, units: sums.into_units(), checksum, bytes }
    }
}

impl Manifest {
    /// The units of single entries whose keys a store does not have.
    pub(crate) fn absent_values<W>(&self, stored: &Stored<W>) -> BTreeSet<Unit> {
        let held: BTreeSet<u64> = self.scope.entries(stored).map(hash_of_key).collect();
        self.units.keys().copied().filter(|unit| matches!(unit, Unit::Large(hash) if !held.contains(hash))).collect()
    }

    /// The scope has to be valid.
    pub(crate) fn compare<W>(&self, stored: &Stored<W>, staging: &Staging) -> Comparison {
        let scope = &self.scope;
        let mut differences = Sums::new(scope);
        for (unit, sum) in &self.units {
            differences.add(*unit, sum.wrapping_neg());
        }
        let mut held = Vec::new();
        let mut large = Vec::new();
        for entry in staging.over_stored(stored, scope) {
            let unit = scope.unit_of(entry);
            differences.add(unit, fingerprint(entry));
            held.push((unit, Named::of(stored, entry), bytes_of(entry)));
            if entry.whole_bytes() >= LARGE_BYTES_MIN {
                large.push((unit, entry));
            }
        }
        large.retain(|(unit, _)| *differences.of(*unit) != 0);
        held.retain(|(unit, ..)| *differences.of(*unit) == 0);
        Comparison {
            outdated: large.iter().filter_map(|(_, entry)| Some((hash_of_key(entry), entry.base()?))).collect(),
            lacked: self.units.keys().copied().filter(|unit| *differences.of(*unit) != 0).collect(),
            lacked_bytes: self.bytes.saturating_sub(held.iter().map(|(.., bytes)| bytes).sum()),
            matched: held.into_iter().map(|(_, named, _)| named).collect(),
        }
    }
}
