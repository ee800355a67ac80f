//! A watch of published state, with the types of the application.

use std::any::type_name;
use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream};
use serde::de::DeserializeOwned;
use swimring_membership::Member;
use swimring_proto::member_state::{Mirror, MirroredChange, PublishError, path_of};
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_runtime::log_event;
use swimring_runtime::member_state::StateWatch;
use swimring_runtime::typed::format::Format;
use tokio::sync::OwnedSemaphorePermit;

use crate::cluster::Peer;

/// The value that one member has for one key now.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Change<V> {
    /// The member that publishes the key.
    pub peer: Peer,
    /// The whole key, including the prefix of the watch.
    pub key: String,
    /// `None` if the member has removed the key, or is gone. Also if `V` cannot read the value, which the node logs as a warning.
    pub value: Option<V>,
}

/// The published state of all members, and then its changes. See [`Swimring::watch_published`](crate::Swimring::watch_published).
#[must_use = "the watch ends when it is dropped"]
pub struct Watch<V> {
    host: Host,
    name: &'static str,
    prefix: String,
    mirrored: Arc<StateWatch>,
    /// For `poll_next`. The lock only makes the watch `Sync`.
    awaited: Lock<Option<BoxFuture<'static, Option<MirroredChange>>>>,
    has_warned: AtomicBool,
    _permit: OwnedSemaphorePermit,
    value: PhantomData<fn() -> V>,
}

impl<V: DeserializeOwned> Watch<V> {
    pub(super) fn new(host: &Host, name: &'static str, prefix: &str) -> Result<Self, PublishError> {
        Ok(Self {
            _permit: host.calls().member_state().permit_for_watch()?,
            host: host.clone(),
            name,
            prefix: prefix.into(),
            mirrored: Arc::new(host.watch_state(path_of(name, prefix), |_| true)),
            awaited: Lock::default(),
            has_warned: AtomicBool::new(false),
            value: PhantomData,
        })
    }

    /// Waits for the next change. Returns `None` once the node has ended. It is cancel-safe.
    pub async fn next(&mut self) -> Option<Change<V>> {
        let change = self.mirrored.next().await?;
        Some(self.typed(change))
    }

    /// All entries that the watch has now, however many of its changes were read. They are sorted by member and key.
    ///
    /// It first waits until the node has joined, and each present member has sent its state, so the list lacks no member.
    /// That wait has no limit: wrap it in a timeout. Returns `None` if the node ends first.
    pub async fn entries(&self) -> Option<Vec<(Peer, String, V)>> {
        let cloned = |mirror: &Mirror| {
            Vec::from_iter(mirror.entries().map(|(member, key, value)| MirroredChange {
                member: member.clone(),
                key: Arc::clone(key),
                value: Some(Arc::clone(value)),
            }))
        };
        let entries = self.mirrored.read_complete(cloned).await?;
        let typed = entries.into_iter().map(|entry| self.typed(entry));
        Some(typed.filter_map(|Change { peer, key, value }| Some((peer, key, value?))).collect())
    }

    fn typed(&self, MirroredChange { member, key, value }: MirroredChange) -> Change<V> {
        let value = value.and_then(|bytes| self.decode(&member, &bytes));
        Change { peer: Peer::new(member, self.host.id()), key: format!("{}{key}", self.prefix), value }
    }

    fn decode(&self, author: &Member, bytes: &[u8]) -> Option<V> {
        let decoded = Format::Named.decode(bytes).ok();
        // The decoder's reason may quote the value.
        if decoded.is_none() && !self.has_warned.swap(true, Ordering::Relaxed) {
            log_event!(
                self.host.log(),
                WARN,
                state = self.name,
                member = %author.record.profile().name,
                reader = type_name::<V>(),
                "a member publishes a value of another type, which this node takes for absent; `swimring published` shows it"
            );
        }
        decoded
    }
}

impl<V: DeserializeOwned> Stream for Watch<V> {
    type Item = Change<V>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Change<V>>> {
        let mut awaited = self.awaited.lock();
        let next = awaited.get_or_insert_with(|| {
            let mirrored = Arc::clone(&self.mirrored);
            async move { mirrored.next().await }.boxed()
        });
        let change = ready!(next.poll_unpin(context));
        *awaited = None;
        Poll::Ready(change.map(|change| self.typed(change)))
    }
}

impl<V> Debug for Watch<V> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Watch({})", self.name)
    }
}
