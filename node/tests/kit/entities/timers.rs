//! Methods that run at a set time.

use swimring::test_kit;
use tokio::time::sleep;

use super::*;

#[test]
fn timers_run_on_time_until_they_are_cancelled_or_their_value_ends() {
    test_kit::seeds([0]).run(async |sim| {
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

#[test]
fn a_timer_runs_once_and_without_a_flood_if_its_owner_dies_pauses_or_leaves() {
    test_kit::seeds(0..3).run(async |sim| {
        sim.start(3, app).await;
        let (tallies, key, begun) = (map(&sim, 0, "plain"), key_of(&sim, 2), sim.elapsed());
        tallies.call(TICK, &key, &()).await.unwrap();
        for call in 1..=40 {
            tallies.call(NOTE_AFTER, &key, &(call as u32 * 100 * MILLISECOND, call)).await.unwrap();
        }
        sleep(sim.random().below(2_000) as u32 * MILLISECOND).await;
        match sim.seed() % 3 {
            0 => sim.kill(2).await,
            1 => _ = sim.leave(2).await,
            _ => sim.pause(2),
        }
        sleep(15 * SECOND).await;
        tallies.call(NOTE, &key, &41).await.unwrap();
        if sim.seed() % 3 == 2 {
            sim.resume(2);
        }
        sleep(3 * SECOND).await;
        let mut runs = read(&tallies, &key).await.runs;
        let ticks = runs.remove(&0).unwrap();
        assert!((10..=(sim.elapsed() - begun).as_secs() + 1).contains(&ticks), "{ticks} ticks");
        assert_eq!(runs, (1..=41).map(|call| (call, 1)).collect());
    });
}

#[test]
fn in_a_partition_a_timer_runs_once_on_each_side_and_does_not_double_afterwards() {
    test_kit::seeds([0]).run(async |sim| {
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
    test_kit::seeds([0]).run(async |sim| {
        sim.start(3, app).await;
        let (tallies, key) = (map(&sim, 0, "plain"), key_of(&sim, 2));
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
