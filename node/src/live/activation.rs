//! What a task holds: its commands, its fence and its subscribers.

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_runtime::typed::{decode, encode};
use swimring_runtime::work::keys::KeyInbox;
use swimring_runtime::work::letters::{Letter, Verdict, enclose};
use swimring_runtime::work::mailboxes::ShardInbox;
use tokio::sync::{mpsc, oneshot};

use crate::{Shard, Swimring};

pub(super) enum Inbox {
    OfKey(KeyInbox),
    OfShard(ShardInbox),
}

/// One key or shard, for as long as its task runs at this node.
pub struct Activation<C, R> {
    inbox: Inbox,
    node: Swimring,
    subscribers: Vec<mpsc::Sender<Bytes>>,
    types: PhantomData<fn(R) -> C>,
}

impl<C, R> Activation<C, R> {
    pub(super) fn new(inbox: Inbox, node: Swimring) -> Self {
        Self { inbox, node, subscribers: Vec::new(), types: PhantomData }
    }

    /// The key of the task. Empty for a shard: see [`Reply::key`].
    pub fn key(&self) -> &[u8] {
        match &self.inbox {
            Inbox::OfKey(inbox) => &inbox.key,
            Inbox::OfShard(_) => &[],
        }
    }

    /// The shard of the task, if it was declared with [`Live::shards`](crate::Live::shards).
    pub fn shard(&self) -> Option<Shard> {
        let Inbox::OfShard(inbox) = &self.inbox else { return None };
        Some(Shard { assignment: inbox.assignment.clone(), node: self.node.clone() })
    }

    /// A fencing token that no other task of this key or shard has, and that is higher than those of its earlier tasks. Store it when
    /// you load, and write only while the database still has it.
    pub fn fence(&self) -> u64 {
        match &self.inbox {
            Inbox::OfKey(inbox) => inbox.task.fence,
            Inbox::OfShard(inbox) => inbox.assignment.fence,
        }
    }

    /// The node that runs the task.
    pub fn node(&self) -> &Swimring {
        &self.node
    }
}

impl<C: DeserializeOwned, R: Serialize> Activation<C, R> {
    /// Waits for the next command. `None`: the task has to save and end, because its key moves or is idle, or the node leaves.
    ///
    /// It is safe in `select!`: no command is lost if another branch wins.
    pub async fn next(&mut self) -> Option<(C, Reply<R>)> {
        loop {
            let letter = match &mut self.inbox {
                Inbox::OfKey(inbox) => inbox.next().await?,
                Inbox::OfShard(inbox) => inbox.next().await?,
            };
            if letter.is_stale() {
                continue;
            }
            match decode(&letter.body) {
                Some(command) => return Some((command, self.accept(letter))),
                None => letter.refuse(&Verdict::UnknownCommand),
            }
        }
    }

    fn accept(&mut self, letter: Letter) -> Reply<R> {
        if let Some(subscriber) = letter.subscriber {
            if self.subscribers.len() == self.subscribers.capacity() {
                self.subscribers.retain(|earlier| !earlier.is_closed());
            }
            self.subscribers.push(subscriber);
        }
        Reply { key: letter.key, sender: Some(letter.reply), value: PhantomData }
    }

    /// Sends an event to all [subscribers](crate::LiveClient::subscribe), without waiting. A subscription that is 1,024 events behind ends.
    ///
    /// # Panics
    /// If bincode cannot encode the event, as with `#[serde(flatten)]`.
    pub fn publish(&mut self, event: &R) {
        if !self.subscribers.is_empty() {
            let event = Bytes::from(encode(event).expect("bincode can encode the events of a task"));
            self.subscribers.retain(|subscriber| subscriber.try_send(event.clone()).is_ok());
        }
    }
}

/// Leaves out the key, which may be a secret.
impl<C, R> Debug for Activation<C, R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Activation(fence {})", self.fence())
    }
}

/// The caller of one command. A task may keep it, for example until its next save. If it is dropped, the caller gets
/// [`LiveError::Unanswered`](crate::LiveError::Unanswered).
#[must_use = "the caller waits for a reply"]
pub struct Reply<R> {
    key: Bytes,
    sender: Option<oneshot::Sender<Bytes>>,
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
    /// If bincode cannot encode the value, as with `#[serde(flatten)]`.
    pub fn send(mut self, value: &R)
    where
        R: Serialize,
    {
        self.finish(&Verdict::Replied, &encode(value).expect("bincode can encode the replies of a task"));
    }

    fn finish(&mut self, verdict: &Verdict, body: &[u8]) {
        if let Some(sender) = self.sender.take() {
            _ = sender.send(enclose(verdict, body));
        }
    }
}

impl<R> Drop for Reply<R> {
    fn drop(&mut self) {
        self.finish(&Verdict::Unanswered, &[]);
    }
}

impl<R> Debug for Reply<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}
