//! Effects whose service fails, and the limits of effects.

use swimring::{Eviction, Store, StoreLimits};

use super::*;

#[test]
fn an_effect_is_repeated_under_its_id_and_keeps_its_value_from_expiring() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 2).await;
        service.state().is_down = true;
        let logs = sim.node(0).open(BRIEF_LOGS);
        act(&logs, 1, &[Act::Report(5)]).await;
        sleep(10 * SECOND).await;
        assert_eq!(service.numbers(), [5; 4], "the pauses are 1, 2, 4 and 8 s");
        assert_eq!(logs.get(&1).await, Ok(Some(Log::default())));
        service.state().is_down = false;
        sim.eventually("the value expires", async || logs.get(&1).await == Ok(None)).await;
        let attempts = &service.state().attempts;
        assert!(attempts.len() == 5 && attempts.iter().all(|attempt| *attempt == attempts[0]), "{attempts:?}");
    });
}

#[test]
fn an_effect_that_fails_for_good_calls_a_method_or_waits_for_an_operator() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 3).await;
        service.state().declines = true;
        let logs = logs(&sim, 0);
        let key = key_of(&sim, 2);
        act(&logs, key, &[Act::ReportOrNote(1), Act::Report(2), Act::Report(3)]).await;
        sleep(SECOND).await;
        assert_eq!(logs.get(&key).await.unwrap().unwrap().failures, [Failed::new(1, "declined")]);

        sim.leave(2).await;
        sim.settled().await;
        let node = sim.node(0);
        let failed = node.failed_effects(Some("report")).await.unwrap();
        assert!(failed.len() == 2 && failed[0].key == key.to_string().as_bytes() && failed[0].reason == "declined");
        assert_eq!(node.failed_effects(Some("another")).await, Ok(Vec::new()));
        service.state().declines = false;
        assert_eq!(node.retry_effect(&failed[0]).await, Ok(true));
        assert_eq!(node.discard_effect(&failed[1]).await, Ok(true));
        assert_eq!(node.retry_effect(&failed[1]).await, Ok(false));
        sleep(SECOND).await;
        assert_eq!(heard(&logs, key).await, [2]);
        assert_eq!(service.numbers(), [1, 2, 2, 3]);
        assert_eq!(service.state().attempts.last().unwrap().0, failed[0].id);
        assert_eq!(node.failed_effects(None).await, Ok(Vec::new()));
    });
}

#[test]
fn a_method_that_exceeds_the_limit_changes_nothing_and_effects_outlast_their_value() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 2).await;
        let logs = logs(&sim, 0);
        let too_many: Vec<Act> = (0..1_025).map(Act::Report).collect();
        assert_eq!(logs.call(ACT, &1, &too_many).await, Err(MapError::TooManyEffects));
        act(&logs, 2, &[Act::Report(7), Act::Tell { to: 3, number: 8 }, Act::Remove]).await;
        sleep(SECOND).await;
        assert_eq!(service.numbers(), [7]);
        assert_eq!(heard(&logs, 3).await, [8]);
        assert_eq!(logs.count().await, Ok(1), "a removed value does not come back for the end of its effect");
    });
}

#[test]
fn a_service_that_is_down_gets_few_attempts_and_no_flood_afterwards() {
    const VALUES: u32 = 300;
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 2).await;
        service.state().is_down = true;
        service.state().takes = 10 * MILLISECOND;
        let logs = logs(&sim, 0);
        for key in 0..VALUES {
            act(&logs, key, &[Act::Report(key)]).await;
        }
        act(&logs, 0, &[Act::Tell { to: VALUES, number: 1 }]).await;
        sleep(SECOND).await;
        assert_eq!(heard(&logs, VALUES).await, [1], "other effects continue");
        service.state().attempts.clear();
        sleep(10 * SECOND).await;
        assert!(service.numbers().len() <= 2 * 8 * 10, "{} attempts", service.numbers().len());
        service.state().is_down = false;
        for key in 0..VALUES {
            sim.eventually("its effect ends", async || heard(&logs, key).await == [key]).await;
        }
        assert!(service.state().most_at_once <= 2 * 8);
    });
}

#[test]
fn a_full_store_evicts_no_effect_and_runs_them_all() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::default();
        service.state().is_down = true;
        let app = service.app();
        let limits = StoreLimits { entries_max: 1_000, bytes_max: 6_000 };
        sim.start(2, move |builder| app(builder.store(Store::with_limits(limits).evicting(Eviction::AllKeysLru))))
            .await;
        let logs = logs(&sim, 0);
        let mut accepted = Vec::new();
        for key in 0..200 {
            if logs.call(ACT, &key, &[Act::Report(key)][..]).await.is_ok() {
                accepted.push(key);
            }
        }
        assert!((10..200).contains(&accepted.len()), "{} values fit", accepted.len());
        service.state().attempts.clear();
        service.state().is_down = false;
        sleep(30 * SECOND).await;
        assert_eq!(service.numbers(), accepted);
    });
}

#[test]
fn a_store_that_is_full_of_messages_delivers_them() {
    crate::seeds([0]).run(async |sim| {
        let limits = StoreLimits { entries_max: 1_000, bytes_max: 6_000 };
        sim.start(1, move |builder| methods(builder.store(Store::with_limits(limits)))).await;
        let logs = logs(&sim, 0);
        let tell = |count| (0..count).map(|number| Act::Tell { to: 1, number }).collect::<Vec<_>>();
        let mut count = 200;
        while logs.call(ACT, &0, &tell(count)).await == Err(MapError::Full) {
            count -= 1;
        }
        assert!(count < 200, "the messages fill the store");
        sim.eventually("all have arrived", async || heard(&logs, 1).await.len() == count as usize).await;
    });
}

#[test]
fn the_effect_of_a_removed_value_leaves_the_next_value_of_its_key_alone() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 2).await;
        service.state().takes = SECOND;
        let logs = logs(&sim, 0);
        act(&logs, 1, &[Act::Report(7), Act::Remove]).await;
        logs.call(HEAR, &1, &8).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(service.numbers(), [7]);
        assert_eq!(heard(&logs, 1).await, [8]);
    });
}

#[test]
fn an_effect_whose_result_is_too_large_stays_as_failed_and_calls_no_method() {
    const KEEP: Method<Log, String, ()> = Method::new("keep");
    crate::seeds([0]).run(async |sim| {
        let app = |builder| {
            let builder = methods(builder).method(KEEP, |_, _, _| {});
            builder.effect(REPORT, async |effect, _| effect.then(KEEP, "x".repeat(17 << 20)))
        };
        let nodes = sim.start(1, app).await;
        let logs = logs(&sim, 0);
        act(&logs, 1, &[Act::ReportOrNote(7)]).await;
        sleep(5 * SECOND).await;
        let failed = nodes[0].failed_effects(None).await.unwrap();
        assert!(failed.len() == 1 && failed[0].attempts == 1, "{failed:?}");
        assert_eq!(logs.get(&1).await, Ok(Some(Log::default())));
    });
}
