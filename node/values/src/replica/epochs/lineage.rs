//! How stores exchange and save their [`Lineage`], and find out that the cluster has gone on without their files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::epochs::{Epoch, List};

use super::Epochs;
use super::message::Message;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::GROUPS;
use crate::replica::stored::durability::{SavePolicy, Step};
use crate::replica::stored::lineage::{Lineage, ListDigests, Omission, Silence};

/// The pause between two notices of syncs to one store. Each can cost a call, so it grows with the owners.
const NOTICE_EVERY: Duration = Duration::from_millis(250);
const NOTICE_EVERY_PER_OWNER: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct OwnLineage {
    pub(super) known: Lineage,
    /// What the files lack of it. `None`: everything.
    unsaved: Option<Lineage>,
    /// This node, and those whose files it has taken.
    names: BTreeSet<String>,
    /// The entries with earlier stamps are in files that this process has set aside.
    set_aside_in: Epoch,
    /// All stamps in the files that it has taken are earlier. 0 once they are set aside.
    files_stamped_before: Epoch,
    pub(super) notice_at: Option<Instant>,
}

/// What two stores have told each other in this epoch.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// Whether the other store has got all of this one's lineage, and gets its news.
    is_open: bool,
    told_step: Step,
    paused_until: Instant,
    /// Whether any segment of the other store has arrived.
    pub(super) was_heard: bool,
    /// See [`Lineage::files_end`].
    pub(super) their_files_end: BTreeMap<u64, Step>,
    /// See [`Lineage::has_undone_reset`].
    pub(super) has_undone_reset: bool,
}

impl<W> Epochs<W> {
    /// Continues the lineages of the files that the store has taken, which are given by the names of their nodes.
    pub(crate) fn continue_lineages(&mut self, stored: &mut Stored<W>, saved: BTreeMap<String, Lineage>) {
        self.lineage.files_stamped_before = self.followed + 1;
        let began_after = saved.values().map(|lineage| lineage.began_after).min().unwrap_or(self.epoch());
        let known = &mut self.lineage.known;
        for lineage in saved.values() {
            known.append(lineage.clone());
        }
        known.began_after = began_after;
        // An operator may have copied the files of an omitted node into this directory.
        let is_news = |omission: &&Omission| {
            saved.get(&omission.holder).is_some_and(|lineage| !lineage.omissions.contains(omission))
        };
        if known.omissions.iter().filter(is_news).any(|omission| known.may_have_lost(omission)) {
            self.set_files_aside(stored);
        }
        self.lineage.names.extend(saved.into_keys());
    }

    pub(crate) fn list_digests(&self) -> &ListDigests {
        &self.lineage.known.lists
    }

    pub(super) fn note_present_list(&mut self, stored: &mut Stored<W>) {
        if !self.list_digests().contains_key(&self.epoch()) {
            let digest = self.chosen.present.owners.iter().map(|owner| owner.process.life).fold(0, u64::wrapping_add);
            self.hear_lineage(stored, &Lineage { lists: [(self.epoch(), digest)].into(), ..Lineage::default() });
        }
    }

    pub(crate) fn set_files_aside(&mut self, stored: &mut Stored<W>) {
        stored.durability.is_overruled = true;
        self.lineage.set_aside_in = self.epoch();
        self.lineage.files_stamped_before = 0;
    }

    pub(crate) fn note_undone_reset(&mut self) {
        self.lineage.known.has_undone_reset = true;
    }

    /// For a store that has voided its positions in this era. The other stores may still have their streams of the present epoch.
    pub(crate) fn begin_again(&mut self) {
        self.lineage.known.began_after = self.epoch();
        self.followed = self.epoch() + 1;
    }

    /// Whether the files that were taken lack the stamps which this process must have saved.
    pub(crate) fn has_old_files_of(&self, process: u64) -> bool {
        let lists = &self.chosen.lists;
        self.followed < lists.settled()
            && lists.owners_until(lists.settled()).any(|owner| owner.process.life == process)
    }

    /// The voters of a reset do not know who has held what in the epochs that they have missed.
    pub(super) fn note_missed_reset(&mut self, stored: &mut Stored<W>) {
        let has_missed = self.followed > 0 && self.chosen.lists.was_reset_without(self.followed);
        if has_missed && !stored.entries.is_empty() {
            self.set_files_aside(stored);
        }
    }

    /// Sends all of the lineage to the stores that lack it. Nothing is sent to a process before it is in the view.
    pub(super) fn share_lineage(&mut self) {
        self.lineage.names.extend(self.view.own.as_ref().map(|own| own.name.to_string()));
        for link_index in self.links.indices() {
            let link = &mut self.links[link_index];
            let member = self.view.others.get(&link.process.node).filter(|member| member.process == link.process);
            if !link.lineage.is_open && member.is_some_and(|member| member.knows_lineage) {
                link.lineage.is_open = true;
                self.links.send(link_index, &Message::Lineage(self.lineage.known.clone()));
            }
        }
    }

    /// Passes new omissions on, so that they precede each stamp that follows from them.
    pub(super) fn hear_lineage(&mut self, stored: &mut Stored<W>, heard: &Lineage) {
        let news = self.lineage.known.hear(heard);
        if let Some(unsaved) = &mut self.lineage.unsaved {
            unsaved.hear(&news);
        }
        if news.omissions.is_empty() {
            return;
        }
        if news.omissions.iter().any(|omission| self.is_overruled_by(stored, omission)) {
            self.set_files_aside(stored);
        }
        let message = Message::Lineage(Lineage { omissions: news.omissions, ..Lineage::default() });
        for link_index in self.links.indices() {
            if self.links[link_index].lineage.is_open {
                self.links.send(link_index, &message);
            }
        }
    }

    fn is_overruled_by(&self, stored: &Stored<W>, omission: &Omission) -> bool {
        // A voter that is restored from a snapshot forgets its votes, so the epochs of the files may have been chosen again.
        let omitted_before = omission.epoch.max(self.lineage.files_stamped_before);
        self.lineage.names.contains(&omission.holder)
            && omission.stand_in != Some(self.me.life)
            && self.lineage.known.may_have_lost(omission)
            && self.has_entries_with(stored, self.lineage.set_aside_in..omitted_before)
    }

    fn has_entries_with(&self, stored: &Stored<W>, stamps: Range<Epoch>) -> bool {
        let mut entries = (0..GROUPS).flat_map(|group| stored.entries.group(group.into()));
        entries.any(|entry| stamps.contains(&self.positions.of(self.positions.arc_of(entry.key_hash())).stamp))
    }

    /// To be called when an epoch ends. A list can name a process that is dead already.
    pub(super) fn note_silences(&mut self, stored: &mut Stored<W>, next: &List) {
        if !self.is_active || self.own_index().is_none() {
            return;
        }
        let is_gone = |process| next.owners.iter().all(|owner| owner.process != process);
        let owners = (0..self.count_owners()).map(|link_index| &self.links[link_index]);
        let silent = owners.filter(|link| !link.lineage.was_heard && link.process != self.me && is_gone(link.process));
        let silences = silent.map(|link| Silence::between(self.epoch(), self.me.life, link.process.life)).collect();
        self.hear_lineage(stored, &Lineage { silences, ..Lineage::default() });
    }

    /// Tells each store how far this one has synced the changes that they share.
    pub(super) fn send_notices(&mut self, now: Instant, stored: &Stored<W>) {
        if stored.durability.policy != SavePolicy::Synced {
            return;
        }
        let pause = NOTICE_EVERY.max(NOTICE_EVERY_PER_OWNER * self.count_owners() as u32);
        self.lineage.notice_at = None;
        for link_index in self.links.indices() {
            let link = &mut self.links[link_index];
            let step = link.outbound.last_step.max(link.inbound.last_step).min(stored.durability.saved_step);
            let exchange = &mut link.lineage;
            if !exchange.is_open || step <= exchange.told_step {
                continue;
            }
            if now < exchange.paused_until {
                self.lineage.notice_at = self.lineage.notice_at.into_iter().chain([exchange.paused_until]).min();
                continue;
            }
            exchange.told_step = step;
            exchange.paused_until = now + pause;
            let notice = Lineage { synced: [(self.me.life, step)].into(), ..Lineage::default() };
            self.links.send(link_index, &Message::Lineage(notice));
        }
    }

    /// Once an epoch is settled, no claim depends on the processes that its list does not name.
    pub(super) fn forget_earlier_processes(&mut self) {
        let listed: BTreeSet<u64> = self.chosen.lists.owners().map(|owner| owner.process.life).collect();
        self.lineage.known.has_undone_reset = false;
        self.lineage.known.silences.clear();
        self.lineage.known.synced.retain(|process, _| listed.contains(process));
        self.lineage.known.files_end.retain(|process, _| listed.contains(process));
    }

    /// What the next batch has to save, if anything. `needs_all`: the earlier files are about to go.
    pub(crate) fn take_unsaved_lineage(&mut self, stored: &Stored<W>, needs_all: bool) -> Option<Lineage> {
        let OwnLineage { known, unsaved, .. } = &mut self.lineage;
        let step = stored.durability.last_step;
        let syncs = stored.durability.policy == SavePolicy::Synced;
        let has_advanced = syncs && known.files_end.insert(self.me.life, step) != Some(step);
        let Some(mut news) = unsaved.replace(Lineage::default()).filter(|_| !needs_all) else {
            return Some(known.clone());
        };
        news.files_end.extend(has_advanced.then_some((self.me.life, step)));
        (news != Lineage::default()).then_some(Lineage {
            began_after: known.began_after,
            has_undone_reset: known.has_undone_reset,
            ..news
        })
    }
}
