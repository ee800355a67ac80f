//! What an owner knows about *signals*: the writes that can wake another client.
//!
//! A signal has to wait for the earlier writes of its connection. Most scripts and many pushes wake nobody, but only the owner
//! can tell. So a client's node may send them *early*, and the owner *holds* those that are signals: it does not run them.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;
use swimring_values::store::Store;

use crate::commands::reply::Reply;

/// For how long a pop or a wait counts.
pub(crate) const CONSUMER_COUNTS_FOR: Duration = Duration::from_secs(60);
/// How long consumers may take to come to the new owner of their keys.
const CONSUMERS_MOVE_WITHIN: Duration = Duration::from_secs(2);
/// Key hashes share these. That only makes more pushes wait.
const SLOTS: usize = 16_384;

/// Whether a command can give a blocked client what it waits for. The name is in upper case.
pub(crate) fn is_push(name: &str) -> bool {
    let adds = matches!(name, "LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX" | "LINSERT" | "ZADD" | "ZINCRBY" | "XADD");
    let moves = matches!(name, "LMOVE" | "RPOPLPUSH" | "BLMOVE" | "BRPOPLPUSH" | "RENAME" | "RENAMENX" | "COPY");
    adds || moves
}

/// Whether a command takes an element from a queue. The name may have any letter case.
pub(crate) fn is_pop(name: &[u8]) -> bool {
    let pops = ["LPOP", "RPOP", "LMOVE", "RPOPLPUSH", "ZPOPMIN", "ZPOPMAX"];
    pops.iter().any(|pop| name.eq_ignore_ascii_case(pop.as_bytes()))
}

/// The reply to each command that the owner has held. No command has this result.
pub(crate) fn held() -> Reply {
    Reply::Several(Vec::new())
}

/// The key hashes of this node at which clients pop elements, or wait for them.
#[derive(Default)]
pub(crate) struct Consumers {
    /// In seconds of the node's clock.
    expected_until: OnceLock<Box<[AtomicU32]>>,
}

fn seconds(at: Instant) -> u32 {
    (at.as_millis() / 1_000) as u32
}

fn slot_of(key_hash: KeyHash) -> usize {
    key_hash.0 as usize % SLOTS
}

impl Consumers {
    pub(crate) fn note(&self, now: Instant, key_hash: KeyHash) {
        let slots = self.expected_until.get_or_init(|| (0..SLOTS).map(|_| AtomicU32::new(0)).collect());
        slots[slot_of(key_hash)].store(seconds(now + CONSUMER_COUNTS_FOR), Relaxed);
    }

    /// Whether a push at this key hash is a signal.
    pub(crate) fn may_exist(&self, now: Instant, store: &Store, key_hash: KeyHash) -> bool {
        let until = self.expected_until.get().map_or(0, |slots| slots[slot_of(key_hash)].load(Relaxed));
        seconds(now) < until || now < store.ring_changed_at() + CONSUMERS_MOVE_WITHIN
    }
}
