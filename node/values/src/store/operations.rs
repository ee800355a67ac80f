//! Runs operations on keys once this node serves them: under the lock, or as a read and a write with other code in between.

use std::sync::Arc;

use smallvec::SmallVec;
use swimring_membership::Instant;
use swimring_ring::KeyHash;
use swimring_runtime::majority::MajorityState;
use swimring_runtime::service::{HandlerError, Request};
use tokio::sync::oneshot;

use super::{Replica, Store, caller};
use crate::replica::Access;

/// How an operation runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Mode {
    /// At the owner.
    Normal,
    /// At the owner, for the caller that has reserved the key hash.
    Reserved,
    /// Here, even if another node is the owner.
    Anywhere,
}

/// What an operation on a key comes to.
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Step<T> {
    /// It has run.
    Done(T),
    /// The key belongs to another node, or may have since the request was accepted.
    Elsewhere,
}

/// Why an attempt has changed nothing.
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Retry {
    /// The key belongs to another node, or may have since the request was accepted.
    Elsewhere,
    /// This node does not serve the key yet, or another operation has reserved it.
    Waiting(oneshot::Receiver<()>),
    /// Another operation has changed a key since it was read.
    Changed,
}

/// The copies that an answer depends on, and that do not exist yet.
#[derive(Default)]
#[must_use]
pub struct Copied {
    copied: Option<oneshot::Receiver<()>>,
    /// With the rule of 0.1.3: how often the node had lost its majority when the wait began.
    majority: Option<(Arc<MajorityState>, u64)>,
}

impl Copied {
    /// The copies of the last changes of `keys`, on which an operation has run at `now`.
    #[doc(hidden)]
    pub fn of(
        store: &Store,
        replica: &mut Replica,
        now: Instant,
        keys: impl IntoIterator<Item = (KeyHash, impl AsRef<[u8]>)>,
    ) -> Self {
        if replica.follows_epochs() {
            let mut waiting = None;
            for (key_hash, _) in keys {
                replica.await_confirmation(now, key_hash, || waiting.get_or_insert_with(caller).0.clone());
            }
            return Self { copied: waiting.map(|(_, copied)| copied), majority: None };
        }
        let mut waiting = None;
        replica.await_disk(|| waiting.get_or_insert_with(caller).0.clone());
        if replica.awaited_changes() > 0 {
            for (_, key) in keys {
                replica.await_copies(key.as_ref(), || waiting.get_or_insert_with(caller).0.clone());
            }
        }
        let majority = if waiting.is_some() { store.majority() } else { None };
        Self {
            copied: waiting.map(|(_, copied)| copied),
            majority: majority.map(|majority| (Arc::clone(majority), majority.lapses())),
        }
    }

    /// Whether there is nothing to wait for.
    #[doc(hidden)]
    pub fn exist(&self) -> bool {
        self.copied.is_none()
    }

    /// Waits until the copies exist.
    ///
    /// # Errors
    /// If another owner may continue without the change, so it must not be acknowledged.
    pub async fn wait(self) -> Result<(), HandlerError> {
        if let Some(doubt) = self.copied
            && doubt.await.is_ok()
        {
            return Err(HandlerError::Unknown);
        }
        let has_lost_majority = self.majority.is_some_and(|(majority, lapses)| majority.lapses() != lapses);
        if has_lost_majority { Err(HandlerError::Unknown) } else { Ok(()) }
    }

    /// Like [`wait`](Self::wait). A read that cannot be confirmed has had no effect, so its caller may ask the next owner.
    #[doc(hidden)]
    pub async fn wait_or_refuse(self, is_read: impl FnOnce() -> bool) -> Result<(), HandlerError> {
        self.wait().await.map_err(|doubt| if is_read() { HandlerError::NotOwner } else { doubt })
    }
}

/// The version of each key that was read, and whether it had a value.
#[derive(PartialEq)]
pub(crate) struct Versions(SmallVec<[(u64, bool); 2]>);

impl Versions {
    fn of(replica: &Replica, now: Instant, key_hash: KeyHash, keys: &[impl AsRef<[u8]>]) -> Self {
        let entries = keys.iter().map(|key| replica.entries().find(key_hash, key.as_ref()));
        Self(entries.map(|entry| entry.map_or((0, false), |entry| (entry.version(), entry.is_live(now)))).collect())
    }
}

impl Store {
    /// Repeats an attempt until it has run here, or its key has another owner.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, Retry>>>(mut attempt: impl FnMut() -> F) -> Step<T> {
        loop {
            let retry = match attempt().await {
                Ok(done) => return Step::Done(done),
                Err(retry) => retry,
            };
            match retry {
                Retry::Elsewhere => return Step::Elsewhere,
                Retry::Waiting(served) => _ = served.await,
                // Lets the deadline of the call end the attempts.
                Retry::Changed => tokio::task::coop::consume_budget().await,
            }
        }
    }

    /// Runs an operation under the lock. Its answer has to wait until the last changes of `keys` have their copies.
    #[doc(hidden)]
    pub async fn run<T>(
        &self,
        request: &Request,
        keys: &[impl AsRef<[u8]>],
        mode: Mode,
        mut operation: impl FnMut(&mut Replica, Instant) -> T,
    ) -> Step<(T, Copied)> {
        Self::retry(|| std::future::ready(self.attempt(request, keys, mode, &mut operation))).await
    }

    /// Reads `keys` for a later [`write`](Self::write).
    pub(crate) fn read<T>(
        &self,
        request: &Request,
        keys: &[impl AsRef<[u8]>],
        look: impl FnOnce(&mut Replica, Instant) -> T,
    ) -> Result<((T, Versions), Copied), Retry> {
        self.attempt(request, keys, Mode::Normal, |replica, now| {
            (look(replica, now), Versions::of(replica, now, request.hash, keys))
        })
    }

    /// Changes `keys`, if they are as they were [`read`](Self::read).
    pub(crate) fn write<T>(
        &self,
        request: &Request,
        keys: &[impl AsRef<[u8]>],
        read: &Versions,
        change: impl FnOnce(&mut Replica, Instant) -> T,
    ) -> Result<(T, Copied), Retry> {
        let (changed, copied) = self.attempt(request, keys, Mode::Normal, |replica, now| {
            (Versions::of(replica, now, request.hash, keys) == *read).then(|| change(replica, now))
        })?;
        Ok((changed.ok_or(Retry::Changed)?, copied))
    }

    /// Whether this node was paused, or has lost its majority, since it accepted a request. The caller may have gone on with
    /// another owner, so the request must not take effect any more.
    pub(super) fn is_interrupted(&self, request: &Request) -> bool {
        self.calls().is_some_and(|calls| calls.has_lapsed_since(request.received))
    }

    /// Runs an operation on `keys` under the lock, if this node serves the key of the request.
    #[doc(hidden)]
    pub fn attempt<T>(
        &self,
        request: &Request,
        keys: &[impl AsRef<[u8]>],
        mode: Mode,
        operation: impl FnOnce(&mut Replica, Instant) -> T,
    ) -> Result<(T, Copied), Retry> {
        let now = self.now().unwrap_or_else(|| {
            self.observe_if_newer(request);
            request.received
        });
        let mut held = self.lock();
        // Under the lock, so that a pause from here on leaves the write with a version from before the pause.
        if self.is_interrupted(request) {
            return Err(Retry::Elsewhere);
        }
        let replica = held.replica.as_mut().ok_or(Retry::Elsewhere)?;
        let attempt = match replica.access(request.hash) {
            Access::Elsewhere if mode != Mode::Anywhere => return Err(Retry::Elsewhere),
            Access::Claiming if mode != Mode::Anywhere => {
                let (caller, served) = caller();
                replica.await_service(now, replica.entries().group_of(request.hash) as u16, Some(request.hash), caller);
                Err(Retry::Waiting(served))
            }
            Access::Served if mode == Mode::Normal && replica.is_reserved(request.hash) => {
                let (caller, free) = caller();
                replica.stored.await_end_of_reservation(request.hash, caller);
                Err(Retry::Waiting(free))
            }
            _ => Ok((
                operation(replica, now),
                Copied::of(self, replica, now, keys.iter().map(|key| (request.hash, key))),
            )),
        };
        self.release(now, held);
        attempt
    }
}
