//! What a task holds: its commands, its fence, its alarm and its subscribers.

use std::fmt::{self, Debug, Display, Formatter};
use std::marker::PhantomData;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_runtime::failures::shortened;
use swimring_runtime::telemetry::trace;
use swimring_runtime::typed::format::Format;
use swimring_work::handover::mailbox::Next;
use swimring_work::invocations::{Invocation, Verdict};
use tokio::sync::{mpsc, oneshot};

use super::codec::Codec;
use super::inbox::{Inbox, InboxOf};
use super::{ActorError, alarms};
use crate::{Shard, Swimring};

/// One actor, for as long as its task runs at this node.
pub struct Activation<C, R, E = R> {
    inbox: Inbox,
    has_loaded: bool,
    node: Swimring,
    subscribers: Vec<Subscriber>,
    types: PhantomData<fn(R, E) -> C>,
}

struct Subscriber {
    events: mpsc::Sender<Bytes>,
    format: Format,
}

impl<C, R, E> Activation<C, R, E> {
    pub(super) fn new(inbox: Inbox, node: Swimring) -> Self {
        Self { inbox, has_loaded: false, node, subscribers: Vec::new(), types: PhantomData }
    }

    fn codec(&self, format: Format) -> Codec {
        Codec::new(&self.node, &self.inbox.declared, format)
    }

    /// The key of the task. Empty for a shard: see [`Reply::key`].
    pub fn key(&self) -> &[u8] {
        match &self.inbox.of {
            InboxOf::Key(inbox) => &inbox.key,
            InboxOf::Shard(_) => &[],
        }
    }

    /// The shard of the task, if it was declared with [`Actor::shards`](crate::Actor::shards).
    pub fn shard(&self) -> Option<Shard> {
        let InboxOf::Shard(inbox) = &self.inbox.of else { return None };
        Some(Shard { assignment: inbox.assignment.clone(), node: self.node.clone() })
    }

    /// A fencing token that no other task of this key or shard has, and that is higher than those of its earlier tasks. Store it when
    /// you load, and write only while the database still has it.
    pub fn fence(&self) -> u64 {
        match &self.inbox.of {
            InboxOf::Key(inbox) => inbox.task.fence,
            InboxOf::Shard(inbox) => inbox.assignment.fence,
        }
    }

    /// The node that runs the task.
    pub fn node(&self) -> &Swimring {
        &self.node
    }

    /// The time of day at this node, which alarms follow. In the test kit, it is virtual.
    pub fn time_of_day(&self) -> SystemTime {
        UNIX_EPOCH + self.node.host.clock().time_of_day()
    }

    /// Sets the key's alarm, which replaces an earlier one. It needs [`Actor::alarms`](crate::Actor::alarms).
    ///
    /// The actor gets `command` from [`next`](Self::next) at `due` or later, at whichever node owns the key then, and is started
    /// for it if necessary. The command is repeated until the actor has replied. It can arrive twice, and just after it was
    /// replaced, so let it check what is due.
    ///
    /// # Errors
    /// If the store has not confirmed the alarm. Also for a shard, whose keys have the alarms:
    /// see [`ActorClient::set_alarm`](crate::ActorClient::set_alarm).
    pub async fn set_alarm(&self, due: SystemTime, command: &C) -> Result<(), ActorError>
    where
        C: Serialize,
    {
        alarms::set(&self.node, &self.inbox.declared, self.key_of_alarm()?, due, command).await
    }

    /// Removes the key's alarm, if it has one.
    ///
    /// # Errors
    /// See [`set_alarm`](Self::set_alarm).
    pub async fn cancel_alarm(&self) -> Result<(), ActorError> {
        alarms::cancel(&self.node, &self.inbox.declared, self.key_of_alarm()?).await
    }

    fn key_of_alarm(&self) -> Result<&[u8], ActorError> {
        match &self.inbox.of {
            InboxOf::Key(inbox) => Ok(&inbox.key),
            InboxOf::Shard(_) => {
                Err(ActorError::Invalid("a shard has no alarm: use `ActorClient::set_alarm` with a key".into()))
            }
        }
    }
}

impl<C: DeserializeOwned, R: Serialize, E> Activation<C, R, E> {
    /// Waits for the next command. `None`: the task has to save and end, because its key moves or is idle, or the node leaves.
    ///
    /// It is safe in `select!`: no command is lost if another branch wins.
    pub async fn next(&mut self) -> Option<(C, Reply<R>)> {
        trace::switch_to(&[]);
        if !std::mem::replace(&mut self.has_loaded, true) {
            self.node.work.troubles.note_loaded(self.inbox.declared.name);
            self.inbox.note_loaded().await;
        }
        loop {
            match self.inbox.next().await? {
                Next::InTime(invocation) if invocation.ticket.redeem() => {
                    match self.codec(invocation.format).decode(&invocation.body) {
                        Ok(command) => return Some((command, self.accept(invocation))),
                        Err(why) => invocation.refuse(Verdict::Undecodable(shortened(&why))),
                    }
                }
                Next::InTime(invocation) | Next::Late(invocation) => invocation.refuse(Verdict::Busy),
            }
        }
    }

    fn accept(&mut self, invocation: Invocation) -> Reply<R> {
        trace::switch_to(&invocation.context);
        if let Some(events) = invocation.subscriber {
            if self.subscribers.len() == self.subscribers.capacity() {
                self.subscribers.retain(|earlier| !earlier.events.is_closed());
            }
            self.subscribers.push(Subscriber { events, format: invocation.format });
        }
        Reply {
            key: invocation.key,
            codec: self.codec(invocation.format),
            sender: Some(invocation.reply),
            value: PhantomData,
        }
    }

    /// Sends an event to all [watchers](crate::ActorClient::watch), without waiting. One that is 1,024 events behind gets a new snapshot instead.
    ///
    /// # Panics
    /// If the event cannot be encoded, as with `#[serde(flatten)]` for a subscriber that runs 0.1.4.
    pub fn publish(&mut self, event: &E)
    where
        E: Serialize,
    {
        for format in [Format::Named, Format::Positional] {
            if self.subscribers.iter().any(|subscriber| subscriber.format == format) {
                let event =
                    Bytes::from(self.codec(format).encode(event).expect("the events of an actor can be encoded"));
                self.subscribers.retain(|subscriber| {
                    subscriber.format != format || subscriber.events.try_send(event.clone()).is_ok()
                });
            }
        }
    }
}

/// Leaves out the key, which may be a secret.
impl<C, R, E> Debug for Activation<C, R, E> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Activation(fence {})", self.fence())
    }
}

/// The caller of one command. A task may keep it, for example until its next save. If it is dropped, the caller gets
/// [`ActorError::Unanswered`].
#[must_use = "the caller waits for a reply"]
pub struct Reply<R> {
    key: Bytes,
    codec: Codec,
    sender: Option<oneshot::Sender<Result<Vec<u8>, Verdict>>>,
    value: PhantomData<fn(R)>,
}

impl<R> Reply<R> {
    /// The key that the caller has named, or the number of the shard in decimal digits.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Replies to the caller, if it still waits.
    ///
    /// # Panics
    /// If the value cannot be encoded, as with `#[serde(flatten)]` for a caller that runs 0.1.4.
    pub fn send(mut self, value: &R)
    where
        R: Serialize,
    {
        self.finish(Ok(self.codec.encode(value).expect("the replies of an actor can be encoded")));
    }

    /// Returns a command that has had no effect, for example because the database has refused the task's fencing token. The caller
    /// sends it again until its timeout, so end the task: the next one gets the command.
    pub fn not_executed(mut self) {
        self.finish(Err(Verdict::Moved));
    }

    /// Ends a command that has had no effect. The caller gets [`ActorError::Refused`] with this reason.
    pub fn refuse(mut self, reason: impl Display) {
        self.finish(Err(Verdict::Refused(shortened(&reason.to_string()))));
    }

    fn finish(&mut self, response: Result<Vec<u8>, Verdict>) {
        if let Some(sender) = self.sender.take() {
            _ = sender.send(response);
        }
    }
}

impl<R> Drop for Reply<R> {
    fn drop(&mut self) {
        self.finish(Err(Verdict::Unanswered));
    }
}

impl<R> Debug for Reply<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}
