//! A model of leases that the voters end. `README.md` beside this file has its rules, and what it leaves out.

mod holder;
mod members;
mod message;
mod node;
mod poll;
mod promises;
mod random;
mod rules;
mod schedule;
mod stories;
mod task;
mod world;

use crate::rules::{Mistake, Rules};
use crate::schedule::Schedule;

/// `SWIMRING_MODEL_SCHEDULES` overrides it.
const SCHEDULES: u64 = 200;

/// The rarest mistake shows in about one schedule of a hundred.
const SCHEDULES_PER_MISTAKE_MAX: u64 = 1_500;

#[expect(clippy::disallowed_methods, reason = "it only says how many seeds to play")]
fn count_schedules() -> u64 {
    let asked = std::env::var("SWIMRING_MODEL_SCHEDULES");
    asked.map_or(SCHEDULES, |count| count.parse().expect("SWIMRING_MODEL_SCHEDULES is a number"))
}

#[test]
fn no_schedule_has_two_owners() {
    let schedules = count_schedules();
    let mut moves_of_the_task = 0;
    let mut changes_of_voters = 0;
    for seed in 0..schedules {
        let outcome = Schedule::draw(Rules::ALL, seed).play();
        let coverage = outcome.unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
        moves_of_the_task += coverage.moves_of_the_task as u64;
        changes_of_voters += coverage.changes_of_voters as u64;
    }
    println!("{schedules} schedules, {moves_of_the_task} moves of the task, {changes_of_voters} changes of voters");
    assert!(moves_of_the_task > schedules, "the task moves");
    assert!(changes_of_voters > schedules, "the voters change");
}

/// The other mistakes need a rare order of events, and have a story each.
#[test]
#[ignore = "slow"]
fn each_mistake_makes_two_owners_in_some_schedule() {
    let mistakes = [
        Mistake::GrantGoesToAnUnnamedMember,
        Mistake::NoMarginForClocks,
        Mistake::OneVoterSuffices,
        Mistake::VerdictOverridesALaterContact,
        Mistake::NewTermServesAtOnce,
        Mistake::NewTermWaitsForItsOwnLength,
        Mistake::RestartForgetsPromises,
        Mistake::RestartAssumesItsOwnLength,
        Mistake::AcceptedVotersAreNotAsked,
        Mistake::NewVotersInheritNothing,
        Mistake::EarlierPollSupportsOnlyItsSender,
        Mistake::EarlierVoterHasPromisedNothing,
    ];
    for mistake in mistakes {
        let fails = |seed| Schedule::draw(Rules::with(mistake), seed).play().is_err();
        assert!((0..SCHEDULES_PER_MISTAKE_MAX).any(fails), "no schedule shows {mistake:?}");
    }
}
