//! Declared maps, their keys, and the kinds of methods.

use std::time::UNIX_EPOCH;

use swimring::{KeyCursor, Map};

use super::*;

#[test]
fn a_plain_handle_cannot_remove_the_expiry_of_a_declared_map() {
    crate::seeds([0]).run(async |sim| {
        Service::start(&sim, 2).await;
        let plain: Map<str, Log> = sim.node(0).map("brief");
        plain.call(HEAR, "7", &1).await.unwrap();
        assert_eq!(heard(&sim.node(1).open(BRIEF_LOGS), 7).await, [1]);
        sleep(3 * SECOND).await;
        assert_eq!(plain.get("7").await, Ok(None));
    });
}

#[test]
fn a_method_needs_its_value_and_its_error_changes_nothing() {
    crate::seeds([0]).run(async |sim| {
        let service = Service::start(&sim, 2).await;
        let logs = logs(&sim, 0);
        assert_eq!(logs.call(HEAR_EVEN, &1, &2).await, Err(MapError::NoValue));
        logs.put(&1, &Log::default()).await.unwrap();
        assert_eq!(logs.call(HEAR_EVEN, &1, &2).await, Ok(Ok(())));
        assert_eq!(logs.call(HEAR_EVEN, &1, &3).await, Ok(Err("odd".into())));
        sleep(SECOND).await;
        assert_eq!(heard(&logs, 1).await, [2]);
        assert!(service.numbers().is_empty());
    });
}

#[test]
fn tuples_are_keys_and_a_get_names_the_field_that_it_misses() {
    const PAIRS: MapOf<(i32, String), Log> = MapOf::new("pairs");
    #[derive(Debug, Serialize, Deserialize)]
    struct Later {
        colour: String,
    }
    crate::seeds([0]).run(async |sim| {
        Service::start(&sim, 2).await;
        let pairs = sim.node(0).open(PAIRS);
        let key = (-3, "a".to_string());
        pairs.put(&key, &Log::default()).await.unwrap();
        assert_eq!(pairs.keys(KeyCursor::default()).await.unwrap().keys, [key]);
        let error = sim.node(0).map::<str, Later>("pairs").get("-3:a").await.unwrap_err();
        assert!(error.to_string().contains("colour"), "{error}");
    });
}

#[test]
fn a_declared_map_refuses_a_key_that_the_store_may_lack() {
    const GUESSED: MapOf<u32, Log> = MapOf::new("guessed").guessing();
    crate::seeds([0]).run(async |sim| {
        Service::start(&sim, 3).await;
        sim.partition(&[0], &[1, 2]);
        sim.settled().await;
        let keys: Vec<u32> = (0..30).collect();
        assert!(logs(&sim, 0).get_many(&keys).await.contains(&Err(MapError::MayBeMissing)));
        assert!(sim.node(0).open(GUESSED).get_many(&keys).await.iter().all(|found| *found == Ok(None)));
    });
}

#[test]
fn a_timer_can_be_set_for_a_time_of_day() {
    const NOW: Method<Log, (), u64> = Method::new("now");
    const HEAR_AT: Method<Log, u64, ()> = Method::new("hear_at");
    crate::seeds([0]).run(async |sim| {
        let app = |builder| {
            methods(builder)
                .method(NOW, |_, (), turn| turn.time_of_day().duration_since(UNIX_EPOCH).unwrap().as_secs())
                .method(HEAR_AT, |_, second, turn| turn.at(UNIX_EPOCH + Duration::from_secs(second), HEAR, 1))
        };
        sim.start(2, app).await;
        let logs = logs(&sim, 0);
        let key = key_of(&sim, 1);
        let before = logs.call(NOW, &key, &()).await.unwrap();
        sim.set_clock_ahead(1, 3_600_000);
        logs.call(HEAR_AT, &key, &(before + 3_603)).await.unwrap();
        sleep(SECOND).await;
        assert!(heard(&logs, key).await.is_empty());
        sleep(3 * SECOND).await;
        assert_eq!(heard(&logs, key).await, [1]);
        assert_eq!(logs.call(ACT, &key, &[Act::Report(1)][..]).await, Err(MapError::UnknownEffect("report".into())));
    });
}
