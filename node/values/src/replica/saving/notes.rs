//! What saved files say besides entries and checkpoints.
//!
//! A note is written as the removal of a key that cannot exist. So the files keep version 1 of the format, and 0.1.2 replays a note
//! without any effect.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Slice};

use crate::replica::outages::Losses;
use crate::replica::stored::durability::Seal;
use crate::replica::stored::lineage::Lineage;
use crate::replica::stored::log::{NOTE_PREFIX, Record, RepeatedValue};
use crate::replica::stored::past::Coverage;
use crate::replica::stored::positions::PositionNote;

/// Later releases may add kinds, and append fields.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Note {
    Stamp(Stamp),
    Losses(Losses),
    /// Since 0.1.4. The log writes these.
    Positions(PositionNote),
    Seal(Seal),
    /// Since 0.1.5, in the era of the seal before it.
    Lineage(Lineage),
    /// Since 0.1.7. The log writes these.
    Repeats(RepeatedValue),
    /// Since 0.1.7. It completes the note of losses before it.
    Refused(BTreeSet<NodeId>),
}

/// Precedes each checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) written: Moment,
    /// It begins when the directory was last empty or damaged, and ends when the disk began to fail.
    pub(crate) coverage: Coverage,
    /// The earlier files that belong to this one. Any other earlier file of the node is obsolete.
    pub(crate) files: Vec<EarlierFile>,
}

/// One moment by three clocks.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Moment {
    /// The HLC time.
    pub(crate) time: u64,
    /// The machine's time of day.
    pub(crate) time_of_day_ms: u64,
    /// The time of day by which the files give deadlines. It begins as the machine's, and follows none of its jumps.
    pub(crate) file_time_ms: u64,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct EarlierFile {
    pub(crate) number: u64,
    pub(crate) marker: u64,
    /// Up to where its blocks were whole.
    pub(crate) bytes: u64,
}

impl Note {
    /// Appends its record.
    pub(super) fn encode(&self, records: &mut Vec<u8>) {
        let mut key = vec![NOTE_PREFIX];
        codec::encode(self, &mut key);
        codec::encode(&Record::Remove(0, Slice(&key)), records);
    }

    /// `None` if the record is no note, or one of a later release.
    pub(super) fn decode(record: &Record<'_>) -> Option<Self> {
        let Record::Remove(0, key) = record else { return None };
        codec::decode_long(key.0.strip_prefix(&[NOTE_PREFIX])?).ok()
    }
}

impl Moment {
    /// The HLC time by the machine's clock, which now shows `time_of_day_ms`. `None` if the clock has gone back.
    pub(crate) fn time_at(self, time_of_day_ms: u64) -> Option<u64> {
        let passed_ms = time_of_day_ms.checked_sub(self.time_of_day_ms)?;
        Some(self.time.saturating_add(passed_ms.saturating_mul(NANOS_PER_MILLI)))
    }

    /// The present by the clock of the files. If the HLC time and the machine's clock disagree on how much
    /// time has passed, the shorter time counts: a wrong clock then expires no value early.
    pub(crate) fn present_ms(self, time: u64, time_of_day_ms: u64) -> u64 {
        let time = self.time_at(time_of_day_ms).map_or(time, |by_machine| by_machine.min(time));
        self.file_time_ms + time.saturating_sub(self.time) / NANOS_PER_MILLI
    }
}

const NANOS_PER_MILLI: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Blob;

    use super::*;
    use crate::replica::stored::entries::Base;

    /// All later releases have to read these.
    #[test]
    fn the_bytes_of_each_note_stay_the_same() {
        let written = Moment { time: 1, time_of_day_ms: 2, file_time_ms: 8 };
        let stamp = Stamp {
            written,
            coverage: Coverage { from: 3, until: 7 },
            files: vec![EarlierFile { number: 4, marker: 5, bytes: 6 }],
        };
        let mut records = Vec::new();
        Note::Stamp(stamp.clone()).encode(&mut records);
        assert_eq!(Note::decode(&codec::decode_long(&records).unwrap()), Some(Note::Stamp(stamp)));
        Note::Losses(Losses::default()).encode(&mut records);
        assert_eq!(records, [2, 0, 11, 0x80, 0, 1, 2, 8, 3, 7, 1, 4, 5, 6, 2, 0, 4, 0x80, 1, 0, 0]);
        let repeated = RepeatedValue { draft: 1, key_hash: 2, key: Blob(b"k".into()), version: Base(3, 4) };
        assert_eq!(
            Note::decode(&Record::Remove(0, Slice(b"\x80\x05\x01\x02\x01k\x03\x04"))),
            Some(Note::Repeats(repeated))
        );
    }

    #[test]
    fn one_wrong_clock_expires_nothing_early() {
        let saved = Moment { time: 1_000 * NANOS_PER_MILLI, time_of_day_ms: 5_000, file_time_ms: 7_000 };
        let present_ms = |time_ms: u64, time_of_day_ms| saved.present_ms(time_ms * NANOS_PER_MILLI, time_of_day_ms);
        assert_eq!(present_ms(1_030, 5_030), 7_030);
        assert_eq!(present_ms(1_030, 9_000), 7_030, "the machine's clock is ahead");
        assert_eq!(present_ms(1_030, 0), 7_030, "the machine's clock is not set");
        assert_eq!(present_ms(8_000, 5_030), 7_030, "the store time has jumped");
    }
}
