//! A store stays within its memory budget, whatever its clients and the other members do.

use futures_util::future::join_all;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::Sim;
use swimring::test_kit::driven::values::redis_client;
use swimring::{Eviction, Map, MapError, Store};
use tokio::time::sleep;

use crate::Stores;
use crate::majority::SECOND;

const BUDGET: usize = 1 << 20;

fn budgeted() -> Store {
    Store::with_memory(BUDGET).expecting(3)
}

fn pages(sim: &Sim) -> Map<str, String> {
    sim.node(0).map("pages")
}

/// Writes until no owner takes more. Returns the keys.
async fn fill(sim: &Sim) -> Vec<String> {
    let page = "p".repeat(4_000);
    let put = async |key: String| match pages(sim).put(&key, &page).await {
        Err(MapError::Full) => None,
        result => Some(result.map(|_| key).expect("only room is lacking")),
    };
    let mut keys = Vec::new();
    loop {
        let count = keys.len();
        keys.extend(join_all((0..16).map(|number| put(format!("{count}.{number}")))).await.into_iter().flatten());
        if keys.len() == count {
            return keys;
        }
    }
}

async fn assert_all_there(sim: &Sim, keys: &[String]) {
    for found in join_all(keys.iter().map(async |key| pages(sim).get(key).await)).await {
        assert_eq!(found.map(|page| page.is_some()), Ok(true));
    }
}

fn percent_used(store: &Store) -> usize {
    let memory = store.memory_use();
    (memory.values + memory.tombstones) as usize * 100 / BUDGET
}

#[test]
fn a_full_store_refuses_the_replicas_of_a_crashed_member_and_says_that_they_are_missing() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 3, budgeted).await;
        let keys = fill(&sim).await;
        assert!((79..=90).contains(&percent_used(&stores.of(0))));
        sim.kill(2).await;
        sleep(20 * SECOND).await;
        assert_all_there(&sim, &keys).await;
        for store in [0, 1].map(|number| stores.of(number)) {
            assert!((89..=90).contains(&percent_used(&store)));
            assert!(store.progress().repairing + store.progress().checking > 0);
        }
        // Some of these have no replica, and cannot get one.
        let page = "q".repeat(4_000);
        for key in &keys {
            assert_eq!(pages(&sim).put(key, &page).await.map(drop), Ok(()));
        }
        assert_eq!(pages(&sim).put("further", &page).await.map(drop), Err(MapError::Full));
    });
}

#[test]
fn under_epochs_writes_stop_so_early_that_the_replicas_of_a_crashed_member_fit() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start_with(&sim, 3, budgeted, |builder| builder.majority(3)).await;
        sleep(2 * SECOND).await;
        let keys = fill(&sim).await;
        sim.kill(2).await;
        sim.settled().await;
        assert_all_there(&sim, &keys).await;
        for store in [0, 1].map(|number| stores.of(number)) {
            assert_eq!(store.len(), keys.len());
            assert!((70..=95).contains(&percent_used(&store)), "{}", percent_used(&store));
        }
    });
}

#[test]
fn a_cache_of_tiny_values_is_not_filled_by_the_tombstones_of_its_evictions() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 2, || Store::with_memory(BUDGET / 8).evicting(Eviction::AllKeysLru)).await;
        let client = redis_client(&sim.node(0));
        for number in 0..2_000 {
            assert_eq!(client.pipeline(&[&["SET", &number.to_string(), "v"]]).await, [Reply::ok()], "{number}");
            sleep(SECOND / 100).await;
        }
        let memory = stores.of(0).memory_use();
        assert!(memory.values > 2 * memory.tombstones && percent_used(&stores.of(0)) <= 100 / 8, "{memory:?}");
    });
}

#[test]
fn pops_from_a_full_store_stop_before_their_receipts_exceed_the_budget() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 1, || Store::with_memory(BUDGET)).await;
        let client = redis_client(&sim.node(0));
        let is_error = |replies: Vec<Reply>| matches!(&replies[0], Reply::Error(error) if error.starts_with("OOM"));
        let mut lists = 0;
        while !is_error(client.pipeline(&[&["RPUSH", &lists.to_string(), "a", "b"]]).await) {
            lists += 1;
        }
        // The receipts of the pushes make way for further lists.
        sleep(130 * SECOND).await;
        while !is_error(client.pipeline(&[&["RPUSH", &lists.to_string(), "a", "b"]]).await) {
            lists += 1;
        }
        let mut refused = None;
        for list in 0..lists {
            if is_error(client.pipeline(&[&["LPOP", &list.to_string()]]).await) {
                refused = Some(list);
            }
        }
        assert!(percent_used(&stores.of(0)) <= 90);
        sleep(130 * SECOND).await;
        let refused = refused.expect("the receipts would take as much as the lists").to_string();
        assert_eq!(client.pipeline(&[&["LPOP", &refused]]).await, [Reply::text("a")]);
    });
}
