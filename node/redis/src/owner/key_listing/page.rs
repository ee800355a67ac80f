//! Lists one page of this node's keys. It holds the lock of the store for a piece at a time, and not while it matches patterns.

use swimring_membership::Instant;
use swimring_membership::codec::Blob;
use swimring_values::store::{Replica, Store};

use super::{Cursor, Scan};
use crate::commands::glob::Pattern;
use crate::commands::run::kind_of;
use crate::commands::stored_key;

/// Most entries that are looked at under the lock.
const PIECE_ENTRIES: usize = 1_024;
/// A page does not end within a group of at most so many entries.
const UNDIVIDED_ENTRIES_MAX: usize = 8;
/// A page ends after so many tombstones and keys of other databases.
const SKIPPED_MAX: usize = 16_384;

struct Page<'a> {
    scan: Scan<'a>,
    prefix: Vec<u8>,
    may_end_in_group: bool,
    next: Cursor,
    seen: u64,
    skipped: usize,
}

/// Some names, and where the next page begins. Without a `rank` to begin with, the page consists of whole groups.
pub(super) async fn list(store: &Store, scan: Scan<'_>, rank: Option<u32>) -> (Vec<Blob>, Cursor) {
    let now = store.now().unwrap_or_default();
    let pattern = Pattern::new(scan.pattern.0);
    let from = Cursor { group: scan.cursor, rank: rank.unwrap_or(0) };
    // Otherwise the nodes without a large tag would list the keys behind it for each of its pages.
    let end = if from.rank > 0 && from < Cursor::END { Cursor::before(from.group + 1) } else { Cursor::END };
    let prefix = stored_key(scan.database, b"");
    let mut page = Page { scan, prefix, may_end_in_group: rank.is_some(), next: from, seen: 0, skipped: 0 };
    let mut names = Vec::new();
    while page.next < end && !page.is_complete() {
        let Some(piece) = store.with(|replica| page.list_piece(now, replica)) else { return (names, Cursor::END) };
        let Some(keys) = piece else {
            // Keys may have moved meanwhile, to a node that has responded already. So all are asked again.
            if index(store, page.next.group).await && page.may_end_in_group {
                break;
            }
            continue;
        };
        for key in keys {
            tokio::task::coop::consume_budget().await;
            if pattern.matches(&key) {
                names.push(Blob(key));
            }
        }
    }
    (names, page.next)
}

/// Indexes the keys of a large group. Returns whether that took several steps.
async fn index(store: &Store, group: u32) -> bool {
    let mut has_paused = false;
    while store.change(|replica| replica.rank_some(group as usize)) {
        has_paused = true;
        tokio::task::yield_now().await;
    }
    has_paused
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.seen >= self.scan.count || self.skipped >= SKIPPED_MAX
    }

    fn is_complete(&self) -> bool {
        self.is_full() && (self.may_end_in_group || self.next.rank == 0)
    }

    /// The next keys of one group that have the wanted type. `None` if the group has to be indexed first.
    fn list_piece(&mut self, now: Instant, replica: &Replica) -> Option<Vec<Vec<u8>>> {
        let group = self.next.group as usize;
        let may_end = self.may_end_in_group && replica.entries().group(group).len() > UNDIVIDED_ENTRIES_MAX;
        let mut keys = Vec::new();
        for (looked_at, (rank, entry)) in replica.entries().by_rank(group, self.next.rank)?.enumerate() {
            // A cursor cannot point between two keys of one rank.
            let is_new_rank = rank > self.next.rank;
            self.next.rank = rank;
            if is_new_rank && (looked_at >= PIECE_ENTRIES || may_end && self.is_full()) {
                return Some(keys);
            }
            let is_listed = entry.is_live(now) && !replica.is_leftover(entry.key_hash());
            let Some(key) = entry.content().key().strip_prefix(&*self.prefix).filter(|_| is_listed) else {
                self.skipped += 1;
                continue;
            };
            self.seen += 1;
            if self.scan.kind.is_empty() || self.scan.kind == kind_of(entry) {
                keys.push(key.to_vec());
            }
        }
        self.next = Cursor::before(self.next.group + 1);
        Some(keys)
    }
}
