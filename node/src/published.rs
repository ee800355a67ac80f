//! State that each member publishes about itself, and that others watch. `docs/peers.md` is the manual.
//!
//! Use it for what changes often or does not fit into tags, such as a member's load or the shards that it holds. Each entry has
//! one writer, and ends with that writer's process. It is sent only to the members that watch it, over the connections for calls.
//!
//! ```no_run
//! use swimring::Swimring;
//! use swimring::published::{PublishError, Published};
//!
//! const SHARD_SIZES: Published<u64> = Published::new("shard sizes");
//!
//! async fn example(node: Swimring) -> Result<(), PublishError> {
//!     node.publish(SHARD_SIZES, "logs/7", &1_000)?;
//!
//!     let mut sizes = node.watch_published(SHARD_SIZES, "logs/")?;
//!     while let Some(change) = sizes.next().await {
//!         println!("{} has {:?} for {}", change.peer.name(), change.value, change.key);
//!     }
//!     Ok(())
//! }
//! ```

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_proto::member_state::NAME_BYTES_MAX;
#[doc(inline)]
pub use swimring_proto::member_state::PublishError;
use swimring_runtime::typed::Unencodable;
use swimring_runtime::typed::format::Format;

pub use self::watch::{Change, Watch};
use crate::Swimring;

mod watch;

/// Declares a kind of state whose keys are text, and whose values are of the serde type `V`. A deploy can change that type as it
/// could with JSON. It needs no registration.
#[must_use]
pub struct Published<V> {
    name: &'static str,
    value: PhantomData<fn(V) -> V>,
}

impl<V> Published<V> {
    /// State with this name, which has 1 to 64 bytes.
    ///
    /// # Panics
    /// If the name is empty, longer, or contains a NUL character. For a constant, that is a compile error.
    pub const fn new(name: &'static str) -> Self {
        assert!(!name.is_empty() && name.len() <= NAME_BYTES_MAX, "the name of published state has 1 to 64 bytes");
        let mut rest = name.as_bytes();
        while let [byte, after @ ..] = rest {
            assert!(*byte != 0, "the name of published state has no NUL character");
            rest = after;
        }
        Self { name, value: PhantomData }
    }
}

/// # Published state
impl Swimring {
    /// Sets one key of this node's state. It does not wait: the watchers get the value within moments, or a later one if the key
    /// changes again meanwhile.
    ///
    /// # Errors
    /// If the key has more than 512 bytes, the encoded value more than 64 KiB, or all of this node's state more than 4 MiB.
    pub fn publish<V>(&self, state: Published<V>, key: &str, value: &V) -> Result<(), PublishError>
    where
        V: Serialize + DeserializeOwned,
    {
        let bytes = encode(value).map_err(|problem| PublishError::Unencodable(problem.to_string()))?;
        self.host.calls().member_state().set(state.name, key, &bytes)
    }

    /// Removes one key of this node's state. Returns whether it had a value.
    pub fn unpublish<V>(&self, state: Published<V>, key: &str) -> bool {
        self.host.calls().member_state().remove(state.name, key)
    }

    /// Watches the keys that begin with `prefix` at all present members, this node included. The empty prefix selects all keys.
    ///
    /// The watch reports the present entries first, and then each change. When a member is removed or restarts, it reports each
    /// of that member's keys as removed. It never lags: a slow reader skips to the latest value of each key.
    ///
    /// Each watch keeps a copy of what it selects, and a stream to each member, until it is dropped. So share one among your tasks.
    ///
    /// # Errors
    /// If this node has 128 watches already.
    pub fn watch_published<V: DeserializeOwned>(
        &self,
        state: Published<V>,
        prefix: &str,
    ) -> Result<Watch<V>, PublishError> {
        Watch::new(&self.host, state.name, prefix)
    }
}

fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<Vec<u8>, Unencodable> {
    let bytes = Format::Named.encode(value)?;
    Format::Named.check_readable::<V>(&bytes)?;
    Ok(bytes)
}

impl<V> Copy for Published<V> {}

impl<V> Clone for Published<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Debug for Published<V> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Published({})", self.name)
    }
}
