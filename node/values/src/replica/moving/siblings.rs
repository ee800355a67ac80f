//! Keeps *siblings* together: entries with the same key hash and number of copies, such as the Redis keys of one `{tag}`.
//!
//! A transaction can span any siblings. If owner and holders are lost, the next owner serves whatever other nodes have.
//! So these get and drop all siblings at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use super::peer::Kind;
use super::{MESSAGE_BYTES, Moving};
use crate::replica::stored::budget::Level;
use crate::replica::stored::encoding::bytes_of;
use crate::replica::stored::entries::{Change, Entries, Entry, Room};
use crate::replica::stored::{Access, Stored, VersionRef};

/// Most bytes of siblings that accompany the changes of one group. Callers wait for them, and spare copies are made under overload.
const BYTES_MAX: usize = MESSAGE_BYTES;

/// An outdated version waits no longer for its siblings. It must not outlive the tombstone of its key, or it would come back.
const OUTDATED_KEPT_FOR: Duration = Duration::from_secs(2);

/// Why an owner does not need a version here.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Cause {
    Replicated,
    Outdated,
}

/// A version that stays only for its siblings.
#[derive(Copy, Clone, Debug)]
pub(super) struct Unneeded {
    pub(super) version: u64,
    /// `None` unless it is outdated.
    kept_until: Option<Instant>,
}

/// What siblings have in common.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Family {
    key_hash: KeyHash,
    copies: u8,
}

impl Family {
    pub(super) fn of(entry: &Entry) -> Self {
        Self { key_hash: entry.key_hash(), copies: entry.copies() }
    }
}

/// The candidates that are siblings of the `sent` entries, and not among them. Empty if they exceed `room` bytes or the limit.
pub(super) fn siblings_of<'a>(
    sent: &[&Entry],
    candidates: impl Iterator<Item = &'a Entry>,
    room: usize,
) -> Vec<&'a Entry> {
    let families: BTreeSet<Family> = sent.iter().copied().map(Family::of).collect();
    let keys: BTreeSet<&[u8]> = sent.iter().map(|entry| entry.content().key()).collect();
    let mut siblings = Vec::new();
    let mut bytes = 0;
    for entry in candidates {
        if families.contains(&Family::of(entry)) && !keys.contains(entry.content().key()) {
            bytes += bytes_of(entry);
            if bytes > room.min(BYTES_MAX) {
                return Vec::new();
            }
            siblings.push(entry);
        }
    }
    siblings
}

/// Whether a full store has to take a replica all the same, because it would otherwise have only some of a small family.
///
/// It refuses a new family only once it is beyond its limit. So it does not refuse one sibling, and take a smaller one.
pub(super) fn would_tear_family(entries: &Entries, replica: &Change) -> bool {
    let family = Family { key_hash: replica.place, copies: replica.copies };
    let is_sibling = |entry: &&Entry| {
        Family::of(entry) == family && !entry.is_deleted() && entry.content().key() != replica.content.key()
    };
    let mut has_sibling = false;
    let mut bytes = replica.content.bytes();
    for sibling in entries.group(entries.group_of(replica.place)).iter().filter(is_sibling) {
        has_sibling = true;
        bytes += bytes_of(sibling);
        if bytes > BYTES_MAX {
            break;
        }
    }
    bytes <= BYTES_MAX && (has_sibling || entries.fits(Room { entries: 1, bytes: 0 }, Level::WholeReserve))
}

impl<W> Moving<W> {
    /// The siblings that a node needs besides these changed entries of one group, in at most `room` bytes.
    pub(super) fn lacked_siblings<'a>(
        &self,
        stored: &'a Stored<W>,
        node: NodeId,
        changed: &[&Entry],
        room: usize,
    ) -> Vec<&'a Entry> {
        let peer = &self.peers[&node];
        let Some(group) = changed.first().map(|entry| stored.group(entry.key_hash())) else { return Vec::new() };
        let may_be_behind =
            self.checks.is_pending(group) || peer.repairs.contains(&group) || peer.in_flight(Kind::Repair) > 0;
        let is_spare = |entry: &&Entry| !self.holders(entry.key_hash(), entry.copies()).contains(&node);
        // It lacks none then, so ordinary writes do not pay for the search.
        if !may_be_behind && !changed.iter().any(is_spare) {
            return Vec::new();
        }
        let lacked = stored.entries.unknown_at(group.into(), peer.id);
        siblings_of(changed, lacked.filter(|entry| stored.serving.has(entry.key_hash())), room)
    }

    /// Drops versions that their owner does not need here, unless a sibling has to stay. Returns the groups in which some are kept.
    pub(super) fn drop_together(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        owner: NodeId,
        mut unneeded: Vec<(VersionRef, Cause)>,
    ) -> Vec<u16> {
        unneeded.sort_by_key(|(version, _)| version.group);
        let peer = self.peers.get_mut(&owner).expect("answers of former peers are dropped");
        let mut kept = Vec::new();
        for versions in unneeded.chunk_by(|(one, _), (next, _)| one.group == next.group) {
            let group = versions[0].0.group;
            let held = |(version, cause): &(VersionRef, Cause)| {
                let entry = stored.entries.get_by_number(group.into(), version.key)?;
                let may_go = entry.version() == version.version && stored.access(entry.key_hash()) == Access::Elsewhere;
                may_go.then(|| (*version, *cause, Family::of(entry)))
            };
            let held: Vec<(VersionRef, Cause, Family)> = versions.iter().filter_map(held).collect();
            let staying = count_staying(stored.entries.group(group.into()), held.iter().map(|(.., family)| *family));
            for (version, cause, family) in held {
                let known = peer.unneeded.get(&version.key).filter(|known| known.version == version.version);
                let if_outdated = (cause == Cause::Outdated).then_some(now + OUTDATED_KEPT_FOR);
                let kept_until = known.and_then(|known| known.kept_until).or(if_outdated);
                if staying[&family] > 0 && kept_until.is_none_or(|until| now < until) {
                    peer.unneeded.insert(version.key, Unneeded { version: version.version, kept_until });
                    kept.push(group);
                } else {
                    peer.unneeded.remove(&version.key);
                    stored.entries.remove_by_number(group.into(), version.key);
                }
            }
        }
        kept.dedup();
        kept
    }
}

/// For the family of each leaving entry: how many of its entries in the group do not leave.
fn count_staying(group: &[Entry], leaving: impl Iterator<Item = Family>) -> BTreeMap<Family, isize> {
    let mut counts = BTreeMap::new();
    for family in leaving {
        *counts.entry(family).or_default() -= 1;
    }
    for entry in group {
        if let Some(count) = counts.get_mut(&Family::of(entry)) {
            *count += 1;
        }
    }
    counts
}
