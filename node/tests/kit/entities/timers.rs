//! Methods that run at a set time.

use tokio::time::sleep;

use super::*;

#[test]
fn timers_run_on_time_until_they_are_cancelled_or_their_value_ends() {
    crate::seeds([0]).run(async |sim| {
        sim.start(2, app).await;
        let tallies = map(&sim, 0, "plain");
        for key in ["stopped", "deleted", "replaced"] {
            tallies.call(TICK, key, &()).await.unwrap();
        }
        tallies.call(NOTE_AFTER, "stopped", &(SECOND, FATAL)).await.unwrap();
        tallies.clone().expires_after(3 * SECOND).call(TICK, "expired", &()).await.unwrap();
        sleep(SECOND * 5 / 2).await;
        tallies.call(STOP, "stopped", &()).await.unwrap();
        tallies.delete("deleted").await.unwrap();
        tallies.put("replaced", &Tally::default()).await.unwrap();
        tallies.clone().encoding(swimring::Encoding::Positional).put("replaced", &Tally::default()).await.unwrap();
        sleep(2 * SECOND).await;
        for (key, ticks) in [("stopped", 3), ("deleted", 0), ("replaced", 2), ("expired", 0)] {
            assert_eq!(read(&tallies, key).await.total(), ticks, "{key}");
        }
    });
}

/// What happens to the owner of the key while timers are pending.
#[derive(Clone, Copy, PartialEq)]
enum Owner {
    Dies,
    Leaves,
    Pauses,
}

async fn timers_outlast_their_owner(sim: Sim, owner: Owner) {
    sim.start(3, app).await;
    let tallies = map(&sim, 0, "plain");
    let key = key_of(&sim, 2);
    let begun = sim.elapsed();
    tallies.call(TICK, &key, &()).await.expect("the ticks start");
    for call in 1..=40 {
        let delay = call as u32 * 100 * MILLISECOND;
        tallies.call(NOTE_AFTER, &key, &(delay, call)).await.expect("the timer is set");
    }
    sleep(sim.random().below(2_000) as u32 * MILLISECOND).await;
    match owner {
        Owner::Dies => sim.kill(2).await,
        Owner::Leaves => _ = sim.leave(2).await,
        Owner::Pauses => sim.pause(2),
    }
    sleep(15 * SECOND).await;
    tallies.call(NOTE, &key, &41).await.expect("the new owner answers");
    if owner == Owner::Pauses {
        sim.resume(2);
    }
    sleep(3 * SECOND).await;
    let mut runs = read(&tallies, &key).await.runs;
    let ticks = runs.remove(&0).expect("it has ticked");
    let ticks_max = (sim.elapsed() - begun).as_secs() + 1;
    assert!((10..=ticks_max).contains(&ticks), "{ticks} ticks");
    assert_eq!(runs, (1..=41).map(|call| (call, 1)).collect());
}

#[test]
fn a_timer_runs_once_and_without_a_flood_if_its_owner_dies() {
    crate::seeds([0]).run(async |sim| timers_outlast_their_owner(sim, Owner::Dies).await);
}

#[test]
fn a_timer_runs_once_and_without_a_flood_if_its_owner_leaves() {
    crate::seeds([0]).run(async |sim| timers_outlast_their_owner(sim, Owner::Leaves).await);
}

#[test]
fn a_timer_runs_once_and_without_a_flood_if_its_owner_pauses() {
    crate::seeds([0]).run(async |sim| timers_outlast_their_owner(sim, Owner::Pauses).await);
}

#[test]
fn in_a_partition_a_timer_runs_once_on_each_side_and_does_not_double_afterwards() {
    crate::seeds([0]).run(async |sim| {
        sim.start(4, app).await;
        let sides = [0, 2].map(|node| map(&sim, node, "merged").copies(swimring::Copies::Before(2)));
        sides[0].call(NOTE_AFTER, "k", &(SECOND, 1)).await.unwrap();
        sides[0].call(TICK, "k", &()).await.unwrap();
        sim.partition(&[0, 1], &[2, 3]);
        sim.settled().await;
        sleep(SECOND).await;
        for side in &sides {
            assert_eq!(read(side, "k").await.runs.get(&1), Some(&1));
        }
        sim.heal();
        sim.settled().await;
        let before = read(&sides[0], "k").await.total();
        sleep(5 * SECOND).await;
        assert!((4..=6).contains(&(read(&sides[0], "k").await.total() - before)));
    });
}

#[test]
fn after_a_pause_a_call_does_not_overtake_timers_that_were_due_before() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, app).await;
        let tallies = map(&sim, 0, "plain");
        let key = key_of(&sim, 2);
        for call in 1..=5 {
            tallies.call(NOTE_AFTER, &key, &(100 * MILLISECOND, call)).await.unwrap();
        }
        sim.pause(2);
        sleep(200 * MILLISECOND).await;
        let at_owner = map(&sim, 2, "plain");
        let call = sim.spawn_on(2, async move { at_owner.call(NOTE, &key, &6).await });
        sim.resume(2);
        assert_eq!(call.await.unwrap(), Ok(6));
    });
}
