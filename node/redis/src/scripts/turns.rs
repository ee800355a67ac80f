//! Gives a script its turn after a conflict: other commands on its key hash wait until it has run.

use swimring_runtime::service::Request;
use swimring_values::store::{Reservation, Step, Store};
use tokio::sync::{Mutex, MutexGuard};

/// All key hashes share these queues. Conflicts are rare, so few scripts wait for one with other keys.
const QUEUES: usize = 64;

/// The scripts that wait for their turn, in the order of their conflicts.
pub(super) struct Turns([Mutex<()>; QUEUES]);

/// Ends when it is dropped.
pub(super) struct Turn<'a> {
    _reservation: Reservation<'a>,
    _queue: MutexGuard<'a, ()>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }

    /// Waits for the turn of a request.
    pub(super) async fn take<'a>(&'a self, store: &'a Store, request: &Request) -> Step<Turn<'a>> {
        let queue = self.0[request.hash.0 as usize % QUEUES].lock().await;
        // The commands that have waited for the previous turn run first.
        tokio::task::yield_now().await;
        match store.reserve(request).await {
            Step::Done(reservation) => Step::Done(Turn { _reservation: reservation, _queue: queue }),
            Step::Elsewhere => Step::Elsewhere,
        }
    }
}
