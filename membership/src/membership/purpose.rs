//! The reasons for probing a node. The reason decides what the node's silence means.

use crate::wire::Belief;
use crate::{Incarnation, NodeId, Peer, State};

/// Why a node is probed, and so what its silence means.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// Its turn in the probe round. Silence starts a suspicion.
    Round,
    /// An extra probe, because this node or another member is suspected. Silence starts or confirms a suspicion.
    Check,
    /// The last probe of a suspect before it is removed. Silence removes it, if it is still suspected at this
    /// incarnation.
    FinalProbe { incarnation: Incarnation },
    /// Its host says that nothing listens at its port. The probe is short, and conclusive silence removes this incarnation.
    ClosedPort { incarnation: Incarnation },
    /// A peer considers the member suspect or dead, but it is alive here. The probe asks it to refute that. Silence
    /// starts a suspicion.
    Challenge { accusation: (State, Incarnation), by: NodeId },
    /// A peer lists this node, but it is unknown or lost here. Silence changes nothing here, but is reported to the
    /// peer that named it.
    Candidate { named_by: Option<(Peer, Incarnation)> },
    /// A lost member, tried again to heal a partition. Silence means nothing.
    Heal,
    /// Asks, after a stall, whether the member still considers this process alive. Silence means nothing.
    Confirm,
    /// Tests whether members answer this node at all, while a suspect is silent. Silence means nothing.
    Control,
    /// A possibly newer process with this node's name. Silence means that only its record is left.
    Rival { incarnation: Incarnation },
    /// The process that holds the name with which this node wants to join, according to a seed. Silence means nothing,
    /// and the seed is asked again.
    Holder,
    /// The process that holds a name claimed by `claimant`. Silence gives the name to the claimant.
    Claim { claimant: Peer },
}

impl Purpose {
    /// Whether the probe also uses helpers and a stream, and checks this node's own health before it fails.
    pub(super) fn is_thorough(self) -> bool {
        matches!(
            self,
            Self::Round
                | Self::Check
                | Self::FinalProbe { .. }
                | Self::ClosedPort { .. }
                | Self::Rival { .. }
                | Self::Claim { .. }
        )
    }

    /// Whether one probe serves both purposes.
    pub(super) fn is_equivalent(self, other: Self) -> bool {
        match (self, other) {
            (Self::Candidate { .. }, Self::Candidate { .. }) => true,
            // The earlier one was sent before a refutation, so its answer confirms nothing.
            (Self::Confirm, Self::Confirm) => false,
            _ => self == other,
        }
    }

    pub(super) fn accusation(self) -> Belief {
        match self {
            Self::Challenge { accusation, .. } => Some(accusation),
            _ => None,
        }
    }
}
