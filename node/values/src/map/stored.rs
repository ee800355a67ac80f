//! Where the value of a key is stored: under one of two stored keys, one for each [`Encoding`].

use bytes::Bytes;
use smallvec::SmallVec;
use swimring_membership::Instant;
use swimring_membership::codec::Slice;
use swimring_ring::KeyHash;

use super::Encoding;
use super::wire::Reply;
use crate::encode;
use crate::replica::stored::entity::{Entity, MARK, Notes};
use crate::replica::stored::entries::{Entry, Full, KeyValue};
use crate::replica::{Basis, Replica, WriteOptions};

/// The two stored keys of a key. They have the same key hash, so a change of both is copied as a whole.
pub(super) struct StoredKeys {
    pub(super) key_hash: KeyHash,
    /// In the order of the variants of [`Encoding`].
    pub(super) both: [SmallVec<[u8; 64]>; 2],
}

impl StoredKeys {
    pub(super) fn new(key_hash: KeyHash, map: &str, key: &[u8]) -> Self {
        let mut keys = Self { key_hash, both: Default::default() };
        for (stored, mark) in keys.both.iter_mut().zip([MARK, 0]) {
            stored.push(map.len() as u8 | mark);
            stored.extend_from_slice(map.as_bytes());
            stored.extend_from_slice(key);
        }
        keys
    }

    pub(super) fn of(&self, encoding: Encoding) -> &[u8] {
        &self.both[encoding as usize]
    }

    /// What the key has. Both stored keys have a value only if 0.1.1, or the other side of a partition, has written one.
    pub(super) fn get<'a, W>(&self, replica: &'a Replica<W>, now: Instant) -> Option<Stored<'a>> {
        let get =
            |encoding| replica.get(now, self.key_hash, self.of(encoding)).map(|entry| Stored::of(encoding, entry));
        match (get(Encoding::Named), get(Encoding::Positional)) {
            (Some(named), Some(positional)) if named.version < positional.version => Some(positional),
            (named, positional) => named.or(positional),
        }
    }

    /// Whether the key has no real entry here, and may have one at members that are lost.
    pub(super) fn may_be_missing<W>(&self, replica: &Replica<W>, copies: u8) -> bool {
        // Timers and effects do not know the policy of their map.
        let copies_of = |key: &[u8]| replica.entries().find(self.key_hash, key).map_or(0, Entry::copies).max(copies);
        self.both.iter().all(|key| replica.may_lack(self.key_hash, key, copies_of(key)))
    }

    /// Stores a new entry, if there is one, and deletes what else the key has. Returns the new version.
    pub(super) fn set<W>(
        &self,
        replica: &mut Replica<W>,
        now: Instant,
        new: Option<KeyValue>,
        options: WriteOptions,
        basis: Basis,
    ) -> Result<u64, Full> {
        let first = new.as_ref().map(|content| content.key()[0]);
        let version = new.map(|content| replica.write(now, self.key_hash, content, options, basis)).transpose()?;
        for other in self.both.iter().filter(|key| Some(key[0]) != first) {
            replica.remove(now, self.key_hash, other, options, basis);
        }
        Ok(version.unwrap_or(0))
    }
}

/// The entry of a key.
#[derive(Copy, Clone)]
pub(super) struct Stored<'a> {
    pub(super) encoding: Encoding,
    pub(super) version: u64,
    /// A write with these keeps its expiry and its copies.
    pub(super) options: WriteOptions,
    pub(super) bytes: &'a [u8],
}

impl<'a> Stored<'a> {
    fn of(encoding: Encoding, entry: &'a Entry) -> Self {
        let options = WriteOptions { expires: entry.expires(), copies: entry.copies(), awaits_copies: true };
        Self { encoding, version: entry.version(), options, bytes: entry.content().value() }
    }

    pub(super) fn with_bytes<'b>(self, bytes: &'b [u8]) -> Stored<'b> {
        Stored { encoding: self.encoding, version: self.version, options: self.options, bytes }
    }

    /// `None` for an entity that was removed.
    pub(super) fn value(self) -> Option<(Encoding, &'a [u8])> {
        let value = if self.encoding == Encoding::Named { Entity::of(self.bytes).value? } else { self.bytes };
        Some((self.encoding, value))
    }

    /// Whether it has timers, or an outbox.
    pub(super) fn has_timers(self) -> bool {
        self.encoding == Encoding::Named && Entity::of(self.bytes).due.is_some()
    }

    pub(super) fn notes(self) -> Notes<'a> {
        if self.encoding == Encoding::Named { Entity::of(self.bytes).notes() } else { Notes::default() }
    }
}

/// The version of the value, or 0 if there is none.
pub(super) fn version_of(stored: Option<Stored<'_>>) -> u64 {
    stored.filter(|stored| stored.value().is_some()).map_or(0, |stored| stored.version)
}

/// The reply with the value.
pub(super) fn found(stored: Option<Stored<'_>>) -> Bytes {
    encode(&match stored.and_then(|stored| Some((stored.version, stored.value()?))) {
        Some((version, (Encoding::Named, value))) => Reply::FoundNamed(version, Slice(value)),
        Some((version, (Encoding::Positional, value))) => Reply::Found(version, Slice(value)),
        None => Reply::Absent,
    })
}

/// The reply for a caller that has to wait for a change.
pub(super) fn not_yet(stored: Option<Stored<'_>>, now: Instant) -> Bytes {
    let expires_ms = stored.and_then(|stored| stored.options.expires).map(|at| at.since(now).as_millis() as u64 + 1);
    encode(&Reply::NotYet(version_of(stored), expires_ms))
}
