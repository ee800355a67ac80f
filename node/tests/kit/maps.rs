//! Maps of the library: operations, updates at the owner, copies, and values that follow their keys.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring::test_kit::Sim;
use swimring::{Builder, Copies, Map, MapError, Store, StoreLimits, Swimring};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
}

async fn start(sim: &Sim, limits: StoreLimits) -> [Swimring; 2] {
    let app = move |builder: Builder| {
        let add = |cart: &mut Option<Cart>, item: String| {
            let items = &mut cart.get_or_insert(Cart { items: Vec::new() }).items;
            items.push(item);
            items.len()
        };
        let count = |count: &mut Option<u64>, by: u64| {
            *count = Some(count.unwrap_or(0) + by);
            count.unwrap_or(0)
        };
        let store = Store::with_limits(limits);
        builder.store(store).update_function("add", add).update_function("count", count)
    };
    sim.start(2, app).await.try_into().expect("two nodes were started")
}

#[test]
fn values_are_stored_replaced_by_version_updated_and_deleted() {
    crate::seeds(0..3).run(async |sim| {
        let nodes = start(&sim, StoreLimits::default()).await;
        let [here, there] = nodes.each_ref().map(|node| node.map::<str, Cart>("carts"));
        for key in ["a", "b", "c", "d"] {
            let cart = |item: &str| Cart { items: vec![item.into()] };
            assert_eq!(here.get(key).await, Ok(None));
            let first = here.put_if(key, &cart("x"), None).await.unwrap();
            assert_eq!(there.put_if(key, &cart("y"), None).await, Err(MapError::OtherVersion));
            assert_eq!(there.get_with_version(key).await, Ok(Some((cart("x"), first))));
            let second = there.put_if(key, &cart("y"), Some(first)).await.unwrap();
            assert!(second > first);
            assert_eq!(here.put_if(key, &cart("z"), Some(first)).await, Err(MapError::OtherVersion));
            assert_eq!(here.update("add", key, "z").await, Ok(2_usize));
            assert_eq!(there.get(key).await.unwrap().unwrap().items, ["y", "z"]);
            let unknown = here.update::<_, u8>("subtract", key, "z").await;
            assert_eq!(unknown, Err(MapError::UnknownFunction("subtract".into())));
            assert_eq!(there.delete(key).await, Ok(true));
            assert_eq!(here.delete(key).await, Ok(false));
        }
        let other: Map<str, u64> = nodes[0].map("other");
        assert_eq!(other.get("a").await, Ok(None), "maps do not share their keys");
    });
}

#[test]
fn updates_of_one_key_from_all_sides_count_once_while_the_key_moves() {
    crate::seeds(0..5).run(async |sim| {
        let nodes = start(&sim, StoreLimits::default()).await;
        let counts = nodes.each_ref().map(|node| node.map::<str, u64>("counts"));
        let run = |number: usize| {
            let counts = counts[number % 2].clone();
            async move {
                for _ in 0..50 {
                    counts.update::<_, u64>("count", "visits", &1_u64).await.expect("no update fails");
                }
            }
        };
        let tasks: Vec<_> = (0..8).map(|number| tokio::spawn(run(number))).collect();
        tokio::time::sleep(Duration::from_millis(50)).await;
        nodes[sim.owner("visits")].cordon(true).await;
        for task in tasks {
            task.await.expect("no task panics");
        }
        assert_eq!(counts[0].get("visits").await, Ok(Some(400)));
    });
}

#[test]
fn a_value_that_cannot_be_kept_as_asked_is_refused() {
    crate::seeds([0]).run(async |sim| {
        let [one, _] = start(&sim, StoreLimits { entries_max: 2, bytes_max: 1_000 }).await;
        let map: Map<str, String> = one.map("texts");
        let long = "x".repeat(1_000);
        assert_eq!(map.put("long", &long).await, Err(MapError::Full));
        let exact = map.clone().copies(Copies::Exactly(2));
        assert_eq!(exact.put("key", &"x".into()).await, Err(MapError::TooFewCopies));
        assert!(map.clone().copies(Copies::Exactly(1)).put("key", &"x".into()).await.is_ok());
        let pairs: Map<str, [String; 2]> = one.map("texts");
        assert!(pairs.get("key").await.is_err(), "the value has another type");
    });
}

#[test]
fn a_value_expires_after_its_last_write() {
    crate::seeds(0..3).run(async |sim| {
        const HOUR: Duration = Duration::from_secs(3_600);
        let [one, two] = start(&sim, StoreLimits::default()).await;
        let map = one.map::<str, u8>("short").expires_after(Duration::from_secs(20));
        map.put("key", &1).await.unwrap();
        tokio::time::sleep(Duration::from_secs(15)).await;
        map.put("key", &2).await.unwrap();
        two.map::<str, u8>("short").expires_after(HOUR).put("other", &3).await.unwrap();
        tokio::time::sleep(Duration::from_secs(19)).await;
        assert_eq!(map.get("key").await, Ok(Some(2)));
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(map.get("key").await, Ok(None));
        assert_eq!(map.get("other").await, Ok(Some(3)));
    });
}

#[test]
fn the_values_of_a_node_that_leaves_are_at_the_other() {
    crate::seeds(0..5).run(async |sim| {
        let [one, two] = start(&sim, StoreLimits::default()).await;
        let map: Map<str, usize> = one.map::<str, usize>("numbers").copies(Copies::None);
        for key in 0..100 {
            map.put(&key.to_string(), &key).await.expect("it is stored");
        }
        assert!(two.leave(Duration::from_secs(10)).await.is_over());
        for key in 0..100 {
            assert_eq!(map.get(&key.to_string()).await, Ok(Some(key)));
        }
    });
}

#[test]
fn the_copy_of_a_small_value_does_not_wait_behind_large_ones() {
    crate::seeds([0]).run(async |sim| {
        let [node, _] = start(&sim, StoreLimits::default()).await;
        let own_keys = (0..1_000).map(|key| key.to_string()).filter(|key| sim.owner(key) == 0);
        let put = |(key, length): (String, usize)| {
            let texts: Map<str, String> = node.map("texts");
            tokio::spawn(async move { texts.put(&key, &"x".repeat(length)).await.unwrap() })
        };
        let mut puts: Vec<_> = own_keys.zip([200_000; 40].into_iter().chain([1])).map(put).collect();
        puts.pop().unwrap().await.unwrap();
        assert!(puts.iter().filter(|large| large.is_finished()).count() < 10);
    });
}
