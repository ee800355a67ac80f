//! Lists and counts the keys of this node, for `SCAN`, `KEYS`, `DBSIZE` and `FLUSHDB` at any node.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Slice};
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::{Access, GROUPS_LOG2};
use swimring_values::store::{Replica, Store};

use crate::commands::glob::Pattern;
use crate::commands::run::kind_of;
use crate::commands::stored_key;

/// Runs at every member.
pub(crate) const SERVICE: &str = "swimring.redis.keys";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum KeysRequest<'a> {
    Scan(#[serde(borrow)] Scan<'a>),
    /// Asks how many keys of this database the node owns.
    Count(u8),
}

/// Asks for some keys of a node. Copies are included, so that a key that moves meanwhile is seen at one node or the other.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Scan<'a> {
    pub(crate) database: u8,
    /// The group of keys to begin with.
    pub(crate) cursor: u32,
    /// The node finishes the group in which it has seen this many keys, matching or not.
    pub(crate) count: u64,
    #[serde(borrow)]
    pub(crate) pattern: Slice<'a>,
    /// The type of the values, as `TYPE` names it. Empty: any.
    pub(crate) kind: &'a str,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum KeysResponse {
    /// `next` is the group to continue with, or 0 after the last one.
    Page {
        names: Vec<Blob>,
        next: u32,
    },
    Count(u64),
}

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let request = codec::decode_long(&request.body).map_err(|_| "this is not a question")?;
            store.loaded().await;
            let response = match request {
                KeysRequest::Scan(scan) => page(&store, scan).await,
                KeysRequest::Count(database) => KeysResponse::Count(count(&store, database).await),
            };
            Ok::<_, ServiceError>(encode(&response))
        }
    };
    Entry::new(handler(answer)).everywhere()
}

async fn page(store: &Store, scan: Scan<'_>) -> KeysResponse {
    let now = store.now().unwrap_or_default();
    let prefix = stored_key(scan.database, b"");
    let pattern = Pattern::new(scan.pattern.0);
    let mut names = Vec::new();
    let mut seen = 0;
    let mut group = scan.cursor;
    // The lock is held for one group at a time, and not while patterns are matched, so that no call waits long.
    while group < 1 << GROUPS_LOG2 && seen < scan.count {
        let mut found: Vec<Vec<u8>> = Vec::new();
        store.with(|replica| {
            for entry in replica
                .entries()
                .group(group as usize)
                .iter()
                .filter(|entry| entry.is_live(now) && !replica.is_leftover(entry.place()))
            {
                let Some(key) = entry.content().key().strip_prefix(&*prefix) else { continue };
                seen += 1;
                if scan.kind.is_empty() || scan.kind == kind_of(entry) {
                    found.push(key.to_vec());
                }
            }
        });
        for key in found {
            tokio::task::coop::consume_budget().await;
            if pattern.matches(&key) {
                names.push(Blob(key));
            }
        }
        group += 1;
    }
    let next = if group < 1 << GROUPS_LOG2 { group } else { 0 };
    KeysResponse::Page { names, next }
}

/// Counts the keys of a database that this node owns.
async fn count(store: &Store, database: u8) -> u64 {
    let now = store.now().unwrap_or_default();
    let prefix = stored_key(database, b"");
    let mut sum = 0;
    for group in 0..1 << GROUPS_LOG2 {
        store.claimed(group).await;
        let count_group = |replica: &Replica| {
            let entries = replica.entries().group(group).iter();
            let keys = entries.filter(|entry| entry.is_live(now) && entry.content().key().starts_with(&prefix));
            keys.filter(|entry| replica.access(entry.place()) == Access::Served).count() as u64
        };
        sum += store.with(count_group).unwrap_or(0);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let scan = Scan { database: 1, cursor: 2, count: 3, pattern: Slice(b"*"), kind: "" };
        assert_eq!(*encode(&KeysRequest::Scan(scan)), *b"\0\x01\x02\x03\x01*\0");
        assert_eq!(*encode(&KeysRequest::Count(1)), *b"\x01\x01");
        let page = KeysResponse::Page { names: vec![Blob(b"k".to_vec())], next: 5 };
        assert_eq!(*encode(&page), *b"\0\x01\x01k\x05");
        assert_eq!(*encode(&KeysResponse::Count(5)), *b"\x01\x05");
    }
}
