//! Counts the keys of all databases for `INFO`.
//!
//! Client libraries send `INFO` with each new connection, and a count looks at every entry. So both the node that asks and the members
//! that answer repeat a recent result.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::counter::KEYS_WITH_KINDS;
use swimring_values::replica::{Access, GROUPS_LOG2};
use swimring_values::store::Store;
use tokio::sync::Mutex;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use crate::commands::DATABASES;

/// The service that answers with the [`Keyspace`] of its node. Since 0.1.3.
pub(crate) const SERVICE: &str = "swimring.redis.keyspace";

/// A result is repeated for so many times as long as it took. So counting takes at most 5 % of a CPU.
const REPEATED_FOR_FACTOR: u32 = 20;

/// The keys of one database.
#[derive(Copy, Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct KeyCount {
    pub(super) keys: u64,
    pub(super) expiring: u64,
}

/// The keys of each database.
#[derive(Copy, Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Keyspace(pub(super) [KeyCount; DATABASES as usize]);

impl Keyspace {
    pub(super) fn add(&mut self, other: Self) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            sum.keys += count.keys;
            sum.expiring += count.expiring;
        }
    }
}

/// The last count, and until when it is repeated.
#[derive(Debug, Default)]
pub(super) struct Recent(Mutex<Option<(Keyspace, Instant)>>);

impl Recent {
    pub(super) async fn or_count(&self, count: impl Future<Output = Keyspace>) -> Keyspace {
        let mut recent = self.0.lock().await;
        let started = Instant::now();
        if let Some((keyspace, _)) = recent.filter(|(_, until)| started < *until) {
            return keyspace;
        }
        let keyspace = count.await;
        *recent = Some((keyspace, started + started.elapsed() * REPEATED_FOR_FACTOR));
        keyspace
    }
}

pub(super) fn service(store: Store, recent: Arc<Recent>) -> Entry {
    let answer = move |_: Request| {
        let store = store.clone();
        let recent = Arc::clone(&recent);
        async move {
            // In a task of its own: with many keys the caller gives up, and then gets the result next time.
            let counted = tokio::spawn(async move { recent.or_count(count_own(&store)).await });
            Ok::<_, ServiceError>(encode(&counted.await.map_err(|_| "the node has ended")?))
        }
    };
    Entry::new(handler(answer)).everywhere()
}

/// Counts the keys that this node serves. Waits for none that are on their way.
pub(super) async fn count_own(store: &Store) -> Keyspace {
    let now = store.now().unwrap_or_default();
    let mut keyspace = Keyspace::default();
    for group in 0..1 << GROUPS_LOG2 {
        store.with(|replica| {
            for entry in replica.entries().group(group).iter().filter(|entry| entry.is_live(now)) {
                if let [KEYS_WITH_KINDS, database @ ..DATABASES, ..] = entry.content().key()
                    && replica.access(entry.place()) == Access::Served
                {
                    let count = &mut keyspace.0[usize::from(*database)];
                    count.keys += 1;
                    count.expiring += u64::from(entry.expires().is_some());
                }
            }
        });
        consume_budget().await;
    }
    keyspace
}
