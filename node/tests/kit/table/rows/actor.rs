//! Actors that save to a map only when they end, with alarms, and with a watcher in each process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring::test_kit::Sim;
use swimring::{Activation, Builder, Live, Map, MapError, Swimring, Update};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::{Check, KEYS, Row, SAVE_TAKES, Start, TIMER_AFTER, in_words, repeated};
use crate::table::cluster::{Instance, number_of};
use crate::table::column::{Column, Verdict, none};
use crate::table::ledger::Ledger;
use crate::table::requests::{Id, Request, client};

/// A cart has the ids of its requests, and publishes each new one.
const CARTS: Live<Command, Vec<Id>, Id> = Live::new("carts").alarms();
const WATCHED: &str = "0";

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Add(Id),
    Read,
    SetAlarm(Id),
    Ring { id: Id, due: SystemTime },
}

pub(super) struct Actors {
    sim: Sim,
    ledger: Ledger,
    /// How late each alarm first rang, by the clock of its node. `None`: early.
    rings: Lock<BTreeMap<Id, Option<Duration>>>,
    /// What the watcher at each node shows, or why it has ended.
    watched: Lock<BTreeMap<usize, Result<Vec<Id>, String>>>,
}

/// A key has one alarm, so these requests also have an actor of their own.
fn sets_alarm(id: Id) -> bool {
    id.is_multiple_of(3)
}

async fn send(node: Swimring, id: Id, key: u64) -> Verdict {
    let carts = node.actors(CARTS);
    carts.call(key.to_string(), &Command::Add(id)).await.map_err(in_words)?;
    if sets_alarm(id) {
        carts.call(format!("alarm {id}"), &Command::SetAlarm(id)).await.map_err(in_words)?;
    }
    Ok(())
}

impl Actors {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { sim: sim.clone(), ledger: Ledger::new(sim), rings: Lock::default(), watched: Lock::default() }
    }

    async fn run_cart(self: Arc<Self>, mut live: Activation<Command, Vec<Id>, Id>) -> Result<(), MapError> {
        let key = String::from_utf8_lossy(live.key()).into_owned();
        let _holding = self.ledger.begin(&key, live.node());
        let saved: Map<str, Vec<Id>> = live.node().map("carts");
        let mut cart = saved.get(&key).await?.unwrap_or_default();
        while let Some((command, reply)) = live.next().await {
            match command {
                Command::Add(id) => {
                    cart.push(id);
                    live.publish(&id);
                }
                Command::Read => {}
                Command::SetAlarm(id) => {
                    let due = live.time_of_day() + TIMER_AFTER;
                    if let Err(error) = live.set_alarm(due, &Command::Ring { id, due }).await {
                        reply.refuse(error);
                        continue;
                    }
                }
                Command::Ring { id, due } => {
                    let late = live.time_of_day().duration_since(due).ok();
                    self.rings.lock().entry(id).or_insert(late);
                }
            }
            reply.send(&cart);
        }
        if !cart.is_empty() {
            sleep(SAVE_TAKES).await;
            saved.put(&key, &cart).await?;
        }
        Ok(())
    }

    async fn watch(self: Arc<Self>, node: Swimring) {
        let show = |shown| self.watched.lock().insert(number_of(&node), shown);
        let mut watcher = node.actors(CARTS).watch(WATCHED, Command::Read);
        let mut cart = Vec::new();
        let mut last_error = None;
        while let Some(update) = watcher.next().await {
            match update {
                Ok(Update::Snapshot(whole)) => cart = whole,
                Ok(Update::Event(id)) => cart.push(id),
                Err(error) => last_error = Some(error),
            }
            show(Ok(cart.clone()));
        }
        show(Err(format!("it has ended after {last_error:?}")));
    }

    fn check_alarms(&self, column: &Column, acknowledged: &[Request]) -> Verdict {
        let rings = self.rings.lock();
        let is_punctual = |request: &Request| matches!(rings.get(&request.id), Some(Some(late)) if *late < column.longest_pause() + request.time.end - request.time.start);
        let with_alarm = acknowledged.iter().filter(|request| sets_alarm(request.id) && !column.misses_backup(request));
        let missed = with_alarm.filter(|request| !is_punctual(request));
        none("an alarm does not ring in time", missed.map(|request| (request, rings.get(&request.id))))
    }
}

impl Row for Actors {
    fn name(&self) -> &'static str {
        "actor"
    }

    fn needs_store(&self) -> bool {
        true
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let row = Arc::clone(&self);
        let start = move |instance: &Instance| {
            let node = instance.node.clone();
            tokio::spawn(instance.stopping.clone().run_until_cancelled_owned(self.watch(node.clone())));
            Some(client(move |id, key| send(node, id, key)))
        };
        (builder.actors(CARTS, move |live| row.run_cart(live)), Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let actors = column.node.actors(CARTS);
            let read = async |key: u64| actors.call(key.to_string(), &Command::Read).await.expect("the actor answers");
            let carts = join_all((0..KEYS).map(read)).await;
            let is_kept =
                |request: &&Request| column.keeps_state_of_tasks() || request.time.start > column.disturbance().end;
            let lost = acknowledged
                .iter()
                .filter(is_kept)
                .filter(|request| !carts[request.key as usize].contains(&request.id));
            let watched = self.watched.lock();
            let shown = self.sim.numbers().into_iter().map(|number| watched.get(&number));
            vec![
                self.ledger.check_exclusion(column),
                none("a command is lost", lost),
                none("a command runs twice", repeated(&carts.concat())),
                none("a watcher is out of date", shown.filter(|shown| *shown != Some(&Ok(carts[0].clone())))),
                self.check_alarms(column, acknowledged),
            ]
        })
    }
}
