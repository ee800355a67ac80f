//! Whether the reports prove that an owner knows all that was acknowledged in an arc. It is a function of lists and reports.

use std::collections::BTreeSet;
use std::time::Duration;

use smallvec::SmallVec;
use swimring_membership::{Instant, NodeId};
use swimring_proto::epochs::{Epoch, List, Lists, Owner};
use swimring_ring::{KeyHash, Ranking, Ring};

use super::message::Report;
use super::reporting::place_in;
use crate::replica::stored::entries::COPIES_MAX;

/// A report of a process that is present.
#[derive(Copy, Clone)]
pub(super) struct Witness<'a> {
    pub(super) node: NodeId,
    pub(super) report: &'a Report,
    pub(super) received: Instant,
}

impl Witness<'_> {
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
    /// Whether those have had their time.
    pub(super) is_overdue: bool,
    /// Whether a machine that has not returned after a stop of all nodes has had its time.
    pub(super) may_resume: bool,
    pub(super) given_up_before: Epoch,
}

/// What follows for an arc. Of those for several epochs, the last one in this order counts.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Verdict {
    Proven,
    /// No holder has all that it has confirmed. The arc goes on from the best that is left.
    MayHaveLost,
    /// A report or the end of a lease will decide.
    Pending,
    /// It needs a holder that is absent.
    Missing,
}

/// What has become of an owner of an earlier epoch.
#[derive(PartialEq, Debug)]
enum Fate {
    /// A witness has all that it has confirmed. These processes may still read under that.
    Vouched {
        bound_to: Vec<u64>,
    },
    /// Its directory has reported, without complete files.
    Returned {
        has_files: bool,
    },
    Unheard,
    Absent,
    GivenUp,
}

/// An earlier epoch with an owner for which no witness vouches.
#[derive(Debug)]
struct Doubted {
    list: List,
    ranking: Ranking,
    /// In the order of the list.
    fates: Vec<Fate>,
    /// Whether all nodes have stopped since, and the absent ones have had their time.
    resumes: bool,
}

#[derive(Debug)]
pub(super) struct Evidence {
    doubted: Vec<Doubted>,
    /// The verdict for arcs with a stamp before this epoch, because nothing is known of the holders then.
    before_lists: Option<(Epoch, Verdict)>,
    /// Whether better leftovers may still be reported.
    awaits_leftovers: bool,
}

impl Inquiry<'_> {
    fn fate_of(&self, epoch: Epoch, owner: &Owner) -> Fate {
        if let Some(witness) =
            self.witnesses.iter().find(|witness| witness.report.vouches_for.contains(&owner.process.life))
        {
            Fate::Vouched { bound_to: witness.bonds(self.now).map(|(owner, _)| owner).collect() }
        } else if let Some(witness) = self.witnesses.iter().find(|witness| witness.report.directory == owner.directory)
        {
            Fate::Returned { has_files: witness.report.has_files }
        } else if self.unheard.contains(&owner.process.node) {
            Fate::Unheard
        } else if epoch < self.given_up_before {
            Fate::GivenUp
        } else {
            Fate::Absent
        }
    }

    fn doubt(&self, ring: &Ring, list: List) -> Option<Doubted> {
        let fates: Vec<Fate> = list.owners.iter().map(|owner| self.fate_of(list.epoch, owner)).collect();
        // No witness is bound to a process that it vouches for, so each owner proves its own arcs.
        if fates.iter().all(|fate| matches!(fate, Fate::Vouched { .. })) {
            return None;
        }
        let is_new = |witness: &Witness<'_>| witness.report.first_owned.is_none_or(|first| first > list.epoch);
        let resumes = self.may_resume && self.unheard.is_empty() && self.witnesses.iter().all(is_new);
        Some(Doubted { ranking: ring.ranking_of(list.ring_members()), list, fates, resumes })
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
            awaits_leftovers: !self.unheard.is_empty() && !self.is_overdue,
        }
    }
}

impl Doubted {
    /// The places of an arc's holders, the owner first.
    fn holders(&self, arc: KeyHash) -> SmallVec<[usize; COPIES_MAX + 1]> {
        let holders = self.ranking.owners(arc, usize::from(self.list.copies) + 1);
        holders.iter().filter_map(|holder| place_in(&self.list, holder.id)).collect()
    }

    fn verdict(&self, holders: &[usize]) -> Verdict {
        let Some(owner) = holders.first().map(|place| self.list.owners[*place].process.life) else {
            return Verdict::Proven;
        };
        let has_any = |is_it: &dyn Fn(&Fate) -> bool| holders.iter().any(|place| is_it(&self.fates[*place]));
        let resumes = self.resumes && has_any(&|fate| *fate == Fate::Returned { has_files: true });
        if has_any(&|fate| matches!(fate, Fate::Vouched { bound_to } if !bound_to.contains(&owner))) {
            Verdict::Proven
        } else if has_any(&|fate| matches!(fate, Fate::Vouched { .. } | Fate::Unheard)) {
            Verdict::Pending
        } else if has_any(&|fate| *fate == Fate::Absent) && !resumes {
            Verdict::Missing
        } else {
            Verdict::MayHaveLost
        }
    }
}

impl Evidence {
    /// The epochs in which something may have been acknowledged that an arc with this stamp lacks.
    fn open_for(&self, stamp: Epoch) -> impl Iterator<Item = &Doubted> {
        self.doubted.iter().filter(move |doubted| doubted.list.epoch >= stamp)
    }

    /// For an arc whose highest reported position has this stamp.
    pub(super) fn verdict(&self, arc: KeyHash, stamp: Epoch) -> Verdict {
        let before_lists = self.before_lists.filter(|(first, _)| stamp < *first).map(|(_, verdict)| verdict);
        let verdicts = self.open_for(stamp).map(|doubted| doubted.verdict(&doubted.holders(arc)));
        match verdicts.chain(before_lists).max().unwrap_or(Verdict::Proven) {
            Verdict::MayHaveLost if self.awaits_leftovers => Verdict::Pending,
            verdict => verdict,
        }
    }

    /// The names of the holders because of which an arc is missing, or may have lost writes.
    pub(super) fn blamed(&self, arc: KeyHash, stamp: Epoch, verdict: Verdict) -> Vec<&str> {
        let mut names = Vec::new();
        for doubted in self.open_for(stamp) {
            let holders = doubted.holders(arc);
            if doubted.verdict(&holders) == verdict {
                let blamed = holders
                    .iter()
                    .filter(|place| verdict != Verdict::Missing || doubted.fates[**place] == Fate::Absent);
                names.extend(blamed.map(|place| doubted.list.owners[*place].name.as_str()));
            }
        }
        if names.is_empty() { vec!["members of forgotten epochs"] } else { names }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Instance;
    use swimring_ring::Placement;

    use super::*;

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

    /// For an arc that the processes 1 and 2 have held in epoch 2.
    fn verdict(reports: &[Report], change: fn(&mut Inquiry<'_>)) -> Verdict {
        let id = |node: u64| NodeId::from_u128(node.into());
        let owner = |node| Owner {
            process: Instance { node: id(node), life: node },
            directory: node,
            name: node.to_string(),
            weight: 1,
            zone: None,
        };
        let held = List { epoch: 2, copies: 1, owners: vec![owner(1), owner(2)] };
        let ring = Ring::build(Placement { arcs_log2: 8 }, held.ring_members());
        let of_first = (0..256).map(|arc| KeyHash(arc << 56)).find(|arc| ring.owner(*arc) == Ok(id(1))).unwrap();
        let lists = Lists::blank(0).followed_by(held).followed_by(List { epoch: 3, copies: 1, owners: vec![owner(9)] });
        let now = Instant::ORIGIN;
        let witnesses =
            reports.iter().map(|report| Witness { node: id(report.directory), report, received: now }).collect();
        let mut inquiry = Inquiry {
            now,
            lists: &lists,
            witnesses,
            unheard: [].into(),
            is_overdue: true,
            may_resume: false,
            given_up_before: 0,
        };
        change(&mut inquiry);
        inquiry.conclude(&ring).verdict(of_first, 2)
    }

    #[test]
    fn one_holder_proves_an_arc_once_the_lease_of_the_last_owner_is_over() {
        let bound = [Report { bound_ms: [(1, 500)].into(), ..report(2, 2) }];
        assert_eq!(verdict(&bound, |_| ()), Verdict::Pending);
        assert_eq!(verdict(&bound, |inquiry| inquiry.now = Instant::from_millis(500)), Verdict::Proven);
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
    fn it_resumes_by_itself_only_from_files_and_if_no_present_process_is_as_old_as_the_epoch() {
        let after_the_wait = |reports: &[Report]| verdict(reports, |inquiry| inquiry.may_resume = true);
        assert_eq!(after_the_wait(&[report(1, 11), report(3, 13)]), Verdict::MayHaveLost);
        assert_eq!(after_the_wait(&[report(1, 11), report(3, 3)]), Verdict::Missing);
        assert_eq!(after_the_wait(&[Report { has_files: false, ..report(1, 11) }, report(3, 13)]), Verdict::Missing);
    }
}
