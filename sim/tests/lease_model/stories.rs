//! Orders of events that random schedules rarely draw, and how long the members wait.

use crate::members::{Member, Members, STRANGER};
use crate::node::Release;
use crate::rules::{Mistake, Rules, Seconds};
use crate::world::{Violation, World};

const SHORT: Release = Release::This(0.7);
const LONG: Release = Release::This(2.0);
const VERY_LONG: Release = Release::This(8.0);

/// They vary the clocks and the times of the polls.
const SEEDS: std::ops::Range<u64> = 0..10;

fn members(listed: &[Member]) -> Members {
    Members::those(|member| listed.contains(&member))
}

/// Only members of the same group reach each other.
fn connect_only(world: &mut World, groups: &[&[Member]]) {
    for (member, host) in world.hosts.iter_mut().enumerate() {
        let share_a_group = |other| groups.iter().any(|group| group.contains(&member) && group.contains(&other));
        host.cannot_reach = Members::those(|other| !share_a_group(other));
    }
}

fn assert_fails_only_with(mistake: Mistake, story: fn(Rules, u64) -> Result<(), Violation>) {
    for seed in SEEDS {
        assert_eq!(story(Rules::ALL, seed), Ok(()), "seed {seed}");
        assert!(story(Rules::with(mistake), seed).is_err(), "seed {seed} does not show {mistake:?}");
    }
}

/// Member 3 moves from voter 1 to voter 2. Member 4 asks voter 2 before that, and voter 1 after its promise has ended.
#[test]
fn a_slow_poll_does_not_clear_a_member_that_changes_its_quorum() {
    assert_fails_only_with(Mistake::VerdictIgnoresTheAgeOfItsPoll, |rules, seed| {
        let mut world = World::found(rules, seed, &[SHORT; 3]);
        world.start(3, SHORT);
        world.start(4, LONG);
        connect_only(&mut world, &[&[3, 0], &[3, 1], &[4, 1], &[4, 2]]);
        world.hosts[4].lag[1] = 1.4;
        world.run(6.0)?;
        connect_only(&mut world, &[&[3, 0], &[3, 2], &[4, 1], &[4, 2]]);
        world.run(3.0)
    });
}

/// The voters 4 and 5 have never heard of member 2, and only member 3 could tell them.
#[test]
fn a_new_voter_that_restarts_still_waits_for_the_leases_of_its_predecessors() {
    assert_fails_only_with(Mistake::RestartForgetsTheInheritance, |rules, seed| {
        let mut world = World::found(rules, seed, &[VERY_LONG; 3]);
        world.run(5.0)?;
        world.propose(0, members(&[3, 4, 5]));
        world.run(2.5)?;
        connect_only(&mut world, &[&[0, 3]]);
        world.start(3, SHORT);
        world.run(0.2)?;
        connect_only(&mut world, &[&[3, 4, 5]]);
        for member in 3..=5 {
            world.start(member, SHORT);
        }
        world.run(3.0)
    });
}

/// Two of three voters are upgraded, and restart once more, while the third still has its lease.
#[test]
fn upgraded_voters_wait_for_the_leases_of_their_earlier_release() {
    assert_fails_only_with(Mistake::UpgradeForgetsEarlierPromises, |rules, seed| {
        let mut world = World::found(rules, seed, &[Release::Earlier; 3]);
        world.start(3, SHORT);
        world.run(6.0)?;
        connect_only(&mut world, &[&[1, 2, 3]]);
        for member in [1, 2, 1, 2] {
            world.start(member, SHORT);
            world.run(0.1)?;
        }
        world.run(5.0)
    });
}

fn runner(world: &World) -> Option<Member> {
    world.nodes().find(|(node, now)| node.runs_task(*now)).map(|(node, _)| node.me)
}

/// The host of the task vanishes. The other four may drop it from the voters before its lease ends.
fn time_of_a_failover(rules: Rules, seed: u64, next_voters: Option<Members>) -> Result<Seconds, Violation> {
    let mut world = World::found(rules, seed, &[LONG; 5]);
    world.run(5.0)?;
    assert_eq!(runner(&world), Some(0));
    let vanished = world.time;
    connect_only(&mut world, &[&[1, 2, 3, 4]]);
    world.run(1.5)?;
    if let Some(next) = next_voters {
        world.propose(1, next);
    }
    while runner(&world) != Some(1) {
        assert!(world.time < vanished + 10.0, "the task moves");
        world.tick()?;
    }
    Ok(world.time - vanished)
}

#[test]
fn a_change_of_voters_delays_a_failover_by_at_most_one_poll() -> Result<(), Violation> {
    const POLL_INTERVAL_MAX: Seconds = 0.52;
    let survivors = Some(members(&[1, 2, 3, 4]));
    for seed in SEEDS {
        let usual = time_of_a_failover(Rules::ALL, seed, None)?;
        let beside_a_change = time_of_a_failover(Rules::ALL, seed, survivors)?;
        assert!(beside_a_change < usual + POLL_INTERVAL_MAX, "seed {seed}: {beside_a_change} s instead of {usual} s");
        let mistaken = time_of_a_failover(Rules::with(Mistake::NewVotersInheritAPromiseToAnyone), seed, survivors)?;
        assert!(mistaken > usual + POLL_INTERVAL_MAX, "seed {seed}: only {mistaken} s instead of {usual} s");
    }
    Ok(())
}

/// A node can compute its keys only while it knows each member that may have a lease.
fn assert_serves_throughout(world: &mut World, member: Member, span: Seconds) -> Result<(), Violation> {
    let end = world.time + span;
    while world.time < end {
        world.tick()?;
        let (node, now) = world.nodes().find(|(node, _)| node.me == member).expect("the member has started");
        assert!(node.holder.serves(now), "at {} s", world.time);
        assert!(node.holder.clearance(now, STRANGER).is_some(), "at {} s", world.time);
    }
    Ok(())
}

#[test]
fn a_join_and_a_rolling_restart_interrupt_no_other_member() -> Result<(), Violation> {
    for seed in SEEDS {
        let mut world = World::found(Rules::ALL, seed, &[SHORT; 3]);
        world.run(3.0)?;
        world.start(3, SHORT);
        world.propose(0, members(&[0, 1, 2, 3]));
        assert_serves_throughout(&mut world, 0, 1.0)?;
        for member in 1..=3 {
            world.start(member, SHORT);
            assert_serves_throughout(&mut world, 0, 1.0)?;
        }
    }
    Ok(())
}
