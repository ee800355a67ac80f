//! A map of orders. Each gets a timer, which requests an effect, whose outcome is stored.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring::{Builder, Effect, MapOf, Method};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::{Check, Row, SAVE_TAKES, Start, TIMER_AFTER, in_words, repeated};
use crate::table::cluster::Instance;
use crate::table::column::{Column, none};
use crate::table::requests::{Id, Request, client};

const ORDERS: MapOf<u64, Order> = MapOf::new("orders");
const PLACE: Method<Order, Id, ()> = Method::new("place");
const CLOSE: Method<Order, Id, ()> = Method::new("close");
const CHARGE: Effect<Order, Id> = Effect::new("charge").at_once(512);
const NOTE_PAYMENT: Method<Order, (), ()> = Method::new("note_payment");

#[derive(Debug, Default, Serialize, Deserialize)]
struct Order {
    placed_at: Vec<Duration>,
    closed_at: Vec<Duration>,
    payments: usize,
}

#[derive(Default)]
pub(super) struct Orders {
    charges: Lock<Vec<Id>>,
}

impl Order {
    /// Whether the method and its timer have each taken effect once.
    fn is_closed_in_time(&self, column: &Column) -> bool {
        let ([placed_at], [closed_at]) = (&self.placed_at[..], &self.closed_at[..]) else { return false };
        *closed_at <= *placed_at + TIMER_AFTER + column.longest_pause()
    }
}

impl Row for Orders {
    fn name(&self) -> &'static str {
        "map"
    }

    fn needs_store(&self) -> bool {
        true
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let builder = builder
            .map(ORDERS)
            .method(PLACE, |order, id, turn| {
                order.placed_at.push(turn.time());
                turn.later(TIMER_AFTER, CLOSE, id);
            })
            .method(CLOSE, |order, id, turn| {
                order.closed_at.push(turn.time());
                turn.effect(CHARGE, id);
            })
            .effect(CHARGE, async move |attempt, id| {
                self.charges.lock().push(id);
                sleep(SAVE_TAKES).await;
                attempt.then(NOTE_PAYMENT, ())
            })
            .method(NOTE_PAYMENT, |order, (), _| order.payments += 1);
        let start = |instance: &Instance| {
            let orders = instance.node.open(ORDERS);
            Some(client(move |id, _| async move { orders.call(PLACE, &(id as u64), &id).await.map_err(in_words) }))
        };
        (builder, Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let map = column.node.open(ORDERS);
            let read =
                async |request: &'a Request| (request, map.get(&(request.id as u64)).await.expect("the owner answers"));
            let mut orders =
                join_all(acknowledged.iter().filter(|request| !column.misses_backup(request)).map(read)).await;
            let charges = self.charges.lock();
            // A value may be evicted once its timer and its effect have run.
            orders.retain(|(request, order)| {
                !(order.is_none() && column.may_lose(request) && charges.contains(&request.id))
            });
            let (closed, open): (Vec<_>, Vec<_>) = orders
                .iter()
                .partition(|(_, order)| order.as_ref().is_some_and(|order| order.is_closed_in_time(column)));
            let unpaid = closed.iter().filter(|(_, order)| order.as_ref().is_none_or(|order| order.payments != 1));
            vec![
                none("a timer does not run once and in time", open),
                none("the outcome of an effect is not stored once", unpaid),
                none("an effect is repeated", repeated(&charges).iter().filter(|_| !column.drops_tasks())),
            ]
        })
    }
}
