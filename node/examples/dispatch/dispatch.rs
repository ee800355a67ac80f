//! The values of a ride dispatch, and what they do. A trip looks for a driver in its cell, is ridden, and is then charged.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring::values::Failed;
use swimring::{Builder, Effect, MapOf, Method, Turn};

use crate::payments::Payments;

pub(crate) type TripId = u64;
pub(crate) type DriverId = u32;
pub(crate) type CellId = (i32, i32);

pub(crate) const TRIPS: MapOf<TripId, Trip> = MapOf::new("trips").expires_after(Duration::from_secs(86_400));
pub(crate) const DRIVERS: MapOf<DriverId, Driver> = MapOf::new("drivers");
const CELLS: MapOf<CellId, Cell> = MapOf::new("cells");

/// How long a rider waits for a driver.
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Trip {
    cell: CellId,
    pub(crate) phase: Phase,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Phase {
    Searching,
    NoDriver,
    Riding { driver: DriverId },
    Charging,
    Paid { receipt: String },
    Unpaid { reason: String },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Driver {
    pub(crate) rides: u32,
}

/// Those who wait in one square of the city. One of the two queues is always empty.
#[derive(Default, Serialize, Deserialize)]
struct Cell {
    drivers: VecDeque<DriverId>,
    trips: VecDeque<TripId>,
}

/// The end of a ride.
#[derive(Copy, Clone, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) cell: CellId,
    pub(crate) cents: u32,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Refused {
    Exists,
    NotRiding,
}

type Outcome = Result<(), Refused>;

// For riders and drivers.
pub(crate) const SIGN_ON: Method<Driver, (DriverId, CellId), Outcome> = Method::new("driver.sign_on");
pub(crate) const REQUEST: Method<Trip, (TripId, CellId), Outcome> = Method::new("trip.request");
pub(crate) const FINISH: Method<Trip, Arrival, Outcome> = Method::new("trip.finish");
// For timers, messages and effects.
const ADD_DRIVER: Method<Cell, DriverId, ()> = Method::new("cell.add_driver");
const ADD_TRIP: Method<Cell, TripId, ()> = Method::new("cell.add_trip");
const FREE: Method<Driver, (DriverId, CellId), Outcome> = Method::new("driver.free");
const ASSIGN: Method<Trip, DriverId, Outcome> = Method::new("trip.assign");
const GIVE_UP: Method<Trip, (), Outcome> = Method::new("trip.give_up");
const PAID: Method<Trip, String, Outcome> = Method::new("trip.paid");
const UNPAID: Method<Trip, Failed<u32>, Outcome> = Method::new("trip.unpaid");
const CHARGE: Effect<Trip, u32> = Effect::new("trip.charge");

pub(crate) fn register(builder: Builder, payments: Payments) -> Builder {
    builder
        .map(TRIPS)
        .map(DRIVERS)
        .map(CELLS)
        .creating_method(SIGN_ON, sign_on)
        .try_method(FREE, free)
        .method(ADD_DRIVER, |cell, driver, turn| {
            cell.drivers.push_back(driver);
            pair(cell, turn);
        })
        .method(ADD_TRIP, |cell, trip, turn| {
            cell.trips.push_back(trip);
            pair(cell, turn);
        })
        .creating_method(REQUEST, request)
        .try_method(ASSIGN, assign)
        .try_method(FINISH, finish)
        .try_method(GIVE_UP, |trip, (), _| enter(trip, Phase::NoDriver))
        .try_method(PAID, |trip, receipt, _| enter(trip, Phase::Paid { receipt }))
        .try_method(UNPAID, |trip, failed, _| enter(trip, Phase::Unpaid { reason: failed.reason }))
        .effect(CHARGE, async move |effect, cents| {
            let receipt = payments.charge(effect.id(), effect.key(), cents).await?;
            effect.then(PAID, receipt)
        })
}

fn sign_on(driver: &mut Option<Driver>, (id, cell): (DriverId, CellId), turn: &mut Turn<Driver>) -> Outcome {
    if driver.is_some() {
        return Err(Refused::Exists);
    }
    *driver = Some(Driver { rides: 0 });
    turn.send(CELLS, &cell, ADD_DRIVER, id);
    Ok(())
}

fn free(driver: &mut Driver, (id, cell): (DriverId, CellId), turn: &mut Turn<Driver>) -> Outcome {
    driver.rides += 1;
    turn.send(CELLS, &cell, ADD_DRIVER, id);
    Ok(())
}

fn pair(cell: &mut Cell, turn: &mut Turn<Cell>) {
    if let (Some(&driver), Some(trip)) = (cell.drivers.front(), cell.trips.front()) {
        turn.send(TRIPS, trip, ASSIGN, driver);
        cell.drivers.pop_front();
        cell.trips.pop_front();
    }
}

fn request(trip: &mut Option<Trip>, (id, cell): (TripId, CellId), turn: &mut Turn<Trip>) -> Outcome {
    if trip.is_some() {
        return Err(Refused::Exists);
    }
    *trip = Some(Trip { cell, phase: Phase::Searching });
    turn.send(CELLS, &cell, ADD_TRIP, id);
    turn.later(PATIENCE, GIVE_UP, ());
    Ok(())
}

fn assign(trip: &mut Trip, driver: DriverId, turn: &mut Turn<Trip>) -> Outcome {
    if trip.phase != Phase::Searching {
        // The rider has given up.
        turn.send(CELLS, &trip.cell, ADD_DRIVER, driver);
        return Ok(());
    }
    turn.cancel(GIVE_UP);
    enter(trip, Phase::Riding { driver })
}

fn finish(trip: &mut Trip, arrival: Arrival, turn: &mut Turn<Trip>) -> Outcome {
    let Phase::Riding { driver } = trip.phase else { return Err(Refused::NotRiding) };
    turn.effect(CHARGE, arrival.cents).on_failure(UNPAID);
    turn.send(DRIVERS, &driver, FREE, (driver, arrival.cell));
    enter(trip, Phase::Charging)
}

fn enter(trip: &mut Trip, phase: Phase) -> Outcome {
    trip.phase = phase;
    Ok(())
}
