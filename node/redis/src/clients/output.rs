//! The bytes that wait for a client. Long strings and messages are not copied, and each is freed once it is sent.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};
use swimring_membership::codec::Blob;

use crate::channels::Delivery;
use crate::commands::reply::{Reply, write_number};

/// A shorter string costs less to copy than to send as a piece.
const PIECE_BYTES_MIN: usize = 32 << 10;
/// The buffer of an idle client.
const KEPT_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Output {
    pieces: VecDeque<Bytes>,
    piece_bytes: usize,
    /// What follows the pieces, and how much of that is sent.
    tail: Vec<u8>,
    sent_of_tail: usize,
    /// Of the pieces, the bytes of a message that other clients get too.
    shared_bytes: usize,
}

impl Output {
    pub(super) fn push(&mut self, reply: Reply, is_resp3: bool) {
        match reply {
            Reply::Text(Blob(text)) if text.len() >= PIECE_BYTES_MIN => {
                write_number(b'$', text.len(), &mut self.tail);
                self.push_piece(text.into());
                self.tail.extend_from_slice(b"\r\n");
            }
            Reply::Array(parts) => {
                write_number(b'*', parts.len(), &mut self.tail);
                for part in parts {
                    self.push(part, is_resp3);
                }
            }
            short => short.write(is_resp3, &mut self.tail),
        }
    }

    pub(super) fn push_message(&mut self, message: Delivery, is_resp3: bool) {
        let (mark, rest) = message.encoded(is_resp3);
        self.tail.push(mark);
        if rest.len() < PIECE_BYTES_MIN {
            return self.tail.extend_from_slice(&rest);
        }
        self.shared_bytes += rest.len();
        self.push_piece(rest);
    }

    fn push_piece(&mut self, piece: Bytes) {
        debug_assert_eq!(self.sent_of_tail, 0, "nothing is added while the output is being sent");
        for piece in [std::mem::take(&mut self.tail).into(), piece] {
            self.piece_bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// The memory that would be freed with it.
    pub(super) fn own_bytes(&self) -> usize {
        self.piece_bytes.saturating_sub(self.shared_bytes) + self.tail.len()
    }

    pub(super) fn clear(&mut self) {
        let mut tail = std::mem::take(&mut self.tail);
        tail.clear();
        tail.shrink_to(KEPT_BYTES);
        *self = Self { tail, ..Self::default() };
    }

    fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.pieces.iter().map(|piece| &piece[..]).chain([&self.tail[self.sent_of_tail..]])
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.piece_bytes + self.tail.len() - self.sent_of_tail
    }

    fn chunk(&self) -> &[u8] {
        self.chunks().next().unwrap_or_default()
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(self.chunks()) {
            *slice = IoSlice::new(chunk);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut bytes: usize) {
        while let Some(piece) = self.pieces.front_mut() {
            let sent = bytes.min(piece.len());
            piece.advance(sent);
            self.piece_bytes -= sent;
            bytes -= sent;
            if !piece.is_empty() {
                return;
            }
            self.pieces.pop_front();
        }
        self.sent_of_tail += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_in_pieces_have_the_same_bytes_however_they_are_sent() {
        let long = || Reply::text(vec![7; PIECE_BYTES_MIN]);
        let reply = Reply::Array(vec![long(), Reply::Null, Reply::Array(vec![long(), long()]), Reply::ok()]);
        let mut expected = Vec::new();
        reply.write(true, &mut expected);
        for step in [1, 4_999, usize::MAX] {
            let mut output = Output::default();
            output.push(reply.clone(), true);
            let mut sent = Vec::new();
            while output.has_remaining() {
                sent.extend(output.copy_to_bytes(step.min(output.remaining())));
            }
            assert!(sent == expected && output.own_bytes() < 10);
        }
    }
}
