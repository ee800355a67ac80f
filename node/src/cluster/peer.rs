//! A member as applications see it, without the protocol's record and states.

use std::fmt::{self, Debug, Formatter};
use std::net::SocketAddr;

use swimring_membership::{Instance, Member, Name, NodeId, Phase, Profile, StopStage};

/// A member of the cluster at one moment. It is cheap to clone.
///
/// [`Swimring::peers`](crate::Swimring::peers) reports all members and their changes, and [`Swimring::owners_of`](crate::Swimring::owners_of)
/// returns the owners of a key. Two values are equal if they are of the same process, and all their methods agree.
#[derive(Clone)]
pub struct Peer {
    member: Member,
    is_local: bool,
}

impl Peer {
    /// `me` is the node that sees it.
    pub(crate) fn new(member: Member, me: NodeId) -> Self {
        Self { is_local: member.record.id() == me, member }
    }

    /// Its id, which follows from its name. So it stays the same when the member restarts.
    pub fn id(&self) -> NodeId {
        self.member.record.id()
    }

    /// Its name, which is unique in the cluster.
    pub fn name(&self) -> &Name {
        &self.profile().name
    }

    /// Whether it is this node itself.
    pub fn is_local(&self) -> bool {
        self.is_local
    }

    /// Whether it takes keys. It does not while it joins, is [not ready](crate::Swimring::set_ready) or is cordoned, and once it has
    /// given up its keys in order to leave. A ready member with the [weight](Self::weight) 0 gets none.
    pub fn is_ready(&self) -> bool {
        self.member.state.is_present() && self.member.record.phase() == Phase::Ready
    }

    /// Whether it has begun a graceful shutdown, with [`hand_over`](crate::Swimring::hand_over) or [`leave`](crate::Swimring::leave).
    /// It may still be ready for a moment. A member that is only not ready or cordoned is not leaving.
    pub fn is_leaving(&self) -> bool {
        self.member.record.commitments().stop_stage != StopStage::Stays
    }

    /// The address at which other nodes reach it for gossip. Its own servers usually have the same IP address.
    pub fn address(&self) -> SocketAddr {
        self.profile().gossip
    }

    /// Its failure domain, if it has one.
    pub fn zone(&self) -> Option<&str> {
        self.profile().zone.as_deref()
    }

    /// Its share of the keys, relative to other members.
    pub fn weight(&self) -> u16 {
        self.member.record.service_weight()
    }

    /// The value of one of its tags, which it has set with [`Builder::tag`](crate::Builder::tag) or [`set_tag`](crate::Swimring::set_tag).
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.tags().find(|(own, _)| *own == key).map(|(_, value)| value)
    }

    /// The keys and values of all its tags, sorted by key.
    pub fn tags(&self) -> impl Iterator<Item = (&str, &str)> {
        self.profile().tags.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub(super) fn process(&self) -> Instance {
        self.member.record.instance()
    }

    fn profile(&self) -> &Profile {
        self.member.record.profile()
    }
}

impl PartialEq for Peer {
    fn eq(&self, other: &Self) -> bool {
        self.process() == other.process()
            && self.is_local == other.is_local
            && self.is_ready() == other.is_ready()
            && self.is_leaving() == other.is_leaving()
            && self.address() == other.address()
            && self.zone() == other.zone()
            && self.weight() == other.weight()
            && self.tags().eq(other.tags())
    }
}

impl Eq for Peer {}

impl Debug for Peer {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("name", &self.name().as_str())
            .field("address", &self.address())
            .field("is_ready", &self.is_ready())
            .field("is_leaving", &self.is_leaving())
            .field("tags", &self.profile().tags)
            .finish_non_exhaustive()
    }
}
