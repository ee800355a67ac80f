//! What checks need of a store beyond [`Map`](crate::Map): which node holds which version, and counters.

use swimring_values::replica::stored::counter::{COUNTER, Counter, join};
use swimring_values::replica::stored::entries::Entry;
use swimring_values::replica::{Access, Progress};

use crate::Swimring;

#[cfg(feature = "runtime")]
use std::time::Duration;

#[cfg(feature = "runtime")]
use swimring_membership::codec::{self, Slice};
#[cfg(feature = "runtime")]
use swimring_redis::commands::reply::Reply;
#[cfg(feature = "runtime")]
use swimring_redis::wire::{Batch, BatchReplies, SERVICE};
#[cfg(feature = "runtime")]
use swimring_runtime::typed::CallError;

#[cfg(feature = "runtime")]
use crate::CallRequest;

/// A key of a map, or of a counter.
#[derive(Clone, Debug)]
pub struct Key {
    name: String,
    stored: Vec<u8>,
}

/// A value or a tombstone in a store.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Held {
    /// When it was written, by the hybrid logical clock.
    pub version: u64,
    /// Whether it is a tombstone.
    pub is_deleted: bool,
}

impl Key {
    /// A key of a map.
    pub fn of_map(map: &str, name: String) -> Self {
        let mut stored = swimring_values::store::stored_key(map, name.as_bytes());
        stored[0] |= swimring_values::replica::stored::entity::MARK;
        Self { stored, name }
    }

    /// The key of a counter of Redis clients.
    pub fn of_counter(name: String) -> Self {
        Self { stored: swimring_redis::commands::stored_key(0, name.as_bytes()), name }
    }

    /// The key as callers write it.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn find<R>(&self, node: &Swimring, read: impl FnOnce(&Entry) -> R) -> Option<R> {
        let hash = node.hash(self.name.as_bytes());
        node.values.store()?.with(|store| store.entries().find(hash, &self.stored).map(read))?
    }

    /// What a node holds under this key, as its owner or as a copy.
    pub fn held_by(&self, node: &Swimring) -> Option<Held> {
        self.find(node, |entry| Held { version: entry.version(), is_deleted: entry.is_deleted() })
    }

    /// Whether a node would run an operation on this key now.
    pub fn is_served_by(&self, node: &Swimring) -> bool {
        let hash = node.hash(self.name.as_bytes());
        node.values.store().and_then(|store| store.with(|store| store.access(hash))) == Some(Access::Served)
    }

    /// What the counter comes to once these nodes have merged their values.
    pub fn count_at<'a>(&self, nodes: impl IntoIterator<Item = &'a Swimring>) -> i64 {
        let read = |node| self.find(node, |entry| (entry.version(), entry.content().value().to_vec()));
        let mut held: Vec<_> = nodes.into_iter().filter_map(read).collect();
        held.sort_unstable();
        let values = held.into_iter().map(|(_, value)| value);
        let all = values.reduce(|one, later| join(&self.stored, &one, &later).unwrap_or(later));
        all.and_then(|value| Counter::decode(value.strip_prefix(&[COUNTER])?)).map_or(0, |counter| counter.value())
    }

    /// Runs `INCR` at the owner. Returns the new count.
    ///
    /// # Errors
    /// If the call fails, or its answer is no number.
    #[cfg(feature = "runtime")]
    pub async fn increment(&self, node: &Swimring, timeout: Duration) -> Result<i64, CallError> {
        let commands = vec![smallvec::smallvec![Slice(b"INCR"), Slice(self.name.as_bytes())]];
        let batch = Batch { database: 0, watched: Vec::new(), commands }.encode(&node.host.calls().clock);
        let body =
            node.call(CallRequest::new(SERVICE, self.name.clone(), batch).timeout(timeout)).await.into_result()?;
        match codec::decode_long_prefix::<BatchReplies>(&body).ok().and_then(|(replies, _)| replies).as_deref() {
            Some([Some(Reply::Integer(count))]) => Ok(*count),
            _ => Err(CallError::Undecodable),
        }
    }
}

/// Whether the store of a node says that no value moves or waits for a check.
pub fn is_at_rest(node: &Swimring) -> bool {
    node.values.store().is_none_or(|store| store.progress() == Progress::default())
}

/// The lost writes that a node has counted.
pub fn lost_writes(node: &Swimring) -> u64 {
    node.values.store().map_or(0, |store| store.lost_writes())
}

/// Whether a node reports a gap: for this key, or for any.
pub fn has_gap(node: &Swimring, key: Option<&Key>) -> bool {
    let hash = key.map(|key| node.hash(key.name.as_bytes()));
    node.values.store().is_some_and(|store| !store.awaited_members(hash).is_empty())
}

/// What `swimring data resume` does. Returns false if the node waits for no other.
pub fn resume(node: &Swimring) -> bool {
    node.values.store().is_some_and(|store| store.resume())
}

/// A Redis client of a node.
#[cfg(feature = "runtime")]
pub fn redis_client(node: &Swimring) -> swimring_redis::clients::DirectClient {
    swimring_redis::clients::DirectClient::new(node.redis.clone())
}
