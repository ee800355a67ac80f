//! An ordered stream of frames over calls that may fail, be repeated, or overtake each other.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;

use super::frame::{OpenFrame, Target};
use super::message::{Message, Receipt, Segment};
use crate::replica::stored::durability::{Durability, Step};
use crate::replica::stored::encoding::append_part;

/// With its header, a segment fits into a lane.
const SEGMENT_BYTES_MAX: usize = LANE_BODY_BYTES_MAX - 128;

/// Most segments of a stream that are sent and not received: of long frames, and before a new frame is cut.
const WINDOW: u64 = 16;
const WINDOW_FOR_NEW_FRAMES: u64 = 4;

#[derive(Debug)]
pub(super) struct Piece {
    pub(super) bytes: Bytes,
    pub(super) ends_frame: bool,
}

#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// The messages of the next frame, and the first change among them.
    open: OpenFrame,
    first_open_step: Option<Step>,
    /// The last change that the stream has carried.
    pub(super) last_step: Step,
    /// The segments that are not known to have arrived, from the number `received` on.
    pieces: VecDeque<Piece>,
    piece_bytes: usize,
    received: u64,
    next_to_send: u64,
    /// For each frame with changes that is not confirmed: the number after its last segment, and its first change.
    unconfirmed: VecDeque<(u64, Step)>,
    /// Whether a receipt is needed even if there is nothing to say.
    pub(super) needs_receipt: bool,
}

impl Outbound {
    pub(super) fn push(&mut self, message: &Message<'_>) {
        self.open.push(message);
    }

    pub(super) fn push_write(&mut self, target: Target, write: &Message<'_>) {
        self.open.push_write(target, write);
    }

    /// Notes that the last message carries this change.
    pub(super) fn note_step(&mut self, step: Step) {
        self.first_open_step.get_or_insert(step);
        self.last_step = step;
    }

    /// Whether the receiver has confirmed all changes up to this one that were meant for it.
    pub(super) fn has_confirmed(&self, step: Step) -> bool {
        self.unconfirmed.front().map(|(_, first)| *first).or(self.first_open_step).is_none_or(|first| step < first)
    }

    pub(super) fn backlog_bytes(&self) -> usize {
        self.open.len() + self.piece_bytes
    }

    /// The next segment and its number. Never called within an operation, so that a frame has all its writes or none.
    pub(super) fn poll_segment(&mut self) -> Option<(u64, &Piece)> {
        let sent = self.next_to_send - self.received;
        let asks_for_receipt = self.pieces.is_empty() && (self.needs_receipt || !self.unconfirmed.is_empty());
        if sent == self.pieces.len() as u64
            && sent < WINDOW_FOR_NEW_FRAMES
            && (asks_for_receipt || !self.open.is_empty())
        {
            self.cut_frame();
        }
        let piece = self.pieces.get(sent as usize).filter(|_| sent < WINDOW)?;
        self.next_to_send += 1;
        Some((self.next_to_send - 1, piece))
    }

    fn cut_frame(&mut self) {
        let frame = Bytes::from(std::mem::take(&mut self.open).close());
        self.piece_bytes += frame.len();
        if frame.len() <= SEGMENT_BYTES_MAX {
            self.pieces.push_back(Piece { bytes: frame, ends_frame: true });
        } else {
            let last = (frame.len() - 1) / SEGMENT_BYTES_MAX;
            let chunks = frame.chunks(SEGMENT_BYTES_MAX).enumerate();
            self.pieces
                .extend(chunks.map(|(at, bytes)| Piece { bytes: frame.slice_ref(bytes), ends_frame: at == last }));
        }
        let end = self.received + self.pieces.len() as u64;
        self.unconfirmed.extend(self.first_open_step.take().map(|first| (end, first)));
    }

    pub(super) fn handle_receipt(&mut self, receipt: &Receipt) {
        self.needs_receipt = false;
        while self.received < receipt.next
            && let Some(piece) = self.pieces.pop_front()
        {
            self.piece_bytes -= piece.bytes.len();
            self.received += 1;
        }
        self.next_to_send = self.next_to_send.max(self.received);
        while receipt.confirms && self.unconfirmed.front().is_some_and(|(end, _)| *end <= receipt.next) {
            self.unconfirmed.pop_front();
        }
    }

    /// Sends again all that is not known to have arrived.
    pub(super) fn rewind(&mut self) {
        self.next_to_send = self.received;
    }
}

#[derive(Debug, Default)]
pub(super) struct Inbound {
    pub(super) next: u64,
    waiting: BTreeMap<u64, Piece>,
    /// The segments so far of a long frame.
    partial: Vec<u8>,
    /// The last change that the stream has made at this store.
    pub(super) last_step: Step,
    /// For the segments that wait for the disk: `next` and `last_step` after them.
    unsaved: VecDeque<(u64, Step)>,
    saved_before: u64,
}

impl Inbound {
    /// Returns the first segment whose changes may not be confirmed yet.
    pub(super) fn follow_disk(&mut self, durability: &Durability) -> u64 {
        match self.unsaved.back_mut() {
            Some((next, step)) if *step == self.last_step => *next = self.next,
            _ => self.unsaved.push_back((self.next, self.last_step)),
        }
        while let Some((next, _)) = self.unsaved.front().filter(|(_, step)| durability.may_confirm(*step)) {
            self.saved_before = *next;
            self.unsaved.pop_front();
        }
        self.saved_before
    }

    pub(super) fn handle_segment(&mut self, segment: &Segment<'_>) {
        if (self.next..self.next + WINDOW).contains(&segment.number) {
            self.waiting.insert(
                segment.number,
                Piece { bytes: segment.bytes.0.to_vec().into(), ends_frame: segment.ends_frame },
            );
        }
    }

    pub(super) fn poll_frame(&mut self) -> Option<Vec<u8>> {
        loop {
            let Piece { bytes, ends_frame } = self.waiting.remove(&self.next)?;
            self.next += 1;
            if self.partial.is_empty() {
                self.partial = bytes.into();
            } else {
                append_part(&mut self.partial, &bytes);
            }
            if ends_frame {
                return Some(std::mem::take(&mut self.partial));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;
    use swimring_membership::codec::{self, Slice};
    use swimring_proto::epochs::EpochId;

    use super::*;

    #[test]
    fn frames_arrive_whole_and_in_order_over_calls_that_fail_and_overtake_each_other() {
        for seed in 0..10 {
            let mut rng = Rng::new(seed);
            let mut outbound = Outbound::default();
            let mut inbound = Inbound::default();
            let mut sent = Vec::new();
            let mut ends = vec![0];
            let mut received = Vec::new();
            let mut in_flight = Vec::new();
            for step in 1..1_000 {
                if step <= 40 {
                    let length = [10, 10, 3 * SEGMENT_BYTES_MAX][rng.index(3)];
                    let message = Message::Awaits([step.to_string().repeat(length)].into());
                    codec::encode(&message, &mut sent);
                    ends.push(sent.len());
                    outbound.push(&message);
                    outbound.note_step(step);
                }
                while let Some((number, piece)) = outbound.poll_segment() {
                    in_flight.push((number, piece.ends_frame, piece.bytes.clone()));
                }
                rng.shuffle(&mut in_flight);
                let Some((number, ends_frame, bytes)) = in_flight.pop() else { continue };
                if rng.chance(30_000) {
                    outbound.rewind();
                    continue;
                }
                inbound.handle_segment(&Segment {
                    epoch: EpochId { era: 1, epoch: 1 },
                    to: 0,
                    time: 0,
                    clock_ms: 0,
                    number,
                    ends_frame,
                    bytes: Slice(&bytes),
                    lease: std::time::Duration::ZERO,
                });
                while let Some(frame) = inbound.poll_frame() {
                    received.extend(frame);
                }
                outbound.handle_receipt(&Receipt {
                    time: 0,
                    next: inbound.next,
                    confirms: rng.chance(700_000),
                    is_full: false,
                    step: 0,
                    saved_before: 0,
                });
                let arrived = ends.binary_search(&received.len()).expect("no message is torn");
                assert!(received.len() == sent.len() || !outbound.has_confirmed(arrived as u64 + 1));
            }
            assert!(received == sent && outbound.has_confirmed(40), "seed {seed}");
        }
    }
}
