//! Carries a message that is too long for a call, because it holds much of a large collection.
//!
//! The sender keeps the message as a *parcel*, and sends a slip instead. With that, the receiver fetches it in pieces.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_forwarder::Outcome;
use swimring_forwarder::wire::Scope;
use swimring_membership::{Instance, codec};
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::store::Store;

pub(crate) const SERVICE: &str = "swimring.parcels";

/// How long it may take to fetch a parcel: 2 GB at 20 MB a second.
pub const PARCEL_TIMEOUT: Duration = Duration::from_secs(100);
const PIECE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of a slip. The messages themselves begin with 0 or 1.
const SLIP: u8 = 2;
/// Every store allows answers of 1 MiB.
const PIECE_BYTES: usize = 1_000_000;

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Slip {
    pub(crate) sender: Instance,
    pub(crate) number: u64,
    pub(crate) bytes: usize,
}

/// The parcels that wait at a node.
#[derive(Clone, Default)]
pub(crate) struct Parcels(Arc<Lock<Shelf>>);

#[derive(Default)]
struct Shelf {
    by_number: BTreeMap<u64, Bytes>,
    last_number: u64,
}

impl Parcels {
    /// The message itself if it fits into a call, and otherwise a slip for it.
    pub(crate) fn wrap(&self, calls: &Calls, message: Bytes) -> Bytes {
        if message.len() <= calls.body_bytes_max {
            return message;
        }
        let mut shelf = self.0.lock();
        shelf.last_number += 1;
        let slip = Slip { sender: calls.me, number: shelf.last_number, bytes: message.len() };
        shelf.by_number.insert(slip.number, message);
        drop(shelf);

        let parcels = self.clone();
        calls.spawn(async move {
            tokio::time::sleep(PARCEL_TIMEOUT).await;
            parcels.0.lock().by_number.remove(&slip.number);
        });
        encode(&(SLIP, slip))
    }

    /// Drops the parcel with its last piece.
    fn piece(&self, number: u64, offset: usize) -> Option<Bytes> {
        let mut shelf = self.0.lock();
        let mut rest = shelf.by_number.get(&number).filter(|parcel| offset < parcel.len())?.slice(offset..);
        if rest.len() <= PIECE_BYTES {
            shelf.by_number.remove(&number);
        }
        rest.truncate(PIECE_BYTES);
        Some(rest)
    }
}

pub(crate) fn service(store: Store, parcels: Parcels) -> Entry {
    let answer = move |request: &Request| {
        let (slip, offset): (Slip, usize) = codec::decode(&request.body).ok()?;
        store.calls().filter(|calls| calls.me == slip.sender)?;
        parcels.piece(slip.number, offset)
    };
    let gone = "a large collection was not transferred in time, or its sender has restarted; try again";
    Entry::new(handler(move |request| std::future::ready(answer(&request).ok_or_else(|| ServiceError::from(gone)))))
        .everywhere()
}

pub(crate) fn is_slip(received: &[u8]) -> bool {
    received.first() == Some(&SLIP)
}

/// The length of the message for which a slip stands.
pub(crate) fn length_of(received: &[u8]) -> Option<usize> {
    let Ok((SLIP, slip)) = codec::decode::<(u8, Slip)>(received) else { return None };
    Some(slip.bytes)
}

/// The message that [`Parcels::wrap`] has got, or the outcome of the call that has failed.
pub(crate) async fn unwrap(calls: &Arc<Calls>, received: Bytes) -> Outcome<Bytes> {
    let Ok((SLIP, slip)) = codec::decode::<(u8, Slip)>(&received) else { return Outcome::Ok(received) };
    let mut message = Vec::new();
    for offset in (0..slip.bytes).step_by(PIECE_BYTES) {
        let options = CallOptions::new(SERVICE, "parcel", encode(&(slip, offset)), PIECE_TIMEOUT);
        match calls.call_boxed(options.at(slip.sender.node, Scope::Members)).await.outcome {
            Outcome::Ok(piece) => message.extend_from_slice(&piece),
            failure => return failure,
        }
    }
    Outcome::Ok(message.into())
}

/// Makes a call whose answer may be a slip.
pub(crate) async fn ask(calls: &Arc<Calls>, options: CallOptions) -> Outcome<Bytes> {
    match calls.call_boxed(options).await.outcome {
        Outcome::Ok(answer) => unwrap(calls, answer).await,
        failure => failure,
    }
}
