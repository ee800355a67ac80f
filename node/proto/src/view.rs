//! An immutable snapshot of what a node knows: its members, their ring, and where a call for a key goes.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use swimring_forwarder::wire::Scope;
use swimring_forwarder::{Ownership, Resolution};
use swimring_membership::{
    BaseLease, Founding, Instance, Instant, LeaseScope, Member, Members, Membership, NodeId, OfferId, Peer, Phase,
    State,
};
use swimring_ring::{KeyHash, Placement, Ring, RingMember};

pub use self::rings::{Owners, Rings, ring_member};
use self::roles::Roles;
#[doc(hidden)]
pub use self::roles::{RESERVED_PREFIX, listed_id, service_of_actors};
#[doc(hidden)]
pub use self::routes::Routes;
use crate::epochs::Agreement;
use crate::rivals::Rivalry;

mod rings;
mod roles;
mod routes;

/// An immutable snapshot of what one node knows. A clone is cheap: it shares nearly all data.
#[derive(Clone, Debug)]
pub struct View {
    version: u64,
    digest: u128,
    me: Instance,
    confirmed: bool,
    stall_limit: Duration,
    base_lease: BaseLease,
    rivalry: Rivalry,
    is_suspended: bool,
    is_joined: bool,
    /// Such a process knows only the members that it happened to meet, and sends them no calls.
    has_given_up_joining: bool,
    founding: Founding,
    fence: u64,
    agreement: Option<Arc<Agreement>>,
    members: Members,
    /// `None`: the same as `members`.
    members_by_lease: Option<Members>,
    /// The same for the longer leases of tasks.
    members_with_tasks: Option<Members>,
    trusts_voters: bool,
    /// Those among `members_by_lease`.
    owners: Arc<Owners>,
    /// The same, or none while the node awaits rivals.
    service_owners: Arc<Owners>,
    /// The same, or none while the node is suspended.
    public_owners: Arc<Owners>,
    /// Those among `members`.
    value_owners: Arc<Owners>,
    /// Computed for the first call.
    roles: Arc<OnceLock<Roles>>,
    placement: Placement,
    rings: Arc<Rings>,
}

impl View {
    /// Takes a snapshot of `membership`.
    #[doc(hidden)]
    pub fn of(membership: &Membership, placement: Placement, rings: &Arc<Rings>) -> Self {
        Self::after(None, membership, placement, rings)
    }

    /// Takes a snapshot, and reuses the owners of an earlier one if they have not changed.
    pub(crate) fn after(
        held: Option<&Arc<Owners>>,
        membership: &Membership,
        placement: Placement,
        rings: &Arc<Rings>,
    ) -> Self {
        let members = membership.roster().members();
        let members_by_lease = membership.members_by_lease();
        let with_leaseholders = members_by_lease.as_ref().unwrap_or(members);
        let owners = rings.owners(placement, with_leaseholders, membership.owners_digest_by_lease(), held);
        let value_owners = rings.owners(placement, members, membership.roster().owners_digest(), Some(&owners));
        Self {
            version: membership.roster().version(),
            digest: membership.roster().digest(),
            me: membership.record().instance(),
            confirmed: membership.is_confirmed(),
            stall_limit: membership.stall_limit(),
            base_lease: membership.base_lease(),
            rivalry: Rivalry::None,
            is_suspended: false,
            is_joined: membership.is_joined(),
            has_given_up_joining: membership.has_given_up_joining(),
            founding: membership.founding(),
            fence: membership.fence(),
            agreement: None,
            members: members.clone(),
            members_by_lease,
            members_with_tasks: membership.members_for(LeaseScope::Tasks),
            trusts_voters: membership.trusts_voters(),
            service_owners: Arc::clone(&owners),
            public_owners: Arc::clone(&owners),
            owners,
            value_owners,
            roles: Arc::default(),
            placement,
            rings: Arc::clone(rings),
        }
    }

    /// A number that rises with every change of what this node knows. It cannot be compared with other nodes', and is not
    /// a fence.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The digest of all present members. Nodes that agree on them have the same digest.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The longest liveness lease of a member that has peers, by this node's preset or by a slower one.
    #[doc(hidden)]
    pub fn longest_liveness_lease(&self) -> Duration {
        let published = self.members().map(|member| member.record.commitments().base_lease);
        let slowest = published.max().filter(|slowest| *slowest > self.base_lease);
        slowest.map_or(self.stall_limit, |slowest| slowest.among(self.members().count()))
    }

    /// This process.
    pub fn me(&self) -> Instance {
        self.me
    }

    /// Whether this process knows that it still is the current process of its node. It does not after a stall, until a
    /// peer has answered it.
    #[doc(hidden)]
    pub fn is_confirmed(&self) -> bool {
        self.confirmed
    }

    /// The fence for this node's keys. It orders this ownership against that of earlier and later owners, and exists even while
    /// the node owns nothing. It rises when the ring or the members of a service change, when others may have owned the keys, and when a node with an equal
    /// view has a higher one.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// The members of the [ring](Self::ring), sorted by id.
    pub fn ring_members(&self) -> &Arc<[RingMember]> {
        self.public_owners.all()
    }

    /// The [`ring_members`](Self::ring_members) of a node that awaits no rivals, without listing them.
    #[doc(hidden)]
    pub fn owners(&self) -> &Arc<Owners> {
        &self.owners
    }

    /// The ring with these members added. They replace members with the same id.
    #[doc(hidden)]
    pub fn ring_with(&self, others: &[RingMember]) -> Arc<Ring> {
        let members = self.ring_members().iter().chain(others).cloned();
        let members: BTreeMap<NodeId, RingMember> = members.map(|member| (member.id, member)).collect();
        self.ring_of(&members.into_values().collect::<Vec<_>>())
    }

    /// The members that will own keys once every joining member is ready and every suspect is gone, sorted by id.
    pub fn expected_members(&self) -> Vec<RingMember> {
        let will_own = |member: &&Member| {
            let record = &member.record;
            member.is_healthy() && record.phase() != Phase::Draining && record.profile().weight > 0
        };
        self.members().filter(will_own).map(ring_member).collect()
    }

    /// The ring of [`expected_members`](Self::expected_members).
    pub fn expected_ring(&self) -> Arc<Ring> {
        self.ring_of(&self.expected_members())
    }

    /// The same snapshot with another fence.
    #[must_use]
    #[doc(hidden)]
    pub fn with_fence(mut self, fence: u64) -> Self {
        self.fence = fence;
        self
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_agreement(self, agreement: Option<Arc<Agreement>>) -> Self {
        Self { agreement, ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_rivalry(mut self, rivalry: Rivalry) -> Self {
        self.rivalry = rivalry;
        if self.awaits_rivals() {
            self.public_owners = Arc::default();
            self.service_owners = Arc::clone(&self.public_owners);
        }
        self
    }

    pub(crate) fn with_suspension(mut self, is_suspended: bool) -> Self {
        self.is_suspended = is_suspended;
        if is_suspended {
            self.public_owners = Arc::default();
        }
        self
    }

    /// Whether the node names no owners to the application, because its lease for keys has lapsed. Calls are only held.
    #[doc(hidden)]
    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Until when an absent voter may have a lease from an earlier majority.
    #[doc(hidden)]
    pub fn rivals_until(&self) -> Option<Instant> {
        match self.rivalry {
            Rivalry::Until(lease_ends) => Some(lease_ends),
            Rivalry::None | Rivalry::Unknown => None,
        }
    }

    /// Whether the node names no owners, because it cannot tell which keys an absent voter still serves.
    #[doc(hidden)]
    pub fn awaits_rivals(&self) -> bool {
        self.rivals_until().is_some()
    }

    /// Whether the node had no majority when it took this snapshot. If it has one now, the next view may await rivals.
    #[doc(hidden)]
    pub fn lacks_majority(&self) -> bool {
        self.rivalry == Rivalry::Unknown
    }

    /// `None` without the majority rule.
    #[doc(hidden)]
    pub fn agreement(&self) -> Option<&Arc<Agreement>> {
        self.agreement.as_ref()
    }

    /// The ring of other members, which are sorted by id.
    #[doc(hidden)]
    pub fn ring_of(&self, members: &[RingMember]) -> Arc<Ring> {
        let similar = self.owners.ring(&self.rings, self.placement);
        self.rings.ring(self.placement, members, &Arc::downgrade(similar))
    }

    /// All members, sorted by id, including this node.
    pub fn members(&self) -> impl DoubleEndedIterator<Item = &Member> {
        self.members.iter().map(|(_, member)| member)
    }

    /// All members, as services see them: one that was removed is still a suspect until its lease for keys has ended.
    #[doc(hidden)]
    pub fn members_by_lease(&self) -> impl Iterator<Item = &Member> {
        self.members_by_lease.as_ref().unwrap_or(&self.members).iter().map(|(_, member)| member)
    }

    /// All members, as work sees them: one that was removed is still a suspect until its lease for tasks has ended.
    #[doc(hidden)]
    pub fn members_with_tasks(&self) -> impl Iterator<Item = &Member> {
        self.members_with_tasks.as_ref().unwrap_or(&self.members).iter().map(|(_, member)| member)
    }

    /// Whether a member that was removed may still serve keys or run tasks under its lease.
    #[doc(hidden)]
    pub fn has_leaseholders(&self) -> bool {
        self.members_with_tasks.is_some()
    }

    /// Whether a lease ends only by a verdict of the voters. No other member can then have started a task of this node
    /// during its term.
    #[doc(hidden)]
    pub fn trusts_voters(&self) -> bool {
        self.trusts_voters
    }

    /// The member `id`.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.get(id)
    }

    /// Whether this process is a member, or may become one again: one that is down may come back, one that has left does
    /// not.
    #[doc(hidden)]
    pub fn may_return(&self, process: Instance) -> bool {
        let member = self.member(process.node).filter(|member| member.state != State::Left);
        member.is_some_and(|member| member.record.instance() == process)
    }

    /// What became of a process that this node may be connected to: `Some` if it is gone.
    ///
    /// It is gone if this view says so, or if another process has replaced it since the view `before`. A process that
    /// neither view knows may be the next one of its name.
    #[doc(hidden)]
    pub fn fate(&self, before: &Self, process: Instance) -> Option<State> {
        let member = self.member(process.node)?;
        if member.record.instance() == process {
            // Only once, because an ejected process connects again to find out whether it works.
            let is_newly_ejected =
                member.record.is_ejected() && before.member(process.node).is_some_and(Member::is_in_service);
            return if member.state.is_present() {
                is_newly_ejected.then_some(State::Down)
            } else {
                Some(member.state)
            };
        }
        // This node has not seen how it ended. It may have left gracefully.
        let was_member = before.member(process.node).is_some_and(|member| member.record.instance() == process);
        was_member.then_some(State::Left)
    }

    /// Whether this very process is listed as alive or suspected.
    #[doc(hidden)]
    pub fn lists_as_present(&self, process: Instance) -> bool {
        let member = self.member(process.node);
        member.is_some_and(|member| member.record.instance() == process && member.state.is_present())
    }

    /// Whether a process has changed its address since the view `before`, in which it was at `peer`. If so, nothing
    /// arrives on its old connections.
    #[doc(hidden)]
    pub fn has_moved(&self, before: &Self, peer: Peer, process_id: u64) -> bool {
        let found = |view: &Self| {
            let member = view.member(peer.id).filter(|member| member.record.process_id() == process_id);
            member.map(|member| member.record.peer())
        };
        found(before) == Some(peer) && found(self).is_some_and(|now| now != peer)
    }

    /// Whether this node has joined its cluster, or at least knows who owns keys there.
    pub fn has_joined(&self) -> bool {
        if self.has_given_up_joining {
            return false;
        }
        let is_joining = self.member(self.me.node).is_none_or(|own| own.record.phase() == Phase::Joining);
        !is_joining || !self.owners.all().is_empty()
    }

    /// Whether a seed has let this node in, or it has begun a cluster. Until then, the view may lack any member.
    #[doc(hidden)]
    pub fn knows_members(&self) -> bool {
        self.is_joined
    }

    /// What silent seeds mean for this node.
    #[doc(hidden)]
    pub fn founding(&self) -> &Founding {
        &self.founding
    }

    /// How many arcs the ring has.
    pub fn placement(&self) -> Placement {
        self.placement
    }

    /// The ring of the members that own keys. In majority mode, a member that is down stays on it until its lease has ended.
    /// A node that has just gained a majority without some voter has an empty ring for about 4 s, for the same reason.
    /// So has a node whose own lease has lapsed, until it has one again or loses its majority.
    ///
    /// The ring ignores which members have registered a service. For the owners of a service, use `Swimring::owners_of`.
    pub fn ring(&self) -> &Arc<Ring> {
        self.public_owners.ring(&self.rings, self.placement)
    }

    /// The ring that calls follow. Unlike the [public one](Self::ring), it stays while the node is suspended.
    #[doc(hidden)]
    pub fn service_ring(&self) -> &Arc<Ring> {
        self.service_owners.ring(&self.rings, self.placement)
    }

    /// The ring that stores follow. It lacks the leaseholders, so only what epochs protect may use it.
    #[doc(hidden)]
    pub fn value_ring(&self) -> &Arc<Ring> {
        self.value_owners.ring(&self.rings, self.placement)
    }

    /// The member that runs the calls and streams of `service` for `key`: the key's owner among the members that have
    /// registered the service. `None` while none of them is ready.
    pub fn owner_of(&self, service: &str, key: KeyHash) -> Option<NodeId> {
        self.routes_by_id(Some(OfferId::of(service))).owner(key).filter(|_| !self.is_suspended)
    }

    /// The [owner](Self::owner_of) and its successors.
    #[doc(hidden)]
    pub fn owners_of(&self, service: &str, key: KeyHash, count: usize) -> Vec<NodeId> {
        if self.is_suspended {
            return Vec::new();
        }
        self.routes_by_id(Some(OfferId::of(service))).owners(key, count.min(self.members().count()))
    }

    /// The process that gets a call for `key`, if the ring decides.
    #[doc(hidden)]
    pub fn resolve(&self, key: KeyHash) -> Resolution {
        self.ring_routes().resolve(key)
    }

    /// The process of the node `id`, if a call for `key` may run there according to `scope`. [`Resolution::Gone`] if the
    /// node is not present, or is not one of those in `scope` any more.
    #[doc(hidden)]
    pub fn resolve_at(&self, id: NodeId, key: KeyHash, scope: Scope) -> Resolution {
        self.ring_routes().resolve_at(id, key, scope)
    }

    /// The process of the node `id`, which another node has named as the owner of `key`. If that is this node, its own
    /// ring must agree.
    #[doc(hidden)]
    pub fn named(&self, id: NodeId, key: KeyHash) -> Resolution {
        self.ring_routes().named(id, key)
    }

    /// Whether a call for `key` may run here.
    ///
    /// If the call is for the owner, and that is another node, returns that node and the member record that decides so:
    /// this node's own record if it takes no keys, otherwise the owner's.
    #[doc(hidden)]
    pub fn ownership(&self, key: KeyHash, scope: Scope) -> Ownership {
        self.ring_routes().ownership(key, scope)
    }

    /// The current process of the node `id`. A node that is down or has left gets no calls, even if another node still
    /// names it.
    fn instance(&self, id: NodeId) -> Resolution {
        if id == self.me.node {
            return Resolution::Here;
        }
        if self.has_given_up_joining {
            return Resolution::Nobody;
        }
        let present = self.member(id).filter(|member| member.state.is_present());
        present.map_or(Resolution::Nobody, |member| Resolution::There(member.record.instance()))
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Config, Instant, Name, Preset, Profile, Settings, Start};

    use super::*;

    const NOW: Instant = Instant::from_millis(1);

    fn node(text: &str, port: u16) -> Membership {
        let name = |text| Name::new(text).unwrap();
        let address = |port| ([127, 0, 0, 1], port).into();
        let profile = Profile::new(name(text), address(port), address(port + 1));
        let config = Config::new(Settings::preset(Preset::Local)).unwrap();
        let start = Start { cluster: name("test"), profile, boot: 1, process_id: u64::from(port), seed: 1 };
        Membership::new(NOW, config, start).unwrap()
    }

    #[test]
    fn a_node_that_awaits_rivals_names_no_owner_except_for_values() {
        let mut me = node("a", 10);
        me.set_phase(NOW, Phase::Ready);
        let key = KeyHash(1);
        let owners = |rivalry| {
            let view = View::of(&me, Placement { arcs_log2: 8 }, &Arc::default()).with_rivalry(rivalry);
            [view.ring().owner(key).ok(), view.owner_of("rooms", key), view.routes("kv").owner(key)]
        };
        assert_eq!(owners(Rivalry::None), [Some(me.id()); 3]);
        assert_eq!(owners(Rivalry::Until(NOW)), [None, None, Some(me.id())]);
    }

    #[test]
    fn a_process_has_moved_if_its_address_changed_between_two_views() {
        let mut me = node("a", 10);
        let mut other = node("b", 20);
        let see = |me: &mut Membership, other: &Membership| {
            me.merge_record(NOW, other.id(), other.record().bytes()).unwrap();
            View::of(me, Placement { arcs_log2: 8 }, &Arc::default())
        };
        let before = see(&mut me, &other);
        let peer = other.record().peer();
        let process_id = other.record().process_id();
        assert!(!before.has_moved(&before, peer, process_id));
        other.move_to(NOW, ([127, 0, 0, 2], 20).into(), ([127, 0, 0, 2], 21).into());
        let after = see(&mut me, &other);
        let now_at = other.record().peer();
        let moved = [(peer, process_id), (now_at, process_id), (peer, process_id + 1)]
            .map(|(peer, process_id)| after.has_moved(&before, peer, process_id));
        assert_eq!(moved, [true, false, false], "its new connections stay, and so do those of another process");
    }

    #[test]
    fn a_process_is_gone_once_another_one_has_its_name() {
        let mut me = node("a", 10);
        let old = node("b", 20);
        let view = |me: &Membership| View::of(me, Placement { arcs_log2: 8 }, &Arc::default());
        let process = old.record().instance();
        let next = Instance { life: 99, ..process };
        me.merge_record(NOW, process.node, old.record().bytes()).unwrap();
        let before = view(&me);
        assert_eq!([process, next].map(|process| before.fate(&before, process)), [None, None]);
        let profile = Profile { gossip: ([127, 0, 0, 1], 30).into(), ..old.record().profile().clone() };
        let start = Start { cluster: Name::new("test").unwrap(), profile, boot: 2, process_id: next.life, seed: 1 };
        let config = Config::new(Settings::preset(Preset::Local)).unwrap();
        let new = Membership::new(NOW, config, start).unwrap();
        me.merge_record(NOW, next.node, new.record().bytes()).unwrap();
        let after = view(&me);
        assert_eq!([process, next].map(|process| after.fate(&before, process)), [Some(State::Left), None]);
        assert_eq!(after.fate(&after, process), None, "it was already reported");
    }

    #[test]
    fn a_process_that_is_down_may_return_but_not_one_that_left_or_is_unknown() {
        let mut me = node("a", 10);
        let other = node("b", 20);
        let process = other.record().instance();
        let view = |me: &Membership| View::of(me, Placement { arcs_log2: 8 }, &Arc::default());
        assert!(!view(&me).may_return(process), "it was never a member");
        me.merge_record(NOW, process.node, other.record().bytes()).unwrap();
        assert!(view(&me).may_return(process));
        assert!(!view(&me).may_return(Instance { life: 99, ..process }));
        let believed = |state: State| {
            let mut roster = me.roster().clone();
            roster.admit_state(NOW, process.node, state, other.record().incarnation());
            let view = View { members: roster.members().clone(), ..view(&me) };
            view.may_return(process)
        };
        assert!(believed(State::Suspect) && believed(State::Down), "the network may be partitioned");
        assert!(!believed(State::Left), "it has left");
    }
}
