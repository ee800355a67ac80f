//! Finds out whether other members can dial this node, and dials them on request.

use std::net::SocketAddr;

use swimring_membership::{Delivery, Formats, Instant, Member, NodeId, Peer, Phase};

use super::{Control, ControlEvent};
use crate::hello::Class;
use crate::peers::{Route, Target};
use crate::reach::{ClusterState, ReachEvent, ReachMessage};

/// How many members are tried as relays at a time.
const RELAYS_TRIED: usize = 3;

impl Control {
    /// Calls wait for a member. Returns its address for calls and those of possible relays, if only that port may be blocked.
    #[doc(hidden)]
    pub fn relays_to_try(&mut self, node: NodeId) -> Option<(SocketAddr, Vec<SocketAddr>)> {
        let has = |member: &Member, format| member.is_healthy() && member.record.formats().contains(format);
        let target = self.membership.member(node).filter(|target| has(target, Formats::PATCHES))?;
        // Under overload, all answers are late.
        if self.membership.is_overloaded() || self.membership.detours().any(|(member, _)| member == node) {
            return None;
        }
        let others = self.membership.neighbours().filter(|other| other.id != node);
        let relays = others.filter_map(|other| self.membership.member(other.id));
        let relays = relays.filter(|relay| has(relay, Formats::RELAYED_PACKETS));
        let mut relays = Vec::from_iter(relays.map(|relay| relay.record.profile().calls));
        self.rng.shuffle(&mut relays);
        relays.truncate(RELAYS_TRIED);
        (!relays.is_empty()).then_some((target.record.profile().calls, relays))
    }

    pub(super) fn others_own_keys(&self) -> bool {
        self.membership.roster().iter().any(|(id, member)| id != self.me && member.owns())
    }

    pub(super) fn begin_reach(&mut self, now: Instant) {
        if self.membership.record().phase() == Phase::Ready {
            self.reach.trust();
        } else {
            self.reach.begin(now);
        }
    }

    /// Asks members to dial this node when that is due. Returns whether anything changed.
    pub(super) fn check_reach(&mut self, now: Instant) -> bool {
        if self.reach.poll_timeout().is_none_or(|due| now < due) {
            return false;
        }
        if self.membership.is_overloaded() {
            self.reach.note_overload(now);
        }
        let roster = self.membership.roster();
        let cluster = ClusterState { has_others: roster.present_count() > 1, is_owned: self.others_own_keys() };
        let mut events = Vec::new();
        let count = self.reach.handle_timeout(now, cluster, &mut events);
        if count > 0 {
            self.ask_to_be_dialled(now, count);
        }
        self.on_reach_events(events)
    }

    fn ask_to_be_dialled(&mut self, now: Instant, count: usize) {
        let is_connected = |peer: &Peer| self.peers.connection(*peer).is_some();
        let can_dial =
            |peer: &Peer| self.membership.member(peer.id).is_some_and(|member| member.record.impairment().is_none());
        let mut members: Vec<Peer> = self.membership.neighbours().filter(is_connected).filter(can_dial).collect();
        self.rng.shuffle(&mut members);
        members.truncate(count);
        let round = self.reach.ask(now, members.iter().map(|peer| peer.id));
        let calls = self.membership.record().profile().calls;
        for peer in members {
            self.send_reach_message(peer, ReachMessage::Ask { round, calls });
        }
    }

    /// Passes on what became known about this node. Returns whether there was anything.
    fn on_reach_events(&mut self, events: Vec<ReachEvent>) -> bool {
        let any = !events.is_empty();
        self.events.extend(events.into_iter().map(ControlEvent::Reach));
        any
    }

    fn send_reach_message(&mut self, peer: Peer, message: ReachMessage) {
        if let Some(conn) = self.peers.connection(peer) {
            self.ready.push_back((conn, Delivery::Stream, message.encode()));
        }
    }

    pub(super) fn on_reach_message(&mut self, now: Instant, from: Peer, message: ReachMessage) {
        match message {
            ReachMessage::Ask { round, calls } => {
                if self.reach.help(now, from, round) {
                    self.send_reach_message(from, ReachMessage::Answer { round, ports: [None; 2] });
                    let dial_for_calls = ReachEvent::DialForCalls { peer: from, address: calls };
                    self.events.push_back(ControlEvent::Reach(dial_for_calls));
                    if self.peers.dial_anew(now, Target::Peer(from, from.address)) == Route::Unreachable {
                        self.on_dial_ended(from, Class::Gossip, false);
                    }
                }
            }
            ReachMessage::Answer { round, ports } => {
                let mut events = Vec::new();
                self.reach.handle_answer(now, from.id, round, ports, &mut events);
                self.on_reach_events(events);
            }
            ReachMessage::DialMe => {
                self.reach.complain(now);
                if let Some(member) = self.membership.roster().present(from.id) {
                    let address = member.record.profile().calls;
                    self.reach.dial_back(from);
                    self.events.push_back(ControlEvent::Reach(ReachEvent::DialForCalls { peer: from, address }));
                }
            }
        }
    }

    /// A dial of `peer` for calls has ended. If it failed, asks the member to dial this node instead.
    pub fn handle_calls_dial(&mut self, now: Instant, peer: Peer, reached: bool) {
        let was_dialled_back = self.reach.was_dialled_back(peer);
        self.on_dial_ended(peer, Class::Calls, reached);
        if !reached && !was_dialled_back && self.membership.roster().present(peer.id).is_some() {
            self.send_reach_message(peer, ReachMessage::DialMe);
        }
        self.process_events(now);
    }

    /// A dial of `peer` has ended. If the member had asked for it, tells it the result.
    pub(super) fn on_dial_ended(&mut self, peer: Peer, class: Class, reached: bool) {
        if let Some(answer) = self.reach.handle_dial(peer, class, reached) {
            self.send_reach_message(peer, answer);
        }
    }
}
