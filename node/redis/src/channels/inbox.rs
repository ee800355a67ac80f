//! The messages that wait for the subscribers of this node. Each is kept once, however many get it.
//!
//! A publisher never waits for a subscriber. If too much waits, the slowest subscribers lose their connections.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Bytes, BytesMut};
use swimring_runtime::lock::Lock;
use swimring_values::store::pool::{Permit, Pool, Stage};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

use crate::commands::parser::{CommandLimits, Parser};
use crate::commands::reply::{Reply, write_number, write_string};

/// Most bytes that wait for one client. All together get the capacity of the pool, but no less than this.
pub(super) const WAITING_BYTES_MAX: usize = 32 << 20;
/// What a waiting message costs besides its text.
const MESSAGE_BYTES: usize = 128;
/// The pool is charged in such steps, so that most messages do not take its lock.
const CHARGED_STEP: usize = 256 << 10;

/// The memory of all waiting messages.
#[derive(Debug)]
pub(super) struct Backlog {
    bytes: Lock<usize>,
    permit: Permit,
}

impl Default for Backlog {
    fn default() -> Self {
        Self::within(&Pool::default())
    }
}

impl Backlog {
    pub(super) fn within(pool: &Pool) -> Self {
        Self { bytes: Lock::default(), permit: pool.permit(Stage::Messages) }
    }

    pub(super) fn is_too_long(&self) -> bool {
        let bytes = *self.bytes.lock();
        bytes > WAITING_BYTES_MAX && bytes > self.permit.pool().capacity()
    }

    fn change(&self, change: impl FnOnce(usize) -> usize) {
        let mut bytes = self.bytes.lock();
        let steps_before = *bytes / CHARGED_STEP;
        *bytes = change(*bytes);
        if *bytes / CHARGED_STEP != steps_before {
            self.permit.set(*bytes / CHARGED_STEP * CHARGED_STEP);
        }
    }
}

/// A message as RESP3 has it, which is counted until its last subscriber has it.
struct Counted {
    encoded: Vec<u8>,
    backlog: Arc<Backlog>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.encoded
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.backlog.change(|bytes| bytes - cost(&self.encoded));
    }
}

fn cost(encoded: &[u8]) -> usize {
    MESSAGE_BYTES + encoded.len()
}

/// A message for subscribers. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Delivery(Bytes);

impl Delivery {
    pub(super) fn new(backlog: &Arc<Backlog>, words: &[&[u8]]) -> Self {
        let mut encoded = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
        write_number(b'>', words.len(), &mut encoded);
        for word in words {
            write_string(word, &mut encoded);
        }
        backlog.change(|bytes| bytes + cost(&encoded));
        Self(Bytes::from_owner(Counted { encoded, backlog: Arc::clone(backlog) }))
    }

    /// Its first byte, and the rest, which is the same in both versions of the protocol.
    pub(crate) fn encoded(mut self, is_resp3: bool) -> (u8, Bytes) {
        (if is_resp3 { b'>' } else { b'*' }, self.0.split_off(1))
    }

    pub(crate) fn into_reply(self) -> Reply {
        let (mark, rest) = self.encoded(false);
        let mut input = BytesMut::from(&*[&[mark], &*rest].concat());
        let limits = CommandLimits { arguments_max: usize::from(u8::MAX), bytes_max: input.len() };
        let words = Parser::default().next(&mut input, limits).ok().flatten().expect("it has the form of a command");
        Reply::Push(words.into_iter().map(Reply::text).collect())
    }
}

/// Where the messages for a client go.
#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    messages: UnboundedSender<Delivery>,
    /// The bytes of the messages that wait, or are being sent.
    waiting: Arc<AtomicUsize>,
    is_slow: CancellationToken,
}

impl Subscriber {
    /// Returns whether the client will get the message.
    pub(super) fn send(&self, message: &Delivery) -> bool {
        let cost = cost(&message.0);
        if self.waiting.fetch_add(cost, Relaxed) + cost > WAITING_BYTES_MAX {
            self.is_slow.cancel();
        }
        !self.is_slow.is_cancelled() && self.messages.send(message.clone()).is_ok()
    }
}

/// Gives up the subscriber with the longest backlog. Those with at least half of that go too, because they may share its messages.
pub(super) fn give_up_slowest<'a>(subscribers: impl Iterator<Item = &'a Subscriber> + Clone) {
    let waiting = |subscriber: &Subscriber| subscriber.waiting.load(Relaxed);
    let longest = subscribers.clone().map(waiting).max().unwrap_or(0);
    for subscriber in subscribers.filter(|subscriber| waiting(subscriber) > longest / 2) {
        subscriber.is_slow.cancel();
    }
}

/// The messages for one client.
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(super) subscriber: Subscriber,
    messages: UnboundedReceiver<Delivery>,
    /// Of the message that is being sent.
    taken_bytes: usize,
}

impl Inbox {
    pub(crate) fn new() -> Self {
        let (sender, messages) = unbounded_channel();
        let subscriber = Subscriber { messages: sender, waiting: Arc::default(), is_slow: CancellationToken::new() };
        Self { subscriber, messages, taken_bytes: 0 }
    }

    /// Waits for the next message, once the last one is sent. `None`: the client reads too slowly, and has lost messages.
    pub(crate) async fn next(&mut self) -> Option<Delivery> {
        self.subscriber.waiting.fetch_sub(std::mem::take(&mut self.taken_bytes), Relaxed);
        let message = self.subscriber.is_slow.run_until_cancelled(self.messages.recv()).await??;
        self.taken_bytes = cost(&message.0);
        Some(message)
    }

    pub(crate) async fn too_slow(&self) {
        self.subscriber.is_slow.cancelled().await;
    }
}
