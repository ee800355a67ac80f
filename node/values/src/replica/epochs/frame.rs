//! The messages that wait for the next frame of a stream.
//!
//! A frame takes effect as a whole, so it needs only the last value of each key. If it had every version of a busy key, a slow
//! link would never catch up.

use std::collections::BTreeMap;
use std::ops::Range;

use swimring_membership::codec;

use super::message::Message;
use crate::replica::stored::arcs::ArcId;
use crate::replica::stored::encoding::LONG_BYTES;

/// A shorter write costs less to send than to keep track of.
const TRACKED_BYTES_MIN: usize = 256;

/// The key that a write changes.
#[derive(Copy, Clone, Debug)]
pub(super) struct Target {
    pub(super) arc: ArcId,
    /// The number of the key.
    pub(super) key: u64,
}

/// A write that carries a whole value.
#[derive(Debug)]
struct WholeWrite {
    bytes: Range<usize>,
    arc: ArcId,
    count: u64,
}

#[derive(Debug, Default)]
pub(super) struct OpenFrame {
    bytes: Vec<u8>,
    /// The writes on which no later message builds, by the number of their key.
    replaceable: BTreeMap<u64, WholeWrite>,
    overwritten: Vec<WholeWrite>,
}

impl OpenFrame {
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn push(&mut self, message: &Message<'_>) {
        // The receiver may end a block of its files here, and that block must have the values of all earlier writes.
        self.replaceable.clear();
        codec::encode(message, &mut self.bytes);
    }

    pub(super) fn push_write(&mut self, Target { arc, key }: Target, write: &Message<'_>) {
        // With room for what follows, because a buffer that grows is copied.
        if let Message::Write { item, .. } = write
            && item.value.0.len() > LONG_BYTES
        {
            self.bytes.reserve(item.value.0.len() + LONG_BYTES);
        }
        let start = self.len();
        codec::encode(write, &mut self.bytes);
        let bytes = start..self.len();
        let earlier = self.replaceable.remove(&key);
        if let Message::Write { count, is_edit: false, .. } = *write {
            self.overwritten.extend(earlier);
            if bytes.len() >= TRACKED_BYTES_MIN {
                self.replaceable.insert(key, WholeWrite { bytes, arc, count });
            }
        }
    }

    pub(super) fn close(mut self) -> Vec<u8> {
        if self.overwritten.is_empty() {
            return self.bytes;
        }
        self.overwritten.sort_unstable_by_key(|write| write.bytes.start);
        let mut frame = Vec::new();
        let mut kept_from = 0;
        for WholeWrite { bytes, arc, count } in self.overwritten {
            frame.extend_from_slice(&self.bytes[kept_from..bytes.start]);
            codec::encode(&Message::Overwritten { arc, count }, &mut frame);
            kept_from = bytes.end;
        }
        frame.extend_from_slice(&self.bytes[kept_from..]);
        frame
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Slice;

    use super::*;
    use crate::replica::stored::encoding::Item;

    /// Makes a frame with a message for each letter: `a` and `b` write these keys, `e` edits `a`, and `-` is no write.
    /// Returns the letters, with `_` for each write that has lost its value.
    fn sent(letters: &str) -> String {
        let mut frame = OpenFrame::default();
        for (count, letter) in (0..).zip(letters.chars()) {
            let value = Slice(&[0; TRACKED_BYTES_MIN]);
            let item = Item {
                place: 0,
                version: count,
                writes: 1,
                copies: 1,
                is_deleted: false,
                ttl_ms: None,
                key: Slice(b"k"),
                value,
            };
            let target = Target { arc: ArcId { group: 0, number: 0 }, key: u64::from(letter == 'b') };
            match letter {
                '-' => frame.push(&Message::Finished),
                _ => frame.push_write(target, &Message::Write { count, is_edit: letter == 'e', item }),
            }
        }
        let frame = frame.close();
        let mut rest = &frame[..];
        let mut sent = String::new();
        for (number, letter) in (0..).zip(letters.chars()) {
            let message: Message<'_>;
            (message, rest) = codec::decode_long_prefix(rest).unwrap();
            let is_overwritten = matches!(message, Message::Overwritten { count, .. } if count == number);
            sent.push(if is_overwritten { '_' } else { letter });
        }
        assert!(rest.is_empty());
        sent
    }

    #[test]
    fn a_frame_has_only_the_last_value_of_each_key() {
        assert_eq!(sent("abbaa"), "__b_a");
    }

    #[test]
    fn a_value_stays_if_an_edit_or_another_message_follows_it() {
        assert_eq!(sent("aaea"), "_aea");
        assert_eq!(sent("aa-aa"), "_a-_a");
    }
}
