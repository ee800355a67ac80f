//! Exports a large collection in pieces, so that no process has its whole value.
//!
//! Its record has only its kind. Its owner keeps the collection as it was then, which shares its leaves with the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Scope;
use swimring_membership::codec::{self, Blob};
use swimring_membership::{Instance, Instant};
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::replica::stored::collection::Collection;
use swimring_values::replica::stored::entries::SNAPSHOT_KEPT_FOR;
use swimring_values::store::Store;

use super::SNAPSHOT_LOST;
use crate::transfer::{ANSWER_TIMEOUT, Failed, PATIENCE, answer_of};
use crate::wire::parcels::{self, Parcels};

pub(crate) const SERVICE: &str = "swimring.export.pieces";

/// A longer collection is exported in pieces of about this length.
pub(super) const PIECE_BYTES: usize = 1 << 20;

/// A collection that waits at its owner.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LargeValue {
    /// The stored key of its record.
    pub key: Blob,
    /// How many elements it has.
    pub elements: usize,
    /// The length of its whole value.
    pub bytes: usize,
    owner: Instance,
    number: u64,
}

/// The collections that wait at a node.
#[derive(Clone, Default)]
pub(crate) struct Waiting(Arc<Lock<Shelf>>);

#[derive(Default)]
struct Shelf {
    /// Each with its last use.
    by_number: BTreeMap<u64, (Collection, Instant)>,
    last_number: u64,
}

impl Waiting {
    /// Keeps a collection until its last piece is fetched, or its export has paused for too long.
    pub(super) fn keep(&self, calls: &Calls, key: Blob, collection: Collection) -> LargeValue {
        let mut shelf = self.0.lock();
        shelf.last_number += 1;
        let number = shelf.last_number;
        let large =
            LargeValue { key, elements: collection.len(), bytes: collection.whole_bytes(), owner: calls.me, number };
        shelf.by_number.insert(number, (collection, calls.clock.now()));
        drop(shelf);

        let waiting = self.clone();
        let clock = calls.clock();
        calls.spawn(async move {
            while let Some(until) = waiting.kept_until(number).filter(|until| clock.now() < *until) {
                clock.wait_until(until).await;
            }
            waiting.0.lock().by_number.remove(&number);
        });
        large
    }

    fn kept_until(&self, number: u64) -> Option<Instant> {
        self.0.lock().by_number.get(&number).map(|(_, used_at)| *used_at + SNAPSHOT_KEPT_FOR)
    }

    fn piece(&self, now: Instant, number: u64, first: usize) -> Option<Blob> {
        let mut shelf = self.0.lock();
        let (collection, used_at) = shelf.by_number.get_mut(&number).filter(|(kept, _)| first < kept.len())?;
        *used_at = now;
        let (piece, end) = collection.encode_part(first, PIECE_BYTES);
        if end == collection.len() {
            shelf.by_number.remove(&number);
        }
        Some(Blob(piece))
    }
}

pub(crate) fn service(store: Store, waiting: Waiting, parcels: Parcels) -> Entry {
    let answer = move |request: &Request| {
        let (large, first): (LargeValue, usize) = codec::decode(&request.body).ok()?;
        let calls = store.calls().filter(|calls| calls.me == large.owner)?;
        Some(parcels.wrap(&calls, encode(&waiting.piece(request.received, large.number, first)?)))
    };
    let lost = || ServiceError::from(SNAPSHOT_LOST);
    Entry::new(handler(move |request| std::future::ready(answer(&request).ok_or_else(lost)))).everywhere()
}

/// Some elements from this position on, in the form of a whole value.
///
/// # Errors
/// If its owner has gone, or does not answer.
pub async fn piece(node: &Host, large: &LargeValue, first: usize) -> Result<Bytes, String> {
    let owner = large.owner.node;
    let options = CallOptions::new(SERVICE, "export", encode(&(large, first)), ANSWER_TIMEOUT).idempotent(true);
    let give_up = tokio::time::Instant::now() + PATIENCE;
    loop {
        if !node.view().member(owner).is_some_and(|member| member.state.is_present()) {
            return Err(SNAPSHOT_LOST.into());
        }
        let outcome = parcels::ask(node.calls(), options.clone().at(owner, Scope::Members)).await;
        let failed: Failed = match answer_of(node, owner, outcome) {
            Ok(Blob(piece)) => return Ok(piece.into()),
            Err(failed) => failed,
        };
        failed.pause(give_up).await?;
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::NodeId;

    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_large_value_stay_the_same() {
        let owner = Instance { node: NodeId::from_u128(1), life: 2 };
        let large = LargeValue { key: Blob(b"k".into()), elements: 3, bytes: 4, owner, number: 5 };
        assert_eq!(encode(&large), [&b"\x01k\x03\x04"[..], &encode(&owner), &[5]].concat());
    }
}
