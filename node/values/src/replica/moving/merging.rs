//! What becomes of two versions of an entry: the later one wins, unless both have to be joined.

use std::cmp::Ordering;
use std::panic::RefUnwindSafe;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_membership::codec::Slice;

use super::Moving;
use super::conflicts::{Rival, Source};
use super::siblings::would_tear_family;
use crate::replica::stored::budget::Level;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entity::{self, Entity};
use crate::replica::stored::entries::{
    Base, Change, Edited, Full, KeyValue, Merged, Room, deletion_ends, is_evictable,
};
use crate::replica::stored::outbox::Outbox;
use crate::replica::stored::versions::is_guess;
use crate::replica::stored::{Access, FRAME_BYTES, Stored, VersionRef, collection, counter};

/// The merge functions of an application.
pub trait Merger: Send + Sync + RefUnwindSafe + std::fmt::Debug {
    /// Joins two values of a map that were written apart. `None`: the later one wins.
    fn merge(&self, map: &str, earlier: &[u8], later: &[u8]) -> Option<Vec<u8>>;
}

fn version_of<W>(stored: &Stored<W>, item: &Item<'_>) -> VersionRef {
    VersionRef {
        group: stored.group(item.key_hash()),
        key: stored.entries.key_number(item.key.0),
        version: item.version,
    }
}

impl<W> Moving<W> {
    /// Takes an entry of another process if it is newer than what this node has.
    pub(super) fn merge(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        item: &Item<'_>,
        source: Source,
    ) -> Result<Merged, Full> {
        self.merge_with_content(now, stored, item, None, source)
    }

    /// Like [`merge`](Self::merge). `content`: the item's key and value, if they have their memory already.
    pub(super) fn merge_with_content(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        item: &Item<'_>,
        content: Option<KeyValue>,
        source: Source,
    ) -> Result<Merged, Full> {
        let mut merged = self.weigh(now, stored, item, source)?;
        if merged == Merged::Newer {
            let expires = item.ttl_ms.map(|ttl| now + Duration::from_millis(ttl));
            let content = content.unwrap_or_else(|| stored.allocate(item.key.0, item.value.0));
            merged = self.take_newer(now, stored, item.to_change(content, expires), None, source)?;
        }
        self.note_merged(now, stored, version_of(stored, item), merged, source);
        Ok(merged)
    }

    /// Like [`merge`](Self::merge), for an entry that has its memory already.
    pub(super) fn merge_staged(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        staged: Change,
        source: Source,
    ) -> Result<(), Full> {
        let Change { place, ref content, version, expires, writes, copies, is_deleted } = staged;
        let ttl_ms = expires.map(|at| at.since(now).as_millis() as u64);
        let key = Slice(content.key());
        let value = Slice(content.value());
        let item = Item { place: place.0, version, writes, copies, is_deleted, ttl_ms, key, value };
        let version = version_of(stored, &item);
        let mut merged = self.weigh(now, stored, &item, source)?;
        if merged == Merged::Newer {
            merged = self.take_newer(now, stored, staged, None, source)?;
        }
        self.note_merged(now, stored, version, merged, source);
        Ok(())
    }

    /// Like [`merge`](Self::merge), for an item whose value is a patch. Refuses it unless this node has its base.
    pub(super) fn merge_patch(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        item: &Item<'_>,
        base: Base,
        source: Source,
    ) -> Result<Merged, Full> {
        let patch = item.value.0;
        let held = stored.entries.find(item.key_hash(), item.key.0).filter(|held| held.base() == Some(base));
        let content = held.and_then(|held| held.patched(patch, stored.config.allocate)).ok_or(Full)?;
        let mut merged = self.weigh(now, stored, &Item { value: Slice(content.value()), ..*item }, source)?;
        if merged == Merged::Newer {
            let expires = item.ttl_ms.map(|ttl| now + Duration::from_millis(ttl));
            merged = self.take_newer(now, stored, item.to_change(content, expires), Some(patch), source)?;
        }
        self.note_merged(now, stored, version_of(stored, item), merged, source);
        Ok(merged)
    }

    /// Does all of a merge, except that it does not store an item which is newer.
    fn weigh(&mut self, now: Instant, stored: &mut Stored<W>, item: &Item<'_>, source: Source) -> Result<Merged, Full> {
        if !item.has_valid_key() {
            return Err(Full);
        }
        stored.hear_version(now, item.version);
        let key_hash = item.key_hash();
        let key = item.key.0;
        let value = item.value.0;
        if self.is_left_to_owner(now, stored, item) {
            // The check offers the owner what this node has.
            self.checks.add(now, stored.group(key_hash));
            return Err(Full);
        }
        if let Some(joined) = self.join(now, stored, item) {
            stored.take(joined, None);
            self.note_compared(stored, item, source);
            stored.release_watchers(key_hash);
            // The other copies have to get it, and the owner if that is another node.
            self.checks.add(now, stored.group(key_hash));
            return Ok(Merged::Older);
        }
        if self.rival_of(stored, item, source).is_some() {
            let theirs = Rival { holder: source.holder, version: item.version };
            self.note_conflict(now, stored, key_hash, stored.entries.key_number(key), theirs);
        }
        if self.defend_guess(now, stored, item) {
            return Ok(Merged::Older);
        }
        let merged = match self.compare_guess_with_tombstone(now, stored, item) {
            // Callers wait for copies of the tombstone, and a lower version would not count for them.
            Some(Merged::Newer) if self.awaited.has(stored.entries.key_number(key)) => return Err(Full),
            Some(merged) => merged,
            None => stored.entries.compare(key_hash, key, (item.version, item.is_deleted, value)),
        };
        if merged == Merged::Newer {
            self.note_compared(stored, item, source);
            if !self.outdated.is_empty() {
                self.note_superseded(
                    now,
                    stored,
                    stored.group(key_hash),
                    stored.entries.key_number(key),
                    Some(item.version),
                );
            }
        }
        Ok(merged)
    }

    /// Stores a version in place of an earlier one. A store without room for it keeps neither.
    fn take_newer(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        change: Change,
        patch: Option<&[u8]>,
        source: Source,
    ) -> Result<Merged, Full> {
        let key_hash = change.place;
        let fits = source.is_admitted || stored.entries.has_room_to_take(now, &change);
        let is_owner = stored.access(key_hash) != Access::Elsewhere;
        if !fits && !is_owner && !would_tear_family(&stored.entries, &change) {
            self.refuse(stored, &change);
            return Err(Full);
        }
        // An owner takes all other values beyond its limits, or it would call them absent.
        let is_evicted = !fits
            && is_owner
            && is_evictable(stored.evictions.policy, change.content.key(), change.expires.is_some())
            && entity::due(&change.content).is_none();
        if is_evicted {
            self.evict_on_arrival(now, stored, &change);
        } else {
            stored.take(change, patch);
        }
        self.intake.note_taken(now, stored);
        stored.release_watchers(key_hash);
        Ok(if is_evicted { Merged::Older } else { Merged::Newer })
    }

    fn refuse(&mut self, stored: &mut Stored<W>, newer: &Change) {
        if let Some(owner) = self.owner(newer.place).filter(|_| self.is_holder(newer.place, newer.copies)) {
            self.outages.note_refused(owner);
        }
        let key = newer.content.key();
        if stored.entries.find(newer.place, key).is_some_and(|held| !held.is_deleted()) {
            stored.entries.remove_by_number(stored.group(newer.place).into(), stored.entries.key_number(key));
        }
    }

    /// The tombstone lies just above the value, so that a write which is still on its way wins.
    fn evict_on_arrival(&mut self, now: Instant, stored: &mut Stored<W>, value: &Change) {
        let tombstone = Change {
            content: KeyValue::new(value.content.key(), b""),
            version: stored.version_after(now, value.place, value.version),
            expires: Some(deletion_ends(now)),
            writes: 0,
            is_deleted: true,
            ..*value
        };
        stored.take(tombstone, None);
        stored.evictions.count += 1;
        self.checks.add(now, stored.group(value.place));
    }

    fn note_merged(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        version: VersionRef,
        merged: Merged,
        source: Source,
    ) {
        if merged != Merged::Older
            && let Some(from) = source.holder
        {
            self.note_confirmed(now, stored, version, from);
        }
    }

    /// Like [`merge`](Self::merge), for an item whose value is edits. Refuses them if this node has an earlier version than they apply to.
    pub(super) fn merge_edits(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        item: &Item<'_>,
        base: Base,
        source: Source,
    ) -> Result<Merged, Full> {
        stored.hear_version(now, item.version);
        let key_hash = item.key_hash();
        let key = item.key.0;
        let edits = item.value.0;
        let Item { version, writes, copies, .. } = *item;
        let held = stored.entries.find(key_hash, key).ok_or(Full)?;
        let merged = match (held.version(), held.is_deleted()).cmp(&(version, false)) {
            Ordering::Greater => return Ok(Merged::Older),
            Ordering::Equal => Merged::Same,
            Ordering::Less => {
                let fits = source.is_admitted
                    || collection::growth(edits).0 == 0
                    || stored.entries.fits(Room::for_bytes(edits.len()), Level::WholeReserve);
                if held.base() != Some(base) || !fits {
                    return Err(Full);
                }
                let expires = item.ttl_ms.map(|ttl| now + Duration::from_millis(ttl));
                stored.entries.edit(Edited { key_hash, key, edits, version, expires, writes, copies }).ok_or(Full)?;
                Merged::Newer
            }
        };
        let confirmed = VersionRef { group: stored.group(key_hash), key: stored.entries.key_number(key), version };
        if let Some(from) = source.holder {
            self.note_confirmed(now, stored, confirmed, from);
        }
        Ok(merged)
    }

    /// Whether a copy of an entity was written apart from the one that this node has. Only the owner merges them, so it happens once.
    fn is_left_to_owner(&self, now: Instant, stored: &Stored<W>, item: &Item<'_>) -> bool {
        let key_hash = item.key_hash();
        let key = item.key.0;
        let is_copy = entity::is_entity(key) && stored.access(key_hash) == Access::Elsewhere;
        if !is_copy {
            return false;
        }
        let Some(held) = stored.entries.get(now, key_hash, key) else { return false };
        let ours = Entity::of(held.content().value());
        let theirs = Entity::of(item.value.0);
        theirs.lacks_writes_of(&ours) && ours.lacks_writes_of(&theirs)
    }

    /// A new version with the content of two that were written apart. `None` if the later of them has everything.
    fn join(&mut self, now: Instant, stored: &mut Stored<W>, item: &Item<'_>) -> Option<Change> {
        let key_hash = item.key_hash();
        let key = item.key.0;
        let held = stored.entries.get(now, key_hash, key)?;
        if !item.is_live() {
            return None;
        }
        let (earlier, later, expires) = if item.version > held.version() {
            (held.content().value(), item.value.0, item.ttl_ms.map(|ttl| now + Duration::from_millis(ttl)))
        } else {
            (item.value.0, held.content().value(), held.expires())
        };
        let joined = if entity::is_entity(key) {
            self.join_entities(key, Entity::of(earlier), Entity::of(later))?
        } else {
            counter::join(key, held.content().value(), item.value.0).filter(|joined| joined != later)?
        };
        let expires =
            if entity::is_entity(key) { self.expiry_of_joined(now, stored, &joined, expires) } else { expires };
        let writes = held.writes().max(item.writes);
        let copies = held.copies().max(item.copies);
        let content = stored.allocate(key, &joined);
        // Not just the next number: two nodes that join different values must not give them the same version.
        let are_guesses = is_guess(held.version()) && is_guess(item.version);
        let version = if are_guesses { self.next_guess(now, stored, key_hash) } else { stored.next_version(now) };
        Some(Change { place: key_hash, content, version, expires, writes, copies, is_deleted: false })
    }

    /// One side may have had effects that keep the entity from expiring, and the other none.
    fn expiry_of_joined(
        &self,
        now: Instant,
        stored: &Stored<W>,
        joined: &[u8],
        of_later: Option<Instant>,
    ) -> Option<Instant> {
        let outbox = Outbox::take_from(&mut Entity::of(joined).notes().timers);
        let remembered = outbox.expiry.map(|at| now + Duration::from_nanos(at.saturating_sub(stored.time(now))));
        of_later.or(remembered).filter(|_| !outbox.holds_entity())
    }

    fn join_entities(&self, key: &[u8], earlier: Entity<'_>, later: Entity<'_>) -> Option<Vec<u8>> {
        let merge =
            |earlier: &[u8], later: &[u8]| self.merger.as_ref()?.merge(entity::split_key(key)?.0, earlier, later);
        let joined = later.lacks_writes_of(&earlier).then(|| later.join(&earlier, merge))?;
        // A value that no message can carry would never get a copy.
        let fits = key.len() + joined.len() + FRAME_BYTES <= self.config.message_bytes_max;
        Some(if fits { joined } else { later.join(&earlier, |_, _| None) })
    }
}
