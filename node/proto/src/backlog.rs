//! Frames that wait to be written and expect no answer: mostly answers themselves.
//!
//! Short frames are encoded one after another into buffers, as they will be written. Each long one will get a stream of
//! its own.

use std::collections::VecDeque;

use swimring_forwarder::wire::{Frame, LANE_BODY_BYTES_MAX};

/// Memory that a long frame takes besides its bytes.
const LARGE_OVERHEAD_BYTES: usize = 64;
/// A buffer with this many bytes is not extended; the next frame begins a new one.
const BUFFER_BYTES: usize = 32 * 1_024;
/// The soft limit of a link: if more bytes wait on all its connections, the other end does not read its answers.
pub(super) const SOFT_LIMIT_BYTES: usize = 64 * 1_024 * 1_024;

/// A frame that gets a stream of its own. Its body is large, and is not copied.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Large<B> {
    /// The encoded prefix and header.
    pub head: Vec<u8>,
    /// The body.
    pub body: B,
}

impl<B: AsRef<[u8]>> Large<B> {
    fn bytes(&self) -> usize {
        self.head.len() + self.body.as_ref().len() + LARGE_OVERHEAD_BYTES
    }
}

/// The queued frames of one connection. `B` holds bytes.
#[derive(Debug)]
pub struct Backlog<B> {
    /// Frames that are written before all others.
    urgent: Vec<u8>,
    buffers: VecDeque<Vec<u8>>,
    large: VecDeque<Large<B>>,
    bytes: usize,
}

impl<B> Default for Backlog<B> {
    fn default() -> Self {
        Self { urgent: Vec::new(), buffers: VecDeque::new(), large: VecDeque::new(), bytes: 0 }
    }
}

impl<B: AsRef<[u8]>> Backlog<B> {
    /// Whether no frame waits.
    pub fn is_empty(&self) -> bool {
        !self.has_pieces() && self.large.is_empty()
    }

    /// Whether something waits for [`take`](Self::take).
    pub fn has_pieces(&self) -> bool {
        !self.buffers.is_empty() || !self.urgent.is_empty()
    }

    /// Whether something waits for [`take_large`](Self::take_large).
    pub fn has_large(&self) -> bool {
        !self.large.is_empty()
    }

    /// The number of bytes that wait.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a frame. A `body` that fits a lane is copied.
    pub fn push(&mut self, frame: &Frame<'_>, body: B) {
        if body.as_ref().len() <= LANE_BODY_BYTES_MAX {
            return self.push_short(frame, body.as_ref());
        }
        let mut head = Vec::new();
        frame.encode_head(body.as_ref().len(), &mut head);
        let large = Large { head, body };
        self.bytes += large.bytes();
        self.large.push_back(large);
    }

    /// Adds a frame whose `body` fits a lane.
    pub fn push_short(&mut self, frame: &Frame<'_>, body: &[u8]) {
        let buffer = match self.buffers.back_mut() {
            Some(buffer) if buffer.len() < BUFFER_BYTES => buffer,
            _ => {
                self.buffers.push_back(Vec::new());
                self.buffers.back_mut().expect("it was just pushed")
            }
        };
        let before = buffer.len();
        frame.encode(body, buffer);
        self.bytes += buffer.len() - before;
    }

    /// Adds a frame without a body that overtakes the others. Such frames are short and rare.
    pub fn push_urgent(&mut self, frame: &Frame<'_>) {
        let before = self.urgent.len();
        frame.encode(&[], &mut self.urgent);
        self.bytes += self.urgent.len() - before;
    }

    /// Adds frames that are already encoded, one after another, each with a body that fits a lane.
    pub fn push_encoded(&mut self, frames: &[u8]) {
        self.bytes += frames.len();
        match self.buffers.back_mut() {
            Some(buffer) if buffer.len() < BUFFER_BYTES => buffer.extend_from_slice(frames),
            // Without spare capacity, because the transport keeps the buffer until its bytes are acknowledged.
            _ => self.buffers.push_back(frames.to_vec()),
        }
    }

    /// Appends whole frames to `out` until it has at least `bytes_max` bytes. The last buffer may exceed that.
    pub fn take(&mut self, bytes_max: usize, out: &mut Vec<u8>) {
        if !self.urgent.is_empty() {
            self.bytes -= self.urgent.len();
            out.append(&mut self.urgent);
        }
        while out.len() < bytes_max
            && let Some(buffer) = self.buffers.pop_front()
        {
            self.bytes -= buffer.len();
            if out.is_empty() { *out = buffer } else { out.extend_from_slice(&buffer) }
        }
    }

    /// The next frame that gets a stream of its own.
    pub fn take_large(&mut self) -> Option<Large<B>> {
        let large = self.large.pop_front()?;
        self.bytes -= large.bytes();
        Some(large)
    }

    /// Moves the frames of `other` behind these.
    pub fn append(&mut self, mut other: Self) {
        self.urgent.append(&mut other.urgent);
        self.buffers.append(&mut other.buffers);
        self.large.append(&mut other.large);
        self.bytes += other.bytes;
    }

    /// Drops all frames, because there is no connection to write them on.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_frames_are_no_longer_counted() {
        let mut backlog = Backlog::default();
        let answer = Frame::Ok { seq: 1, fence: 1 };
        let short = vec![0; LANE_BODY_BYTES_MAX];
        for _ in 0..2 * BUFFER_BYTES / LANE_BODY_BYTES_MAX {
            backlog.push(&answer, short.clone());
        }
        backlog.push(&answer, vec![0; LANE_BODY_BYTES_MAX + 1]);
        let mut encoded = Vec::new();
        answer.encode(&short, &mut encoded);
        backlog.push_encoded(&encoded);
        assert!(backlog.buffers.len() > 1 && backlog.bytes > 2 * BUFFER_BYTES + LANE_BODY_BYTES_MAX);
        let question = Frame::Clock { sent: 1 };
        backlog.push_urgent(&question);
        let mut out = Vec::new();
        backlog.take(usize::MAX, &mut out);
        let length = Frame::length(&out, LANE_BODY_BYTES_MAX).expect("a frame").expect("a whole one");
        let first = Frame::decode(&out[..length]).expect("a frame").map(|(frame, _)| frame);
        assert_eq!(first, Some(question), "the urgent frame comes first");
        assert!(backlog.take_large().is_some() && backlog.take_large().is_none());
        assert!(!backlog.has_pieces() && !backlog.has_large() && backlog.bytes == 0);
    }

    #[test]
    fn an_end_that_reads_nothing_exceeds_the_soft_limit() {
        let mut backlog = Backlog::default();
        for seq in 0.. {
            backlog.push(&Frame::Ok { seq, fence: 1 }, vec![0; 1 << 20]);
            if backlog.bytes() > SOFT_LIMIT_BYTES {
                assert_eq!(backlog.large.len(), SOFT_LIMIT_BYTES >> 20);
                break;
            }
        }
        backlog.clear();
        assert!(backlog.bytes() <= SOFT_LIMIT_BYTES);
    }
}
