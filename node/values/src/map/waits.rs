//! Waits for a value: asks its owner, and again after each change. Equal waits of one node share a task.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_forwarder::Why;
use swimring_membership::codec::{Blob, Slice};
use swimring_membership::{Instant, NodeId};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::calls::retries::is_transient;
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::lock::Lock;
use tokio::sync::{Semaphore, broadcast};

use super::sending::{RawMap, not_executed};
use super::watching::WatchedValue;
use super::wire::{Action, Reply};
use super::{Encoding, KeyFor, Map, MapError, Method, answer, found, reply};
use crate::watches::{Streams, WATCHES_MAX};

/// Most different waits of one node.
const WAITS_MAX: usize = WATCHES_MAX / 2;
/// Most questions in flight to one owner. When keys move, all their waits ask at once, and must leave room for calls.
const QUESTIONS_MAX: usize = 128;

/// The key and the operation of a wait.
type Question = (Bytes, Bytes);
/// The reply that has ended a wait, after the number of the question that it answers.
type Ended = (u64, Result<Bytes, MapError>);

/// The waits of one node.
pub(crate) struct Waits {
    running: Lock<BTreeMap<Question, broadcast::Sender<Ended>>>,
    questions_so_far: AtomicU64,
    /// Chosen by the owner, so that a dead one delays few waits for others.
    questions: [Semaphore; 64],
    streams: Streams<WatchedValue>,
}

impl Default for Waits {
    fn default() -> Self {
        Self {
            running: Lock::default(),
            questions_so_far: AtomicU64::new(0),
            questions: std::array::from_fn(|_| Semaphore::new(QUESTIONS_MAX)),
            streams: Streams::default(),
        }
    }
}

impl RawMap {
    /// Waits until the reply to `action` is another one than [`Reply::NotYet`].
    async fn wait(&self, key: &[u8], action: Action<'_>) -> Result<Bytes, MapError> {
        self.require_entities().await?;
        let options = self.options(key, action);
        let begun = self.values.waits().questions_so_far.load(Ordering::SeqCst);
        let leaving = &self.values.calls().long_streams.leaving;
        loop {
            let mut wait = self.join(&options)?;
            // An answer to an earlier question may lack what this caller has written before.
            match leaving.run_until_cancelled(wait.recv()).await.ok_or_else(|| not_executed(Why::Leaving))? {
                Ok((asked, reply)) if asked >= begun => return reply,
                _ => {}
            }
        }
    }

    /// Joins the task for this question, or starts it. In a task, a caller that is not polled holds up neither others nor `leave`.
    fn join(&self, options: &CallOptions) -> Result<broadcast::Receiver<Ended>, MapError> {
        let question = (options.payload.key.clone(), options.payload.body.clone());
        let mut running = self.values.waits().running.lock();
        if let Some(callers) = running.get(&question) {
            return Ok(callers.subscribe());
        }
        if running.len() >= WAITS_MAX {
            return Err(MapError::Busy);
        }
        let (callers, joined) = broadcast::channel(1);
        let map = self.clone();
        let options = options.clone();
        running.insert(question.clone(), callers.clone());
        self.values.calls().spawn(Box::pin(async move {
            let ended = map.ask_after_each_change(&options, &callers).await;
            map.values.waits().running.lock().remove(&question);
            // A caller that has joined after the last one left finds the channel closed, and begins again.
            if let Some(ended) = ended {
                _ = callers.send(ended);
            }
        }));
        Ok(joined)
    }

    /// `None` if no caller is left.
    async fn ask_after_each_change(&self, options: &CallOptions, callers: &broadcast::Sender<Ended>) -> Option<Ended> {
        let values = &self.values;
        let key = &options.payload.key;
        loop {
            // The node that answers is another one while this node's view is behind.
            let expected = values.host().owner_of_value(key);
            let (ended, owner) = tokio::select! {
                biased;
                () = callers.closed() => return None,
                answered = Box::pin(self.ask(options)) => answered,
            };
            let Some(owner) = owner else { return Some(ended) };
            let Ok(Ok(Reply::NotYet(version, expires_ms))) = ended.1.as_deref().map(reply) else {
                return Some(ended);
            };
            let hash = values.host().hash(key);
            let given_up = Box::pin(async {
                tokio::select! {
                    biased;
                    () = callers.closed() => {}
                    _ = values.host().wait_for(|view| view.value_ring().owner(hash) != expected) => {}
                    () = tokio::time::sleep(expires_ms.map_or(Duration::MAX, Duration::from_millis)) => {}
                }
            });
            let value = WatchedValue { map: self.name.to_string(), key: Blob(key.to_vec()), version };
            tokio::select! {
                biased;
                () = values.waits().streams.watch(values.host(), owner, value) => {}
                () = given_up => {}
            }
        }
    }

    /// Asks until an owner has answered, and returns that owner too.
    async fn ask(&self, options: &CallOptions) -> (Ended, Option<NodeId>) {
        let waits = self.values.waits();
        let calls = self.values.calls();
        let mut retries = Self::retries(Instant::from_nanos(u64::MAX));
        loop {
            let owner =
                self.values.host().owner_of_value(&options.payload.key).map_or(0, |owner| owner.to_u128() as usize);
            let permit = waits.questions[owner % waits.questions.len()].acquire().await;
            let number = waits.questions_so_far.fetch_add(1, Ordering::SeqCst);
            let response = calls.call_boxed(CallOptions { timeout: CALL_TIMEOUT, ..options.clone() }).await;
            if !is_transient(&response) {
                let owner = response.owner;
                return ((number, response.into_result().map_err(MapError::Call)), owner);
            }
            drop(permit);
            Box::pin(retries.pause(calls)).await;
        }
    }
}

impl<K: KeyFor<Handle> + ?Sized, V: Serialize + DeserializeOwned, Handle> Map<K, V, Handle> {
    /// Runs a method now and after changes of the value, until it returns `Some`. The method must only read. Several changes may
    /// lead to one run, so ask for what stays true, such as "lines after number 7".
    ///
    /// The wait has no deadline, and continues when the key moves or its owner dies. Drop the future to end it.
    ///
    /// # Errors
    /// If the method fails (see [`MapError`]), or this node leaves.
    pub async fn wait_for<A, Q, R>(&self, method: Method<V, A, Option<R>>, key: &K, argument: &Q) -> Result<R, MapError>
    where
        A: Borrow<Q>,
        Q: Serialize + ?Sized,
        R: DeserializeOwned,
    {
        let argument = Encoding::Named.encode(argument)?;
        let answer: Option<R> =
            answer(&self.raw.wait(&key.key_bytes(), Action::Peek(method.name(), Slice(&argument))).await?)?;
        answer.ok_or(MapError::Call(swimring_runtime::typed::CallError::Undecodable))
    }

    /// The value now, and after its changes: `None` while there is none. A reader that is behind gets the latest value, and skips those
    /// in between. The stream continues when the key moves or its owner dies, and ends after an error.
    pub fn watch(&self, key: &K) -> Watch<V>
    where
        V: Send + 'static,
    {
        let next = |state: Option<(RawMap, Vec<u8>, u64)>| async move {
            let (map, key, seen) = state?;
            Some(match map.wait(&key, Action::GetUnless(seen)).await.and_then(|body| found(&body)).map(Option::unzip) {
                Ok((value, version)) => (Ok(value), Some((map, key, version.unwrap_or(0)))),
                Err(error) => (Err(error), None),
            })
        };
        Watch(unfold(Some((self.raw.clone(), key.key_bytes().into_owned(), u64::MAX)), next).fuse().boxed())
    }
}

/// The values of one key over time. See [`Map::watch`].
#[must_use = "a stream does nothing until it is read"]
pub struct Watch<V>(BoxStream<'static, Result<Option<V>, MapError>>);

impl<V> Watch<V> {
    /// Waits for the next value. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Option<V>, MapError>> {
        self.0.next().await
    }
}

impl<V> Stream for Watch<V> {
    type Item = Result<Option<V>, MapError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<V> std::fmt::Debug for Watch<V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
