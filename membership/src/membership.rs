//! The state machine's inputs, outputs and queries. Each input is passed to the child module that owns its rule.
//!
//! `updates` admits what peers report, `probe` finds out who is alive, `join` and `reconcile` compare views, and
//! `identity` defends this node's own name. No rule is decided here.

mod boots;
mod contacts;
mod detours;
mod fence;
mod founding;
mod health;
mod identity;
mod invariants;
mod join;
mod leases;
mod loss;
mod observer_reports;
mod overlay;
mod overload;
mod probe;
mod purpose;
mod reconcile;
mod relay;
mod sampling;
mod suspicion;
mod turns;
mod updates;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::net::SocketAddr;

use self::contacts::Contacts;
use self::detours::Detours;
pub use self::fence::FENCE_MAX;
use self::fence::Fences;
pub use self::founding::Founding;
use self::health::LastHeard;
use self::identity::LocalNode;
use self::join::{Joiner, ListPart};
pub use self::leases::LeaseScope;
use self::leases::Leases;
pub use self::loss::Loss;
use self::observer_reports::ObserverReports;
use self::overlay::Overlay;
pub use self::overlay::{Observers, observers};
use self::overload::Overload;
use self::probe::Prober;
use self::purpose::Purpose;
use self::reconcile::Reconciler;
use self::relay::RelayRequest;
use self::suspicion::Suspicion;
pub(crate) use self::suspicion::scaled_to_cluster;
use self::updates::{LEAP_EVERY, LEAPS_AT_ONCE};
use crate::codec::Malformed;
use crate::event::{Event, Stats};
use crate::record::{InvalidProfile, Reader, RecordCache};
use crate::rumours::{Rumours, record_update};
use crate::timers::Timers;
use crate::token_bucket::TokenBucket;
use crate::wire::{self, Belief, Header, Message, UPDATES_MAX, Update};
use crate::{Config, Instant, Member, Name, NodeId, Peer, Profile, Record, Rng, Roster, State};

/// Bytes of a datagram reserved for the header and the message itself; the rest is for updates.
const OVERHEAD_BYTES: usize = 112;

/// Where a message goes.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Destination {
    /// The node with this id at this address.
    Peer(Peer),
    /// Whichever node of the cluster answers at this address, except the sender itself.
    Seed(SocketAddr),
}

/// How a message is sent.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Delivery {
    /// May be lost, duplicated or reordered; never larger than
    /// [`datagram_bytes_max`](crate::Settings::datagram_bytes_max).
    Datagram,
    /// Arrives complete, or the connection ends.
    Stream,
}

/// A message to send.
#[must_use = "a message that is not handed to the transport must be reported with `handle_unsent`"]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Transmit {
    /// The receiver.
    pub to: Destination,
    /// Whether it goes as a datagram or on a stream.
    pub delivery: Delivery,
    pub(crate) probe: Option<u32>,
    is_rumour_round: bool,
}

impl Transmit {
    /// Whether the message only carries rumours to a member that was picked at random. Nothing waits for it.
    pub fn is_rumour_round(&self) -> bool {
        self.is_rumour_round
    }
}

/// A message in the outbox. Its header is written when it is polled, so that it carries the current view.
#[derive(Clone, Debug)]
pub(crate) enum Outgoing {
    Ping {
        seq: u32,
        accusation: Belief,
        delivery: Delivery,
    },
    Ack {
        seq: u32,
        introduce: bool,
    },
    PingReq {
        seq: u32,
        target: Peer,
        budget_ms: u32,
    },
    Reached {
        seq: u32,
    },
    Nack {
        seq: u32,
    },
    Rumours {
        introduce: bool,
        delivery: Delivery,
    },
    /// Only this node's own record. Other updates wait for the next rumour round.
    OwnRecord,
    Stream(Message),
}

/// What a deadline is for.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Timer {
    ProbeRound,
    Probe(u32),
    Relay(u32),
    Detour(NodeId),
    Suspicion(NodeId),
    Rumours,
    Join,
    Heal,
    Mesh,
    Compare,
    Lease(NodeId),
    Reap(NodeId),
}

/// What a node starts with.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Start {
    /// The cluster's name, as the certificate states it.
    pub cluster: Name,
    /// The node's name, addresses, zone, weight and tags.
    pub profile: Profile,
    /// The boot number: above every earlier one in the state directory, and at least 1.
    pub boot: u32,
    /// A random number that identifies this process.
    pub process_id: u64,
    /// The seed of all random choices.
    pub seed: u64,
}

/// One node's knowledge of its cluster. Owned by one task; has no lock, clock or socket.
///
/// Call [`handle_message`](Self::handle_message) and [`handle_timeout`](Self::handle_timeout). After every input, drain
/// [`poll_transmit`](Self::poll_transmit) and [`poll_event`](Self::poll_event), then wait until
/// [`poll_timeout`](Self::poll_timeout). `now` must never go back.
#[derive(Debug)]
pub struct Membership {
    config: Config,
    me: LocalNode,
    roster: Roster,
    rumours: Rumours,
    suspicions: BTreeMap<NodeId, Suspicion>,
    leases: Leases,
    observer_reports: ObserverReports,
    overlay: Overlay,
    prober: Prober,
    detours: Detours,
    last_heard: LastHeard,
    health: u32,
    overload: Overload,
    joiner: Joiner,
    reconciler: Reconciler,
    contacts: Contacts,
    timers: Timers<Timer>,
    outbox: VecDeque<(Destination, Outgoing)>,
    events: VecDeque<Event>,
    losses: VecDeque<Loss>,
    fences: Fences,
    /// Limits how often this node believes a third party that a member's boot rose by more than a few.
    boot_leaps: TokenBucket,
    record_cache: RecordCache,
    stats: Stats,
    rng: Rng,
    /// Steps since the invariants were last checked.
    unchecked_steps: usize,
}

impl Membership {
    /// Creates a node that knows only itself. It is a member of a cluster once [`join`](Self::join) has succeeded.
    ///
    /// # Errors
    /// If the profile breaks a limit (the caller's fault).
    pub fn new(now: Instant, config: Config, start: Start) -> Result<Self, InvalidProfile> {
        start.profile.validate()?;
        let rng = Rng::new(start.seed);
        let me = LocalNode::new(start);
        let mut roster = Roster::default();
        roster.admit_record(now, &me.record);
        let mut membership = Self {
            prober: Prober::new(rng.fork(1)),
            detours: Detours::new(rng.fork(5)),
            joiner: Joiner::new(rng.fork(2)),
            contacts: Contacts::new(rng.fork(3)),
            rng: rng.fork(4),
            overlay: Overlay::new(me.id),
            observer_reports: ObserverReports::default(),
            me,
            roster,
            rumours: Rumours::default(),
            suspicions: BTreeMap::new(),
            leases: Leases::default(),
            last_heard: LastHeard::default(),
            health: 0,
            overload: Overload::default(),
            reconciler: Reconciler::default(),
            timers: Timers::default(),
            outbox: VecDeque::new(),
            events: VecDeque::new(),
            losses: VecDeque::new(),
            fences: Fences::default(),
            boot_leaps: TokenBucket::new(LEAPS_AT_ONCE, LEAP_EVERY),
            record_cache: RecordCache::default(),
            stats: Stats::default(),
            unchecked_steps: 0,
            config,
        };
        membership.start_timers(now);
        Ok(membership)
    }

    fn start_timers(&mut self, now: Instant) {
        let period = self.config.period(1);
        let first = self.rng.span(period / 4, period);
        self.timers.set(Timer::ProbeRound, now + first);
        self.timers.set(Timer::Heal, now + self.rng.jitter(self.config.heal_period));
    }

    /// Replaces the functions that parse records and find observers. In a simulation, all nodes share one cache of the
    /// results.
    pub fn share(&mut self, reader: Reader, observers: Observers) {
        self.record_cache.reader = Some(reader);
        self.observer_reports.finder = Some(observers);
    }

    // Commands of the application.

    /// Tries to join the cluster at `seeds` until it succeeds. Without seeds, this node forms a cluster of its own.
    ///
    /// A later call replaces the seeds, for example after a new discovery result.
    pub fn join(&mut self, now: Instant, seeds: &[SocketAddr]) {
        self.on_seeds(now, seeds);
    }

    /// Leaves the cluster. Final for this boot: the node answers nothing afterwards.
    pub fn leave(&mut self, now: Instant) {
        self.on_leave(now);
    }

    /// Adds contacts saved by an earlier process of this node. They are tried in the given order if no seed answers.
    pub fn remember_contacts(&mut self, contacts: impl IntoIterator<Item = Peer>) {
        let contacts: Vec<Peer> = contacts.into_iter().collect();
        for peer in contacts.into_iter().rev() {
            if peer.id != self.me.id && self.roster.present(peer.id).is_none() {
                self.contacts.add_lost(peer, self.config.contacts_max);
            }
        }
    }

    /// Merges a record that a caller received in a not-owner answer. It is admitted like a rumour. A node that has just
    /// joined first probes an unknown subject.
    ///
    /// # Errors
    /// If the record does not decode. Nothing has changed then.
    pub fn merge_record(&mut self, now: Instant, from: NodeId, bytes: &[u8]) -> Result<(), Malformed> {
        self.detect_stall(now);
        let record = self
            .record_cache
            .parse_once(&self.me.cluster, bytes.to_vec())
            .inspect_err(|_| self.stats.malformed += 1)?;
        let has_just_come = !self.joiner.joined || now < self.prober.settled_at + self.detection_time() * 4;
        if has_just_come && record.id() != from && self.roster.belief(record.id()).is_none() {
            // This node has no tombstones yet, so the record may be of a member that died long ago.
            if self.joiner.joined {
                let named_by = self.roster.present(from).map(|by| (by.record.peer(), record.incarnation()));
                self.start_probe(now, record.peer(), Purpose::Candidate { named_by });
            }
            return Ok(());
        }
        self.on_record(now, from, record);
        Ok(())
    }

    // Input.

    /// Handles a message from an authenticated peer.
    ///
    /// # Errors
    /// If the bytes are not a valid message (the peer's fault). Nothing has changed then.
    pub fn handle_message(&mut self, now: Instant, from: Peer, bytes: &[u8]) -> Result<(), Malformed> {
        self.detect_stall(now);
        let message = Message::decode(bytes).inspect_err(|_| self.stats.malformed += 1)?;
        if self.me.stopped || from.id == self.me.id && from.address == self.me.profile.gossip {
            return Ok(());
        }
        let Some(message) = message else {
            self.stats.unknown_kinds += 1;
            return Ok(());
        };
        self.last_heard.note(now, from.id);
        match message {
            Message::Ping { seq, header } => self.on_ping(now, from, seq, header),
            Message::Ack { seq, header } => self.on_ack(now, from, seq, header),
            Message::PingReq { seq, target, budget_ms, header } => {
                let request = RelayRequest { requester: from, seq, target };
                self.on_ping_req(now, request, budget_ms, header);
            }
            Message::Reached { seq, header } => self.on_reached(now, from, seq, header),
            Message::Nack { seq, header } => self.on_nack(now, from, seq, header),
            Message::Rumours { header } => {
                self.on_header(now, from, header);
            }
            Message::JoinRequest { record } => return self.on_join_request(now, from, record),
            Message::JoinReply { list, part, parts, settled, fence, rows } => {
                self.note_seed_fence(from.id, fence);
                self.on_join_reply(now, from, ListPart { list, part, parts }, settled, rows);
                self.note_fence(from.id, fence);
            }
            Message::JoinHeld { incarnation } => self.on_join_held(now, from, incarnation),
            Message::JoinRefused { holder } => self.on_join_refused(now, from, holder),
            Message::Ranges { ranges } => self.on_ranges(from, &ranges),
            Message::Summaries { ranges, members } => self.on_summaries(now, from, &ranges, &members),
            Message::Rows { fence, rows } => {
                self.on_rows(now, from, rows);
                self.note_fence(from.id, fence);
            }
            Message::Want { ids } => self.on_want(from, &ids),
        }
        Ok(())
    }

    /// Handles all deadlines that have passed. An early or repeated call is harmless.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.detect_stall(now);
        self.note_lateness(now);
        while let Some((due, timer)) = self.timers.pop_due(now) {
            match timer {
                Timer::ProbeRound => self.on_probe_round(now),
                Timer::Probe(seq) => self.on_probe_step(now, due, seq),
                Timer::Relay(seq) => self.on_relay_step(now, seq),
                Timer::Detour(id) => self.on_detour_due(now, id),
                Timer::Suspicion(id) => self.on_suspicion_due(now, id),
                Timer::Rumours => self.on_rumour_round(now),
                Timer::Join => self.on_join_due(now),
                Timer::Heal => self.on_heal_round(now),
                Timer::Mesh => self.on_mesh_again(),
                Timer::Compare => self.on_compare_due(now),
                Timer::Lease(id) => self.end_lease_timer(id),
                Timer::Reap(id) => self.on_reap_due(now, id),
            }
        }
    }

    /// Reports that the transport did not accept the last message of [`poll_transmit`](Self::poll_transmit). Its
    /// rumours do not count as sent, and a probe in it proves nothing if it fails.
    pub fn handle_unsent(&mut self, transmit: &Transmit) {
        self.stats.unsent += 1;
        self.handle_delayed(transmit);
    }

    /// Reports that the last message of [`poll_transmit`](Self::poll_transmit) waits for a connection that cannot be expected yet. Its
    /// rumours do not count as sent, and a probe in it proves nothing if it fails.
    pub fn handle_delayed(&mut self, transmit: &Transmit) {
        self.handle_unreachable();
        if let Some(seq) = transmit.probe {
            self.prober.unsent(seq);
        }
    }

    /// Reports that the last message of [`poll_transmit`](Self::poll_transmit) cannot be delivered now: the receiver is
    /// unreachable, or the message waits for a connection that may fail.
    ///
    /// Its rumours do not count as sent. A probe in it still counts: if it fails, the target is unreachable.
    pub fn handle_unreachable(&mut self) {
        self.rumours.refund();
    }

    /// Reports a new connection to `peer`.
    pub fn handle_connected(&mut self, now: Instant, peer: Peer) {
        self.joiner.on_connected(now, peer);
        self.resend_pings(peer);
    }

    // Output.

    /// When to call [`handle_timeout`](Self::handle_timeout) next. May change with every input.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.timers.next()
    }

    /// Appends the next message to send to `out`. Every input may add messages.
    pub fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<Transmit> {
        let (to, outgoing) = self.outbox.pop_front()?;
        self.rumours.confirm_sent();
        let peer = match to {
            Destination::Peer(peer) => Some(peer),
            Destination::Seed(_) => None,
        };
        let has_only_rumours = matches!(outgoing, Outgoing::Rumours { introduce: false, delivery: Delivery::Datagram });
        // A node that leaves tells all its neighbours in this way.
        let is_rumour_round = has_only_rumours && !self.me.stopped;
        let mut probe = None;
        let mut delivery = Delivery::Datagram;
        let message = match outgoing {
            Outgoing::Ping { seq, accusation, delivery: how } => {
                probe = Some(seq);
                delivery = how;
                self.prober.sent(seq);
                let mut header = self.header(peer, false);
                header.belief = accusation.or(header.belief);
                Message::Ping { seq, header }
            }
            Outgoing::Ack { seq, introduce } => Message::Ack { seq, header: self.header(peer, introduce) },
            Outgoing::PingReq { seq, target, budget_ms } => {
                Message::PingReq { seq, target, budget_ms, header: self.header(peer, false) }
            }
            Outgoing::Reached { seq } => Message::Reached { seq, header: self.header(peer, false) },
            Outgoing::Nack { seq } => Message::Nack { seq, header: self.header(peer, false) },
            Outgoing::Rumours { introduce, delivery: how } => {
                delivery = how;
                Message::Rumours { header: self.header(peer, introduce) }
            }
            Outgoing::OwnRecord => {
                Message::Rumours { header: self.header_with(peer, alloc::vec![record_update(&self.me.record)]) }
            }
            Outgoing::Stream(message) => {
                delivery = Delivery::Stream;
                message
            }
        };
        let start = out.len();
        message.encode(out);
        assert!(
            delivery == Delivery::Stream || out.len() - start <= self.config.datagram_bytes_max,
            "datagrams fit `datagram_bytes_max`"
        );
        Some(Transmit { to, delivery, probe, is_rumour_round })
    }

    /// Returns the next event. Every input may add events.
    pub fn poll_event(&mut self) -> Option<Event> {
        if self.events.is_empty() {
            // Drivers drain the events after every input.
            self.after_step();
        }
        self.events.pop_front()
    }

    // Queries.

    /// This node's id.
    pub fn id(&self) -> NodeId {
        self.me.id
    }

    /// The cluster's name.
    pub fn cluster(&self) -> &Name {
        &self.me.cluster
    }

    /// This node's own record, as it is sent to other members.
    pub fn record(&self) -> &Record {
        &self.me.record
    }

    /// The member table, which includes this node.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// See [`Settings::datagram_bytes_max`](crate::Settings::datagram_bytes_max).
    #[doc(hidden)]
    pub fn datagram_bytes_max(&self) -> usize {
        self.config.datagram_bytes_max
    }

    /// The member `id`, if it is listed.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.roster.get(id)
    }

    /// The present members that this node exchanges gossip with: all of them in a mesh, and ring neighbours in a larger
    /// cluster.
    pub fn neighbours(&self) -> impl Iterator<Item = Peer> + '_ {
        self.overlay.neighbours(&self.roster)
    }

    /// Whether this node exchanges gossip with `id` while `id` is present.
    pub fn is_neighbour(&self, id: NodeId) -> bool {
        self.overlay.is_neighbour(id)
    }

    /// Whether every member probes every other one, as in a small cluster.
    pub fn is_mesh(&self) -> bool {
        self.overlay.is_mesh()
    }

    /// Rises when the ring neighbours change. Does not rise in a mesh, where every member is a neighbour.
    pub fn neighbours_version(&self) -> u64 {
        self.overlay.version()
    }

    /// Whether this node has joined a cluster, or was started as a cluster of its own.
    pub fn is_joined(&self) -> bool {
        self.joiner.joined
    }

    /// Whether the other members still consider this process the current one of its name.
    ///
    /// False from a stall until the first answer after it. False for ever once the process was superseded or has left.
    pub fn is_confirmed(&self) -> bool {
        self.me.confirmed && !self.me.stopped
    }

    /// Whether this node has stopped before it joined, for example because its name is taken.
    pub fn has_given_up_joining(&self) -> bool {
        self.me.stopped && !self.joiner.joined
    }

    /// The local health score. 0 is healthy; each point makes this node wait longer before it suspects a member.
    pub fn health(&self) -> u32 {
        self.health
    }

    /// Counters since the start.
    pub fn stats(&self) -> Stats {
        Stats { rumours_dropped: self.rumours.dropped, ..self.stats }
    }

    /// The peers whose addresses are worth saving for the next start: present members first, then lost ones.
    pub fn contacts(&self) -> impl Iterator<Item = Peer> {
        let others = self.roster.iter().filter(|(id, member)| *id != self.me.id && member.state.is_present());
        others.map(|(_, member)| member.record.peer()).chain(self.contacts.iter())
    }

    /// Whether some rumour has not been sent often enough yet.
    pub fn has_news(&self) -> bool {
        self.rumours.has_news(self.config.rumour_sends(self.roster.present_count()))
    }

    // Helpers for the child modules.

    pub(crate) fn send(&mut self, to: Peer, outgoing: Outgoing) {
        self.outbox.push_back((Destination::Peer(to), outgoing));
    }

    pub(crate) fn send_by_stream(&mut self, to: Peer, message: Message) {
        self.send(to, Outgoing::Stream(message));
    }

    /// The header of a message to `to`, with as many updates as fit. With `introduce`, this node's own record comes
    /// first.
    pub(crate) fn header(&mut self, to: Option<Peer>, introduce: bool) -> Header {
        let mut budget = self.config.datagram_bytes_max - OVERHEAD_BYTES;
        let mut updates = Vec::new();
        if introduce {
            let own = record_update(&self.me.record);
            budget -= wire::update_bytes(&own, &mut Vec::new());
            updates.push(own);
        }
        if !self.rumours.is_empty() {
            let limit = self.config.rumour_sends(self.roster.present_count());
            updates.extend(self.rumours.fill(budget, UPDATES_MAX - 1, limit));
            if to.is_some_and(|peer| self.may_be_gone(peer.id)) {
                self.rumours.refund();
            }
        }
        self.header_with(to, updates)
    }

    /// Whether updates sent to this member may be lost: it is suspected, or most members are silent and it is not among
    /// the last two that were heard.
    fn may_be_gone(&self, id: NodeId) -> bool {
        self.roster.get(id).is_some_and(|member| member.state != State::Alive)
            || !self.prober.is_mostly_answered() && self.last_heard.ids().all(|heard| heard != id)
    }

    fn header_with(&self, to: Option<Peer>, updates: Vec<Update>) -> Header {
        Header {
            belief: to.and_then(|peer| self.roster.belief(peer.id)),
            digest: self.roster.digest(),
            fence: self.fence_of_view(),
            fence_heard: self.fence_heard(),
            updates,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Phase};

    #[test]
    fn a_new_member_probes_a_node_from_a_refused_call_before_listing_it() {
        let mut local = node("a");
        let mint = |name, port| Record::mint(&cluster(), &profile(name, port), Incarnation::new(1, 0), Phase::Ready, 1);
        let caller = mint("b", 2);
        let owner = mint("c", 3);
        local.join(Instant::ORIGIN, &[]);
        local.admit_and_spread(Instant::ORIGIN, caller.clone());
        let lists = |local: &mut Membership, at| {
            let asked = local.stats.probes;
            local.merge_record(at, caller.id(), owner.bytes()).expect("the record is valid");
            (local.roster.present(owner.id()).is_some(), local.stats.probes - asked)
        };
        assert_eq!(
            lists(&mut local, Instant::from_millis(10)),
            (false, 1),
            "a new member cannot know whether the node died long ago"
        );
        for turn in 1..600 {
            local.handle_timeout(Instant::from_millis(turn * 100));
        }
        assert_eq!(
            lists(&mut local, Instant::from_millis(60_000)),
            (true, 0),
            "an established member would know of its death"
        );
    }

    #[test]
    fn an_unanswered_ping_is_sent_again_on_a_new_connection() {
        let mut local = node("a");
        let now = Instant::from_millis(1_000);
        let other = Record::mint(&cluster(), &profile("b", 2), Incarnation::new(1, 0), Phase::Ready, 1);
        local.admit_and_spread(now, other.clone());
        local.outbox.clear();
        local.start_probe(now, other.peer(), Purpose::Check);
        let asked = |local: &mut Membership| match local.outbox.drain(..).collect::<Vec<_>>()[..] {
            [(Destination::Peer(to), Outgoing::Ping { seq, .. })] if to == other.peer() => Some(seq),
            _ => None,
        };
        let first = asked(&mut local).expect("a ping");
        local.handle_connected(now, other.peer());
        assert_eq!(asked(&mut local), Some(first));
        let header = local.header(None, false);
        local.on_ack(now, other.peer(), first, header);
        local.outbox.clear();
        local.handle_connected(now, other.peer());
        assert_eq!(asked(&mut local), None, "the probe was answered");
    }
}
