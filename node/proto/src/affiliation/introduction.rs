//! What two nodes tell each other about their clusters: in their hellos, and when that changes.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Malformed};
use swimring_membership::{InvalidName, Name};

use crate::envelope;

/// Its kind in the envelope: the number after that of ejection.
const AFFILIATED: u8 = 69;

/// The identity of a cluster. The older of two is the lower one.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ClusterId {
    /// When its founder started, in seconds since 1970.
    founded_s: u64,
    /// The random number of that process.
    founder: u64,
}

impl ClusterId {
    pub fn new(time_of_day: Duration, process_id: u64) -> Self {
        Self { founded_s: time_of_day.as_secs(), founder: process_id }
    }
}

/// The name that an operator has given a cluster. Only a valid name decodes, so `status` can show a peer's.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Label(pub(super) Name);

impl TryFrom<String> for Label {
    type Error = InvalidName;

    fn try_from(text: String) -> Result<Self, InvalidName> {
        Name::new(&text).map(Self)
    }
}

impl From<Label> for String {
    fn from(label: Label) -> Self {
        label.to_string()
    }
}

impl Display for Label {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What a node knows of its cluster.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum Standing {
    /// It runs a release without identities, or has just been upgraded from one. It may belong to any cluster.
    #[default]
    Unknown,
    /// It has never been in a cluster.
    New,
    /// It remembers this cluster, and still has a seed that it had there.
    Returning(ClusterId),
    /// It remembers this cluster, but all its seeds are new, so it may have been moved.
    Displaced(ClusterId),
    /// It was displaced, and has returned to this cluster because its seeds were silent. They may lead to another one.
    Stray(ClusterId),
    Member(ClusterId),
}

impl Standing {
    pub(super) fn cluster(self) -> Option<ClusterId> {
        match self {
            Self::Unknown | Self::New => None,
            Self::Returning(id) | Self::Displaced(id) | Self::Stray(id) | Self::Member(id) => Some(id),
        }
    }

    /// `None` if it only remembers one.
    pub(super) fn joined_cluster(self) -> Option<ClusterId> {
        if let Self::Stray(id) | Self::Member(id) = self { Some(id) } else { None }
    }

    pub(super) fn is_stray(self) -> bool {
        matches!(self, Self::Stray(_))
    }

    pub(super) fn after_joining(self, id: ClusterId) -> Self {
        if self.is_stray() { Self::Stray(id) } else { Self::Member(id) }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Presented {
    pub(super) label: Label,
    /// Otherwise it is that of a connected peer.
    pub(super) is_own: bool,
}

/// What a node says of its cluster in a hello. The default stands for a release that says nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Introduction {
    pub(super) standing: Standing,
    /// Whether its cluster has ever had a value.
    pub(super) has_values: bool,
    pub(super) label: Option<Presented>,
    /// Equal for equal sets of seed addresses. `None`: it has no seeds.
    pub(super) seeds_digest: Option<u64>,
    /// Whether the receiver is at one of the sender's seeds.
    pub(super) follows_seed: bool,
}

impl Introduction {
    /// The cluster that the node has joined.
    pub(super) fn affiliated(&self) -> Option<Affiliated> {
        self.standing.joined_cluster().map(|id| Affiliated { id, has_values: self.has_values })
    }

    pub(super) fn note(&mut self, Affiliated { id, has_values }: Affiliated) {
        self.standing = self.standing.after_joining(id);
        self.has_values = has_values;
    }

    pub(super) fn claim(&self) -> Option<Claim> {
        let is_displaced = matches!(self.standing, Standing::Displaced(_));
        self.standing.cluster().map(|id| Claim { is_empty: !self.has_values, is_displaced, id })
    }
}

/// A cluster that a joiner remembers. Joiners that meet no member continue the one with the lowest claim.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Claim {
    is_empty: bool,
    is_displaced: bool,
    id: ClusterId,
}

impl From<Claim> for Affiliated {
    fn from(claim: Claim) -> Self {
        Self { id: claim.id, has_values: !claim.is_empty }
    }
}

/// "I am a member of this cluster now." Releases that do not know this kind skip it.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Affiliated {
    pub(super) id: ClusterId,
    pub(super) has_values: bool,
}

impl Affiliated {
    /// The identity under which two clusters merge: that of the only one with values, or else the older one.
    pub(super) fn merged_id(self, other: Self) -> ClusterId {
        std::cmp::min_by_key(self, other, |cluster| (!cluster.has_values, cluster.id)).id
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        envelope::encode(AFFILIATED, self)
    }

    /// Skips fields that a later release has appended. `None` if the message is of another kind.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Result<Self, Malformed>> {
        envelope::body(AFFILIATED, bytes).map(|body| codec::decode_prefix(body).map(|(message, _)| message))
    }
}
