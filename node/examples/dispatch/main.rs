//! A ride dispatch with timers, effects and messages. `dispatch.rs` has the application, and `tests.rs` runs it under faults.
//!
//! Each process is a node with one driver, and takes a ride every two seconds. docs/effects.md says how to start and inspect several.

mod dispatch;
mod payments;
#[cfg(all(test, feature = "library-test-kit"))]
mod tests;

use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};

use swimring::{Builder, Swimring};

use self::dispatch::{Arrival, CellId, DRIVERS, FINISH, Phase, REQUEST, SIGN_ON, TRIPS, TripId};

const CENTRE: CellId = (0, 0);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = dispatch::register(Builder::from_env()?.admin(), payments::Payments::default()).start().await?;
    node.ready().await?;
    let driver = std::process::id();
    println!("driver {driver} signs on: {:?}", node.open(DRIVERS).call(SIGN_ON, &driver, &(driver, CENTRE)).await?);
    tokio::select! {
        () = ride_forever(&node) => {}
        stopped = tokio::signal::ctrl_c() => stopped?,
    }
    node.leave(Duration::from_secs(30)).await;
    Ok(())
}

async fn ride_forever(node: &Swimring) {
    loop {
        let id = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as TripId;
        println!("trip {id}: {:?}", ride(node, id).await);
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

/// Requests a trip, and follows it to its end.
async fn ride(node: &Swimring, id: TripId) -> Result<Phase, Box<dyn Error>> {
    let trips = node.open(TRIPS).timeout(Duration::from_secs(30));
    trips.call(REQUEST, &id, &(id, CENTRE)).await?.map_err(|why| format!("{why:?}"))?;
    let mut watch = trips.watch(&id);
    while let Some(trip) = watch.next().await.transpose()?.flatten() {
        match trip.phase {
            Phase::Searching | Phase::Charging => {}
            Phase::Riding { .. } => _ = trips.call(FINISH, &id, &Arrival { cell: CENTRE, cents: 1_250 }).await?,
            end => return Ok(end),
        }
    }
    Err("the trip has expired".into())
}
