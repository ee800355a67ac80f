//! What a store tells of itself under epochs: to its operations, to the voters, and to operators.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use smallvec::SmallVec;
use swimring_membership::{Instant, NodeId};
use swimring_proto::epochs::{Epoch, EpochId, Owner, Readiness, StoreStatus};
use swimring_proto::member_report::LostValues;
use swimring_proto::report::DeathImpact;
use swimring_ring::KeyHash;

use super::Epochs;
use crate::replica::stored::arcs::GROUPS;
use crate::replica::stored::cells::numbers;
use crate::replica::stored::durability::{Durability, SavePolicy};
use crate::replica::stored::entries::COPIES_MAX;
use crate::replica::stored::requests::Progress;
use crate::replica::stored::{Access, Stored};

/// For how long a possible loss is reported.
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// The members without whose last writes owners have recently gone on.
#[derive(Debug, Default)]
pub(super) struct PossibleLosses {
    /// With the epoch and the time at which that last happened.
    members: BTreeMap<String, (Epoch, Instant)>,
    unlogged: BTreeSet<String>,
}

impl PossibleLosses {
    /// Returns whether that is news.
    pub(super) fn add(&mut self, now: Instant, epoch: Epoch, members: &BTreeSet<String>) -> bool {
        let is_news = members.iter().any(|name| self.members.get(name).is_none_or(|(known, _)| *known != epoch));
        if is_news {
            self.members.retain(|_, (_, at)| now < *at + REPORTED_FOR);
            self.members.extend(members.iter().map(|name| (name.clone(), (epoch, now))));
            self.unlogged.extend(members.iter().cloned());
        }
        is_news
    }
}

impl<W> Epochs<W> {
    /// Whether this store owns a key that needs absent holders.
    pub(crate) fn is_missing(&self, key_hash: KeyHash) -> bool {
        let arc = self.positions.arc_of(key_hash);
        self.claims.missing.get(&arc.group).is_some_and(|arcs| arcs.has(arc.number))
    }

    pub(crate) fn has_missing(&self) -> bool {
        !self.claims.missing.is_empty()
    }

    /// Whether an operation at a key hash of a group has to wait, or one at any.
    pub(crate) fn is_claiming(&self, stored: &Stored<W>, group: u16, key_hash: Option<KeyHash>) -> bool {
        let waits = |key_hash| stored.access(key_hash) == Access::Claiming && !self.is_missing(key_hash);
        if let Some(key_hash) = key_hash {
            return waits(key_hash);
        }
        let words = self.view.owned.group(group.into()).iter().zip(stored.serving.group(group.into()));
        let unserved: SmallVec<[u64; 4]> = words.map(|(owned, served)| owned & !served).collect();
        numbers(&unserved).any(|cell| waits(stored.config.layout.start_of_cell(group.into(), cell)))
    }

    /// Whether the entries at a key hash are left over from before the settled epoch.
    pub(crate) fn is_leftover(&self, key_hash: KeyHash) -> bool {
        self.positions.of(self.positions.arc_of(key_hash)).stamp < self.chosen.lists.settled()
    }

    /// The absent holders for which any owner waits, or this store for one of its keys.
    pub(crate) fn awaited_members(&self, key_hash: Option<KeyHash>) -> BTreeSet<String> {
        let is_own_gap = key_hash.map_or(self.has_missing(), |key_hash| self.is_missing(key_hash));
        let of_others = self.claims.awaited_by.values().filter(|_| key_hash.is_none());
        of_others.chain(is_own_gap.then_some(&self.claims.awaited)).flatten().cloned().collect()
    }

    pub(crate) fn awaited_nodes(&self) -> Vec<NodeId> {
        let names = self.awaited_members(None);
        self.chosen
            .lists
            .past_and_present_owners()
            .filter(|owner| names.contains(&owner.name))
            .map(|owner| owner.process.node)
            .collect()
    }

    pub(crate) fn count_owners(&self) -> usize {
        self.chosen.present.owners.len()
    }

    pub(crate) fn count_waiters(&self) -> usize {
        self.waiters.len()
    }

    pub(crate) fn status(&self, stored: &Stored<W>) -> StoreStatus {
        let Durability { policy, saved_step, .. } = stored.durability;
        // Unless it syncs, a node with a failed disk counts as one that does not save.
        let saves = policy == SavePolicy::Synced || policy == SavePolicy::Behind && !stored.entries.log.has_gap;
        let has_all = self.is_active && self.claims.finished.len() == self.count_owners();
        StoreStatus {
            readiness: Readiness::Ready,
            wanted_copies: self.wanted_copies.min(COPIES_MAX as u8),
            fitting_copies: self.fitting_copies(),
            followed: Some(EpochId { era: self.positions.scheme.era, epoch: self.followed }),
            is_done: has_all && (!saves || saved_step >= self.claims.finished_in),
            silent: self.links.silent,
            has_values: !stored.entries.is_empty(),
        }
    }

    /// Whether the list has the owners of the view.
    fn is_current(&self) -> bool {
        let is_present = |owner: &Owner| owner.process == self.me || self.view.has_other(owner.process);
        self.is_active
            && self.chosen.ring.digest() == self.view.ring.digest()
            && self.chosen.present.owners.iter().all(is_present)
    }

    pub(crate) fn copies_if_current(&self) -> Option<u8> {
        self.is_current().then_some(self.chosen.present.copies)
    }

    /// Whether this store serves all keys that it owns and that are not missing.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_current() && self.claims.due.is_empty() && self.claims.open.len() == self.claims.missing.len()
    }

    pub(crate) fn is_dropping_leftovers(&self) -> bool {
        self.may_drop_leftovers() && !self.claims.due.is_empty()
    }

    /// Whether a later claim or an earlier caller may still need this store.
    pub(crate) fn is_needed(&self) -> bool {
        let is_listed =
            self.chosen.lists.past_and_present_owners().any(|owner| owner.directory == self.chosen.directory);
        is_listed || self.chosen.lists.settled() == 0 || self.waiters.len() > 0
    }

    /// About how many of the store's entries the owners still have to stamp at other holders.
    pub(crate) fn leftovers(&self, stored: &Stored<W>) -> usize {
        let held = if self.is_needed() { stored.leftovers() } else { 0 };
        let groups = self.unstamped_groups();
        (held * groups.max(1)).div_ceil(usize::from(GROUPS) * self.count_owners().max(1))
    }

    /// The groups that the owners still have to stamp, summed over the owners.
    pub(crate) fn unstamped_groups(&self) -> usize {
        let unfinished = (0..self.count_owners()).filter(|link_index| !self.claims.finished.contains(link_index));
        unfinished.map(|link_index| usize::from(*self.claims.claimed_by.get(&link_index).unwrap_or(&GROUPS))).sum()
    }

    pub(crate) fn progress(&self) -> Progress {
        // An epoch with missing arcs does not settle, but nothing moves.
        let awaits_others = !self.is_current() || !self.chosen.lists.is_settled() && self.claims.awaited_by.is_empty();
        Progress {
            claiming: self.claims.open.len() - self.claims.missing.len(),
            copying: self.waiters.len(),
            repairing: 0,
            offering: self.claims.fetched_by_others.len(),
            checking: self.claims.due.len() + usize::from(awaits_others || self.lacks_copies()),
        }
    }

    /// About how many values of this store's arcs are not with their holders yet.
    pub(crate) fn missing_copies(&self, stored: &Stored<W>) -> usize {
        let share_of_owned = usize::from(self.chosen.present.copies) + 1;
        stored.entries.len() * self.progress().claiming / usize::from(GROUPS) / share_of_owned
    }

    pub(crate) fn note_loss(&mut self, now: Instant, member: String) {
        self.losses.add(now, self.epoch(), &[member].into());
    }

    pub(crate) fn lost_values(&self, now: Instant) -> Option<LostValues> {
        let recent = self.losses.members.iter().filter(|(_, (_, at))| now < *at + REPORTED_FOR);
        let ago_s = now.since(recent.clone().map(|(_, (_, at))| *at).max()?).as_secs();
        Some(LostValues { members: recent.map(|(name, _)| name.clone()).collect(), ago_s })
    }

    pub(crate) fn poll_lost_values(&mut self) -> Option<BTreeSet<String>> {
        Some(std::mem::take(&mut self.losses.unlogged)).filter(|members| !members.is_empty())
    }

    pub(crate) fn toll(&self, now: Instant) -> Option<DeathImpact> {
        if self.has_missing() {
            return Some(DeathImpact {
                dead: self.claims.awaited.len(),
                loses_values: true,
                for_s: now.since(self.claims.began).as_secs(),
            });
        }
        self.lost_values(now).map(|lost| DeathImpact {
            dead: lost.members.len(),
            loses_values: true,
            for_s: lost.ago_s,
        })
    }
}
