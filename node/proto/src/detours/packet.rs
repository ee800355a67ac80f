//! The envelope of a relayed packet.
//!
//! Format: marker (1 byte), MAC (8), header, packet. The MAC covers header and packet, and is keyed with the cluster's secret. So a
//! node relays only for members, and outsiders cannot use it to hide where packets come from.
//!
//! QUIC packets of Swimring have another first byte, and 0.1.1 or earlier drops what has this one.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use swimring_membership::codec;
use swimring_ring::{Hashing, KeyHasher};

/// The first byte. Packets of QUIC version 1 have the bit `0x40`.
const MARKER: u8 = 0x12;
/// The length of marker and MAC, in bytes.
const SEAL_BYTES: usize = 9;
/// The length that is reserved for an envelope without its packet, in bytes.
const USUAL_ENVELOPE_BYTES: usize = 32;

/// Where a relayed packet comes from and goes to. Both are addresses for calls, as the members advertise them.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Header {
    /// The sender.
    pub from: SocketAddr,
    /// The receiver, until the relay has passed the packet on. A relay passes on nothing else, so no packet takes two relays.
    pub to: Option<SocketAddr>,
    /// See [`Detour::is_answer`](super::Detour::is_answer).
    pub is_answer: bool,
}

/// Whether a datagram is an envelope, perhaps with a wrong MAC.
pub fn is_relayed(datagram: &[u8]) -> bool {
    datagram.first() == Some(&MARKER)
}

/// Seals and opens the envelopes of one cluster.
#[derive(Copy, Clone, Debug)]
pub struct Envelopes(KeyHasher);

impl Envelopes {
    /// Only the members of the cluster may know `secret`.
    pub fn new(secret: &[u8; 32]) -> Self {
        Self(KeyHasher::new(Hashing::Blake3, secret))
    }

    /// The datagram that carries a packet.
    pub fn seal(&self, header: Header, packet: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(USUAL_ENVELOPE_BYTES + packet.len());
        out.extend_from_slice(&[MARKER; SEAL_BYTES]);
        codec::encode(&header, &mut out);
        out.extend_from_slice(packet);
        let mac = self.mac(&out[SEAL_BYTES..]);
        out[1..SEAL_BYTES].copy_from_slice(&mac);
        out
    }

    /// The packet in a datagram, and its header. `None` if no member of the cluster has sealed it.
    pub fn open<'a>(&self, datagram: &'a [u8]) -> Option<(Header, &'a [u8])> {
        let (seal, sealed) = datagram.split_first_chunk::<SEAL_BYTES>()?;
        let is_valid = seal[0] == MARKER && seal[1..] == self.mac(sealed);
        if is_valid { codec::decode_prefix(sealed).ok() } else { None }
    }

    fn mac(&self, sealed: &[u8]) -> [u8; SEAL_BYTES - 1] {
        self.0.hash(sealed).0.to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_opens_only_with_the_secret_that_sealed_it() {
        let envelopes = Envelopes::new(&[7; 32]);
        let one = "10.0.0.1:7947".parse().unwrap();
        let other = "[fd00::3]:1".parse().unwrap();
        for header in
            [Header { from: one, to: Some(other), is_answer: false }, Header { from: other, to: None, is_answer: true }]
        {
            let datagram = envelopes.seal(header, b"a packet");
            assert!(is_relayed(&datagram));
            assert_eq!(envelopes.open(&datagram), Some((header, &b"a packet"[..])));
            assert_eq!(Envelopes::new(&[8; 32]).open(&datagram), None);
            for at in 0..datagram.len() {
                let mut changed = datagram.clone();
                changed[at] ^= 1;
                assert_eq!(envelopes.open(&changed), None);
                assert_eq!(envelopes.open(&datagram[..at]), None);
            }
        }
    }
}
