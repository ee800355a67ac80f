//! The one record of the members that a store has lost. Gaps, lost values, the lifetime of tombstones and the sides of
//! a partition all follow from it. It knows no messages and no files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instance, Instant, Name, NodeId};
use swimring_proto::member_report::LostValues;
use swimring_proto::report::DeathImpact;
use swimring_ring::Ring;

use self::gaps::{Gaps, Lost, OutageReport, Return};
use self::lost_values::RecentLosses;
use self::missing::{Missing, Told};
use self::silent_seeds::SilentSeeds;
use self::trouble::{SUSPECTED_AFTER, Trouble};
use super::stored::entries::{Entry, deletion_ends};
use super::stored::past::Coverage;
use super::stored::versions::written_at;
use super::stored::view::ClusterView;

pub(super) mod gaps;
mod lost_values;
pub(super) mod missing;
pub(super) mod silent_seeds;
mod trouble;

#[derive(Debug)]
pub(super) struct Outages {
    me: Instance,
    contacts: BTreeMap<NodeId, Contact>,
    /// The lost processes that were ejected, and never cut off. They have acknowledged no write that waits for copies.
    merely_ejected: Vec<Instance>,
    trouble: Trouble,
    gaps: Gaps,
    missing: Missing,
    recent_losses: RecentLosses,
    /// Rises whenever the files have to be told again who is lost.
    revision: u64,
}

/// A present member, as far as its loss would need it.
#[derive(Debug)]
struct Contact {
    process: Instance,
    name: Name,
    /// The HLC time at which it was last heard.
    heard_at: u64,
    /// Until all values are restored: the HLC time since which it was on another side of a partition.
    apart_since: Option<u64>,
}

/// A new view, and the state in which it finds the store.
pub(super) struct Observation<'a> {
    pub(super) before: Option<&'a ClusterView>,
    pub(super) view: &'a ClusterView,
    /// The HLC time. It is 0 until this store, or one that it has heard, has begun to serve.
    pub(super) time: u64,
    pub(super) has_values: bool,
    /// For how long the oldest copy of a recent change has waited for its answer.
    pub(super) longest_wait: Duration,
}

/// Which members a store has lost, as it tells a store that starts, and its files.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// Includes the present ring, even if no member is lost under it.
    pub(super) outages: Vec<OutageReport>,
    pub(super) missing: Vec<Told>,
    /// The owners whose replicas the store has refused. It tells only its own files, in a note of its own.
    #[serde(skip)]
    pub(super) refused: BTreeSet<NodeId>,
}

impl Outages {
    pub(super) fn new(me: Instance) -> Self {
        Self {
            me,
            contacts: BTreeMap::new(),
            merely_ejected: Vec::new(),
            trouble: Trouble::default(),
            gaps: Gaps::default(),
            missing: Missing::default(),
            recent_losses: RecentLosses::default(),
            revision: 0,
        }
    }

    pub(super) fn observe(&mut self, now: Instant, observation: &Observation<'_>) {
        let Observation { before, view, time, longest_wait, .. } = *observation;
        if view.retaken {
            self.trouble.note_absence();
        }
        self.note_losses(now, observation);
        let is_new_ring = before.is_none_or(|before| before.ring.digest() != view.ring.digest());
        // A node without keys may see a ring of dead members only, under which nothing is ever written.
        let owns_keys = view.ring.members().iter().any(|member| member.id == self.me.node);
        if is_new_ring && (owns_keys || !self.gaps.has_ring()) {
            self.gaps.note_ring(now, &view.ring);
        }
        if before.is_none_or(|before| before.founded_without.is_empty()) {
            self.gaps.silent_seeds.inherit(now, &view.founded_without);
        }
        self.note_arrivals(observation);
        self.missing.observe(now, view);
        let heard_at = self.contacts.values().map(|contact| contact.heard_at).max().unwrap_or(0);
        self.trouble.note_suspects(time, view.has_suspects, heard_at, longest_wait);
        self.note_change(now);
    }

    /// Removes the processes that are gone. Those that have not handed over their values are lost.
    fn note_losses(&mut self, now: Instant, &Observation { view, time, has_values, .. }: &Observation<'_>) {
        // A member that leaves while no member owns keys hands nothing over. If this store has values, the whole
        // cluster is stopping.
        let leaves_in_vain = view.ring.members().is_empty() && !has_values;
        // A member that has left while this node counted as dead may have handed its values to one that this node has lost.
        let leaves_elsewhere = self.trouble.was_away() && self.gaps.are_being_restored();
        self.merely_ejected.retain(|process| view.ejected.contains(process) || view.has_other(*process));
        self.contacts.retain(|node, contact| {
            if view.has_other(contact.process) {
                return true;
            }
            self.merely_ejected.retain(|process| *process != contact.process);
            if view.ejected.contains(&contact.process) && contact.apart_since.is_none() {
                self.merely_ejected.push(contact.process);
            }
            let is_replaced = view.others.contains_key(node);
            let is_down = view.down.iter().any(|process| process.node == *node);
            if is_replaced || is_down || leaves_in_vain || leaves_elsewhere {
                let heard_at = self.trouble.end_of_member(time, contact.heard_at);
                let lost = Lost { name: contact.name.to_string(), life: contact.process.life, heard_at };
                self.gaps.note_lost(now, *node, &lost);
                self.trouble.note_loss(time);
            }
            false
        });
    }

    /// Adds the new processes, and notes which were on another side of a partition.
    fn note_arrivals(&mut self, &Observation { before, view, time, .. }: &Observation<'_>) {
        let obeys_majority = view.majority.is_some();
        // An ejected node has acknowledged nothing that the others lack, and neither has a store without a time.
        let was_ejected = view.is_ejected || before.is_some_and(|before| before.is_ejected);
        let was_declared_dead = view.retaken && !was_ejected && time > 0;
        let has_stopped = obeys_majority && before.is_none_or(|before| before.owned.is_empty());
        for (node, other) in &view.others {
            // A member of an older cluster has always been apart.
            let apart_since = (self.gaps.await_seeds() && !other.joins).then_some(0);
            let new = || Contact { process: other.process, name: other.name.clone(), heard_at: time, apart_since };
            let contact = self.contacts.entry(*node).or_insert_with(new);
            let lost_at = self.gaps.heard_at(other.process);
            // What a side without a majority has written alone, it has not acknowledged.
            if !obeys_majority && contact.apart_since.is_none() {
                let cut_at = self.trouble.cut_at().unwrap_or(contact.heard_at);
                let cut_off_at = lost_at.filter(|_| !self.merely_ejected.contains(&other.process));
                contact.apart_since = cut_off_at.or(was_declared_dead.then_some(cut_at));
            }
            // The side that has gone on knows better which of its members have handed over.
            if has_stopped && lost_at.is_some() && !other.joins {
                self.gaps.forget_outages_with(other.process);
            }
        }
    }

    /// Learns from a member that it has been on another side of a partition since this HLC time.
    pub(super) fn hear_apart(&mut self, from: Instance, since: u64) {
        if let Some(contact) = self.contacts.get_mut(&from.node).filter(|contact| contact.process == from) {
            contact.apart_since = Some(contact.apart_since.map_or(since, |known| known.min(since)));
        }
    }

    /// Files that continue long after their process was lost show that it was cut off before it ended.
    pub(super) fn note_files(&mut self, process: Instance, coverage: Coverage) {
        let losses = self.gaps.lost().filter(|(node, _)| **node == process.node);
        let Some(heard_at) = losses.map(|(_, lost)| lost.heard_at).max().filter(|time| *time > 0) else { return };
        let suspected_at = heard_at + SUSPECTED_AFTER.as_nanos() as u64;
        if coverage.from <= heard_at && suspected_at < coverage.until {
            self.hear_apart(process, heard_at);
        }
    }

    pub(super) fn note_heard(&mut self, from: Instance, time: u64) {
        if let Some(contact) = self.contacts.get_mut(&from.node).filter(|contact| contact.process == from) {
            contact.heard_at = time;
        }
    }

    /// Notes that all values are where this ring wants them, at this HLC time. That ends each partition.
    pub(super) fn note_restored(
        &mut self,
        now: Instant,
        time: u64,
        ring: &Ring,
        return_of: impl Fn(NodeId, &Lost) -> Return,
    ) {
        self.gaps.note_restored(now, ring, return_of);
        self.merely_ejected.retain(|process| !self.contacts.contains_key(&process.node));
        for contact in self.contacts.values_mut() {
            contact.heard_at = time;
            contact.apart_since = None;
        }
        self.trouble.end();
        self.note_change(now);
    }

    /// Stops waiting for all lost members.
    pub(super) fn give_up(&mut self, now: Instant) {
        self.gaps.give_up(None);
        self.note_change(now);
    }

    fn note_change(&mut self, now: Instant) {
        self.revision += 1;
        self.note_ended_gaps(now);
    }

    fn note_ended_gaps(&mut self, now: Instant) {
        while let Some(gap) = self.gaps.poll_ended() {
            self.recent_losses.add(now, gap);
        }
    }

    /// Forgets what is long over. The store calls this once a minute.
    pub(super) fn handle_routine(&mut self, now: Instant) {
        self.trouble.end();
        self.gaps.give_up(Some(now));
        self.note_ended_gaps(now);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.missing.expire(now);
        self.recent_losses.expire(now);
    }

    /// Learns of outages from another store or from files. `ring` is the present one.
    pub(super) fn hear(&mut self, now: Instant, ring: &Ring, outages: Vec<OutageReport>) {
        self.gaps.hear(now, ring, outages);
        self.gaps.forget_loss_of(self.me);
    }

    pub(super) fn hear_missing(&mut self, now: Instant, told: Vec<Told>) {
        self.missing.hear(now, told, |node| node == self.me.node || self.contacts.contains_key(&node));
    }

    /// Keeps tombstones for a node whose files were lacking at the start, unless it is here.
    pub(super) fn note_lacking(&mut self, now: Instant, node: NodeId) {
        if node != self.me.node && !self.contacts.contains_key(&node) {
            self.missing.note_down(now, Instance { node, life: 0 });
        }
    }

    /// Keeps tombstones for a process that is about to bring saved values.
    pub(super) fn note_starting(&mut self, now: Instant, process: Instance) {
        self.missing.expect(process, deletion_ends(now));
    }

    /// This store has had no room for a replica of this owner.
    pub(super) fn note_refused(&mut self, owner: NodeId) {
        if self.gaps.note_refused(owner) {
            self.revision += 1;
        }
    }

    /// An earlier process of this node has refused the replicas of these owners, which may have been lost since.
    pub(super) fn continue_refusals(&mut self, owners: &BTreeSet<NodeId>) {
        self.gaps.continue_refusals(owners);
    }

    /// What to tell a store that starts.
    pub(super) fn told(&self, now: Instant) -> Losses {
        Losses { outages: self.gaps.told(now), missing: self.missing.told(now), refused: BTreeSet::new() }
    }

    /// What to tell the files.
    pub(super) fn saved(&self, now: Instant) -> Losses {
        Losses { outages: self.gaps.saved(now), missing: self.missing.told(now), refused: self.gaps.refused_owners() }
    }

    pub(super) fn silent_seeds(&mut self) -> &mut SilentSeeds {
        &mut self.gaps.silent_seeds
    }

    pub(super) fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Whether a node is lost, or belongs to a recent loss of values.
    pub(super) fn is_or_was_lost(&self, node: NodeId) -> bool {
        self.gaps.is_lost(node) || self.recent_losses.include(node)
    }

    pub(super) fn missing(&self) -> &Missing {
        &self.missing
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    /// The HLC time since which a member was on another side of a partition, until all values are restored.
    pub(super) fn apart_since(&self, node: NodeId) -> Option<u64> {
        self.contacts.get(&node)?.apart_since
    }

    /// See [`Trouble::unreached_since`].
    pub(super) fn unreached_since(&self, heard_at: u64) -> u64 {
        self.trouble.unreached_since(heard_at)
    }

    /// Whether a lost member may still have the value that a tombstone removes. All members know the versions up to
    /// `settled`.
    pub(super) fn need_tombstone(&self, entry: &Entry, settled: u64) -> bool {
        let is_unknown_to_missing = !self.missing.is_empty() && written_at(entry.version()) > settled;
        is_unknown_to_missing || self.gaps.cover(entry.key_hash(), entry.copies())
    }

    pub(super) fn lost_values(&self, now: Instant, copies: u8) -> Option<LostValues> {
        self.recent_losses.report(now, copies)
    }

    pub(super) fn poll_lost_values(&mut self, copies: u8) -> Option<BTreeSet<String>> {
        self.recent_losses.poll_unlogged(copies)
    }

    /// The latest outage that costs values with so many copies, or else the latest one.
    pub(super) fn toll(&self, now: Instant, copies: u8) -> Option<DeathImpact> {
        let lost = self.lost_values(now, copies);
        let ended = lost.map(|lost| DeathImpact { dead: lost.members.len(), loses_values: true, for_s: lost.ago_s });
        self.gaps.tolls(now, copies).chain(ended).max_by_key(|toll| (toll.loses_values, Reverse(toll.for_s)))
    }
}
