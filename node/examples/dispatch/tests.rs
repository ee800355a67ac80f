//! The dispatch under random faults. `SWIMRING_TEST_SEED=0..1000 cargo test --release --features test-kit --example dispatch` runs many seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use swimring::test_kit::{self, Faults, Sim};
use swimring::{Builder, DeclaredMap, MapError};
use tokio::time::sleep;

use crate::dispatch::{self, Arrival, CellId, DRIVERS, FINISH, Phase, REQUEST, SIGN_ON, TRIPS, Trip, TripId};
use crate::payments::Payments;

const NODES: usize = 4;
const DRIVER_COUNT: u32 = 12;
const RIDERS: u64 = 9;
const FAULTS_LAST: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);

fn cell_of(number: u64) -> CellId {
    ((number % 3) as i32, -1)
}

/// Asks any node until one answers, as an app on a phone does.
async fn ask<T>(sim: &Sim, question: impl AsyncFn(DeclaredMap<TripId, Trip>) -> Result<T, MapError>) -> T {
    loop {
        let trips = sim.node(sim.any_node()).open(TRIPS);
        if let Ok(Ok(answer)) = tokio::time::timeout(Duration::from_secs(2), question(trips)).await {
            return answer;
        }
        sleep(PAUSE).await;
    }
}

async fn phase(sim: &Sim, id: TripId) -> Phase {
    ask(sim, async |trips| trips.get(&id).await).await.expect("no trip is lost").phase
}

/// Takes rides while the faults last. Returns the trips whose ends were acknowledged.
async fn rider(sim: &Sim, rider: u64) -> Vec<TripId> {
    let until = sim.elapsed() + FAULTS_LAST;
    let cell = cell_of(rider);
    let mut finished = Vec::new();
    for id in (rider * 1_000..).take_while(|_| sim.elapsed() < until) {
        // A refusal means that an earlier try has worked.
        _ = ask(sim, async |trips| trips.call(REQUEST, &id, &(id, cell)).await).await;
        while phase(sim, id).await == Phase::Searching {
            sleep(PAUSE).await;
        }
        sleep(sim.random().span(PAUSE, 10 * PAUSE)).await;
        _ = ask(sim, async |trips| trips.call(FINISH, &id, &Arrival { cell, cents: 900 }).await).await;
        finished.push(id);
    }
    finished
}

/// Checks the promises of the dispatch. Returns how many charges were requested again.
async fn dispatch_under(sim: Sim, faults: Faults, settings: fn(Builder) -> Builder) -> usize {
    let payments = Payments::default();
    let service = payments.clone();
    let nodes = sim.start(NODES, move |builder| dispatch::register(settings(builder), service.clone())).await;
    for id in 0..DRIVER_COUNT {
        assert_eq!(nodes[0].open(DRIVERS).call(SIGN_ON, &id, &(id, cell_of(id.into()))).await, Ok(Ok(())));
    }
    let riders = join_all((0..RIDERS).map(|number| rider(&sim, number)));
    let (finished, ()) = tokio::join!(biased; riders, sim.random_faults(faults, FAULTS_LAST));
    let finished = finished.concat();
    for &id in &finished {
        sim.eventually("the trip is paid", async || matches!(phase(&sim, id).await, Phase::Paid { .. })).await;
    }

    let drivers = sim.node(sim.any_node()).open(DRIVERS);
    let ids: Vec<u32> = (0..DRIVER_COUNT).collect();
    let rides = async || {
        drivers
            .get_many(&ids)
            .await
            .into_iter()
            .map(|driver| driver.ok().flatten().expect("no driver is lost").rides as usize)
            .sum::<usize>()
    };
    sim.eventually("all drivers are free", async || rides().await >= finished.len()).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(rides().await, finished.len(), "each trip frees its driver once");

    let requests = payments.requests.lock().expect("nothing panics under the lock");
    let keys: BTreeSet<&String> = requests.values().flatten().collect();
    assert_eq!(requests.len(), finished.len(), "only finished trips are charged");
    assert_eq!(keys.len(), finished.len(), "each trip is charged under one id of its own: {requests:?}");
    requests.values().map(|keys| keys.len() - 1).sum()
}

#[test]
fn each_trip_is_charged_under_one_id_through_crashes_deploys_and_pauses() {
    let faults = || Faults::none().crashes().deploys().pauses();
    test_kit::seeds([0]).run(async |sim| _ = dispatch_under(sim, faults(), |builder| builder).await);
}

#[test]
#[ignore = "slow"]
fn with_the_majority_rule_that_holds_in_partitions_too() {
    test_kit::seeds([0])
        .run(async |sim| _ = dispatch_under(sim, Faults::all(), |builder| builder.majority(NODES)).await);
}

#[test]
#[ignore = "slow"]
fn deploys_repeat_no_charge() {
    test_kit::seeds([0])
        .run(async |sim| assert_eq!(dispatch_under(sim, Faults::none().deploys(), |builder| builder).await, 0));
}
