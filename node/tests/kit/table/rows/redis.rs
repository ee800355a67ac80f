//! What Redis clients do: keys, a reliable queue, and pub/sub.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::Sim;
use swimring::test_kit::driven::values::redis_client;
use swimring::{Builder, Swimring};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::{Check, Row, Start, repeated};
use crate::majority::SECOND;
use crate::table::cluster::{Instance, number_of};
use crate::table::column::{Column, none, overlap};
use crate::table::events::VICTIM;
use crate::table::ledger::{Entry, Ledger};
use crate::table::requests::{Id, Request, client};

const WAITING: &str = "{queue}waiting";
/// The jobs that workers have taken. Queue libraries run them again if their worker has died.
const ACTIVE: &str = "{queue}active";
const CHANNEL: &str = "news";

fn success(reply: Reply) -> Result<Reply, String> {
    if let Reply::Error(text) = reply { Err(text) } else { Ok(reply) }
}

async fn run(node: &Swimring, command: &[&str]) -> Result<Reply, String> {
    success(redis_client(node).pipeline(&[command]).await.remove(0))
}

/// The ids among the strings of a reply.
fn ids_in(reply: &Reply) -> Vec<Id> {
    match reply {
        Reply::Text(text) => Vec::from_iter(String::from_utf8_lossy(&text.0).parse::<Id>()),
        Reply::Array(parts) | Reply::Push(parts) => parts.iter().flat_map(ids_in).collect(),
        _ => Vec::new(),
    }
}

pub(super) struct Keys;

impl Row for Keys {
    fn name(&self) -> &'static str {
        "Redis keys"
    }

    fn needs_store(&self) -> bool {
        true
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let start = |instance: &Instance| {
            let node = instance.node.clone();
            Some(client(move |id, _| async move { run(&node, &["INCR", &format!("key {id}")]).await.map(drop) }))
        };
        (builder, Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let read = async |request: &Request| run(&column.node, &["GET", &format!("key {}", request.id)]).await;
            let replies = acknowledged.iter().zip(join_all(acknowledged.iter().map(read)).await);
            let is_right = |request, reply: &_| {
                *reply == Ok(Reply::text("1")) || *reply == Ok(Reply::Null) && column.may_lose(request)
            };
            vec![none("a write does not count once", replies.filter(|(request, reply)| !is_right(request, reply)))]
        })
    }
}

#[derive(Default)]
pub(super) struct Queue {
    done: Lock<Vec<Id>>,
}

impl Queue {
    async fn work(self: Arc<Self>, instance: Instance) {
        while !instance.stopping.is_cancelled() {
            if self.do_next_job(&instance.node).await.is_err() {
                sleep(SECOND / 2).await;
            }
        }
    }

    async fn do_next_job(&self, node: &Swimring) -> Result<(), String> {
        let taken = success(redis_client(node).blocking("BLMOVE", &[WAITING, ACTIVE, "RIGHT", "LEFT", "0.5"]).await)?;
        for id in ids_in(&taken) {
            sleep(Duration::from_millis(30)).await;
            self.done.lock().push(id);
            run(node, &["LREM", ACTIVE, "1", &id.to_string()]).await?;
        }
        Ok(())
    }
}

impl Row for Queue {
    fn name(&self) -> &'static str {
        "queue"
    }

    fn needs_store(&self) -> bool {
        true
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let start = move |instance: &Instance| {
            instance.tasks.spawn(self.work(instance.clone()));
            let node = instance.node.clone();
            Some(client(move |id, _| async move { run(&node, &["LPUSH", WAITING, &id.to_string()]).await.map(drop) }))
        };
        (builder, Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let stalled = ids_in(&run(&column.node, &["LRANGE", ACTIVE, "0", "-1"]).await.expect("the owner answers"));
            let done = self.done.lock();
            // Both sides of a split brain write the same lists, and the last write wins.
            let is_contested =
                |request: &Request| column.has_split_brain() && overlap(&request.time, &column.disturbance());
            let kept = acknowledged.iter().filter(|request| !column.may_lose(request) && !is_contested(request));
            vec![
                none(
                    "a job is lost",
                    kept.filter(|request| !done.contains(&request.id) && !stalled.contains(&request.id)),
                ),
                none("a job is stalled", stalled.iter().filter(|_| !column.drops_tasks())),
                none("a job runs twice", repeated(&done).iter().filter(|_| !column.has_split_brain())),
            ]
        })
    }
}

pub(super) struct Subscribers {
    subscriptions: Ledger,
    /// With the number of the subscriber's node.
    received: Lock<Vec<(Id, usize)>>,
}

impl Subscribers {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { subscriptions: Ledger::new(sim), received: Lock::default() }
    }

    async fn subscribe(self: Arc<Self>, node: Swimring) {
        node.ready().await.expect("the node runs");
        let mut messages = redis_client(&node).subscribe(0, CHANNEL).await.expect("the node has joined");
        let _subscription = self.subscriptions.begin(CHANNEL, &node);
        while let Some(message) = messages.next().await {
            self.received.lock().extend(ids_in(&message).into_iter().map(|id| (id, number_of(&node))));
        }
        panic!("the subscriber has read too slowly");
    }
}

/// Publishers may take a second to learn of a new node.
fn has_to_get(subscription: &Entry, message: &Request, column: &Column) -> bool {
    let is_connected =
        subscription.time.start + SECOND < message.time.start && message.time.end < subscription.time.end;
    let is_across_the_cut = column.is_partition() && (subscription.node == VICTIM) != (message.node == VICTIM);
    is_connected && !(is_across_the_cut && overlap(&message.time, &column.disturbance()))
}

impl Row for Subscribers {
    fn name(&self) -> &'static str {
        "subscriber"
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let start = move |instance: &Instance| {
            let node = instance.node.clone();
            tokio::spawn(instance.stopping.clone().run_until_cancelled_owned(self.subscribe(node.clone())));
            Some(client(move |id, _| async move {
                success(redis_client(&node).publish(CHANNEL, &id.to_string()).await).map(drop)
            }))
        };
        (builder, Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, acknowledged: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            let received = self.received.lock();
            let mut verdicts = vec![none("a message arrives twice", repeated(&received))];
            for subscription in self.subscriptions.entries() {
                let due = acknowledged.iter().filter(|message| has_to_get(&subscription, message, column));
                let missed = due.filter(|message| !received.contains(&(message.id, subscription.node)));
                verdicts.push(none(&format!("{subscription:?} misses a message"), missed));
            }
            verdicts
        })
    }
}
