//! The bytes that releases since 0.1.3 have added to saved files, and to what starting nodes say about them. They never change.

use swimring_membership::{NodeId, codec};

use super::notes::{Moment, Note};
use super::start::{Addendum, Facts, Saved, StartStatus};
use crate::replica::golden::{LINEAGE, MISSING, OUTAGES, lineage, losses};
use crate::replica::stored::arcs::{ArcId, Arcs, Division};
use crate::replica::stored::durability::Seal;
use crate::replica::stored::log::Checkpoint;
use crate::replica::stored::past::{Coverage, Downtime, History};
use crate::replica::stored::positions::{Bundle, Position, PositionNote, Replacement, Scheme};

#[track_caller]
fn assert_golden_note(note: Note, bytes: &[u8]) {
    let mut written = Vec::new();
    note.encode(&mut written);
    assert_eq!(written, bytes);
    assert_eq!(Note::decode(&codec::decode_long(bytes).unwrap()), Some(note));
}

#[test]
fn a_note_of_losses_keeps_its_bytes() {
    assert_golden_note(Note::Losses(losses()), &[&[2, 0, 26, 0x80, 1][..], OUTAGES, MISSING].concat());
}

#[test]
fn a_note_of_refused_replicas_keeps_its_bytes() {
    assert_golden_note(Note::Refused([NodeId::from_u128(7)].into()), &[2, 0, 4, 0x80, 6, 1, 7]);
}

#[test]
fn positions_and_seals_keep_their_bytes() {
    let scheme = Scheme { era: 3, division: Division(4) };
    let position = Position { stamp: 8, count: 9 };
    let arcs = |number| Arcs::from_iter([number]);

    let written = PositionNote::Written(ArcId { group: 5, number: 6 }, 7);
    assert_golden_note(Note::Positions(written), &[2, 0, 6, 0x80, 2, 0, 5, 6, 7]);

    let replacement = Replacement { group: 5, arcs: arcs(6), kept: arcs(7), position: Some(position) };
    let replaced = PositionNote::Replaced(scheme, replacement);
    assert_golden_note(Note::Positions(replaced), &[2, 0, 15, 0x80, 2, 1, 3, 4, 5, 0, 1, 6, 0, 1, 7, 1, 8, 9]);

    let group = PositionNote::Group(scheme, 5, vec![Bundle::new(arcs(6), position)]);
    assert_golden_note(Note::Positions(group), &[2, 0, 12, 0x80, 2, 2, 3, 4, 5, 1, 0, 1, 6, 8, 9]);

    let seal = Seal { scheme: Some(scheme), complete_for: vec![5] };
    assert_golden_note(Note::Seal(seal), &[2, 0, 7, 0x80, 3, 1, 3, 4, 1, 5]);
}

#[test]
fn a_note_of_the_lineage_keeps_its_bytes() {
    assert_golden_note(Note::Lineage(lineage()), &[&[2, 0, 26, 0x80, 4][..], LINEAGE].concat());
}

#[test]
fn the_status_of_a_starting_node_keeps_its_bytes() {
    let history = History { since: 2, forgotten: 3 };
    let checkpoint =
        Checkpoint { hash_sample: 4, at: 5, complete_until: 6, history, copies: 7, members: vec!["b".into()] };
    let facts = Facts {
        is_damaged: true,
        written: Some(Moment { time: 10, time_of_day_ms: 11, file_time_ms: 12 }),
        coverage: Coverage { from: 13, until: 14 },
        losses: Some(losses()),
    };
    let status = StartStatus {
        time: 1,
        history,
        saved: vec![Saved { node: "a".into(), checkpoint, facts }],
        is_waiting: true,
        is_earlier: false,
        addendum: Addendum { members: Some(8), losses: losses(), time_of_day_ms: 9 },
        downtime: None,
        lists: None,
    };
    let of_0_1_2 = vec![1, 2, 3, 1, 1, b'a', 4, 5, 6, 2, 3, 7, 1, 1, b'b', 1];
    let of_addendum = [&[1, 8][..], OUTAGES, MISSING, &[9]].concat();
    let of_facts = [&[1, 1, 1, 10, 11, 12, 13, 14, 1][..], OUTAGES, MISSING].concat();
    let bytes = [of_0_1_2, of_addendum, of_facts].concat();
    assert_eq!(status.encode(), bytes);
    assert_eq!(StartStatus::decode(&bytes).as_ref(), Some(&status));

    let lists = Some((17, [(18, 19)].into()));
    let status = StartStatus { downtime: Some(Downtime { from: 15, until: 16 }), lists, ..status };
    let bytes = [bytes, vec![1, 15, 16, 1, 17, 1, 18, 19]].concat();
    assert_eq!(status.encode(), bytes);
    assert_eq!(StartStatus::decode(&bytes), Some(status));
}
