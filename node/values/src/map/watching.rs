//! [Watches](crate::watches) for the values of maps.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;
use swimring_runtime::calls::long_streams::StreamService;

use super::stored::{StoredKeys, version_of};
use crate::replica::{Access, WatcherId};
use crate::store::{Caller, Store, caller};
use crate::watches::{self, Subject};

pub(crate) const SERVICE: &str = "swimring.map.watch";

/// The watch ends once the value has another version, or has moved.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct WatchedValue {
    pub(super) map: String,
    pub(super) key: Blob,
    pub(super) version: u64,
}

impl Subject for WatchedValue {
    const SERVICE: &str = SERVICE;
}

pub(crate) fn service(store: Store) -> StreamService {
    StreamService::new(true, move |stream| {
        let store = store.clone();
        watches::serve(stream, move |value| changed(store.clone(), value))
    })
}

/// Removes a watcher from its store when it is dropped.
struct Registration(Store, WatcherId);

impl Drop for Registration {
    fn drop(&mut self) {
        if !self.0.is_poisoned() {
            self.0.change(|replica| replica.forget_watcher(self.1));
        }
    }
}

async fn changed(store: Store, WatchedValue { map, key, version }: WatchedValue) {
    let (watcher, changed) = caller();
    let _registration = watch(&store, &map, &key.0, version, watcher).map(|id| Registration(store, id));
    _ = changed.await;
}

/// Lets a watcher wait for a change. Drops it if that has happened already.
fn watch(store: &Store, map: &str, key: &[u8], version: u64, watcher: Caller) -> Option<WatcherId> {
    let keys = StoredKeys::new(store.key_hash(key)?, map, key);
    let now = store.now()?;
    store.change(|replica| {
        let is_same = replica.access(keys.key_hash) == Access::Served && version_of(keys.get(replica, now)) == version;
        is_same.then(|| replica.await_change(keys.key_hash, watcher))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watches::{Message, append};

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let mut out = Vec::new();
        append(
            &Message::Watch {
                number: 7,
                subject: WatchedValue { map: "m".into(), key: Blob(b"k".into()), version: 5 },
            },
            &mut out,
        );
        append(&Message::<WatchedValue>::Forget(7), &mut out);
        assert_eq!(out, b"\x07\0\0\x07\x01m\x01k\x05\x02\0\x01\x07");
    }
}
