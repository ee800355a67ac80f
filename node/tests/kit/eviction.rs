//! A full store evicts what its policy allows, together with the copies.

use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{Eviction, Map, Store, StoreLimits};

use crate::Stores;

/// Each of three nodes has room for 100 values, so the cluster has room for about 150 with their copies.
const LIMITS: StoreLimits = StoreLimits { entries_max: 100, bytes_max: 1 << 20 };

async fn start(sim: &Sim, policy: Eviction) -> Map<str, u64> {
    sim.start(3, move |builder| builder.store(Store::with_limits(LIMITS).evicting(policy))).await[0].map("cache")
}

async fn count(map: &Map<str, u64>, prefix: &str, numbers: std::ops::Range<u64>) -> usize {
    let mut found = 0;
    for number in numbers {
        found += usize::from(map.get(&format!("{prefix}{number}")).await.expect("it answers").is_some());
    }
    found
}

#[test]
fn values_that_are_in_use_stay_and_evicted_ones_do_not_return_after_a_crash() {
    crate::seeds([0]).run(async |sim| {
        let map = start(&sim, Eviction::AllKeysLru).await;
        for number in 0..600 {
            map.put(&format!("k{number}"), &number).await.unwrap();
            map.get(&format!("k{}", number % 10)).await.unwrap();
        }
        assert_eq!(count(&map, "k", 0..10).await, 10);
        assert_eq!(count(&map, "k", 10..200).await, 0);
        let kept = count(&map, "k", 0..600).await;
        assert!((120..=165).contains(&kept), "{kept}");
        sim.kill(2).await;
        sim.settled().await;
        assert_eq!(count(&map, "k", 10..200).await, 0);
        let left = count(&map, "k", 0..600).await;
        assert!((75..=100).contains(&left), "both survivors have all values, so they evict to their limit: {left}");
    });
}

#[test]
fn the_volatile_policies_never_evict_values_without_expiry() {
    for policy in [Eviction::VolatileLru, Eviction::VolatileTtl] {
        crate::seeds([1]).run(async |sim| {
            let map = start(&sim, policy).await;
            let expiring = |seconds| map.clone().expires_after(Duration::from_secs(seconds));
            for number in 0..20 {
                map.put(&format!("session{number}"), &number).await.unwrap();
                expiring(9_000).put(&format!("late{number}"), &number).await.unwrap();
            }
            for number in 0..400 {
                expiring(1_000).put(&format!("soon{number}"), &number).await.unwrap();
            }
            let late = if policy == Eviction::VolatileTtl { 20 } else { 0 };
            assert_eq!(count(&map, "session", 0..20).await, 20);
            assert_eq!(count(&map, "late", 0..20).await, late);
            let mut stored = 20;
            while map.put(&format!("session{stored}"), &0).await.is_ok() {
                stored += 1;
                assert!(stored < 300, "a store with nothing to evict is full");
            }
            assert_eq!(count(&map, "session", 0..stored).await, stored as usize);
        });
    }
}

#[test]
fn a_cache_that_keeps_evicting_remembers_its_deletions_for_a_node_that_is_cut_off() {
    crate::seeds([0]).run(async |sim| {
        let map = start(&sim, Eviction::VolatileLru).await;
        for number in 0..20 {
            map.put(&format!("session{number}"), &number).await.unwrap();
        }
        sim.partition(&[0, 1], &[2]);
        sim.settled().await;
        for number in 0..20 {
            map.delete(&format!("session{number}")).await.unwrap();
        }
        let expiring = map.clone().expires_after(Duration::from_secs(3_600));
        for number in 0..400 {
            expiring.put(&format!("page{number}"), &number).await.unwrap();
            tokio::time::sleep(Duration::from_millis(400)).await;
        }
        sim.heal();
        sim.settled().await;
        assert_eq!(count(&map, "session", 0..20).await, 0);
    });
}

#[test]
fn a_store_counts_the_tombstones_that_it_drops_only_while_a_member_needs_them() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 3, || Store::with_limits(LIMITS)).await;
        let map: Map<str, u64> = sim.node(0).map("sessions");
        let delete_too_many = async || {
            for number in 0..300 {
                map.put(&format!("session{number}"), &number).await.unwrap();
                map.delete(&format!("session{number}")).await.unwrap();
            }
            tokio::time::sleep(Duration::from_secs(130)).await;
        };

        delete_too_many().await;
        assert_eq!(stores.of(0).dropped_tombstones().deletions, 0);

        sim.partition(&[0, 1], &[2]);
        sim.settled().await;
        delete_too_many().await;
        assert_eq!(stores.of(0).dropped_tombstones().deletions, 200);
    });
}

#[test]
fn a_value_that_expires_among_too_many_tombstones_does_not_come_back_after_a_short_partition() {
    crate::seeds([0]).run(async |sim| {
        let map = start(&sim, Eviction::None).await;
        for number in 0..20 {
            map.put(&format!("session{number}"), &number).await.unwrap();
        }
        sim.partition(&[0, 1], &[2]);
        sim.settled().await;
        for number in 0..300 {
            map.put(&format!("page{number}"), &number).await.unwrap();
            map.delete(&format!("page{number}")).await.unwrap();
        }
        let expiring = map.clone().expires_after(Duration::from_secs(1));
        for number in 0..20 {
            expiring.put(&format!("session{number}"), &number).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        sim.heal();
        sim.settled().await;
        assert_eq!(count(&map, "session", 0..20).await, 0);
    });
}

#[test]
fn a_busy_cache_counts_the_tombstones_of_evictions_that_a_missing_member_needs() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 3, || Store::with_limits(LIMITS).evicting(Eviction::AllKeysLru)).await;
        let map: Map<str, u64> = sim.node(0).map("pages");
        let evict_many = async |name: &str| {
            for number in 0..400 {
                map.put(&format!("{name}{number}"), &number).await.unwrap();
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
        };

        evict_many("early").await;
        assert_eq!(stores.of(0).dropped_tombstones().evictions, 0);

        sim.partition(&[0, 1], &[2]);
        sim.settled().await;
        evict_many("late").await;
        let dropped = stores.of(0).dropped_tombstones();
        assert!(dropped.evictions >= 300, "{dropped:?}");
        assert_eq!(dropped.deletions, 0);
    });
}
