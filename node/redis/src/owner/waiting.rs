//! The owner's side of blocking commands: the clients of all nodes wait in one [line](line::Line) for each key.
//!
//! The owner only wakes them. Their nodes then try the key with an ordinary command, so nothing here has to survive a move.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::Blob;
use swimring_ring::KeyHash;
use swimring_runtime::calls::Calls;
use swimring_runtime::calls::long_streams::StreamService;
use swimring_runtime::lock::Lock;
use swimring_values::replica::Access;
use swimring_values::replica::stored::collection::Kind;
use swimring_values::store::{Replica, Store, caller};
use swimring_values::watches::{self, Subject};
use tokio::sync::{Notify, oneshot};

use self::line::{Line, Place, Supply};
use crate::commands::blocking::Need;
use crate::commands::streams::Stream;
use crate::commands::{routing_key, stored_key};
use crate::owner::signals::{CONSUMER_COUNTS_FOR, Consumers};

mod line;

/// Keeps a node with an outdated ring from asking again without a pause.
const PAUSE_AFTER_MOVE: Duration = Duration::from_millis(10);

/// A blocked client, as its node names it to the owner of one of its keys.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) database: u8,
    pub(crate) key: Blob,
    pub(crate) need: Need,
    /// When its command began, in microseconds since 1970. So it keeps its place after a failed attempt, and at the next owner.
    pub(crate) since_us: u64,
}

impl Subject for Waiter {
    const SERVICE: &str = "swimring.redis.wait";
}

struct Lines {
    store: Store,
    consumers: Arc<Consumers>,
    /// By stored key. Each has a task, which removes it.
    open: Lock<BTreeMap<Vec<u8>, OpenLine>>,
}

#[derive(Default)]
struct OpenLine {
    /// A waiter is woken when its sender is dropped.
    line: Line<oneshot::Sender<()>>,
    changed: Arc<Notify>,
}

/// Leaves its line when it is dropped.
struct Registration<'a> {
    lines: &'a Lines,
    key: Vec<u8>,
    place: Place,
    woken: oneshot::Receiver<()>,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut all = self.lines.open.lock();
        if self.woken.try_recv() == Err(oneshot::error::TryRecvError::Empty)
            && let Some(open) = all.get_mut(&self.key)
        {
            open.line.leave(self.place);
            open.changed.notify_one();
        }
    }
}

pub(crate) fn service(store: Store, consumers: Arc<Consumers>) -> StreamService {
    let lines = Arc::new(Lines { store, consumers, open: Lock::default() });
    StreamService::new(true, move |stream| {
        let lines = Arc::clone(&lines);
        watches::serve(stream, move |waiter| Arc::clone(&lines).wait(waiter))
    })
}

impl Lines {
    async fn wait(self: Arc<Self>, waiter: Waiter) {
        let Some(calls) = self.store.calls() else { return };
        let mut registration = self.join(&calls, &waiter);
        _ = (&mut registration.woken).await;
    }

    fn join(self: &Arc<Self>, calls: &Arc<Calls>, waiter: &Waiter) -> Registration<'_> {
        let key = stored_key(waiter.database, &waiter.key.0);
        let key_hash = calls.hash(routing_key(waiter.database, &waiter.key.0));
        let (waker, woken) = oneshot::channel();
        let mut all = self.open.lock();
        let open = all.entry(key.clone()).or_insert_with(|| {
            calls.spawn(Arc::clone(self).attend(Arc::clone(calls), key_hash, key.clone()));
            OpenLine::default()
        });
        let place = open.line.join(waiter.need, waiter.since_us, waker);
        open.changed.notify_one();
        Registration { lines: self, key, place, woken }
    }

    /// Wakes the waiters of a key as it changes, until there are none.
    async fn attend(self: Arc<Self>, calls: Arc<Calls>, key_hash: KeyHash, key: Vec<u8>) {
        loop {
            let now = calls.clock.now();
            self.consumers.note(now, key_hash);
            let (watcher, written) = caller();
            let supply = self.store.change(|replica| {
                replica.set_key_watcher(key_hash, &key, Some(watcher));
                supply_at(replica, now, key_hash, &key)
            });
            if supply == Supply::Elsewhere {
                calls.clock.wait_until(now + PAUSE_AFTER_MOVE).await;
            }
            let Some((changed, again_at)) = self.offer(now, key_hash, &key, supply) else { return };
            let noted_again_at = now + CONSUMER_COUNTS_FOR / 2;
            tokio::select! {
                biased;
                _ = written => {}
                () = changed.notified() => {}
                () = calls.clock.wait_until(again_at.map_or(noted_again_at, |at| at.min(noted_again_at))) => {}
            }
        }
    }

    /// `None` if the line has ended.
    fn offer(
        &self,
        now: Instant,
        key_hash: KeyHash,
        key: &[u8],
        supply: Supply,
    ) -> Option<(Arc<Notify>, Option<Instant>)> {
        let mut all = self.open.lock();
        let open = all.get_mut(key)?;
        let again_at = open.line.offer(now, supply);
        if !open.line.is_empty() {
            return Some((Arc::clone(&open.changed), again_at));
        }
        all.remove(key);
        // Under the lock, or it could remove the watcher of the key's next line.
        self.store.change(|replica| replica.set_key_watcher(key_hash, key, None));
        None
    }
}

fn supply_at(replica: &mut Replica, now: Instant, key_hash: KeyHash, key: &[u8]) -> Supply {
    if replica.access(key_hash) != Access::Served {
        return Supply::Elsewhere;
    }
    let Some(entry) = replica.get(now, key_hash, key) else { return Supply::Nothing };
    match Kind::of(entry.content().value()) {
        Some(Kind::List) => Supply::Elements { of: Need::List, version: entry.version() },
        Some(Kind::SortedSet) => Supply::Elements { of: Need::SortedSet, version: entry.version() },
        Some(Kind::Stream) => {
            let newest = replica.open(key_hash, key).and_then(|stream| Stream(stream).newest_entry());
            newest.map_or(Supply::Nothing, |id| Supply::EntriesUpTo(id.0))
        }
        _ => Supply::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_waiter_stay_the_same() {
        let waiter = Waiter { database: 1, key: Blob(b"k".into()), need: Need::EntryAfter(5), since_us: 6 };
        assert_eq!(*swimring_values::encode(&(waiter, Need::List, Need::SortedSet)), *b"\x01\x01k\x02\x05\x06\0\x01");
    }
}
