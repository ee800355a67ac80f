//! Counts the commands of a node's clients for `INFO`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::commands::reply::Reply;

#[derive(Debug, Default)]
pub(crate) struct Statistics {
    commands: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
    blocked: AtomicU64,
}

/// Counts a client as blocked until it is dropped.
pub(super) struct BlockedClient<'a>(&'a Statistics);

impl Drop for BlockedClient<'_> {
    fn drop(&mut self) {
        self.0.blocked.fetch_sub(1, Relaxed);
    }
}

impl Statistics {
    pub(super) fn count_blocked(&self) -> BlockedClient<'_> {
        self.blocked.fetch_add(1, Relaxed);
        BlockedClient(self)
    }

    pub(super) fn blocked(&self) -> u64 {
        self.blocked.load(Relaxed)
    }

    pub(super) fn count_commands(&self, commands: usize) {
        self.commands.fetch_add(commands as u64, Relaxed);
    }

    /// Counts the answer to a read of one key. Only the owner knows whether the key exists, so an empty answer counts as a miss.
    pub(super) fn count_read(&self, reply: &Reply) {
        let is_miss = match reply {
            Reply::Error(_) => return,
            // `TTL` answers -2 for a missing key.
            Reply::Null | Reply::NullArray | Reply::Integer(0 | -2) => true,
            Reply::Array(parts) | Reply::Set(parts) => parts.iter().all(|part| *part == Reply::Null),
            Reply::Map(pairs) => pairs.is_empty(),
            Reply::Scored(scored) => scored.is_empty(),
            Reply::Status(kind) => kind == "none",
            _ => false,
        };
        let count = if is_miss { &self.misses } else { &self.hits };
        count.fetch_add(1, Relaxed);
    }

    /// Its lines in the section `Stats`.
    pub(super) fn lines(&self) -> String {
        let commands = self.commands.load(Relaxed);
        let hits = self.hits.load(Relaxed);
        let misses = self.misses.load(Relaxed);
        format!("total_commands_processed:{commands}\nkeyspace_hits:{hits}\nkeyspace_misses:{misses}\n")
    }
}
