//! Which arcs an owner still has to claim in an epoch, and when it looks at each group.
//!
//! Arcs for which calls wait come first. The groups follow in turns, as fast as the holders take them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};

use super::Epochs;
use super::adopting::Adoption;
use super::evidence::{Evidence, Inquiry, Witness};
use super::message::{Message, Report};
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs, GROUPS};
use crate::replica::stored::durability::{SavePolicy, Step};
use crate::replica::stored::positions::{Bundle, Position, Replacement};
use crate::replica::transfer::WantId;

/// How long an owner waits for reports that it can do without. With them, it also keeps the writes that were open.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

/// For so long, all arcs wait for a missing report, because it is cheaper to judge them together. Later, only those of its sender do.
const JUDGED_TOGETHER_FOR: Duration = Duration::from_millis(300);

const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// About how many entries one turn looks at. It sends a message to each holder, so it grows with these.
const WORK_OF_TURN: usize = 4_096;
const WORK_PER_OWNER: usize = 256;
/// So many arcs are as much work as one entry.
const ARCS_PER_ENTRY: usize = 4;
/// A group needs a stamp for each set of holders among its arcs. Each is as much work as so many entries.
const ENTRIES_PER_STAMP: usize = 4;

/// With a longer backlog to any store, turns have one group, and wait for a receipt. Writes queue behind that backlog.
const BACKLOG_BYTES: usize = 256 << 10;
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Arcs that another process has reported.
#[derive(Debug)]
pub(super) struct Offer {
    /// The index of its link.
    pub(super) from: usize,
    pub(super) arcs: Arcs,
    pub(super) position: Position,
    pub(super) used: Arcs,
    /// Those that are on their way.
    pub(super) fetched: Arcs,
}

/// The arcs of one group that the store owns and does not serve.
#[derive(Debug, Default)]
pub(super) struct Claim {
    pub(super) arcs: Arcs,
    pub(super) offers: Vec<Offer>,
}

/// Why a store looks at a group.
#[derive(Debug)]
pub(super) struct Demand {
    /// Otherwise it moves little besides the awaited arcs.
    pub(super) has_turn: bool,
    /// The arcs for which calls wait.
    pub(super) awaited: Arcs,
}

impl Demand {
    pub(super) fn of_turn() -> Self {
        Self { has_turn: true, awaited: Arcs::default() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) began: Instant,
    pub(super) open: BTreeMap<u16, Claim>,
    /// The arcs of open claims that need absent holders, and the names of these.
    pub(super) missing: BTreeMap<u16, Arcs>,
    pub(super) awaited: BTreeSet<String>,
    /// The same names as each owner has told them, by its place.
    pub(super) awaited_by: BTreeMap<usize, BTreeSet<String>>,
    /// By the index of the link, with the time of their arrival.
    pub(super) reports: BTreeMap<usize, (Report, Instant)>,
    /// The indices whose reports count, because their processes are present.
    pub(super) witnesses: BTreeSet<usize>,
    /// By group: where the callers of each link wait.
    pub(super) orphans: BTreeMap<u16, Vec<(usize, ArcId, Position)>>,
    /// `None` while the store waits for more reports.
    pub(super) evidence: Option<Evidence>,
    /// When the evidence has to be gathered again.
    reconsider_at: Option<Instant>,
    /// What other owners have fetched and not got yet, with the indices of their links.
    pub(super) fetched_by_others: BTreeMap<u16, Vec<(usize, Bundle)>>,
    pub(super) adoptions: BTreeMap<WantId, Adoption>,
    /// The groups to look at.
    pub(super) due: BTreeSet<u16>,
    paused_until: Instant,
    /// Until then, a late report or the end of a lease may change the evidence. A turn would have to be repeated.
    undecided_until: Instant,
    /// How many groups each owner has last said that it claims, and when this store has said so.
    pub(super) claimed_by: BTreeMap<usize, u16>,
    told_at: Instant,
    /// The indices of the owners that have stamped all their arcs, and this store's last change by then.
    pub(super) finished: BTreeSet<usize>,
    pub(super) finished_in: Step,
}

impl Claims {
    pub(super) fn add_report(&mut self, now: Instant, link_index: usize, report: Report) {
        for &(arc, position) in &report.orphans {
            self.orphans.entry(arc.group).or_default().push((link_index, arc, position));
        }
        self.reports.insert(link_index, (report, now));
        if !self.open.is_empty() {
            self.reconsider_at = Some(now);
        }
    }

    fn next_turn_at(&self) -> Instant {
        self.paused_until.max(self.undecided_until)
    }

    pub(super) fn end_pause(&mut self) {
        self.paused_until = Instant::ORIGIN;
    }
}

impl<W> Epochs<W> {
    pub(super) fn begin_claims(&mut self, now: Instant) {
        self.claims.began = now;
        if self.own_index().is_none() {
            return;
        }
        let division = self.positions.scheme.division;
        let owned = self.chosen.ring.owned_bits(self.me.node);
        let claim_of = |group| (group, Claim { arcs: division.arcs_in(&owned, group), offers: Vec::new() });
        self.claims.open = (0..GROUPS).map(claim_of).filter(|(_, claim)| !claim.arcs.is_empty()).collect();
    }

    /// Looks at all groups again, because the members or the lists have changed.
    pub(super) fn reconsider(&mut self, now: Instant, stored: &mut Stored<W>) {
        if self.is_active {
            let has_work = |group: &u16| !stored.entries.group((*group).into()).is_empty() || self.may_drop_leftovers();
            let groups: BTreeSet<u16> = (0..GROUPS).filter(has_work).collect();
            self.claims.due = &self.claims.due | &groups;
        }
        self.reconsider_claims(now, stored);
    }

    fn reconsider_claims(&mut self, now: Instant, stored: &mut Stored<W>) {
        self.gather_evidence(now, stored);
        if self.claims.evidence.is_some() {
            self.claims.due.extend(self.claims.open.keys());
        }
        let urgent: BTreeSet<u16> = self.waiters.unserved_groups().chain(self.claims.orphans.keys().copied()).collect();
        for group in urgent {
            self.check(now, stored, group);
        }
        self.finish_if_served(stored);
    }

    fn gather_evidence(&mut self, now: Instant, stored: &Stored<W>) {
        let claims = &mut self.claims;
        claims.reconsider_at = None;
        claims.undecided_until = Instant::ORIGIN;
        claims.evidence = None;
        if claims.open.is_empty() {
            return;
        }
        let is_present = |process: Instance| process == self.me || self.view.has_other(process);
        claims.witnesses =
            claims.reports.keys().copied().filter(|link_index| is_present(self.links[*link_index].process)).collect();
        let witness = |link_index: &usize| {
            let (report, received) = &claims.reports[link_index];
            let link = &self.links[*link_index];
            let (files_end, has_undone_reset) = if link.process == self.me {
                (&self.lineage.known.files_end, self.lineage.known.has_undone_reset)
            } else {
                (&link.lineage.their_files_end, link.lineage.has_undone_reset)
            };
            Witness { process: link.process, report, files_end, has_undone_reset, received: *received }
        };
        let witnesses: Vec<Witness<'_>> = claims.witnesses.iter().map(witness).collect();
        let listed = || self.chosen.lists.past_and_present_owners().map(|owner| owner.process);
        let weighted = self.view.others.values().filter(|other| other.has_weight).map(|other| other.process.node);
        let mut unheard: BTreeSet<NodeId> = listed()
            .map(|process| process.node)
            .filter(|node| self.view.others.contains_key(node))
            .chain(weighted)
            .collect();
        for witness in &witnesses {
            unheard.remove(&witness.process.node);
        }
        let is_member = |node: &NodeId| *node == self.me.node || self.view.others.contains_key(node);
        let is_still_away = |node: &NodeId| unheard.contains(node) && self.absentees.contains(node) || !is_member(node);
        self.absentees = listed().map(|process| process.node).filter(is_still_away).collect();

        let overdue_at = claims.began + REPORTED_WITHIN;
        let is_expected = |process: Instance| {
            let is_owner = self.chosen.present.owners.iter().any(|owner| owner.process == process);
            let is_back = is_owner || !self.absentees.contains(&process.node);
            is_present(process) && is_back && Some(process.life) != self.chosen.lists.silent()
        };
        let is_late = |process: &Instance| now < overdue_at && is_expected(*process) && unheard.contains(&process.node);
        let late: BTreeSet<Instance> = listed().filter(is_late).collect();
        let judged_apart_at = claims.began + JUDGED_TOGETHER_FOR;
        if !late.is_empty() && now < judged_apart_at {
            claims.reconsider_at = Some(judged_apart_at);
            return;
        }
        let is_vouched = |owner: u64| witnesses.iter().any(|witness| witness.vouches_for(owner, &self.lineage.known));
        let bonds = witnesses.iter().flat_map(|witness| witness.bonds(now));
        let unbound_at = bonds.filter(|(owner, _)| !is_vouched(*owner)).map(|(_, until)| until).max();
        claims.reconsider_at = unbound_at.into_iter().chain([overdue_at]).filter(|at| now < *at).min();
        let reported_at = (!late.is_empty()).then_some(overdue_at);
        claims.undecided_until = unbound_at.max(reported_at).unwrap_or_default();
        let may_report = |node: &NodeId| self.view.others[node].may_follow_epochs;
        let inquiry = Inquiry {
            expects_leftovers: unheard.iter().any(may_report),
            now,
            lists: &self.chosen.lists,
            witnesses,
            unheard,
            late,
            absentees: self.absentees.clone(),
            is_overdue: now >= overdue_at,
            lineage: &self.lineage.known,
            awaits_files: stored.durability.policy != SavePolicy::Never,
            given_up_before: self.given_up_before,
        };
        claims.evidence = Some(inquiry.conclude(&self.chosen.ring));
    }

    pub(super) fn poll_claims_timeout(&self, now: Instant) -> Option<Instant> {
        let has_turn = !self.claims.due.is_empty() && !self.links.are_saturated();
        let next_turn = has_turn.then(|| self.claims.next_turn_at().max(now));
        next_turn.into_iter().chain(self.claims.reconsider_at).min()
    }

    /// Takes a turn, if one is due. Returns whether the next one is.
    pub(super) fn advance_claims(&mut self, now: Instant, stored: &mut Stored<W>) -> bool {
        if self.claims.reconsider_at.is_some_and(|at| at <= now) {
            self.reconsider_claims(now, stored);
        }
        self.tell_progress(now);
        let mut work = 0;
        while self.claims.next_turn_at() <= now
            && !self.links.are_saturated()
            && let Some(group) = self.claims.due.pop_first()
        {
            let entries = stored.entries.group(group.into()).len();
            work += 1 + entries + self.work_of_claim(group);
            self.hand_over(stored, group, &Demand::of_turn());
            self.advance(now, stored, group, &Demand { has_turn: true, awaited: self.awaited_arcs(group) });
            if entries > 0 && self.links.backlog_bytes() > BACKLOG_BYTES {
                self.claims.paused_until = now + PAUSE_MAX;
            } else if work >= WORK_OF_TURN.max(WORK_PER_OWNER * self.count_owners()) {
                return true;
            }
        }
        false
    }

    fn work_of_claim(&self, group: u16) -> usize {
        let arcs = self.claims.open.get(&group).map_or(0, |claim| claim.arcs.len());
        let stamps = arcs.min(self.count_owners().saturating_sub(1));
        arcs.div_ceil(ARCS_PER_ENTRY) + ENTRIES_PER_STAMP * stamps
    }

    /// A node that leaves waits for as long as there is progress.
    fn tell_progress(&mut self, now: Instant) {
        if !self.claims.open.is_empty()
            && !self.claims.due.is_empty()
            && now >= self.claims.told_at.max(self.claims.began) + PROGRESS_EVERY
        {
            self.claims.told_at = now;
            for (link_index, _) in self.claims.reports.range(self.count_owners()..) {
                self.links.send(*link_index, &Message::Claiming(self.claims.open.len() as u16));
            }
        }
    }

    /// Whether calls wait for the claim of a group, here or at its last owner.
    pub(super) fn is_urgent(&self, group: u16) -> bool {
        self.waiters.await_claim_of(group) || self.claims.orphans.contains_key(&group)
    }

    /// Something has arrived for the claim of a group.
    pub(super) fn check_soon(&mut self, now: Instant, stored: &mut Stored<W>, group: u16) {
        self.claims.due.insert(group);
        if self.is_urgent(group) {
            self.check(now, stored, group);
        }
    }

    /// Does what the calls need that wait for a group.
    pub(super) fn check(&mut self, now: Instant, stored: &mut Stored<W>, group: u16) {
        self.advance(now, stored, group, &Demand { has_turn: false, awaited: self.awaited_arcs(group) });
    }

    fn advance(&mut self, now: Instant, stored: &mut Stored<W>, group: u16, demand: &Demand) {
        self.claim(now, stored, group, demand);
        self.drop_leftovers(stored, group);
        self.expire_group(now, stored, group);
        stored.plan_served(now, group);
        stored.entries.log.end_step();
        self.release_served(stored, group);
    }

    /// Tells the other stores once this one has stamped all arcs that it can.
    pub(super) fn finish_if_served(&mut self, stored: &Stored<W>) {
        if !self.is_active || self.claims.open.len() > self.claims.missing.len() {
            return;
        }
        let Some(link_index) = self.own_index() else { return };
        if self.has_missing() {
            if self.claims.awaited_by.get(&link_index) != Some(&self.claims.awaited) {
                self.claims.awaited_by.insert(link_index, self.claims.awaited.clone());
                self.tell_all(&Message::Awaits(self.claims.awaited.clone()));
            }
        } else if self.claims.finished.insert(link_index) {
            self.claims.awaited_by.remove(&link_index);
            self.claims.finished_in = stored.durability.last_step;
            self.tell_all(&Message::Finished);
        }
    }

    /// A process that has never been an owner keeps what its files had: the holders may all have crashed since. One that has
    /// missed the claims of this epoch does not know yet whether they have omitted it.
    pub(super) fn may_drop_leftovers(&self) -> bool {
        let has_seen_claims = !self.claims.finished.is_empty();
        // With its usual copies, the cluster will need them here again.
        let are_needless = self.chosen.lists.is_settled() && !self.lacks_copies();
        self.is_active && are_needless && self.first_owned.is_some() && has_seen_claims
    }

    fn drop_leftovers(&mut self, stored: &mut Stored<W>, group: u16) {
        if !self.may_drop_leftovers() {
            return;
        }
        let arcs = self.positions.arcs_where(group, |position| position.stamp < self.epoch());
        if !arcs.is_empty() {
            self.positions
                .replace(&mut stored.entries, &Replacement { group, arcs, kept: Arcs::default(), position: None });
        }
    }

    /// Makes all owners continue without the holders that are absent now.
    pub(crate) fn give_up(&mut self, now: Instant, stored: &mut Stored<W>) {
        if self.is_active {
            self.tell_all(&Message::GiveUp);
        }
        self.note_given_up(now, stored);
    }

    pub(super) fn note_given_up(&mut self, now: Instant, stored: &mut Stored<W>) {
        self.given_up_before = self.epoch();
        self.reconsider_claims(now, stored);
    }
}
