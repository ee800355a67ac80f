//! Reserves a key hash for an operation with several steps. Other operations on it wait.

use swimring_ring::KeyHash;
use swimring_runtime::service::Request;

use super::{Mode, Step, Store};

/// A reserved key hash. It is free again when this is dropped, so also at the deadline of the call.
pub struct Reservation<'a> {
    store: &'a Store,
    key_hash: KeyHash,
}

impl Store {
    /// Waits until this node serves the key of a request and no other operation has reserved it.
    #[doc(hidden)]
    pub async fn reserve(&self, request: &Request) -> Step<Reservation<'_>> {
        let key_hash = request.hash;
        // Without keys, this does not wait once it has reserved, so it cannot be cancelled then.
        match self.run(request, &[] as &[&[u8]], Mode::Normal, |replica, _| replica.stored.reserve(key_hash)).await {
            Step::Done(_) => Step::Done(Reservation { store: self, key_hash }),
            Step::Elsewhere => Step::Elsewhere,
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        // Otherwise a second panic would abort the process.
        if !self.store.is_poisoned() {
            self.store.change(|replica| replica.stored.end_reservation(self.key_hash));
        }
    }
}
