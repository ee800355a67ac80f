//! The first frame of every connection: the sender's identity, protocol versions and cluster.
//!
//! The certificate has already proved the node's and the cluster's name. The hello proves that both ends know the
//! cluster's secret and use the same constants, and tells apart two processes with the same certificate.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Malformed};
use swimring_membership::{Instant, Peer};

use crate::affiliation::{Introduction, Objection};

/// The first bytes of a hello, which expose a foreign protocol at once.
const MAGIC: [u8; 4] = *b"swrg";
/// The newest protocol version that this release speaks. From version 2 on, a node skips fields that it does not know at the end of
/// a gossip message and of a frame's header. Nothing else differs from version 1.
pub const VERSION: u8 = 2;
/// The oldest protocol version that this release speaks.
pub const OLDEST: u8 = 1;
/// Longest hello or answer, in bytes.
pub const HELLO_BYTES_MAX: usize = 256;

/// What a connection carries.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Class {
    /// Membership.
    Gossip,
    /// Calls and replies.
    Calls,
}

/// How a process introduces itself on a connection.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Hello {
    /// What the connection is for.
    pub class: Class,
    /// The node, and its gossip address.
    pub peer: Peer,
    /// The random number of this process.
    pub process_id: u64,
    /// A digest of the cluster's constants, keyed with the cluster's secret, so it differs if either does. The runtime
    /// replaces it with a proof, valid on this connection only, that its end knows the digest.
    pub fingerprint: [u8; 16],
    /// The sender's clock when it sent this, in nanoseconds. Deadlines on this connection are based on it.
    pub clock: u64,
    /// Whether the sender dialled because it has no connection to the other end. Any connection that the other end still
    /// has is dead.
    pub replaces_connection: bool,
}

/// Why a hello was refused.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Refusal {
    /// The other end has another `cluster.key`, or other cluster constants.
    #[error("the other end has another cluster.key or other cluster constants")]
    Cluster,
    /// The hello names another node than the certificate does.
    #[error("the hello names another node than the certificate")]
    Identity,
    /// The node has dialled itself.
    #[error("the address is this process itself")]
    Oneself,
    /// The connection is for the port of the other class.
    #[error("the connection is of the other class: gossip and calls have ports of their own")]
    Class,
    /// The two ends have no protocol version in common.
    #[error("the protocol versions have nothing in common")]
    Version,
    /// The process is leaving.
    #[error("the process is going away")]
    Leaving,
    /// The process has reached its limit of connections.
    #[error("too many connections")]
    Full,
}

/// The answer to a hello.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum HelloReply {
    /// The connection is accepted. Contains the hello of this end.
    Welcome(Hello),
    /// The connection is refused.
    Refused(Refusal),
}

/// What follows a hello or its answer on a gossip connection, since 0.1.7.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Appendix {
    pub introduction: Introduction,
    /// Explains a [`Refusal::Cluster`] although both ends have the same secret.
    pub objection: Option<Objection>,
}

impl From<Introduction> for Appendix {
    fn from(introduction: Introduction) -> Self {
        Self { introduction, objection: None }
    }
}

impl Hello {
    /// Appends the hello, preceded by its length.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(&Appendix::default(), out);
    }

    #[doc(hidden)]
    pub fn encode_with(&self, appendix: &Appendix, out: &mut Vec<u8>) {
        encode(self, appendix, out);
    }

    #[doc(hidden)]
    pub fn decode_with_appendix(bytes: &[u8]) -> Result<(Self, Appendix), Refusal> {
        decode(bytes)
    }

    /// Decodes a hello without its length.
    ///
    /// # Errors
    /// [`Refusal::Version`] if it is not a hello, or has no protocol version in common with this release.
    pub fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        decode(bytes).map(|(body, _)| body)
    }

    /// The sender's clock.
    pub fn clock(&self) -> Instant {
        Instant::from_nanos(self.clock)
    }
}

impl HelloReply {
    /// Appends the answer, preceded by its length.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_with(&Appendix::default(), out);
    }

    #[doc(hidden)]
    pub fn encode_with(&self, appendix: &Appendix, out: &mut Vec<u8>) {
        encode(self, appendix, out);
    }

    #[doc(hidden)]
    pub fn decode_with_appendix(bytes: &[u8]) -> Result<(Self, Appendix), Refusal> {
        decode(bytes)
    }

    /// Decodes an answer without its length.
    ///
    /// # Errors
    /// [`Refusal::Version`] if it is not an answer, or has no protocol version in common with this release.
    pub fn decode(bytes: &[u8]) -> Result<Self, Refusal> {
        decode(bytes).map(|(body, _)| body)
    }
}

/// Format: length (2 bytes, little endian), magic, the oldest and the newest protocol version of the sender, body, and an
/// [`Appendix`] unless it is empty. The two ends must have a version in common. The other end's versions are not kept.
///
/// A later release may append fields to these, up to [`HELLO_BYTES_MAX`] in all. Every release skips fields that it
/// does not know. Read such a field with [`codec::decode_appended`], because earlier releases do not send it. Nothing
/// else in the body may change. A dialler must not send a new [`Class`]. Earlier releases read a new [`Refusal`] as a
/// malformed answer.
fn encode<T: Serialize>(body: &T, appendix: &Appendix, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0, 0]);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&[OLDEST, VERSION]);
    codec::encode(body, out);
    if *appendix != Appendix::default() {
        codec::encode(appendix, out);
    }
    let length = out.len() - start - 2;
    assert!(length <= HELLO_BYTES_MAX, "a hello has a fixed shape");
    out[start..start + 2].copy_from_slice(&(length as u16).to_le_bytes());
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<(T, Appendix), Refusal> {
    let body = bytes.strip_prefix(&MAGIC).ok_or(Refusal::Version)?;
    let (&[oldest, newest], body) = body.split_first_chunk().ok_or(Refusal::Version)?;
    if oldest > VERSION || newest < OLDEST {
        return Err(Refusal::Version);
    }
    let (body, mut tail) = codec::decode_prefix(body).map_err(|_: Malformed| Refusal::Version)?;
    Ok((body, codec::decode_appended(&mut tail)))
}

#[cfg(test)]
mod tests {
    use swimring_membership::NodeId;

    use super::*;

    fn hello() -> (Hello, Vec<u8>) {
        let peer = Peer { id: NodeId::from_u128(1), address: ([10, 0, 0, 1], 7_946).into() };
        let hello = Hello {
            class: Class::Gossip,
            peer,
            process_id: 2,
            fingerprint: [3; 16],
            clock: 4,
            replaces_connection: true,
        };
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        (hello, bytes.split_off(2))
    }

    #[test]
    fn fields_that_a_later_release_appends_are_ignored() {
        let (hello, mut bytes) = hello();
        bytes[5] = VERSION + 3;
        bytes.extend_from_slice(b"and more");
        assert_eq!(Hello::decode(&bytes), Ok(hello));
    }

    #[test]
    fn releases_without_a_version_in_common_refuse_each_other() {
        let (_, good) = hello();
        for (oldest, newest) in [(VERSION + 1, VERSION + 2), (0, OLDEST - 1)] {
            let mut bytes = good.clone();
            bytes[4] = oldest;
            bytes[5] = newest;
            assert_eq!(Hello::decode(&bytes), Err(Refusal::Version));
        }
        for length in 0..good.len() {
            assert_eq!(Hello::decode(&good[..length]), Err(Refusal::Version), "{length}");
        }
    }
}
