//! What a node understands beyond 0.1.0.
//!
//! No node decides by the release of another. Each one publishes in its member record what it understands, so that others use
//! a new format only where it is understood.

use serde::{Deserialize, Serialize};

/// A set of formats, one bit each.
///
/// The record of 0.1.1 or earlier has none. Bits never change their meaning, and a node keeps those that it does not know.
#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Formats(u64);

impl Formats {
    /// Relayed packets for calls: the node passes them on for other members, and accepts those that others pass on to it.
    pub const RELAYED_PACKETS: Self = Self(1);
    /// Long streams: the node accepts them on its connections for calls.
    pub const LONG_STREAMS: Self = Self(2);
    /// Entities: values of maps with field names, methods, and the other operations that came with them.
    pub const ENTITIES: Self = Self(4);
    /// Collections: sets and sorted sets, the Redis commands that came with them, copies that consist of edits, and calls with the commands of
    /// several Redis clients.
    pub const COLLECTIONS: Self = Self(8);
    /// The majority rule: the node votes, even if it does not obey the rule itself.
    pub const MAJORITY: Self = Self(16);
    /// Effects: the node runs the effects of the values that it owns, and accepts messages from other values.
    pub const EFFECTS: Self = Self(32);
    /// Exchanges: the node accepts them for its routers, and reads the context of a request that comes on a long stream.
    pub const EXCHANGES: Self = Self(64);
    /// Ejection: the node is a witness for others, and treats an ejected member as if it had crashed.
    pub const EJECTION: Self = Self(128);

    /// Epochs: the node's votes under the majority rule also choose the owners of values.
    pub const EPOCHS: Self = Self(256);
    /// High fences: the node believes any fence up to [`FENCE_MAX`](crate::FENCE_MAX) at once, so they can follow the time of day.
    pub const HIGH_FENCES: Self = Self(512);
    /// Jobs: the node keeps their records, and exchanges them with other members.
    pub const JOBS: Self = Self(1_024);
    /// Lineage: under epochs, the node's store exchanges what others have synced, and whose files the owners have done without.
    pub const LINEAGE: Self = Self(2_048);
    /// Transfers: the node's store compares manifests, and lets other stores pull entries in pieces.
    pub const TRANSFERS: Self = Self(4_096);
    /// Quick removal: the node expects that a member may be removed before its lease has ended.
    pub const QUICK_REMOVAL: Self = Self(8_192);
    /// Queues: streams, collections of any length, blocking commands, Redis writes with ids, and batches with scripts.
    pub const QUEUES: Self = Self(16_384);
    /// Patches: replicas get the changed parts of values, and owners intersect sets and measure the memory of a key. Also the
    /// unsharded Redis databases, and commands that are sent early.
    pub const PATCHES: Self = Self(32_768);
    /// Cluster identities: the node says in its hello which cluster it is in, and refuses the nodes of others.
    pub const CLUSTER_IDS: Self = Self(65_536);
    /// Shared room: the node's store takes the writes that an owner has admitted, evicts for full holders, and says which
    /// tombstones it no longer needs. It came with the same release, and so has the same bit.
    pub const SHARED_ROOM: Self = Self::CLUSTER_IDS;
    /// Support: the node promises leases to the members that a poll names, and reports its promises. It has that bit too.
    pub const SUPPORT: Self = Self::CLUSTER_IDS;
    /// Confirmed records: the node answers a call with a member's record once its view has that. It has that bit too.
    pub const CONFIRMED_RECORDS: Self = Self::CLUSTER_IDS;
    /// Published state: the node sends what it has published to the members that subscribe. It has that bit too.
    pub const PUBLISHED_STATE: Self = Self::CLUSTER_IDS;
    /// Testimony: the node goes on probation if other members say that they keep removing it. It has that bit too.
    pub const TESTIMONY: Self = Self::CLUSTER_IDS;

    /// All formats that this release understands.
    pub const OWN: Self = Self(Self::OF_0_1_6.0 | Self::CLUSTER_IDS.0);

    /// What earlier releases understand. A simulated node can hide the rest.
    #[doc(hidden)]
    pub const OF_0_1_4: Self = Self(
        Self::RELAYED_PACKETS.0
            | Self::LONG_STREAMS.0
            | Self::ENTITIES.0
            | Self::COLLECTIONS.0
            | Self::MAJORITY.0
            | Self::EFFECTS.0
            | Self::EXCHANGES.0
            | Self::EJECTION.0
            | Self::EPOCHS.0
            | Self::HIGH_FENCES.0
            | Self::JOBS.0,
    );
    #[doc(hidden)]
    pub const OF_0_1_5: Self =
        Self(Self::OF_0_1_4.0 | Self::LINEAGE.0 | Self::TRANSFERS.0 | Self::QUICK_REMOVAL.0 | Self::QUEUES.0);
    #[doc(hidden)]
    pub const OF_0_1_6: Self = Self(Self::OF_0_1_5.0 | Self::PATCHES.0);

    pub(crate) const fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    /// Whether all formats in `others` are among these.
    pub const fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_formats_of_a_release_never_change() {
        let released = [Formats::OF_0_1_4, Formats::OF_0_1_5, Formats::OF_0_1_6];
        assert_eq!(released, [0x07ff, 0x7fff, 0xffff].map(Formats));
        assert!(Formats::OWN.contains(Formats::OF_0_1_6));
    }
}
