//! The bytes of transfers, and the fingerprints of entries. They never change.

use swimring_membership::NodeId;
use swimring_membership::codec::Slice;

use super::manifest::{Manifest, Scope, Unit};
use super::message::{Change, Listed, Listing, Piece, PieceRequest, PrefillState, Request, Shipped};
use super::tests::Store;
use crate::golden::assert_golden;
use crate::replica::stored::arcs::Arcs;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::Base;

const SCOPE: &[u8] = &[2, 3, 0, 1, 4, 5, 6];
pub(in crate::replica) const MANIFEST: &[u8] = &[2, 3, 0, 1, 4, 5, 6, 2, 0, 7, 8, 1, 9, 10, 11, 12];

pub(in crate::replica) fn manifest() -> Manifest {
    let scope = Scope { revision: 2, group: 3, cells: Arcs::from_iter([4]), large_from_bytes: 5, buckets: 6 };
    Manifest { scope, units: [(Unit::Bucket(7), 8), (Unit::Large(9), 10)].into(), checksum: 11, bytes: 12 }
}

#[test]
fn requests_and_answers_keep_their_bytes() {
    let wanted = vec![(manifest().scope, [Unit::Bucket(7)].into())];
    let request = Request::Piece(PieceRequest {
        pull: 20,
        number: 21,
        bytes_max: 22,
        wanted,
        outdated: [(8, Base(9, 10))].into(),
    });
    assert_golden(request, &[&[0, 20, 21, 22, 1], SCOPE, &[1, 0, 7, 1, 8, 9, 10]].concat());
    let change = Change::ReceiverJoins { weight: 2, zone: Some("z".into()) };
    assert_golden(Request::List { change, first_group: 3 }, &[1, 0, 2, 1, 1, b'z', 3]);
    assert_golden(Change::SourceLeaves, &[1]);
    let leavers = vec![NodeId::from_u128(22)];
    assert_golden(
        Request::ListWithout { leavers, change: Change::MoreCopies(4), first_group: 5 },
        &[3, 1, 22, 2, 4, 5],
    );
    assert_eq!(Request::Prefill.encode(), [65, 2]);

    assert_golden(Piece { time: 2, clock_ms: 3, is_last: true, bytes: Slice(&[4]) }, &[2, 3, 1, 1, 4]);
    let bytes = Slice(&[9]);
    let head =
        Item { place: 2, version: 3, writes: 4, copies: 1, is_deleted: false, ttl_ms: None, key: bytes, value: bytes };
    assert_golden(Shipped::Whole(head), &[0, 2, 3, 4, 1, 0, 0, 1, 9, 1, 9]);
    let begin = Shipped::Begin { head, whole_bytes: 5, from: Some(Base(6, 7)) };
    assert_golden(begin, &[1, 2, 3, 4, 1, 0, 0, 1, 9, 1, 9, 5, 1, 6, 7]);
    assert_golden(
        [Shipped::Elements(bytes), Shipped::Edits(Base(6, 7), bytes), Shipped::End],
        &[2, 1, 9, 3, 6, 7, 1, 9, 4],
    );
    let listed = Listed { supplier: NodeId::from_u128(22), manifest: manifest() };
    let listing = Listing { time: 20, manifests: vec![listed], next_group: Some(21) };
    assert_golden(listing, &[&[20, 1, 22], MANIFEST, &[1, 21]].concat());
    assert_golden([PrefillState::Reached { group: 2 }, PrefillState::Done], &[0, 2, 1]);
}

#[test]
fn entries_keep_their_units_and_fingerprints() {
    let mut store = Store::new(1);
    store.put(1, 2, b"short");
    store.put(3, 4, &[5; 2_000]);
    let units = Vec::from_iter(store.manifest().units);
    assert_eq!(
        units,
        [(Unit::Bucket(0), 0x70dc_e425_05bb_25b2), (Unit::Large(0x4d1b_c3ea_47fb_6303), 0x2431_02ce_26a4_0528)]
    );
}
