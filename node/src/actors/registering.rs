//! Registers actors with a node that has not started yet, and makes their tasks.

use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, lazy};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_proto::member_report::TroubleKind;
use swimring_runtime::failures;
use swimring_runtime::telemetry::trace;
use swimring_work::handover::keys::Abort;
use swimring_work::keys::KeyOwner;
use swimring_work::mailboxes::{ShardInbox, ShardMailboxes};

use super::cycles::CURRENT;
use super::inbox::{Inbox, InboxOf};
use super::serving::Mailboxes;
use super::{Activation, Actor, Declaration, service_of_actors};
use crate::work::outcome_of;
use crate::{Builder, Shard, Shards, Swimring, TaskResult};

/// Starts to run the tasks for keys, once the node has started.
pub(crate) type RegisteredKeys = Box<dyn FnOnce(Swimring) + Send + Sync>;

/// Makes the task of an actor. The error says why it has failed.
type Spawner = Arc<dyn Fn(InboxOf, Swimring) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// What the task of an actor may return: `()`, or a `Result` whose error the node reports with its causes.
pub trait ActorResult {
    /// The error, if the task has failed.
    fn into_error(self) -> Option<Box<dyn Error + Send + Sync>>;
}

impl ActorResult for () {
    fn into_error(self) -> Option<Box<dyn Error + Send + Sync>> {
        None
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> ActorResult for Result<(), E> {
    fn into_error(self) -> Option<Box<dyn Error + Send + Sync>> {
        self.err().map(Into::into)
    }
}

/// # Virtual actors
impl Builder {
    /// Runs one task for each key, at the key's owner among the members that register it. [`Swimring::actors`] sends it commands.
    ///
    /// The task loads its state, and handles commands until [`Activation::next`] returns `None`. The key's next task starts only
    /// after this one has ended, or its node counts as dead. [`Swimring::leave`] waits for it too.
    pub fn actors<C, R, E, F>(
        mut self,
        actor: Actor<C, R, E>,
        task: impl FnOnce(Activation<C, R, E>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        C: DeserializeOwned + 'static,
        R: Serialize + 'static,
        E: 'static,
        F: Future<Output: ActorResult> + Send + 'static,
    {
        if let Err(invalid) = actor.declared.check() {
            return self.add_work(Err(invalid));
        }
        if actor.declared.has_alarms {
            self.values.store.get_or_insert_default();
        }
        self.host.has_actors = true;
        self.host.command_readers.add::<C>();
        let declared = Arc::new(actor.declared);
        let spawner: Spawner = Arc::new(move |of, node| {
            let task = task.clone();
            let inbox = Inbox { declared: Arc::clone(&declared), of };
            let activation = Activation::new(inbox.clone(), node);
            // The application's code runs only inside its own task, where a panic ends nothing else.
            let running = lazy(|_| task(activation)).flatten().map(ActorResult::into_error);
            let outcome = running.map(|error| error.map_or(Ok(()), |error| Err(failures::with_causes(&*error))));
            CURRENT.scope(inbox, trace::switching(outcome)).boxed()
        });
        match actor.declared.shards {
            Some(count) => self.add_shard_actors(actor.declared, count, spawner),
            None => self.add_key_actors(actor.declared, spawner),
        }
    }

    /// The earlier form of [`actors`](Self::actors). Events have the type of the replies, and the node finds the causes of
    /// [only some errors](TaskResult).
    #[doc(hidden)]
    pub fn live<C, R, F>(
        self,
        mut actor: Actor<C, R>,
        task: impl FnOnce(Activation<C, R>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        C: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Future<Output: TaskResult> + Send + 'static,
    {
        actor.declared.has_api_of_0_1_4 = true;
        self.actors(actor, |activation| task(activation).map(outcome_of))
    }

    fn add_key_actors(mut self, declared: Declaration, spawner: Spawner) -> Self {
        let owner = KeyOwner::new(declared.name, &service_of_actors(declared.name), declared.limits);
        self = self.serve_mailboxes(declared, Mailboxes::OfKeys(Arc::clone(&owner)));
        self.host.services.insert(owner.handover_name().into(), owner.handover_service());
        self.host.has_key_tasks = true;
        self.keys.push(Box::new(move |node| {
            let host = node.host.clone();
            let work = Arc::clone(&node.work);
            owner.start(&host, &work, Arc::new(move |inbox| spawner(InboxOf::Key(inbox), node.clone())));
        }));
        self
    }

    fn add_shard_actors(self, declared: Declaration, count: u32, spawner: Spawner) -> Self {
        let mailboxes = Arc::<ShardMailboxes>::default();
        let serving = self.serve_mailboxes(declared, Mailboxes::OfShards(Arc::clone(&mailboxes)));
        let shards = Shards::new(declared.name, count).stop_within(declared.limits.stop_within);
        serving.work(shards, move |shard: Shard| {
            run_shard(declared.name, mailboxes.open(shard.assignment), shard.node, Arc::clone(&spawner))
        })
    }
}

async fn run_shard(name: &'static str, inbox: Arc<ShardInbox>, node: Swimring, spawner: Spawner) -> Result<(), String> {
    let task = AssertUnwindSafe(spawner(InboxOf::Shard(Arc::clone(&inbox)), node.clone())).catch_unwind();
    let ended = inbox.hung.run_until_cancelled(task).await.ok_or_else(|| Abort::Hung.to_string())?;
    let outcome = ended.unwrap_or_else(|panic| Err(failures::of_panic(panic)));
    if let Err(why) = &outcome
        && !inbox.has_loaded()
    {
        node.note_trouble(name, TroubleKind::FailedLoad, why);
    }
    outcome
}
