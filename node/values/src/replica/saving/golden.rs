//! The bytes that 0.1.3 has added to saved files, and to what starting nodes say about them. They never change.

use swimring_membership::codec;

use super::notes::{Moment, Note};
use super::start::{Addendum, Facts, Saved, StartStatus};
use crate::replica::golden::{MISSING, OUTAGES, losses};
use crate::replica::stored::log::Checkpoint;
use crate::replica::stored::past::{Coverage, History};

#[test]
fn a_note_of_losses_keeps_its_bytes() {
    let note = Note::Losses(losses());
    let bytes = [&[2, 0, 26, 0x80, 1][..], OUTAGES, MISSING].concat();
    let mut written = Vec::new();
    note.encode(&mut written);
    assert_eq!(written, bytes);
    assert_eq!(Note::decode(&codec::decode_long(&bytes).unwrap()), Some(note));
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
    };
    let of_0_1_2 = vec![1, 2, 3, 1, 1, b'a', 4, 5, 6, 2, 3, 7, 1, 1, b'b', 1];
    let of_addendum = [&[1, 8][..], OUTAGES, MISSING, &[9]].concat();
    let of_facts = [&[1, 1, 1, 10, 11, 12, 13, 14, 1][..], OUTAGES, MISSING].concat();
    let bytes = [of_0_1_2, of_addendum, of_facts].concat();
    assert_eq!(status.encode(), bytes);
    assert_eq!(StartStatus::decode(&bytes), Some(status));
}
