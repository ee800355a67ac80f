//! Tests of the test kit, and tests of nodes in virtual time.
//!
//! Each runs few seeds, so that each takes seconds. `SWIMRING_TEST_SEED=0..100` runs more.

mod at_owner;
mod budget;
mod clocks;
mod clusters;
mod collections;
mod cuts;
mod duplex;
mod effects;
mod entities;
mod epochs;
mod eviction;
mod export;
mod faults;
mod fences;
mod full_stops;
mod gaps;
mod incidents;
mod leases;
mod lifecycle;
mod live;
mod load;
mod long_streams;
mod majority;
mod maps;
mod not_ready;
mod old_copies;
mod orders;
mod pair;
mod panics;
mod patches;
mod peers;
mod placement;
mod pool;
mod published;
mod random_faults;
mod reasons;
mod receipts;
mod repetition;
mod roles;
mod rollouts;
mod room;
mod router;
mod saving;
mod services;
mod set_aside;
mod sharing;
mod silent_streams;
mod speed;
mod stopping;
mod table;
mod tokens;
mod transfers;
mod values;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swimring::test_kit::{self, Seeds, Sim};
use swimring::{Builder, Copies, Map, Store};
use swimring_runtime::lock::Lock;

/// Denies all panics, because a bug of a node can also panic in `std` or in a library. A handler that panics on purpose
/// calls `resume_unwind`, which the kit does not see.
fn seeds(seeds: impl IntoIterator<Item = u64>) -> Seeds {
    test_kit::seeds(seeds).deny_panics()
}

fn app(builder: Builder) -> Builder {
    builder.store(Store::default())
}

fn key_of(sim: &Sim, owner: usize) -> String {
    (0..1_000).map(|number| format!("k{number}")).find(|key| sim.owner(key) == owner).expect("it owns keys")
}

/// The store of the latest process of each node.
#[derive(Clone, Default)]
struct Stores(Arc<Lock<BTreeMap<usize, Store>>>);

impl Stores {
    async fn start(sim: &Sim, count: usize, new: fn() -> Store) -> Self {
        Self::start_with(sim, count, new, |builder| builder).await
    }

    async fn start_with(sim: &Sim, count: usize, new: fn() -> Store, configure: fn(Builder) -> Builder) -> Self {
        let stores = Self::default();
        let made = stores.clone();
        let app = move |number, builder: Builder| {
            let store = new();
            made.0.lock().insert(number, store.clone());
            configure(builder).store(store)
        };
        sim.launch(count, app).await;
        sim.settled().await;
        stores
    }

    fn of(&self, number: usize) -> Store {
        self.0.lock()[&number].clone()
    }
}

/// The test of an application that keeps sessions.
async fn sessions(sim: Sim, copies: Copies) {
    const SESSIONS: u64 = 50;
    let nodes = sim.start(5, app).await;
    let sessions: Map<str, u64> = nodes[0].map("sessions").copies(copies);
    for n in 0..SESSIONS {
        sessions.put(&format!("s{n}"), &n).await.expect("it is stored");
    }
    sim.kill(4).await;
    sim.settled().await;
    sim.partition(&[0, 1], &[2, 3]);
    tokio::time::sleep(Duration::from_secs(30)).await;
    sim.heal();
    sim.restart(4).await;
    sim.settled().await;
    for n in 0..SESSIONS {
        assert_eq!(sessions.get(&format!("s{n}")).await, Ok(Some(n)), "s{n}");
    }
}

#[test]
fn sessions_survive_a_crash_a_partition_and_a_restart() {
    seeds([0]).run(async |sim| sessions(sim, Copies::Before(1)).await);
}

#[test]
#[ignore = "it fails: `repetition` runs it in a process of its own"]
fn sessions_without_copies() {
    seeds(3..5).run(async |sim| sessions(sim, Copies::None).await);
}
