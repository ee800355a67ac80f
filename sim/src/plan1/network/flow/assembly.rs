//! Splits frames into pieces that fit into packets, and reassembles them at the receiver. Frames of a lane are
//! delivered in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of lanes of a connection: long-lived streams that deliver frames in order.
pub(crate) const LANES: usize = 2;
/// Bytes of frame data in a packet, before path MTU discovery has found a larger size.
pub(super) const PAYLOAD_BYTES: usize = 1_150;

/// The position of a frame on its lane.
#[derive(Copy, Clone, Debug)]
pub(super) struct LanePosition {
    pub(super) lane: u8,
    pub(super) number: u32,
}

/// The part of a frame that one packet carries.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    frame: u32,
    index: u16,
    pieces: u16,
    position: Option<LanePosition>,
    bytes: Arc<[u8]>,
}

impl Piece {
    /// Splits a frame into pieces. An empty frame has one piece.
    pub(super) fn cut(frame: u32, position: Option<LanePosition>, bytes: &[u8]) -> impl Iterator<Item = Self> + use<> {
        let bytes: Arc<[u8]> = bytes.into();
        let pieces = bytes.len().div_ceil(PAYLOAD_BYTES).max(1) as u16;
        (0..pieces).map(move |index| Self { frame, index, pieces, position, bytes: Arc::clone(&bytes) })
    }

    /// The bytes of the frame, if this piece is all of it.
    pub(crate) fn whole(&self) -> Option<&[u8]> {
        (self.pieces == 1).then_some(&self.bytes)
    }

    /// Number of frame bytes in this piece.
    pub(super) fn bytes(&self) -> usize {
        let rest = self.bytes.len() - PAYLOAD_BYTES * usize::from(self.index);
        rest.min(PAYLOAD_BYTES)
    }
}

/// The receiving end of a lane.
#[derive(Clone, Debug, Default)]
struct Lane {
    /// The number of the next frame to deliver.
    delivered: u32,
    /// Complete frames that wait for an earlier one.
    early: BTreeMap<u32, Arc<[u8]>>,
}

impl Lane {
    /// Handles a complete frame. Appends the frames that can be delivered now.
    fn deliver(&mut self, number: u32, bytes: Arc<[u8]>, ready: &mut Vec<Arc<[u8]>>) {
        if number != self.delivered {
            self.early.insert(number, bytes);
            return;
        }
        self.delivered += 1;
        ready.push(bytes);
        while let Some(bytes) = self.early.first_entry().filter(|next| *next.key() == self.delivered) {
            self.delivered += 1;
            ready.push(bytes.remove());
        }
    }
}

/// The frames that have arrived, completely or partly.
#[derive(Clone, Debug, Default)]
pub(super) struct Assembly {
    /// All frames with lower numbers are complete, and so are the ones in `complete_early`.
    complete: u32,
    complete_early: BTreeSet<u32>,
    partial: BTreeMap<u32, BTreeSet<u16>>,
    lanes: [Lane; LANES],
}

impl Assembly {
    /// Handles a piece that has arrived. Appends the frames that can be delivered now, in the order of their lanes.
    pub(super) fn put(&mut self, piece: Piece, ready: &mut Vec<Arc<[u8]>>) {
        if piece.frame < self.complete || self.complete_early.contains(&piece.frame) {
            return;
        }
        if piece.pieces > 1 {
            let held = self.partial.entry(piece.frame).or_default();
            held.insert(piece.index);
            if held.len() < usize::from(piece.pieces) {
                return;
            }
            self.partial.remove(&piece.frame);
        }
        if piece.frame == self.complete {
            self.complete += 1;
            while self.complete_early.remove(&self.complete) {
                self.complete += 1;
            }
        } else {
            self.complete_early.insert(piece.frame);
        }
        match piece.position {
            Some(position) => self.lanes[usize::from(position.lane)].deliver(position.number, piece.bytes, ready),
            None => ready.push(piece.bytes),
        }
    }
}
