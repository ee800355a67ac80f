//! The sender's side of pulls: which entries each one still gets. An entry is read when its piece is asked for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::codec::{self, Slice};
use swimring_membership::{Instance, Instant};

use super::Transfers;
use super::collections::Departing;
use super::manifest::{ANY_REVISION, Named, Outdated, Scope, Unit, hash_of_key};
use super::message::{Piece, PieceRequest, Shipped};
use super::pulls::PIECE_BYTES_MAX;
use crate::replica::stored::encoding::{Item, encode_before_value, encode_long};
use crate::replica::stored::entries::Entry;
use crate::replica::stored::{Stored, VersionRef};

const KEPT_FOR: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(super) struct Shipments {
    /// By the receiver and the id of its pull.
    open: BTreeMap<(Instance, u64), Shipment>,
    pub(super) revision: u64,
}

#[derive(Debug, Default)]
struct Shipment {
    unread: VecDeque<VersionRef>,
    outdated: Outdated,
    collection: Option<Departing>,
    /// What follows `encoded` of a long value. It is still the store's own memory.
    rest_of_value: Bytes,
    /// Encoded parts, and how many of their bytes are sent.
    encoded: Vec<u8>,
    sent_bytes: usize,
    next_piece: u32,
    asked_at: Instant,
}

impl Transfers {
    /// Refuses all pulls for the manifests so far, because the store may drop their entries.
    pub(crate) fn void_manifests(&mut self) {
        self.shipments.open.clear();
        self.shipments.revision += 1;
    }
}

impl Shipments {
    /// `None` if the pull is unknown or void, or if the request is a repetition.
    pub(super) fn next_piece<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        to: Instance,
        request: PieceRequest,
    ) -> Option<Vec<u8>> {
        let mut shipment = match self.open.remove(&(to, request.pull)) {
            Some(shipment) if shipment.next_piece == request.number => shipment,
            None if request.number == 0 => {
                Shipment { outdated: request.outdated, ..self.begin(stored, &request.wanted)? }
            }
            _ => return None,
        };
        let bytes_max = request.bytes_max.min(PIECE_BYTES_MAX);
        shipment.read(stored, bytes_max);
        let unsent = &shipment.encoded[shipment.sent_bytes..];
        let bytes = &unsent[..unsent.len().min(bytes_max)];
        let is_last = bytes.len() == unsent.len() && shipment.has_read_all();
        let piece = Piece { time: stored.time(now), clock_ms: now.as_millis(), is_last, bytes: Slice(bytes) };
        let answer = encode_long(&piece, 0, bytes.len());
        stored.note_moved(bytes.len());
        if !is_last {
            shipment.sent_bytes += bytes.len();
            shipment.next_piece += 1;
            shipment.asked_at = now;
            self.open.insert((to, request.pull), shipment);
        }
        Some(answer)
    }

    fn begin<W>(&self, stored: &Stored<W>, wanted: &[(Scope, BTreeSet<Unit>)]) -> Option<Shipment> {
        let mut shipment = Shipment::default();
        for (scope, units) in wanted {
            let is_void = scope.revision != self.revision && scope.revision != ANY_REVISION;
            if is_void || !scope.is_valid(stored) {
                return None;
            }
            let entries = scope.entries(stored).filter(|entry| units.contains(&scope.unit_of(entry)));
            shipment.unread.extend(entries.map(|entry| Named::of(stored, entry).version));
        }
        Some(shipment)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.open.retain(|_, shipment| now < shipment.asked_at + KEPT_FOR);
    }
}

impl Shipment {
    fn has_read_all(&self) -> bool {
        self.unread.is_empty() && self.collection.is_none() && self.rest_of_value.is_empty()
    }

    /// Encodes entries until so many bytes are unsent.
    fn read<W>(&mut self, stored: &Stored<W>, bytes: usize) {
        while self.encoded.len() - self.sent_bytes < bytes {
            self.encoded.drain(..std::mem::take(&mut self.sent_bytes));
            if !self.rest_of_value.is_empty() {
                let part_bytes = self.rest_of_value.len().min(bytes - self.encoded.len());
                self.encoded.extend_from_slice(&self.rest_of_value.split_to(part_bytes));
                continue;
            }
            if let Some(collection) = self.collection.take() {
                self.collection = collection.advance(&mut self.encoded);
                continue;
            }
            let Some(VersionRef { group, key, .. }) = self.unread.pop_front() else { return };
            let Some(entry) = stored.entries.get_by_number(group.into(), key) else { continue };
            let theirs = entry.collection().and_then(|_| self.outdated.remove(&hash_of_key(entry)));
            self.collection = Departing::begin(entry, theirs, &mut self.encoded);
            if self.collection.is_none() {
                self.read_whole(entry);
            }
        }
    }

    fn read_whole(&mut self, entry: &Entry) {
        if let Some(value) = entry.content().shared_value() {
            encode_before_value(&Shipped::Whole(Item::with_deadline(entry, b"")), value.len(), &mut self.encoded);
            self.rest_of_value = value;
        } else {
            codec::encode(&Shipped::Whole(Item::with_deadline(entry, &entry.whole())), &mut self.encoded);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Priority;
    use super::super::tests::Store;
    use super::*;
    use crate::replica::stored::entries::KeyValue;

    #[test]
    fn a_long_value_leaves_in_pieces_without_a_copy() {
        let [mut source, mut receiver] = [1, 2].map(Store::new);
        let key_and_value = Bytes::from_iter((0..3_000_000_u32).map(|number| (number % 251) as u8));
        source.put_content(1, KeyValue::provided(key_and_value.clone(), 8));
        source.put(2, 1, b"short");
        receiver.want(&source, Priority::Background);
        while receiver.pull_piece(&mut source).is_some() {
            let mut shipments = source.transfers.shipments.open.values();
            assert!(shipments.all(|shipment| shipment.encoded.len() <= 2 * PIECE_BYTES_MAX));
        }
        let entries = receiver.transfers.poll_arrival().unwrap().entries.unwrap();
        assert_eq!(entries.len(), 2);
        assert!(entries.iter().any(|named| receiver.value(named) == key_and_value.split_at(8)));
    }
}
