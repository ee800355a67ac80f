//! When each wait begins and ends. `work/tests.rs` and the plans of `TAKEOVER.md` show what fails without it.

use std::sync::Arc;

use swimring_membership::{Commitments, Membership, Phase, Preset};
use swimring_proto::epochs::Agreement;
use swimring_proto::rivals::Rivalry;
use swimring_ring::Placement;

use super::*;
use crate::handover::tests::{ALIVE, member};

fn at(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

fn in_majority_mode(membership: &Membership) -> View {
    let agreement = Agreement { lists: None, directory: 0, is_confirmed: true };
    View::of(membership, Placement { arcs_log2: 8 }, &Arc::default()).with_agreement(Some(Arc::new(agreement)))
}

#[test]
fn an_offer_waits_for_what_its_witnesses_cannot_tell() {
    let start_with = |witnesses| {
        let mut takeover = Takeover::default();
        takeover.note_offer(at(0), &in_majority_mode(&member(0, 1, Preset::Lan)), witnesses);
        takeover.start()
    };
    assert_eq!(start_with(Witnesses::All), Start::Now);
    assert_eq!(start_with(Witnesses::Some), Start::NotBefore { at: at(300), reason: Wait::UnconfirmedOffer });
    assert_eq!(start_with(Witnesses::None), Start::NotBefore { at: at(2_000), reason: Wait::NewOffer });
}

#[test]
fn only_a_majority_from_after_the_offer_has_spread_confirms_it() {
    let mut takeover = Takeover::default();
    takeover.note_offer(at(0), &in_majority_mode(&member(0, 1, Preset::Lan)), Witnesses::None);
    for (majority_at, is_confirmed) in [(299, false), (300, true)] {
        takeover.note_majority(at(majority_at));
        takeover.advance(at(3_000));
        assert_eq!(takeover.start() == Start::Now, is_confirmed);
        assert_eq!(takeover.awaits_majority(at(3_000)), !is_confirmed);
    }
}

#[test]
fn no_task_runs_until_an_absent_voter_is_back_or_has_no_lease() {
    let view = in_majority_mode(&member(0, 1, Preset::Lan));
    let mut takeover = Takeover::default();
    takeover.follow(at(0), &view.clone().with_rivalry(Rivalry::Until(at(4_000))), &[], ALIVE);
    assert_eq!(takeover.start(), Start::NotBefore { at: at(4_000), reason: Wait::AbsentVoter });
    assert_eq!(takeover.term(), None);
    takeover.follow(at(1_000), &view, &[], ALIVE);
    assert_eq!(takeover.start(), Start::Now);
    assert_eq!(takeover.term(), ALIVE.term);
}

#[test]
fn external_work_waits_for_the_lease_of_the_slowest_preset() {
    let mut slow = member(1, 1, Preset::Wan);
    let mut commitments = Commitments::default();
    commitments.base_lease = slow.base_lease();
    slow.announce(at(0), Phase::Ready, None, commitments);
    let mut local = member(0, 1, Preset::Lan);
    local.merge_record(at(0), slow.id(), slow.record().bytes()).unwrap();

    let mut takeover = Takeover::default();
    takeover.expect_orphans();
    takeover.note_offer(at(0), &in_majority_mode(&local), Witnesses::None);
    assert_eq!(takeover.start(), Start::NotBefore { at: at(300) + slow.stall_limit(), reason: Wait::Orphans });
}
