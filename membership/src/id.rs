//! Identities: names, node ids, incarnations and peers.
//!
//! An id does not depend on an address, so a node keeps its id when it moves.

use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The longest node or cluster name, in bytes.
pub const NAME_BYTES_MAX: usize = 63;

/// The name of a node or a cluster: `[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

/// A name that is not valid (the caller's fault).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a name: use 1 to 63 characters of a-z, 0-9 and '-', without '-' at either end")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct InvalidName(pub String);

impl Name {
    /// Validates `text` as a name.
    pub fn new(text: &str) -> Result<Self, InvalidName> {
        let bytes = text.as_bytes();
        let letters = bytes.iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-');
        let ends = bytes.first().is_some_and(|b| *b != b'-') && bytes.last().is_some_and(|b| *b != b'-');
        if letters && ends && bytes.len() <= NAME_BYTES_MAX {
            Ok(Self(Arc::from(text)))
        } else {
            Err(InvalidName(text.chars().take(80).collect()))
        }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl core::str::FromStr for Name {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        Self::new(text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A node's id: the first 16 bytes of a blake3 hash over the length-prefixed cluster and node names.
///
/// Stored as two numbers, because ids are compared very often, and numbers are compared faster than bytes.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "u128", into = "u128")]
pub struct NodeId {
    high: u64,
    low: u64,
}

impl NodeId {
    /// The lowest id. A bound for ranges, not a node.
    pub const MIN: Self = Self::from_u128(0);
    /// The highest id. A bound for ranges, not a node.
    pub const MAX: Self = Self::from_u128(u128::MAX);

    /// The id of the node `name` in `cluster`.
    pub fn of(cluster: &Name, name: &Name) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("swimring 1 node id");
        for part in [cluster, name] {
            hasher.update(&(part.as_str().len() as u64).to_le_bytes());
            hasher.update(part.as_str().as_bytes());
        }
        let mut id = [0; 16];
        hasher.finalize_xof().fill(&mut id);
        Self::from_bytes(id)
    }

    /// The id with these bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self::from_u128(u128::from_be_bytes(bytes))
    }

    /// The bytes of the id.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.to_u128().to_be_bytes()
    }

    /// The id as a number. Numbers have the same order as ids.
    pub const fn to_u128(self) -> u128 {
        (self.high as u128) << 64 | self.low as u128
    }

    /// The id with this number.
    pub const fn from_u128(number: u128) -> Self {
        Self { high: (number >> 64) as u64, low: number as u64 }
    }
}

impl Ord for NodeId {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        self.to_u128().cmp(&other.to_u128())
    }
}

impl PartialOrd for NodeId {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl From<u128> for NodeId {
    fn from(number: u128) -> Self {
        Self::from_u128(number)
    }
}

impl From<NodeId> for u128 {
    fn from(id: NodeId) -> Self {
        id.to_u128()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.to_u128())
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.to_u128() >> 96)
    }
}

/// The version of a statement about a node: its boot, then a count within that boot.
///
/// Only the subject raises it. Written `BOOT.COUNT`.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Incarnation {
    /// The number of the process among all processes of this name. Stored in the state directory and raised by every
    /// start. The first is 1.
    pub boot: u32,
    /// How often the process has published a new record since, for a refutation or a change.
    pub count: u32,
}

impl Incarnation {
    /// The incarnation `count` of `boot`.
    pub const fn new(boot: u32, count: u32) -> Self {
        Self { boot, count }
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.boot, self.count)
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One process of a node. A call is bound to it.
///
/// The process is identified by a random number and not by its boot, because two processes can have the same boot if a
/// state directory was lost or copied.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Instance {
    /// The node.
    pub node: NodeId,
    /// The process: its [`process_id`](crate::Record::process_id).
    pub life: u64,
}

/// The other end of a connection: a node at the gossip address that it advertises.
///
/// The driver authenticates the id. The address distinguishes two processes with the same certificate.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Peer {
    /// The node named in the certificate.
    pub id: NodeId,
    /// The gossip address that the node advertises.
    pub address: SocketAddr,
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn invalid_names_are_refused() {
        for good in ["a", "a1", "node-1", &"x".repeat(63)] {
            assert!(Name::new(good).is_ok(), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a.b", "ä", &"x".repeat(64)] {
            assert!(Name::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn ids_differ_if_cluster_and_name_are_split_differently() {
        let name = |text| Name::new(text).unwrap();
        assert_ne!(NodeId::of(&name("ab"), &name("c")), NodeId::of(&name("a"), &name("bc")));
    }

    #[test]
    fn ids_are_pinned_across_releases() {
        let id = NodeId::of(&Name::new("demo").unwrap(), &Name::new("n1").unwrap());
        assert_eq!(id.to_string(), "e7acff30c36a700576ce89eb9e4177fc");
    }
}
