//! The bytes that stores send each other under epochs. They never change.

use swimring_membership::codec::Slice;
use swimring_proto::epochs::EpochId;

use super::frame::OpenFrame;
use super::message::{Message, Receipt, Report, Segment};
use crate::golden::assert_golden;
use crate::replica::golden::{LINEAGE, lineage};
use crate::replica::stored::arcs::{ArcId, Arcs};
use crate::replica::stored::encoding::Item;
use crate::replica::stored::past::History;
use crate::replica::stored::positions::{Bundle, Position};
use crate::replica::transfer::golden::{MANIFEST, manifest};

const ARC: ArcId = ArcId { group: 21, number: 22 };
const POSITION: Position = Position { stamp: 23, count: 24 };

#[test]
fn a_segment_and_its_receipt_keep_their_bytes() {
    let epoch = EpochId { era: 2, epoch: 3 };
    let segment = |lease_ms| {
        let lease = std::time::Duration::from_millis(lease_ms);
        Segment { epoch, to: 4, time: 5, clock_ms: 6, number: 7, ends_frame: true, bytes: Slice(&[8, 9]), lease }
    };
    let of_0_1_4 = [64, 2, 3, 4, 5, 6, 7, 1, 2, 8, 9];
    assert_eq!(Segment::decode(&of_0_1_4), Some(segment(1_000)));
    let bytes = [&of_0_1_4[..], &[100]].concat();
    assert_eq!(segment(100).encode(), bytes);
    assert_eq!(Segment::decode(&bytes), Some(segment(100)));

    assert_golden(
        Receipt { time: 2, next: 3, confirms: true, is_full: false, step: 0, saved_before: 0 },
        &[2, 3, 1, 0],
    );
}

#[test]
fn a_frame_is_its_messages_without_separators() {
    let mut frame = OpenFrame::default();
    frame.push(&Message::Hurry(2));
    frame.push(&Message::Finished);
    assert_eq!(frame.close(), [6, 2, 9]);
}

#[test]
fn both_forms_of_a_set_of_arcs_keep_their_bytes() {
    assert_golden(Arcs::from_iter([3, 300]), &[0, 2, 3, 251, 44, 1]);
    assert_golden(Arcs::from_iter(1..10), &[1, 1, 251, 0xfe, 3]);
}

#[test]
fn each_message_keeps_its_bytes() {
    let item = || Item {
        place: 2,
        version: 3,
        writes: 4,
        copies: 5,
        is_deleted: false,
        ttl_ms: Some(6),
        key: Slice(b"k"),
        value: Slice(b"v"),
    };
    let arcs = |number| Arcs::from_iter([number]);
    let bundle = || Bundle::new(arcs(25), POSITION);
    let report = Report {
        directory: 2,
        vouches_for: vec![3],
        bound_ms: [(4, 5)].into(),
        first_owned: Some(6),
        has_files: true,
        given_up_before: 7,
        history: History { since: 8, forgotten: 9 },
        orphans: [(ARC, POSITION)].into(),
    };
    assert_golden(
        Message::Write { count: 7, is_edit: true, item: item() },
        &[0, 7, 1, 2, 3, 4, 5, 0, 1, 6, 1, b'k', 1, b'v'],
    );
    assert_golden(Message::Stamp { group: 2, arcs: arcs(3), kept: arcs(4) }, &[1, 2, 0, 1, 3, 0, 1, 4]);
    assert_golden(Message::Entry(item()), &[2, 2, 3, 4, 5, 0, 1, 6, 1, b'k', 1, b'v']);
    assert_golden(Message::Have { group: 2, bundle: bundle(), used: arcs(4) }, &[3, 2, 0, 1, 25, 23, 24, 0, 1, 4]);
    assert_golden(Message::Report(report), &[4, 2, 1, 3, 1, 4, 5, 1, 6, 1, 7, 8, 9, 1, 21, 22, 23, 24]);
    assert_golden(Message::Fetch(2, bundle()), &[5, 2, 0, 1, 25, 23, 24]);
    assert_golden(Message::Hurry(2), &[6, 2]);
    assert_golden(Message::Fetched(2, bundle()), &[7, 2, 0, 1, 25, 23, 24]);
    assert_golden(Message::Claiming(2), &[8, 2]);
    assert_golden(Message::Finished, &[9]);
    assert_golden(Message::Awaits(["a".into()].into()), &[10, 1, 1, b'a']);
    assert_golden(Message::WentOn(ARC, POSITION), &[11, 21, 22, 23, 24]);
    assert_golden(Message::MayHaveLost(["a".into()].into()), &[12, 1, 1, b'a']);
    assert_golden(Message::GiveUp, &[13]);
    assert_golden(Message::Overwritten { arc: ARC, count: 2 }, &[14, 21, 22, 2]);
    assert_golden(Message::Lineage(lineage()), &[&[15], LINEAGE].concat());
    assert_golden(
        Message::Manifest { number: 2, bundle: bundle(), is_awaited: true, manifest: manifest() },
        &[&[16, 2, 0, 1, 25, 23, 24, 1], MANIFEST].concat(),
    );
    assert_golden(Message::Adopted { group: 2, number: 3, has_succeeded: true }, &[17, 2, 3, 1]);
    assert_golden(Message::HurryArcs(2, arcs(3)), &[18, 2, 0, 1, 3]);
}
