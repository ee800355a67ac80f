//! Attempts that wait to be handed to the transport.

use std::collections::VecDeque;

use swimring_forwarder::wire::{self, LANE_BODY_BYTES_MAX};
use swimring_membership::Instant;

use super::{Outbound, Payload};

/// The kind of stream on which an attempt is sent.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum StreamKind {
    /// A lane, which is shared with other frames.
    Lane,
    /// A stream of its own, because the body is large.
    Large,
    /// A stream of its own in both directions, because more chunks follow the body.
    Duplex,
}

impl StreamKind {
    const ALL: [Self; 3] = [Self::Lane, Self::Large, Self::Duplex];

    fn of<B: AsRef<[u8]>>(payload: &Payload<B>) -> Self {
        match payload {
            Payload { duplex: true, .. } => Self::Duplex,
            Payload { body, .. } if body.as_ref().len() > LANE_BODY_BYTES_MAX => Self::Large,
            _ => Self::Lane,
        }
    }
}

#[derive(Debug)]
pub(super) struct Queued<T, B> {
    pub(super) seq: u64,
    pub(super) token: T,
    pub(super) call: Outbound<B>,
}

impl<T, B: AsRef<[u8]>> Queued<T, B> {
    fn body_bytes(&self) -> usize {
        self.call.payload.body.as_ref().len()
    }
}

/// The queued attempts by kind of stream, each queue sorted by number.
#[derive(Debug)]
pub(super) struct Queues<T, B> {
    by_kind: [VecDeque<Queued<T, B>>; StreamKind::ALL.len()],
    /// Bytes of the queued bodies.
    bytes: [usize; StreamKind::ALL.len()],
}

impl<T, B> Default for Queues<T, B> {
    fn default() -> Self {
        Self { by_kind: Default::default(), bytes: Default::default() }
    }
}

impl<T, B: AsRef<[u8]>> Queues<T, B> {
    pub(super) fn push(&mut self, queued: Queued<T, B>) {
        let kind = StreamKind::of(&queued.call.payload) as usize;
        self.bytes[kind] += queued.body_bytes();
        self.by_kind[kind].push_back(queued);
    }

    pub(super) fn len(&self) -> usize {
        self.by_kind.iter().map(VecDeque::len).sum()
    }

    /// Bytes of all queued bodies.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// The approximate size of all queued frames of this kind, in bytes.
    pub(super) fn frame_bytes(&self, kind: StreamKind) -> usize {
        self.by_kind[kind as usize].len() * wire::usual_frame_bytes(0) + self.bytes[kind as usize]
    }

    /// The next attempt of this kind.
    pub(super) fn front(&self, kind: StreamKind) -> Option<&Queued<T, B>> {
        self.by_kind[kind as usize].front()
    }

    /// Removes the next attempt of this kind.
    pub(super) fn pop(&mut self, kind: StreamKind) -> Option<Queued<T, B>> {
        let queued = self.by_kind[kind as usize].pop_front()?;
        self.bytes[kind as usize] -= queued.body_bytes();
        Some(queued)
    }

    /// Removes one attempt, wherever it is queued.
    pub(super) fn remove(&mut self, seq: u64) {
        for (queue, bytes) in self.by_kind.iter_mut().zip(&mut self.bytes) {
            if let Ok(index) = queue.binary_search_by_key(&seq, |queued| queued.seq) {
                *bytes -= queue.remove(index).map_or(0, |queued| queued.body_bytes());
            }
        }
    }

    /// Removes the attempts whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<T> {
        let mut late = Vec::new();
        for (queue, bytes) in self.by_kind.iter_mut().zip(&mut self.bytes) {
            if !queue.iter().any(|queued| queued.call.deadline <= now) {
                continue;
            }
            for queued in std::mem::take(queue) {
                if queued.call.deadline <= now {
                    *bytes -= queued.body_bytes();
                    late.push(queued.token);
                } else {
                    queue.push_back(queued);
                }
            }
        }
        late
    }

    /// Removes all attempts.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = T> {
        self.bytes = Default::default();
        self.by_kind.iter_mut().flat_map(|queue| queue.drain(..)).map(|queued| queued.token)
    }

    /// The lowest number that is queued.
    pub(super) fn lowest(&self) -> Option<u64> {
        StreamKind::ALL.into_iter().filter_map(|kind| self.front(kind)).map(|queued| queued.seq).min()
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Instant> {
        self.iter().map(|queued| queued.call.deadline)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Queued<T, B>> {
        self.by_kind.iter().flatten()
    }

    pub(super) fn assert_invariants(&self) {
        for (queue, bytes) in self.by_kind.iter().zip(self.bytes) {
            assert!(queue.iter().is_sorted_by(|one, next| one.seq < next.seq), "queued attempts are sorted");
            assert_eq!(queue.iter().map(Queued::body_bytes).sum::<usize>(), bytes, "only queued bodies count");
        }
    }
}
