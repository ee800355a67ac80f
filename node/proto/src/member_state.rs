//! The state that each member publishes about itself.
//!
//! The author keeps it in a [`Book`]. A watcher subscribes to a prefix at each present member, gets [`Batch`]es, and keeps a
//! [`Mirror`]. Only the author writes, so nothing is merged. After a break, the watcher gets a new snapshot.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Malformed};

pub use self::book::{Book, Cursor, PublishError};
pub use self::mirror::{Mirror, MirroredChange};

mod book;
mod mirror;
#[cfg(test)]
mod tests;

/// The longest name of a kind of state.
pub const NAME_BYTES_MAX: usize = 64;
/// The longest key.
pub const KEY_BYTES_MAX: usize = 512;
/// The longest encoded value.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// The most state of one member, under all names. A watcher of 256 such members takes a gigabyte.
pub const STATE_BYTES_MAX: usize = 4 << 20;
/// The most watches of one application. Each has a stream to each member, with its heartbeats.
pub const WATCHES_MAX: usize = 128;
/// What an entry counts besides its key and value: its places in the trees, and its allocations.
const ENTRY_BYTES: usize = 160;
/// No further entry is added to a batch of this size.
const BATCH_BYTES: usize = 32 << 10;

/// Stands between the name and the key in a path.
const SEPARATOR: char = '\0';

/// Where a key is in the book. The path of a prefix selects the keys that begin with it.
pub fn path_of(name: &str, key: &str) -> String {
    debug_assert!(!name.contains(SEPARATOR));
    format!("{name}{SEPARATOR}{key}")
}

/// The name and the key in a path.
pub fn split_path(path: &str) -> (&str, &str) {
    path.split_once(SEPARATOR).unwrap_or((path, ""))
}

/// What a watcher asks for. It is the key of its stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Subscription {
    /// The author's process. Its successor refuses the subscription.
    pub process: u64,
    /// What the paths begin with.
    pub prefix: String,
}

/// What an author sends.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Batch {
    begins_snapshot: bool,
    /// The rest of each path after the prefix, and its value. `None`: the key was removed.
    changes: Vec<(String, Option<Blob>)>,
    /// The keys that no batch has named since the beginning of the snapshot are gone.
    ends_snapshot: bool,
}

impl Batch {
    /// Bounds the encoded length of a batch.
    pub const BYTES_MAX: usize = 2 * (BATCH_BYTES + VALUE_BYTES_MAX);

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        debug_assert!(bytes.len() <= Self::BYTES_MAX);
        bytes
    }

    /// Skips the fields of later releases.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        codec::decode_long(bytes)
    }
}
