//! Lists and counts the keys of this node, for `SCAN`, `KEYS`, `DBSIZE` and `FLUSHDB` at any node.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Malformed, Slice};
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::GROUPS_LOG2;
use swimring_values::store::{Replica, Store};

pub(crate) use self::cursor::Cursor;
use crate::owner::keyspace;

mod cursor;
mod page;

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
    /// The page ends once the node has seen this many keys, matching or not. Without a rank, it finishes that group.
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

/// Decodes what follows a message. `None` if nothing does.
pub(crate) fn decode_appended<T: DeserializeOwned>(appended: &[u8]) -> Result<Option<T>, Malformed> {
    (!appended.is_empty()).then(|| codec::decode_long(appended)).transpose()
}

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let malformed = |_| "this is not a question";
            let (request, appended) = codec::decode_long_prefix(&request.body).map_err(malformed)?;
            let rank = decode_appended(appended).map_err(malformed)?;
            store.loaded().await;
            Ok::<Bytes, ServiceError>(match request {
                KeysRequest::Scan(scan) => encoded_page(&store, scan, rank).await.into(),
                KeysRequest::Count(database) => encode(&KeysResponse::Count(count(&store, database).await)),
            })
        }
    };
    Entry::new(handler(answer)).everywhere()
}

/// Since 0.1.5, a rank may follow the request, and a [`Cursor`] then follows the response. Earlier releases ignore the rank.
async fn encoded_page(store: &Store, scan: Scan<'_>, rank: Option<u32>) -> Vec<u8> {
    let (names, next) = page::list(store, scan, rank).await;
    let mut bytes = Vec::new();
    codec::encode(&KeysResponse::Page { names, next: if next < Cursor::END { next.group } else { 0 } }, &mut bytes);
    if rank.is_some() {
        codec::encode(&next, &mut bytes);
    }
    bytes
}

/// Counts the keys of a database that this node owns.
async fn count(store: &Store, database: u8) -> u64 {
    if store.with(Replica::serves_all_owned) == Some(false) {
        for group in 0..1 << GROUPS_LOG2 {
            store.claimed(group).await;
        }
    }
    let keyspace = keyspace::count_own(store).await;
    keyspace.0.get(usize::from(database)).map_or(0, |count| count.keys)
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
        assert_eq!(*encode(&Cursor { group: 5, rank: 6 }), *b"\x05\x06");
        assert_eq!(*encode(&KeysResponse::Count(5)), *b"\x01\x05");
    }
}
