//! The control plane of one node: membership over its gossip connections.
//!
//! Composes [`Membership`] and [`Peers`]. Decides which connection a message takes, which messages wait for a dial, and
//! which peers stay connected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use swimring_membership::codec::Malformed;
use swimring_membership::{
    Config, Delivery, Destination, Event, Instance, Instant, InvalidProfile, Loss, Membership, NodeId, Peer, Phase,
    Rng, Start, State, StopStage, Timers, Transmit,
};

use self::detectors::Announcement;
use crate::affiliation::{Affiliated, Affiliation};
use crate::ejection::{self, Ejection};
use crate::eligibility::crash_loop::CrashLoop;
use crate::eligibility::removals::{Removals, Testimony, Witness};
use crate::eligibility::{Eligibility, Gate, Probation, Reason, Reasons};
use crate::hello::{Class, Hello, Refusal};
use crate::leases::InheritedLease;
use crate::majority::{self, Majority};
use crate::peers::{Command, ConnId, DialId, Goodbye, Peers, PeersConfig, PeersEvent, Route, Target};
use crate::reach::{Reach, ReachEvent, ReachMessage};
use crate::rivals::Rivals;
use crate::support::{self, Support};

mod affiliating;
mod detectors;
mod ejecting;
mod joining;
mod probation;
mod reaching;
mod supporting;
mod voting;

/// Most messages that wait for one dial. Further ones count as unsent, so membership sends their rumours again.
const WAITING_PER_DIAL_MAX: usize = 16;
/// How long a link has to count as broken before its connection is closed.
const SILENT_CLOSED_AFTER: Duration = Duration::from_secs(10);
/// How often unused connections are looked for, in clusters that are too large for a full mesh.
const UNUSED_CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a connection to a member that is no neighbour must be unused before it is closed.
const UNUSED_CLOSED_AFTER: Duration = Duration::from_secs(20);
/// How much longer the node with the higher id waits before it dials a new member, so that usually only one of the two
/// dials.
const HIGHER_ID_DIAL_DELAY: Duration = Duration::from_millis(400);

/// One node's control plane. Drive it like [`Membership`].
#[derive(Debug)]
pub struct Control {
    membership: Membership,
    peers: Peers,
    me: NodeId,
    process_id: u64,
    fingerprint: [u8; 16],
    /// `None`: the node admits every process that has its token.
    affiliation: Option<Affiliation>,
    /// Members to connect to, and when to dial them.
    to_dial: Timers<Peer>,
    /// The version of the neighbour list for which connections were planned.
    neighbours_version: u64,
    /// When to look for unused connections next; `None` in a full mesh.
    next_unused_check: Option<Instant>,
    reach: Reach,
    ejection: Ejection,
    majority: Majority,
    support: Support,
    /// The store that leaves this node's without an answer, and since when.
    silent_store: Option<(NodeId, Instant)>,
    /// See [`Support::is_suspended`]. Each change is a new version of the view.
    is_suspended: bool,
    /// Whether its saved values name no other member.
    has_saved_alone: bool,
    gate: Gate,
    probation: Probation,
    crash_loop: CrashLoop,
    removals: Removals,
    witness: Witness,
    rivals: Rivals,
    /// `None`: the driver runs no work in other processes, and publishes no lease.
    inherited_lease: Option<InheritedLease>,
    stop_stage: StopStage,
    /// The reasons that the driver has found.
    reported: Reasons,
    eligibility: Eligibility,
    /// `None`: the record has to follow the eligibility, even if that has not changed.
    announced: Option<Announcement>,
    /// When the majority rule has something to do.
    majority_due: Option<Instant>,
    waiting: BTreeMap<Target, Vec<(Delivery, Vec<u8>)>>,
    ready: VecDeque<(ConnId, Delivery, Vec<u8>)>,
    events: VecDeque<ControlEvent>,
    rng: Rng,
}

/// An event for the layer above.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ControlEvent {
    /// From membership.
    Membership(Event),
    /// From the gossip connections.
    Peers(PeersEvent),
    /// A member was removed because it no longer answers.
    Lost(Loss),
    /// About whether members can dial each other.
    Reach(ReachEvent),
}

/// A message to hand to the transport.
#[must_use = "a message that the transport does not take must be reported with `handle_unsent`"]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Sending {
    /// The connection to send it on.
    pub conn: ConnId,
    /// Whether it travels as a datagram or on a stream.
    pub delivery: Delivery,
    transmit: Option<Transmit>,
}

impl Control {
    /// Creates the control plane of a node that starts. `fingerprint` is the keyed digest of the cluster's secret and
    /// constants.
    ///
    /// # Errors
    /// If the profile breaks a limit.
    pub fn new(
        now: Instant,
        config: Config,
        peers: PeersConfig,
        start: Start,
        fingerprint: [u8; 16],
    ) -> Result<Self, InvalidProfile> {
        let rng = Rng::new(start.seed ^ 0x636f_6e74_726f_6c00);
        let process_id = start.process_id;
        let membership = Membership::new(now, config, start)?;
        let me = membership.record().peer();
        Ok(Self {
            peers: Peers::new(Class::Gossip, me, process_id, peers, rng.fork(1)),
            rng: rng.fork(2),
            membership,
            me: me.id,
            process_id,
            fingerprint,
            affiliation: None,
            to_dial: Timers::default(),
            neighbours_version: 0,
            next_unused_check: None,
            reach: Reach::new(now),
            ejection: Ejection::default(),
            majority: Majority::new(Instance { node: me.id, life: process_id }, rng.fork(3)),
            support: Support::new(me.id, rng.fork(4)),
            silent_store: None,
            is_suspended: false,
            has_saved_alone: false,
            gate: Gate::default(),
            probation: Probation::default(),
            crash_loop: CrashLoop::default(),
            removals: Removals::default(),
            witness: Witness::default(),
            rivals: Rivals::default(),
            inherited_lease: None,
            stop_stage: StopStage::Stays,
            reported: Reasons::default(),
            eligibility: Eligibility::new(),
            announced: Some(Announcement::first()),
            majority_due: None,
            waiting: BTreeMap::new(),
            ready: VecDeque::new(),
            events: VecDeque::new(),
        })
    }

    /// The membership, read-only.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Runs a command of the application on the membership, then handles the events that it caused.
    pub fn command<R>(&mut self, now: Instant, run: impl FnOnce(&mut Membership) -> R) -> R {
        let result = run(&mut self.membership);
        self.process_events(now);
        result
    }

    /// Changes the addresses at which other members reach this node.
    pub fn move_to(&mut self, now: Instant, gossip: SocketAddr, calls: SocketAddr) {
        self.membership.move_to(now, gossip, calls);
        self.peers.move_to(now, gossip);
        self.reach.note_move(now);
        self.process_events(now);
    }

    /// The gossip connections, read-only.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The members that this node cannot reach for gossip, though they may answer others.
    pub fn unreached(&self, now: Instant) -> BTreeSet<Peer> {
        self.peers.unreached(now).chain(self.membership.cut_off(now)).collect()
    }

    /// The number of messages that wait for a connection, by target.
    pub fn waiting(&self) -> impl Iterator<Item = (Target, usize)> {
        self.waiting.iter().map(|(target, messages)| (*target, messages.len()))
    }

    /// The hello that this process sends first on a connection.
    pub fn hello(&self, now: Instant) -> Hello {
        Hello {
            class: Class::Gossip,
            peer: self.peers.me(),
            process_id: self.process_id,
            fingerprint: self.fingerprint,
            clock: now.as_nanos(),
            replaces_connection: false,
        }
    }

    /// Checks the hello of another process. `dial` is set if this process dialled, and the hello is the answer.
    ///
    /// # Errors
    /// The reason to refuse the connection.
    pub fn judge(
        &mut self,
        now: Instant,
        hello: &Hello,
        certified: NodeId,
        dial: Option<DialId>,
    ) -> Result<(), Refusal> {
        let roster = self.membership.roster();
        // Members that are gone for so long that only a tombstone is left count as well: they may come back.
        self.peers.evict_for(certified, dial, |node| roster.belief(node).is_some());
        self.peers.judge(now, hello, certified, &self.fingerprint)
    }

    /// Handles a message that arrived on a connection.
    ///
    /// # Errors
    /// If the message is malformed. The connection is then closed, because its further bytes cannot be trusted.
    pub fn handle_message(&mut self, now: Instant, conn: ConnId, bytes: &[u8]) -> Result<(), Malformed> {
        let Some(peer) = self.peers.peer(conn) else {
            return Ok(());
        };
        self.peers.note_use(now, conn);
        self.note_heard(now);
        let result = if let Some(message) = ReachMessage::decode(bytes) {
            message.map(|message| self.on_reach_message(now, peer, message))
        } else if let Some(message) = majority::Message::decode(bytes) {
            message.map(|message| self.on_majority_message(now, peer, message))
        } else if let Some(message) = support::Message::decode(bytes) {
            message.map(|message| self.on_support_message(now, peer, message))
        } else if let Some(message) = ejection::Message::decode(bytes) {
            message.map(|message| self.on_ejection_message(now, peer.id, message))
        } else if let Some(testimony) = Testimony::decode(bytes) {
            testimony.map(|testimony| self.on_testimony(now, peer.id, testimony))
        } else if let Some(message) = Affiliated::decode(bytes) {
            message.map(|message| self.on_affiliated(conn, message))
        } else {
            self.membership.handle_message(now, peer, bytes)
        };
        if result.is_err() {
            self.peers.expel(conn);
        }
        self.process_events(now);
        result
    }

    /// A dial succeeded: its hello was answered, and the answer was accepted.
    pub fn handle_dialled(&mut self, now: Instant, dial: DialId, conn: ConnId, hello: &Hello) {
        self.peers.handle_dialled(now, dial, conn, hello);
        self.process_events(now);
    }

    /// A dial failed.
    pub fn handle_dial_failed(&mut self, now: Instant, dial: DialId, why: String) {
        self.peers.handle_dial_failed(now, dial, why);
        self.process_events(now);
    }

    /// A dial reached this process itself.
    pub fn handle_oneself(&mut self, now: Instant, dial: DialId) {
        self.peers.handle_oneself(now, dial);
        self.process_events(now);
    }

    /// A connection was accepted, and so was its hello.
    pub fn handle_accepted(&mut self, now: Instant, conn: ConnId, hello: &Hello) {
        self.peers.handle_accepted(now, conn, hello);
        self.process_events(now);
    }

    /// A connection has ended.
    pub fn handle_closed(&mut self, now: Instant, conn: ConnId) {
        self.peers.handle_closed(conn);
        self.process_events(now);
    }

    /// Does everything that is due.
    pub fn handle_timeout(&mut self, now: Instant) {
        let leaseholders = self.membership.leaseholders().count();
        self.membership.handle_timeout(now);
        if self.membership.leaseholders().count() < leaseholders {
            self.majority.on_view_changed(now);
        }
        self.peers.handle_timeout(now);
        self.majority.handle_timeout(now, &self.membership);
        self.with_support(|support, context| support.handle_timeout(now, context));
        self.continue_if_last_member(now);
        self.ejection.handle_timeout(now, &self.membership, &mut self.probation);
        self.replace_silent_connections(now);
        while let Some((_, peer)) = self.to_dial.pop_due(now) {
            self.ensure_connected(now, peer);
        }
        if self.next_unused_check.is_some_and(|at| at <= now) {
            self.next_unused_check = (!self.membership.is_mesh()).then(|| now + UNUSED_CHECK_EVERY);
            let neighbours: BTreeSet<Peer> = self.membership.neighbours().collect();
            self.peers.close_unused(now, UNUSED_CLOSED_AFTER, |peer| neighbours.contains(&peer));
        }
        self.process_events(now);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let timeouts = [
            self.membership.poll_timeout(),
            self.peers.poll_timeout(),
            self.to_dial.next(),
            self.next_unused_check,
            self.reach.poll_timeout(),
            self.ejection.poll_timeout(),
            self.probation.poll_timeout(),
            self.removals.poll_timeout(),
            self.rivals.until(),
            self.majority_due,
            self.support.poll_timeout(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Appends the next message to `out` and returns where it goes.
    pub fn poll_transmit(&mut self, now: Instant, out: &mut Vec<u8>) -> Option<Sending> {
        if let Some((conn, delivery, bytes)) = self.ready.pop_front() {
            out.extend_from_slice(&bytes);
            return Some(Sending { conn, delivery, transmit: None });
        }
        loop {
            let start = out.len();
            let transmit = self.membership.poll_transmit(out)?;
            let target = target_of(transmit.to);
            if transmit.is_rumour_round() && matches!(target, Target::Peer(peer, _) if self.awaits_dial_of(peer)) {
                self.membership.handle_unreachable();
                out.truncate(start);
                continue;
            }
            match self.peers.route(now, target) {
                Route::Connected(conn) => {
                    self.peers.note_use(now, conn);
                    return Some(Sending { conn, delivery: transmit.delivery, transmit: Some(transmit) });
                }
                Route::Dialling => {
                    let waiting = self.waiting.entry(target).or_default();
                    if waiting.len() < WAITING_PER_DIAL_MAX {
                        let message = (transmit.delivery, out[start..].to_vec());
                        // A request that membership repeats during the dial is queued only once.
                        if !waiting.contains(&message) {
                            waiting.push(message);
                        }
                        // The dial may fail, so the rumours in this message do not count as told yet.
                        if self.peers.is_dial_pending(target) {
                            self.membership.handle_delayed(&transmit);
                        } else {
                            self.membership.handle_unreachable();
                        }
                    } else {
                        self.membership.handle_unsent(&transmit);
                    }
                }
                // The failed dial was the probe: it counts as unanswered.
                Route::Unreachable => self.membership.handle_unreachable(),
                Route::Refused => self.membership.handle_unsent(&transmit),
            }
            out.truncate(start);
        }
    }

    /// The transport did not take the last message of [`poll_transmit`](Self::poll_transmit).
    pub fn handle_unsent(&mut self, sending: &Sending) {
        if let Some(transmit) = &sending.transmit {
            self.membership.handle_unsent(transmit);
        }
    }

    /// The next thing that the driver has to do with connections.
    pub fn poll_command(&mut self) -> Option<Command> {
        self.peers.poll_command()
    }

    /// The next event for the layer above.
    pub fn poll_event(&mut self) -> Option<ControlEvent> {
        self.events.pop_front()
    }

    /// Closes every connection. Call [`Membership::leave`] before, so that the other members hear that this node leaves.
    pub fn close(&mut self) {
        self.peers.close();
    }

    /// Passes events between membership, connections and reachability until no new ones follow.
    fn process_events(&mut self, now: Instant) {
        self.expect_leases();
        self.follow_affiliation();
        self.send_for_majority(now);
        self.send_for_ejection(now);
        self.remove_unsupported(now);
        while let Some(event) = self.membership.poll_event() {
            if let Event::Changed { id, before, state, incarnation, .. } = event {
                let was_present = before.is_some_and(|(state, _)| state.is_present());
                let has_restarted = before.is_some_and(|(_, held)| held.boot < incarnation.boot);
                self.count_down_leases(now, id, state, has_restarted);
                self.on_member_changed(now, id, was_present, state);
            }
            if matches!(event, Event::Changed { .. } | Event::Joined) {
                self.majority.on_view_changed(now);
            }
            if matches!(event, Event::Joined) {
                self.affiliate_on_joining();
                self.on_neighbours(now);
                self.begin_reach(now);
            }
            if matches!(event, Event::NameTaken { .. } | Event::Superseded { .. }) {
                self.reported.set(Reason::NameLost, true);
            }
            if matches!(event, Event::Refuted { against: State::Down, .. } | Event::Removed { .. }) {
                self.probation.note_trouble(now);
            }
            if let Event::Reaped { id, .. } = event {
                self.witness.forget(id);
            }
            if matches!(event, Event::JoinRetrying { .. }) {
                self.peers.try_seeds_anew();
            }
            self.events.push_back(ControlEvent::Membership(event));
        }
        while let Some(loss) = self.membership.poll_loss() {
            self.events.push_back(ControlEvent::Lost(loss));
        }
        if self.neighbours_version != self.membership.neighbours_version() {
            self.on_neighbours(now);
        }
        while let Some(event) = self.peers.poll_event() {
            self.on_peers_event(now, &event);
            self.events.push_back(ControlEvent::Peers(event));
        }
        self.follow_leaseholders(now);
        let has_reach_changed = self.check_reach(now);
        let has_new_record = self.update_eligibility(now);
        if has_reach_changed || has_new_record {
            self.process_events(now);
        }
        self.follow_own_leases(now);
        self.send_for_support(now);
        self.majority_due = self.majority.poll_timeout(now, &self.membership);
    }

    fn on_member_changed(&mut self, now: Instant, id: NodeId, was_present: bool, state: State) {
        let Some(member) = self.membership.member(id) else { return };
        let peer = member.record.peer();
        let process_id = member.record.process_id();
        if peer.id == self.me {
            if state == State::Left {
                // A node that has left no longer asks seeds to let it join.
                self.waiting.retain(|target, _| !matches!(target, Target::Seed(_)));
            }
            return;
        }
        self.gate.on_other_changed(member);
        if was_present && state == State::Down {
            self.support.note_removal(now, id);
            self.witness_removal(now, id);
        }
        if state.is_present() {
            self.testify(now, id);
            self.plan_dial(now, peer);
        } else if was_present {
            self.to_dial.cancel(peer);
            self.peers.forget(peer, process_id, Goodbye::Gone);
        }
    }

    /// Plans connections to new neighbours. Former neighbours stay connected until their connections are unused, so that
    /// the new connections are open before the old ones close.
    fn on_neighbours(&mut self, now: Instant) {
        self.neighbours_version = self.membership.neighbours_version();
        if !self.membership.is_mesh() && self.next_unused_check.is_none() {
            self.next_unused_check = Some(now + UNUSED_CHECK_EVERY);
        }
        let neighbours: Vec<Peer> = self.membership.neighbours().collect();
        for peer in neighbours {
            self.plan_dial(now, peer);
        }
    }

    fn plan_dial(&mut self, now: Instant, peer: Peer) {
        // While the node joins, the member list arrives in parts, and each part changes the neighbours.
        if self.membership.is_joined() && self.membership.is_neighbour(peer.id) && self.peers.connection(peer).is_none()
        {
            let is_first = self.me < peer.id || self.is_joining(self.me) && !self.is_joining(peer.id);
            let delay = if is_first { Duration::ZERO } else { self.rng.jitter(HIGHER_ID_DIAL_DELAY) };
            self.to_dial.set_earlier(peer, now + delay);
        }
    }

    fn is_joining(&self, id: NodeId) -> bool {
        self.membership.member(id).is_some_and(|member| member.record.phase() == Phase::Joining)
    }

    /// Whether this node waits for a joining member to dial it. A joiner paces its own dials. If hundreds of members dialled it at
    /// once, it would answer neither them nor probes in time.
    fn awaits_dial_of(&self, peer: Peer) -> bool {
        self.is_joining(peer.id) && !self.is_joining(self.me) && self.peers.connection(peer).is_none()
    }

    /// Dials a neighbour that is not connected, so that no probe has to wait for a dial.
    fn ensure_connected(&mut self, now: Instant, peer: Peer) {
        let current = self.membership.roster().present(peer.id).is_some_and(|member| member.record.peer() == peer);
        if !current || !self.membership.is_neighbour(peer.id) || self.awaits_dial_of(peer) {
            return;
        }
        if !matches!(self.peers.route(now, Target::Peer(peer, peer.address)), Route::Connected(_)) {
            let again = self.rng.jitter(HIGHER_ID_DIAL_DELAY * 2);
            self.to_dial.set(peer, now + again);
        }
    }

    /// Sends a message that may be lost, because it is repeated.
    fn send_repeated(&mut self, now: Instant, to: NodeId, bytes: Vec<u8>) {
        let Some(peer) = self.membership.roster().present(to).map(|member| member.record.peer()) else { return };
        let fits_datagram = bytes.len() <= self.membership.datagram_bytes_max();
        let delivery = if fits_datagram { Delivery::Datagram } else { Delivery::Stream };
        let target = Target::Peer(peer, peer.address);
        match self.peers.route(now, target) {
            Route::Connected(conn) => {
                self.peers.note_use(now, conn);
                self.ready.push_back((conn, delivery, bytes));
            }
            Route::Dialling => {
                let waiting = self.waiting.entry(target).or_default();
                // It leaves room for the messages of membership.
                if waiting.len() < WAITING_PER_DIAL_MAX / 4 {
                    waiting.push((delivery, bytes));
                }
            }
            Route::Unreachable | Route::Refused => {}
        }
    }

    /// Closes the connections to members that have long answered only through others. QUIC doubles the time between its
    /// retransmissions, so these would stay silent for minutes after the link is repaired. A new dial succeeds at once.
    fn replace_silent_connections(&mut self, now: Instant) {
        for peer in self.membership.cut_off(now - SILENT_CLOSED_AFTER) {
            self.peers.give_up_older(peer, now - SILENT_CLOSED_AFTER);
        }
    }

    fn on_peers_event(&mut self, now: Instant, event: &PeersEvent) {
        match event {
            PeersEvent::Up { peer, dialled: Some(Target::Peer(target, _)), .. } if peer == target => {
                self.on_dial_ended(*peer, Class::Gossip, true);
            }
            PeersEvent::Failed { target: Target::Peer(peer, _), .. } => self.on_dial_ended(*peer, Class::Gossip, false),
            _ => {}
        }
        match event {
            PeersEvent::Up { peer, conn, dialled } => {
                self.to_dial.cancel(*peer);
                self.membership.handle_connected(now, *peer);
                self.testify(now, peer.id);
                if let Some(Target::Seed(address)) = dialled {
                    self.membership.note_seed(*address, peer.id);
                }
                let own = Target::Peer(*peer, peer.address);
                for target in [Some(own), *dialled].into_iter().flatten() {
                    for (delivery, bytes) in self.waiting.remove(&target).unwrap_or_default() {
                        self.ready.push_back((*conn, delivery, bytes));
                    }
                }
            }
            PeersEvent::Down { peer } => {
                self.witness.note_disconnection(now, peer.id);
                self.to_dial.set_earlier(*peer, now);
            }
            PeersEvent::Failed { target, .. } => {
                self.waiting.remove(target);
            }
            PeersEvent::Oneself { address } => {
                self.waiting.remove(&Target::Seed(*address));
                self.membership.note_seed(*address, self.me);
            }
        }
    }
}

fn target_of(destination: Destination) -> Target {
    match destination {
        Destination::Peer(peer) => Target::Peer(peer, peer.address),
        Destination::Seed(address) => Target::Seed(address),
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::{Name, Preset, Profile};

    use super::*;

    const NOW: Instant = Instant::ORIGIN;

    /// A node that has begun a cluster of its own.
    fn node(number: u16, phase: Phase) -> Control {
        let address = |port| ([127, 0, 0, 1], port).into();
        let profile = Profile::new(Name::new(&format!("n{number}")).unwrap(), address(number), address(number + 1_000));
        let start = Start { cluster: Name::new("test").unwrap(), profile, boot: 1, process_id: 1, seed: 1 };
        let mut node = Control::new(NOW, Config::preset(Preset::Wan), PeersConfig::default(), start, [0; 16]).unwrap();
        node.withhold_keys(NOW, phase == Phase::Joining);
        node.command(NOW, |membership| membership.join(NOW, &[]));
        assert_eq!(node.membership.record().phase(), phase);
        node
    }

    /// How many of eight new members a node dials at once.
    fn count_dials(own: Phase, of_others: Phase) -> usize {
        let mut local = node(1, own);
        for number in 2..10 {
            let other = node(number, of_others).membership;
            local.command(NOW, |membership| membership.merge_record(NOW, other.id(), other.record().bytes())).unwrap();
        }
        local.handle_timeout(NOW);
        std::iter::from_fn(|| local.poll_command()).filter(|command| matches!(command, Command::Dial { .. })).count()
    }

    #[test]
    fn a_joiner_takes_no_keys_from_others_until_it_has_its_ring() {
        let mut joiner = node(1, Phase::Joining);
        let owner = node(2, Phase::Ready).membership;
        joiner.command(NOW, |membership| membership.merge_record(NOW, owner.id(), owner.record().bytes())).unwrap();
        joiner.set_lacks_ring(NOW, true);
        joiner.withhold_keys(NOW, false);
        assert_eq!(joiner.eligibility.reason(), Some(Reason::Preparing));
        assert_eq!(joiner.membership.record().phase(), Phase::Joining);
        joiner.set_lacks_ring(NOW, false);
        assert_eq!(joiner.membership.record().phase(), Phase::Ready);
    }

    #[test]
    fn a_joiner_dials_the_members_and_they_wait_for_it() {
        assert_eq!(count_dials(Phase::Joining, Phase::Ready), 8);
        assert_eq!(count_dials(Phase::Ready, Phase::Joining), 0);
    }
}
