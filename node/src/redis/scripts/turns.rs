//! Gives a script its turn after a conflict: other commands on its key hash wait until it has run.

use swimring_ring::KeyHash;
use tokio::sync::{Mutex, MutexGuard};

use crate::runtime::service::Request;
use crate::values::store::{Mode, Step, Store};

/// Key hashes share so many queues. Conflicts are rare, so few scripts wait for one with other keys.
const QUEUES: usize = 64;

/// The scripts that wait for their turn, in the order of their conflicts.
pub(super) struct Turns([Mutex<()>; QUEUES]);

/// A reserved key hash. It is free again when this is dropped, so also at the deadline of the call.
pub(super) struct Turn<'a> {
    store: &'a Store,
    place: KeyHash,
    _queue: MutexGuard<'a, ()>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }

    /// Waits for the turn of a request.
    pub(super) async fn take<'a>(&'a self, store: &'a Store, request: &Request) -> Step<Turn<'a>> {
        let place = request.hash;
        let queue = self.0[place.0 as usize % QUEUES].lock().await;
        // The commands that have waited for the previous turn run first.
        tokio::task::yield_now().await;
        // Without keys, this does not wait once it has reserved, so it cannot be cancelled then.
        match store.run(request, &[] as &[&[u8]], Mode::Normal, |replica, _| replica.reserve(place)).await {
            Step::Done(()) => Step::Done(Turn { store, place, _queue: queue }),
            Step::Elsewhere => Step::Elsewhere,
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.store.change(|replica| replica.end_reservation(self.place));
    }
}
