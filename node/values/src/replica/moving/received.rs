//! The work on a request of another store that needs no lock: decoding it, and making the memory for its copies.

use super::message::{Request, RequestOptions, decode_request};
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::KeyValue;

/// A request of another store, ready to be handled.
pub(crate) struct Received<'a> {
    pub(crate) body: &'a [u8],
    /// `None`: the body belongs to another part of the replica, or is malformed.
    pub(super) decoded: Option<(Request<'a>, RequestOptions)>,
    /// The key and the value of each item of a [`Request::Copy`]. Empty if a key is too long.
    pub(super) contents: Vec<KeyValue>,
}

impl<'a> Received<'a> {
    /// `allocate`: that of the store which will handle the request.
    pub(crate) fn new(body: &'a [u8], allocate: fn(&[u8], &[u8]) -> KeyValue) -> Self {
        let decoded = decode_request(body).ok();
        let contents = match &decoded {
            Some((Request::Copy { items, .. }, _)) if items.iter().all(Item::has_valid_key) => {
                items.iter().map(|item| allocate(item.key.0, item.value.0)).collect()
            }
            _ => Vec::new(),
        };
        Self { body, decoded, contents }
    }
}
