//! Whether the reports prove that an owner knows all that was acknowledged in an arc. It is a function of lists and reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use smallvec::SmallVec;
use swimring_membership::{Instance, Instant, NodeId};
use swimring_proto::epochs::{Epoch, List, Lists, Owner};
use swimring_ring::{KeyHash, OwnerIndices, Ranking, Ring};

use super::message::Report;
use crate::replica::stored::durability::Step;
use crate::replica::stored::entries::COPIES_MAX;
use crate::replica::stored::lineage::{FilesEnd, Lineage, Omission, Silence};

/// A report of a process that is present.
#[derive(Copy, Clone)]
pub(super) struct Witness<'a> {
    pub(super) process: Instance,
    pub(super) report: &'a Report,
    /// See [`Lineage::files_end`].
    pub(super) files_end: &'a BTreeMap<u64, Step>,
    pub(super) has_undone_reset: bool,
    pub(super) received: Instant,
}

impl Witness<'_> {
    pub(super) fn vouches_for(self, process: u64, lineage: &Lineage) -> bool {
        self.report.vouches_for.contains(&process)
            && self.inherited_from(process).is_none_or(|files| !lineage.is_outdated(files))
    }

    fn inherited_from(self, process: u64) -> Option<FilesEnd> {
        let step = *self.files_end.get(&process).filter(|_| process != self.process.life)?;
        Some(FilesEnd { process, step })
    }

    /// The processes that may still read under its confirmation, and until when.
    pub(super) fn bonds(self, now: Instant) -> impl Iterator<Item = (u64, Instant)> {
        let bonds = self
            .report
            .bound_ms
            .iter()
            .map(move |(owner, ms)| (*owner, self.received + Duration::from_millis((*ms).into())));
        bonds.filter(move |(_, until)| now < *until)
    }
}

/// What an owner knows besides the reports.
pub(super) struct Inquiry<'a> {
    pub(super) now: Instant,
    pub(super) lists: &'a Lists,
    pub(super) witnesses: Vec<Witness<'a>>,
    /// The present members that may have values, and have not reported.
    pub(super) unheard: BTreeSet<NodeId>,
    /// The listed processes among them that still get time. Their reports keep the writes that were open.
    pub(super) late: BTreeSet<Instance>,
    /// Those that were absent before. They may first have to regain their majority, or to read their files.
    pub(super) absentees: BTreeSet<NodeId>,
    /// Whether any unheard member takes part in epochs. The others never report.
    pub(super) expects_leftovers: bool,
    /// Whether all have had their time.
    pub(super) is_overdue: bool,
    pub(super) lineage: &'a Lineage,
    /// Whether the owner saves. A holder without its files may then still get them.
    pub(super) awaits_files: bool,
    pub(super) given_up_before: Epoch,
}

/// What follows for an arc. Of those for several epochs, the last one in this order counts.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Verdict {
    Proven,
    /// No holder has all that it has confirmed. The arc continues from the best that is left.
    MayHaveLost,
    /// A report or the end of a lease will decide.
    Pending,
    /// It needs a holder that is absent, or the files of one.
    Missing,
}

/// What has become of an owner of an earlier epoch.
#[derive(PartialEq, Debug)]
enum Fate {
    /// A witness has all that it has confirmed. These processes may still read under that.
    Vouched {
        bound_to: Vec<u64>,
        /// The synced files on which that rests. They could be a snapshot.
        by_files: Option<FilesEnd>,
    },
    /// Its directory has reported, without complete files.
    Returned {
        has_files: bool,
    },
    /// It is back from a refused reset, with its entries and without their positions.
    Unstamped,
    /// The arcs that it has held wait for a report that is late.
    Late,
    Unheard,
    /// It is unheard since it was absent. Keys that were refused for it stay so, because its report may take seconds.
    Returning,
    Absent,
}

impl Fate {
    /// Whether its member is present, and has not reported.
    fn is_unheard(&self) -> bool {
        matches!(self, Self::Unheard | Self::Returning)
    }

    /// Whether a holder with this fate proves the arcs that it has held for the process `owner`.
    fn proves_arcs_of(&self, owner: u64, trusts_files: bool) -> bool {
        match self {
            Self::Vouched { bound_to, by_files } => !bound_to.contains(&owner) && (by_files.is_none() || trusts_files),
            _ => false,
        }
    }
}

/// An earlier epoch with an owner for which no witness vouches.
#[derive(Debug)]
struct Doubted {
    list: List,
    ranking: Ranking,
    /// In the order of the list.
    fates: Vec<Fate>,
    /// The witness with the name or the directory of each.
    stand_ins: Vec<Option<u64>>,
    silences: BTreeSet<Silence>,
    /// Whether each arc is proven, so that its holders need not be looked up.
    proves_all: bool,
    is_settled: bool,
    is_given_up: bool,
    is_overdue: bool,
    awaits_files: bool,
}

#[derive(Debug)]
pub(super) struct Evidence {
    doubted: Vec<Doubted>,
    /// The verdict for arcs with a stamp before this epoch, because nothing is known of the holders then.
    before_lists: Option<(Epoch, Verdict)>,
    /// Whether better leftovers may still be reported.
    awaits_leftovers: bool,
    /// Whether a listed process is late. It may have a higher stamp, which needs no absent holder.
    awaits_report: bool,
}

impl Inquiry<'_> {
    fn fate_of(&self, owner: &Owner) -> Fate {
        let process = owner.process.life;
        if let Some(witness) = self.witnesses.iter().find(|witness| witness.vouches_for(process, self.lineage)) {
            let bound_to = witness.bonds(self.now).map(|(owner, _)| owner).collect();
            let by_files = witness.inherited_from(process);
            // Any late report may show that these files are a snapshot.
            if by_files.is_some() && !self.late.is_empty() { Fate::Late } else { Fate::Vouched { bound_to, by_files } }
        } else if self.late.contains(&owner.process) {
            Fate::Late
        } else if let Some(witness) = self.witnesses.iter().find(|witness| witness.report.directory == owner.directory)
        {
            if witness.has_undone_reset {
                Fate::Unstamped
            } else {
                Fate::Returned { has_files: witness.report.has_files }
            }
        } else if self.unheard.contains(&owner.process.node) {
            if self.absentees.contains(&owner.process.node) { Fate::Returning } else { Fate::Unheard }
        } else {
            Fate::Absent
        }
    }

    fn stand_in_for(&self, owner: &Owner) -> Option<u64> {
        let stands_in = |witness: &&Witness<'_>| {
            witness.process.node == owner.process.node || witness.report.directory == owner.directory
        };
        self.witnesses.iter().find(stands_in).map(|witness| witness.process.life)
    }

    /// Whether every possible set of holders has one that proves its arcs. That is usual after a single crash.
    fn proves_all(&self, list: &List, fates: &[Fate]) -> bool {
        if fates.contains(&Fate::Late) {
            return false;
        }
        let trusts_files = self.is_overdue || !fates.iter().any(Fate::is_unheard);
        let owners = || list.owners.iter().zip(fates).filter(|(owner, _)| owner.weight > 0);
        let holders = owners().count().min(usize::from(list.copies) + 1);
        owners().all(|(owner, fate)| {
            let proves = |fate: &Fate| fate.proves_arcs_of(owner.process.life, trusts_files);
            proves(fate) || owners().filter(|(_, fate)| !proves(fate)).count() < holders
        })
    }

    fn doubt(&self, ring: &Ring, list: List) -> Option<Doubted> {
        let fates: Vec<Fate> = list.owners.iter().map(|owner| self.fate_of(owner)).collect();
        // No witness is bound to a process that it vouches for, so each owner proves its own arcs.
        if fates.iter().all(|fate| matches!(fate, Fate::Vouched { .. })) {
            return None;
        }
        Some(Doubted {
            ranking: ring.ranking_of(list.ring_members()),
            proves_all: self.proves_all(&list, &fates),
            fates,
            stand_ins: list.owners.iter().map(|owner| self.stand_in_for(owner)).collect(),
            silences: self.lineage.silences.iter().filter(|silence| silence.epoch == list.epoch).copied().collect(),
            is_settled: list.epoch == self.lists.settled(),
            is_given_up: list.epoch < self.given_up_before,
            is_overdue: self.is_overdue,
            awaits_files: self.awaits_files,
            list,
        })
    }

    /// `ring` is any ring with the cluster's placement.
    pub(super) fn conclude(&self, ring: &Ring) -> Evidence {
        let before_lists = match self.lists.forgotten_before() {
            Some(first) if first <= self.given_up_before => Some((first, Verdict::MayHaveLost)),
            Some(first) => Some((first, Verdict::Missing)),
            // Before the era, a value could be at any member.
            None => (self.lists.settled() == 0 && !self.unheard.is_empty()).then_some((1, Verdict::Pending)),
        };
        Evidence {
            doubted: self.lists.earlier().filter_map(|list| self.doubt(ring, list)).collect(),
            before_lists,
            awaits_leftovers: self.expects_leftovers && !self.is_overdue,
            awaits_report: !self.late.is_empty(),
        }
    }
}

impl Doubted {
    /// Whether something may have been acknowledged in this epoch that an arc with this stamp lacks.
    fn is_open_for(&self, stamp: Epoch) -> bool {
        self.list.epoch >= stamp
    }

    /// The indices of an arc's holders, the owner first. None if it cannot have been served.
    fn holders(&self, arc: KeyHash) -> SmallVec<[usize; COPIES_MAX + 1]> {
        self.holders_among(self.rank(&[arc]).of(0))
    }

    /// List and ranking are both sorted by node, so their indices are equal.
    fn rank(&self, arcs: &[KeyHash]) -> OwnerIndices {
        self.ranking.owner_indices(arcs, usize::from(self.list.copies) + 1)
    }

    /// The [`holders`](Self::holders) of an arc with these first owners.
    fn holders_among(&self, ranked: &[u16]) -> SmallVec<[usize; COPIES_MAX + 1]> {
        let indices: SmallVec<[usize; COPIES_MAX + 1]> = ranked.iter().copied().map(usize::from).collect();
        let process = |owner_index: usize| self.list.owners[owner_index].process.life;
        let was_silent = |owner_index: &usize| {
            self.silences.contains(&Silence::between(self.list.epoch, process(indices[0]), process(*owner_index)))
        };
        if !self.silences.is_empty() && indices.iter().any(was_silent) { SmallVec::new() } else { indices }
    }

    /// Whether a holder may have better files than it has reported, for an arc whose highest position has this stamp.
    fn lacks_files(&self, fate: &Fate, stamp: Epoch) -> bool {
        // All holders have saved the stamps of a settled epoch.
        let are_old = self.is_settled && stamp < self.list.epoch;
        match fate {
            Fate::Vouched { .. } => false,
            Fate::Returned { has_files } => !has_files || are_old,
            Fate::Unstamped | Fate::Late | Fate::Unheard | Fate::Returning | Fate::Absent => true,
        }
    }

    fn is_awaited(&self, fate: &Fate, stamp: Epoch) -> bool {
        let may_bring_files = self.awaits_files && *fate != Fate::Unstamped && self.lacks_files(fate, stamp);
        !self.is_given_up && (matches!(fate, Fate::Absent | Fate::Returning) || may_bring_files)
    }

    /// Those of an arc that gets the stamp of `epoch`.
    fn omissions(&self, arc: KeyHash, stamp: Epoch, epoch: Epoch) -> Vec<Omission> {
        let holders = self.holders(arc);
        let mut trusted = None;
        for owner_index in &holders {
            match self.fates[*owner_index] {
                Fate::Vouched { by_files: None, .. } => return Vec::new(),
                Fate::Vouched { by_files, .. } => trusted = by_files,
                _ => {}
            }
        }
        let omitted = holders.into_iter().filter(|owner_index| self.lacks_files(&self.fates[*owner_index], stamp));
        let omission = |owner_index: usize| {
            let holder = self.list.owners[owner_index].name.clone();
            Omission { epoch, holder, stand_in: self.stand_ins[owner_index], trusted }
        };
        omitted.map(omission).collect()
    }

    fn verdict(&self, holders: &[usize], stamp: Epoch) -> Verdict {
        let Some(owner) = holders.first().map(|owner_index| self.list.owners[*owner_index].process.life) else {
            return Verdict::Proven;
        };
        let has_any =
            |is_it: &dyn Fn(&Fate) -> bool| holders.iter().any(|owner_index| is_it(&self.fates[*owner_index]));
        // Files could be a snapshot, so a holder that is about to report gets its time.
        let trusts_files = self.is_overdue || !has_any(&Fate::is_unheard);
        if has_any(&|fate| *fate == Fate::Late) {
            Verdict::Pending
        } else if has_any(&|fate| fate.proves_arcs_of(owner, trusts_files)) {
            Verdict::Proven
        } else if has_any(&|fate| matches!(fate, Fate::Vouched { .. } | Fate::Unheard)) {
            Verdict::Pending
        } else if has_any(&|fate| self.is_awaited(fate, stamp)) {
            Verdict::Missing
        } else if has_any(&Fate::is_unheard) {
            Verdict::Pending
        } else {
            Verdict::MayHaveLost
        }
    }
}

impl Evidence {
    fn open_for(&self, stamp: Epoch) -> impl Iterator<Item = &Doubted> {
        self.doubted.iter().filter(move |doubted| doubted.is_open_for(stamp))
    }

    /// Whether each arc is proven, whatever its stamp.
    pub(super) fn proves_all(&self) -> bool {
        self.before_lists.is_none() && self.doubted.iter().all(|doubted| doubted.proves_all)
    }

    /// The verdict for each arc. `stamps` has the stamp of each one's highest reported position.
    pub(super) fn verdicts(&self, arcs: &[KeyHash], stamps: &[Epoch]) -> Vec<Verdict> {
        let deciding = self.doubted.iter().filter(|doubted| !doubted.proves_all);
        let deciding = deciding.filter(|doubted| stamps.iter().any(|stamp| doubted.is_open_for(*stamp)));
        let ranked = Vec::from_iter(deciding.map(|doubted| (doubted, doubted.rank(arcs))));
        let verdict = |(at, &stamp): (usize, &Epoch)| {
            let before_lists = self.before_lists.filter(|(first, _)| stamp < *first).map(|(_, verdict)| verdict);
            let open = ranked.iter().filter(|(doubted, _)| doubted.is_open_for(stamp));
            let verdicts = open.map(|(doubted, owners)| doubted.verdict(&doubted.holders_among(owners.of(at)), stamp));
            match verdicts.chain(before_lists).max().unwrap_or(Verdict::Proven) {
                Verdict::MayHaveLost if self.awaits_leftovers => Verdict::Pending,
                Verdict::Missing if self.awaits_report => Verdict::Pending,
                verdict => verdict,
            }
        };
        stamps.iter().enumerate().map(verdict).collect()
    }

    /// The holders without whose files an arc gets the stamp of `epoch`.
    pub(super) fn omissions(&self, arc: KeyHash, stamp: Epoch, epoch: Epoch) -> impl Iterator<Item = Omission> {
        self.open_for(stamp).flat_map(move |doubted| doubted.omissions(arc, stamp, epoch))
    }

    /// The names of the holders because of which an arc is missing, or may have lost writes.
    pub(super) fn blamed(&self, arc: KeyHash, stamp: Epoch, verdict: Verdict) -> Vec<&str> {
        let mut names = Vec::new();
        for doubted in self.open_for(stamp) {
            let holders = doubted.holders(arc);
            if doubted.verdict(&holders, stamp) == verdict {
                let blamed = holders.iter().filter(|owner_index| {
                    verdict != Verdict::Missing || doubted.is_awaited(&doubted.fates[**owner_index], stamp)
                });
                names.extend(blamed.map(|owner_index| doubted.list.owners[*owner_index].name.as_str()));
            }
        }
        if names.is_empty() { vec!["members of forgotten epochs"] } else { names }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;
    use swimring_proto::epochs::EpochId;
    use swimring_ring::Placement;

    use super::*;

    impl Evidence {
        fn verdict(&self, arc: KeyHash, stamp: Epoch) -> Verdict {
            self.verdicts(&[arc], &[stamp])[0]
        }
    }

    fn id(node: u64) -> NodeId {
        NodeId::from_u128(node.into())
    }

    fn owner(node: u64) -> Owner {
        let process = Instance { node: id(node), life: node };
        Owner { process, directory: node, name: node.to_string(), weight: 1, zone: None }
    }

    /// A process with the id `life`, of the node and the directory `node`.
    fn report(node: u64, life: u64) -> Report {
        Report {
            directory: node,
            vouches_for: vec![life],
            bound_ms: [].into(),
            first_owned: (life == node).then_some(2),
            has_files: true,
            given_up_before: 0,
            history: Default::default(),
            orphans: [].into(),
        }
    }

    fn verdict(reports: &[Report], change: fn(&mut Inquiry<'_>)) -> Verdict {
        let (evidence, arc) = inquire(reports, &Lineage::default(), change);
        evidence.verdict(arc, 2)
    }

    /// For an arc that the processes 1 and 2 have held in the settled epoch 2. Files of process 1 end at step 5.
    fn inquire(reports: &[Report], lineage: &Lineage, change: fn(&mut Inquiry<'_>)) -> (Evidence, KeyHash) {
        let held = List { epoch: 2, copies: 1, owners: vec![owner(1), owner(2)] };
        let ring = Ring::build(Placement { arcs_log2: 8 }, held.ring_members());
        let of_first = (0..256).map(|arc| KeyHash(arc << 56)).find(|arc| ring.owner(*arc) == Ok(id(1))).unwrap();
        (inquire_about(held, &ring, reports, lineage, change), of_first)
    }

    fn inquire_about(
        held: List,
        ring: &Ring,
        reports: &[Report],
        lineage: &Lineage,
        change: impl FnOnce(&mut Inquiry<'_>),
    ) -> Evidence {
        let mut lists =
            Lists::blank(0).followed_by(held).followed_by(List { epoch: 3, copies: 1, owners: vec![owner(9)] });
        let now = Instant::ORIGIN;
        lists.note_settled(EpochId { era: 0, epoch: 2 });
        let files_end = &[(1, 5)].into();
        let process =
            |report: &Report| Instance { node: id(report.directory), life: *report.vouches_for.last().unwrap() };
        let witnesses = reports
            .iter()
            .map(|report| Witness {
                process: process(report),
                report,
                files_end,
                has_undone_reset: false,
                received: now,
            })
            .collect();
        let mut inquiry = Inquiry {
            now,
            lists: &lists,
            witnesses,
            unheard: [].into(),
            late: [].into(),
            absentees: [].into(),
            expects_leftovers: false,
            is_overdue: true,
            lineage,
            awaits_files: true,
            given_up_before: 0,
        };
        change(&mut inquiry);
        inquiry.conclude(ring)
    }

    #[test]
    fn a_single_crash_needs_no_look_at_each_arc() {
        assert!(inquire(&[report(2, 2)], &Lineage::default(), |_| ()).0.proves_all());
    }

    #[test]
    fn many_arcs_at_once_get_the_verdicts_of_their_own_holders() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let nodes = 1..=2 + rng.below(3);
            let owners = nodes.clone().map(|node| Owner { weight: rng.below(4) as u16, ..owner(node) }).collect();
            let held = List { epoch: 2, copies: rng.below(3) as u8, owners };
            let ring = Ring::build(Placement { arcs_log2: 8 }, held.ring_members());
            let mut reports = Vec::new();
            let mut unheard = BTreeSet::new();
            for node in nodes {
                match rng.below(6) {
                    0 => reports.push(report(node, node)),
                    1 => reports.push(Report { bound_ms: [(rng.below(4), 500)].into(), ..report(node, node) }),
                    2 => reports.push(Report { vouches_for: vec![node, node + 10], ..report(node, node + 10) }),
                    3 => reports.push(report(node, node + 10)),
                    4 => _ = unheard.insert(id(node)),
                    _ => {}
                }
            }
            let evidence = inquire_about(held, &ring, &reports, &Lineage::default(), |inquiry| {
                inquiry.unheard = unheard;
                inquiry.is_overdue = seed % 2 == 0;
            });
            let evidence = Evidence { awaits_leftovers: false, before_lists: None, ..evidence };
            let arcs = Vec::from_iter((0..32).map(|_| KeyHash(rng.next_u64())));
            let stamps = Vec::from_iter((0..32).map(|_| rng.below(4)));
            let alone = arcs.iter().zip(&stamps).map(|(&arc, &stamp)| {
                let verdicts = evidence.open_for(stamp).map(|doubted| doubted.verdict(&doubted.holders(arc), stamp));
                verdicts.max().unwrap_or(Verdict::Proven)
            });
            assert_eq!(evidence.verdicts(&arcs, &stamps), Vec::from_iter(alone), "seed {seed}");
        }
    }

    #[test]
    fn one_holder_proves_an_arc_once_the_lease_of_the_last_owner_is_over() {
        let bound = [Report { bound_ms: [(1, 500)].into(), ..report(2, 2) }];
        assert_eq!(verdict(&bound, |_| ()), Verdict::Pending);
        assert_eq!(verdict(&bound, |inquiry| inquiry.now = Instant::from_millis(500)), Verdict::Proven);
    }

    #[test]
    fn a_late_report_holds_up_only_the_arcs_that_its_sender_has_held() {
        let held = List { epoch: 2, copies: 1, owners: Vec::from_iter((1..=4).map(owner)) };
        let ring = Ring::build(Placement { arcs_log2: 8 }, held.ring_members());
        let reports = [report(1, 1), report(2, 2), report(3, 3)];
        let evidence = inquire_about(held, &ring, &reports, &Lineage::default(), |inquiry| {
            inquiry.unheard = [id(4)].into();
            inquiry.late = [owner(4).process].into();
            inquiry.is_overdue = false;
        });
        for arc in (0..256).map(|arc| KeyHash(arc << 56)) {
            let has_held = ring.owners(arc, 2).iter().any(|holder| holder.id == id(4));
            assert_eq!(evidence.verdict(arc, 2), if has_held { Verdict::Pending } else { Verdict::Proven });
        }
    }

    #[test]
    fn an_arc_stays_missing_until_its_returning_holder_has_reported() {
        fn is_unheard(inquiry: &mut Inquiry<'_>) {
            inquiry.unheard = [id(1)].into();
        }
        fn returns(inquiry: &mut Inquiry<'_>) {
            is_unheard(inquiry);
            inquiry.absentees = [id(1)].into();
        }
        fn returns_after_giving_up(inquiry: &mut Inquiry<'_>) {
            returns(inquiry);
            inquiry.given_up_before = 3;
        }
        assert_eq!(verdict(&[], is_unheard), Verdict::Pending);
        assert_eq!(verdict(&[], returns), Verdict::Missing);
        assert_eq!(verdict(&[], returns_after_giving_up), Verdict::Pending, "its values need not be lost");
    }

    #[test]
    fn a_restarted_holder_proves_it_only_with_complete_files() {
        assert_eq!(verdict(&[report(1, 11)], |_| ()), Verdict::Missing);
        assert_eq!(verdict(&[Report { vouches_for: vec![1, 11], ..report(1, 11) }], |_| ()), Verdict::Proven);
    }

    #[test]
    fn an_arc_goes_on_without_proof_once_all_its_holders_are_back_or_given_up() {
        assert_eq!(verdict(&[report(1, 11), report(2, 12)], |_| ()), Verdict::MayHaveLost);
        assert_eq!(verdict(&[report(1, 11)], |inquiry| inquiry.given_up_before = 3), Verdict::MayHaveLost);
    }

    #[test]
    fn a_holder_on_an_empty_directory_is_awaited_if_the_owner_saves() {
        let reports = [Report { has_files: false, ..report(1, 11) }, report(2, 12)];
        assert_eq!(verdict(&reports, |_| ()), Verdict::Missing);
        assert_eq!(verdict(&reports, |inquiry| inquiry.awaits_files = false), Verdict::MayHaveLost);
        assert_eq!(verdict(&reports, |inquiry| inquiry.given_up_before = 3), Verdict::MayHaveLost);
    }

    #[test]
    fn holders_whose_files_lack_the_stamp_of_the_settled_epoch_are_awaited() {
        let (evidence, arc) = inquire(&[report(1, 11), report(2, 12)], &Lineage::default(), |_| ());
        assert_eq!(evidence.verdict(arc, 1), Verdict::Missing);
    }

    #[test]
    fn files_prove_nothing_if_their_process_is_known_to_have_synced_more() {
        let restarted = [Report { vouches_for: vec![1, 11], ..report(1, 11) }];
        for (step, verdict) in [(5, Verdict::Proven), (6, Verdict::Missing)] {
            let lineage = Lineage { synced: [(1, step)].into(), ..Lineage::default() };
            let (evidence, arc) = inquire(&restarted, &lineage, |_| ());
            assert_eq!(evidence.verdict(arc, 2), verdict);
        }
    }

    #[test]
    fn an_epoch_in_which_owner_and_holder_never_met_needs_no_witness() {
        for (other, verdict) in [(2, Verdict::Proven), (3, Verdict::Missing)] {
            let lineage = Lineage { silences: [Silence::between(2, other, 1)].into(), ..Lineage::default() };
            let (evidence, arc) = inquire(&[], &lineage, |_| ());
            assert_eq!(evidence.verdict(arc, 2), verdict);
        }
    }

    #[test]
    fn an_absent_holder_counts_as_omitted_unless_another_one_kept_running() {
        let omissions = |report| {
            let (evidence, arc) = inquire(&[report], &Lineage::default(), |_| ());
            Vec::from_iter(evidence.omissions(arc, 2, 3))
        };
        assert_eq!(omissions(report(1, 1)), []);
        let trusted = Some(FilesEnd { process: 1, step: 5 });
        let omission = Omission { epoch: 3, holder: "2".into(), stand_in: None, trusted };
        assert_eq!(omissions(Report { vouches_for: vec![1, 11], ..report(1, 11) }), [omission]);
    }
}
