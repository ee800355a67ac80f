//! The events of an actor at a subscriber: those of one task, or of one task after the other.

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::{Backoff, Instant};
use swimring_proto::member_report::TroubleKind;
use swimring_runtime::typed::CallError;

use super::codec::Codec;
use super::routing::EventStream;
use super::{ActorClient, ActorError};
use crate::{Swimring, Unknown};

/// The time from one subscription of a watcher to the next. It grows while they fail.
const RESUBSCRIBE: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Between the watchers of a node that have lost their task. All at once, they would delay the saves of the same deploy.
const RESUBSCRIBE_GAP: Duration = Duration::from_millis(1);
/// How often in a row a watcher loses an owner while it subscribes, before it reports that.
const LOST_OWNERS_MAX: u32 = 3;

/// The events that one task publishes.
pub struct Subscription<E> {
    /// `None` once it has ended.
    stream: Option<EventStream>,
    codec: Codec,
    node: Swimring,
    name: &'static str,
    event: PhantomData<fn() -> E>,
}

impl<E> Subscription<E> {
    pub(super) fn new(node: Swimring, name: &'static str, codec: Codec, stream: EventStream) -> Self {
        Self { stream: Some(stream), codec, node, name, event: PhantomData }
    }
}

impl<E: DeserializeOwned> Subscription<E> {
    /// Waits for the next event. It is safe in `select!`.
    ///
    /// `None`: the task has ended or cannot be reached, this subscriber is too far behind, an event does not decode, or this node
    /// leaves. Subscribe again then.
    pub async fn next(&mut self) -> Option<E> {
        let (reader, _) = self.stream.as_mut()?;
        let frame = self.node.host.calls().long_streams.leaving.run_until_cancelled(reader.read()).await.flatten();
        match frame.map(|frame| self.codec.decode(&frame)) {
            Some(Ok(event)) => return Some(event),
            Some(Err(why)) => self.node.note_trouble(self.name, TroubleKind::Undecodable, &format!("an event: {why}")),
            None => {}
        }
        self.stream = None;
        None
    }
}

impl<E> Debug for Subscription<E> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("Subscription")
    }
}

/// What a [`Watcher`] learns. In JSON, it is `{"snapshot": …}` or `{"event": …}`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
#[expect(clippy::exhaustive_enums, reason = "a watcher has to handle each")]
pub enum Update<R, E> {
    /// The whole state, which replaces all that came before.
    Snapshot(R),
    /// The next change.
    Event(E),
}

/// The stream of [`ActorClient::watch`]. It ends when this node leaves.
///
/// An error means that the actor has given no snapshot. The watcher tries again if it is polled further.
#[must_use = "a watcher does nothing until it is polled"]
pub struct Watcher<R, E>(BoxStream<'static, Result<Update<R, E>, ActorError>>);

impl<R: DeserializeOwned + Send + 'static, E: DeserializeOwned + Send + 'static> Watcher<R, E> {
    pub(super) fn new<C>(client: ActorClient<C, R, E>, key: Vec<u8>, read: C) -> Self
    where
        C: Serialize + Send + Sync + 'static,
    {
        let calls = client.node.host.calls();
        let leaving = calls.long_streams.leaving.clone().cancelled_owned();
        let ending = calls.ending().cancelled_owned();
        let following = Following { client, key, read, events: None, failures: 0, subscribes_at: Instant::ORIGIN };
        let updates = stream::unfold(following, |mut following| async { Some((following.next().await, following)) });
        Self(updates.take_until(leaving).take_until(ending).boxed())
    }
}

impl<R, E> Watcher<R, E> {
    /// Waits for the next update. It is safe in `select!`.
    pub async fn next(&mut self) -> Option<Result<Update<R, E>, ActorError>> {
        self.0.next().await
    }
}

impl<R, E> Stream for Watcher<R, E> {
    type Item = Result<Update<R, E>, ActorError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<R, E> Debug for Watcher<R, E> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("Watcher")
    }
}

struct Following<C, R, E> {
    client: ActorClient<C, R, E>,
    key: Vec<u8>,
    read: C,
    events: Option<Subscription<E>>,
    /// Since the last snapshot.
    failures: u32,
    subscribes_at: Instant,
}

impl<C: Serialize, R: DeserializeOwned, E: DeserializeOwned> Following<C, R, E> {
    async fn next(&mut self) -> Result<Update<R, E>, ActorError> {
        if let Some(events) = &mut self.events
            && let Some(event) = events.next().await
        {
            return Ok(Update::Event(event));
        }
        loop {
            match Box::pin(self.subscribe()).await {
                Err(ActorError::Call(CallError::Unknown(Unknown::Lost))) if self.failures <= LOST_OWNERS_MAX => {}
                snapshot => return snapshot.map(Update::Snapshot),
            }
        }
    }

    async fn subscribe(&mut self) -> Result<R, ActorError> {
        let host = &self.client.node.host;
        if self.events.take().is_some() {
            let turn = self.client.node.work.resubscriptions.take_turn(host.clock().now(), RESUBSCRIBE_GAP);
            self.subscribes_at = self.subscribes_at.max(turn);
        }
        if host.clock().now() < self.subscribes_at {
            host.calls().within(host.clock().wait_until(self.subscribes_at)).await;
        }
        let subscribed = self.client.subscribe(&self.key, &self.read).await;
        self.failures = if subscribed.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.subscribes_at = host.clock().now() + RESUBSCRIBE.pause(self.failures);
        let (snapshot, events) = subscribed?;
        self.events = Some(events);
        // All watchers come back at once when the key moves.
        self.client.waits_for_room = true;
        Ok(snapshot)
    }
}
