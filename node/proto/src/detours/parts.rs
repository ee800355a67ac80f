//! Splits a long packet in two, so that its envelope is no longer than the packet was.
//!
//! QUIC fills packets to the limit of their path, and takes four timeouts to notice that they no longer fit.
//!
//! Format of a part: marker (1 byte), id (4), its bytes of the packet. A relay passes it on like a packet. 0.1.3 or earlier drops it at
//! the other end, and the sender then falls back to short packets.

use std::collections::VecDeque;

/// The first bytes. Packets of QUIC version 1 have the bit `0x40`.
const HEAD: u8 = 0x13;
const TAIL: u8 = 0x14;
/// QUIC falls back to packets of this length. They stay whole.
const WHOLE_BYTES_MAX: usize = 1_200;
/// Most parts that wait for their other one. Beyond that the oldest counts as lost.
const WAITING_MAX: usize = 256;

/// The end of the packet's authentication tag, which is random. QUIC discards a packet that was joined wrongly.
type PacketId = [u8; 4];

/// The parts of a packet for envelopes that add so many bytes. `None` if it stays whole.
pub fn split(packet: &[u8], envelope_bytes: usize) -> Option<[Vec<u8>; 2]> {
    let id: &PacketId = packet.last_chunk().filter(|_| packet.len() > WHOLE_BYTES_MAX)?;
    let tail_bytes = envelope_bytes + size_of_val(&HEAD) + size_of_val(id);
    let (head, tail) = packet.split_at(packet.len().checked_sub(tail_bytes)?);
    Some([[&[HEAD][..], id, head].concat(), [&[TAIL][..], id, tail].concat()])
}

#[derive(Debug)]
struct Part {
    marker: u8,
    id: PacketId,
    bytes: Vec<u8>,
}

/// Joins parts, which may arrive in any order.
#[derive(Debug, Default)]
pub struct Reassembly {
    waiting: VecDeque<Part>,
}

impl Reassembly {
    /// Takes the content of an envelope. Returns the packet that it is or completes.
    pub fn add(&mut self, content: &[u8]) -> Option<Vec<u8>> {
        let Some((&marker @ (HEAD | TAIL), rest)) = content.split_first() else { return Some(content.to_vec()) };
        let (&id, bytes) = rest.split_first_chunk()?;
        let found = self.waiting.iter().rposition(|other| other.id == id && other.marker != marker);
        if let Some(other) = found.and_then(|at| self.waiting.remove(at)) {
            let in_order = if marker == HEAD { [bytes, &other.bytes] } else { [&other.bytes, bytes] };
            return Some(in_order.concat());
        }
        if self.waiting.len() == WAITING_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back(Part { marker, id, bytes: bytes.to_vec() });
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(number: u32) -> Vec<u8> {
        [&[0x40; 1_448][..], &number.to_be_bytes()].concat()
    }

    #[test]
    fn parts_have_the_same_bytes_in_every_release_and_leave_room_for_the_envelope() {
        let [head, tail] = split(&packet(7), 2).unwrap();
        assert_eq!(head.len() + 2, packet(7).len());
        assert_eq!(head[..6], [0x13, 0, 0, 0, 7, 0x40]);
        assert_eq!(tail, [0x14, 0, 0, 0, 7, 0x40, 0x40, 0x40, 0, 0, 0, 7]);
        assert_eq!(split(&[0x40; WHOLE_BYTES_MAX], 2), None);
    }

    #[test]
    fn parts_are_joined_despite_losses_duplicates_and_any_order() {
        let parts = |number| split(&packet(number), 25).unwrap();
        let mut reassembly = Reassembly::default();
        for lost in 10..1_000 {
            assert_eq!(reassembly.add(&parts(lost)[0]), None);
        }
        assert_eq!(reassembly.waiting.len(), WAITING_MAX);
        let arrivals = [&parts(1)[0], &parts(2)[1], &parts(1)[0], &packet(3), &parts(2)[0], &vec![HEAD], &parts(1)[1]];
        let joined = Vec::from_iter(arrivals.into_iter().filter_map(|content| reassembly.add(content)));
        assert_eq!(joined, [3, 2, 1].map(packet));
    }
}
