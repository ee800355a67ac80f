//! Whether other members can dial this node at the addresses that it advertises.
//!
//! A node with a wrong port mapping, or behind a firewall, still finds its cluster, because it dials others. So before it
//! takes keys, it asks a member to dial both of its ports. Later, a member that cannot dial it for a call tells it so;
//! the node then dials that member, and asks several members to test its ports again.
//!
//! This module knows no sockets. [`Control`](super::control::Control) tells it the results of dials.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

pub use message::ReachMessage;
use swimring_membership::{Instant, NodeId, Peer};

use super::hello::Class;

mod message;

/// How long a member may take to confirm that it will dial. Members of 0.1.0 never do.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it may then take to report the result. Longer than a dial can take.
const RESULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a round without success. Grows by this much with each round, up to [`ROUND_PAUSE_MAX`].
const ROUND_PAUSE_STEP: Duration = Duration::from_secs(3);
const ROUND_PAUSE_MAX: Duration = Duration::from_secs(15);
/// The shortest time from one round to the next after a complaint. When a partition heals, many old complaints arrive.
const RETEST_AFTER: Duration = Duration::from_secs(1);
/// After this many rounds without any answer, the members are assumed not to know the question.
const SILENT_ROUNDS: u32 = 2;
/// How many members are asked in each round after the first, which asks one.
const ASKED_PER_ROUND: usize = 5;
/// How long most members must fail to dial a node that owns keys before it gives them up. Longer than a short network
/// problem.
const KEYS_GIVEN_UP_AFTER: Duration = Duration::from_secs(30);
/// How long a node that no member can dial waits for other members to take the keys. If none does, it takes them itself.
const KEYS_TAKEN_ANYWAY_AFTER: Duration = Duration::from_secs(10);
/// How long overload may postpone the test of a node's ports. On some machines, timers are always late.
const POSTPONED_MAX: Duration = Duration::from_secs(600);
/// Most members that this node tests at the same time.
const TESTED_MAX: usize = 256;

/// Whether a node's ports for gossip and for calls were reached, in this order. `None` while that is not known.
pub type Ports = [Option<bool>; 2];

/// What the other members' dials have shown so far.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
enum Standing {
    /// No member has reached both ports yet. Counted from this time.
    Unproven(Instant),
    /// A member has reached both ports.
    Reached,
    /// A member had reached both ports, but most members have failed since this time.
    Doubted(Instant),
}

/// News about whether members can dial each other.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ReachEvent {
    /// A member could not dial this node for a class of connections.
    Failed {
        /// The member that tried.
        by: NodeId,
        /// The class of connections, and so the port.
        class: Class,
    },
    /// This node may own keys from now on.
    Reached,
    /// Most members cannot dial this node, so it must give up its keys.
    Lost,
    /// Dial this member for calls, even if there is a connection.
    DialForCalls {
        /// The member.
        peer: Peer,
        /// Its address for calls.
        address: SocketAddr,
    },
}

/// Another member that has asked this node to dial it.
#[derive(Debug)]
struct TestedPeer {
    round: u32,
    ports: Ports,
    until: Instant,
}

/// What is known about this node's ports, and which members have asked this node to dial them.
#[derive(Debug)]
pub struct Reach {
    standing: Standing,
    round: u32,
    /// The last round before the present standing. The pauses between rounds grow from there.
    earlier_rounds: u32,
    /// The members that were asked in this round, and their answers.
    asked: BTreeMap<NodeId, Option<Ports>>,
    /// When the round is evaluated, or the next one begins.
    due: Option<Instant>,
    /// A complaint begins no round before this time.
    retest_from: Instant,
    silent_rounds: u32,
    /// When overload has first postponed a test, since the ports were last reached.
    postponed_since: Option<Instant>,
    tested: BTreeMap<Peer, TestedPeer>,
    /// Members that have asked this node to dial them for calls, because they cannot dial it.
    dialled_back: BTreeSet<Peer>,
}

/// What [`Reach`] has to know about the other members.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ClusterState {
    /// Whether there are other members.
    pub has_others: bool,
    /// Whether another member owns keys.
    pub is_owned: bool,
}

impl Reach {
    /// The state of a node that has just started.
    pub fn new(now: Instant) -> Self {
        Self {
            standing: Standing::Unproven(now),
            round: 0,
            earlier_rounds: 0,
            asked: BTreeMap::new(),
            due: None,
            retest_from: now,
            silent_rounds: 0,
            postponed_since: None,
            tested: BTreeMap::new(),
            dialled_back: BTreeSet::new(),
        }
    }

    /// Whether the node may own keys.
    pub fn may_own(&self) -> bool {
        !matches!(self.standing, Standing::Unproven(_))
    }

    /// The node has owned keys before, so it counts as reachable.
    pub fn trust(&mut self) {
        self.standing = Standing::Reached;
        self.due = None;
    }

    /// The node has joined its cluster, and must be dialled before it may own keys.
    pub fn begin(&mut self, now: Instant) {
        self.standing = Standing::Unproven(now);
        self.silent_rounds = 0;
        self.earlier_rounds = self.round;
        self.asked.clear();
        self.due = Some(now);
    }

    /// A member could not dial this node for a call.
    pub fn complain(&mut self, now: Instant) {
        if self.standing == Standing::Reached && self.due.is_none() {
            self.due = Some(now.max(self.retest_from));
        }
    }

    /// The node has another address, so earlier failures no longer count. It needs a moment to connect to the members again.
    pub(crate) fn note_move(&mut self, now: Instant) {
        if self.standing != Standing::Reached && self.due.is_some() {
            self.earlier_rounds = self.round;
            self.asked.clear();
            self.due = Some(now + RETEST_AFTER);
        }
    }

    /// The node lacks CPU time, which makes dials fail too. If it owns keys, it keeps them, and has its ports tested later.
    ///
    /// Giving them up would add a change of the ring to the load of all members.
    pub(crate) fn note_overload(&mut self, now: Instant) {
        let is_tested_now = self.may_own() && self.due.is_some_and(|due| due <= now);
        if is_tested_now && now.since(*self.postponed_since.get_or_insert(now)) < POSTPONED_MAX {
            self.standing = Standing::Reached;
            self.asked.clear();
            self.due = Some(now + ROUND_PAUSE_MAX);
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.tested.values().map(|tested| tested.until).chain(self.due).min()
    }

    /// Evaluates the round that is over. Returns how many members to ask next.
    pub fn handle_timeout(&mut self, now: Instant, cluster: ClusterState, events: &mut Vec<ReachEvent>) -> usize {
        self.tested.retain(|_, tested| now < tested.until);
        if self.due.is_none_or(|due| now < due) {
            return 0;
        }
        self.due = None;
        if !self.asked.is_empty() {
            self.judge(now, cluster, events);
            if self.due.is_some() || self.standing == Standing::Reached {
                return 0;
            }
        }
        if !cluster.has_others {
            // No other member can dial this node, and none has to.
            self.set_standing(Standing::Reached, events);
            return 0;
        }
        if self.round == 0 { 1 } else { ASKED_PER_ROUND }
    }

    /// Begins a round in which these members are asked. Returns the round's number.
    pub fn ask(&mut self, now: Instant, members: impl IntoIterator<Item = NodeId>) -> u32 {
        self.round += 1;
        self.retest_from = now + RETEST_AFTER;
        self.asked = members.into_iter().map(|id| (id, None)).collect();
        self.due = Some(now + if self.asked.is_empty() { ROUND_PAUSE_STEP } else { CONFIRM_TIMEOUT });
        self.round
    }

    /// A member reports the results of its dials.
    pub fn handle_answer(
        &mut self,
        now: Instant,
        from: NodeId,
        round: u32,
        ports: Ports,
        events: &mut Vec<ReachEvent>,
    ) {
        if round != self.round {
            return;
        }
        let Some(held) = self.asked.get_mut(&from) else { return };
        let first = held.is_none();
        let before = held.replace(ports).unwrap_or_default();
        for class in [Class::Gossip, Class::Calls] {
            let has_failed = |ports: Ports| ports[class as usize] == Some(false);
            if has_failed(ports) && !has_failed(before) {
                events.push(ReachEvent::Failed { by: from, class });
            }
        }
        if self.asked.values().all(|answers| answers.is_some_and(|ports| ports.iter().all(Option::is_some))) {
            self.due = Some(now);
        } else if first {
            self.due = self.due.map(|due| due.max(now + RESULT_TIMEOUT));
        }
    }

    fn judge(&mut self, now: Instant, cluster: ClusterState, events: &mut Vec<ReachEvent>) {
        let answers: Vec<Ports> = std::mem::take(&mut self.asked).into_values().flatten().collect();
        let reached = answers.iter().filter(|ports| **ports == [Some(true); 2]).count();
        let failed = answers.iter().filter(|ports| ports.contains(&Some(false))).count();
        self.silent_rounds = if reached + failed == 0 { self.silent_rounds + 1 } else { 0 };
        let since = match self.standing {
            Standing::Unproven(since) | Standing::Doubted(since) => since,
            Standing::Reached => now,
        };
        let is_unowned = !cluster.is_owned && now.since(since) >= KEYS_TAKEN_ANYWAY_AFTER;
        match self.standing {
            Standing::Unproven(_) if reached > 0 || self.silent_rounds >= SILENT_ROUNDS || is_unowned => {
                self.set_standing(Standing::Reached, events);
            }
            // The wait for answers was long enough, so the next round begins at once.
            Standing::Unproven(_) if reached + failed == 0 => self.due = Some(now),
            Standing::Unproven(_) => {}
            _ if failed <= reached => self.set_standing(Standing::Reached, events),
            // The last owner keeps its keys, because no other member would take them. A single member that fails may
            // be at fault itself.
            _ if failed > 1 && now.since(since) >= KEYS_GIVEN_UP_AFTER && cluster.is_owned => {
                self.set_standing(Standing::Unproven(now), events)
            }
            _ => self.set_standing(Standing::Doubted(since), events),
        }
        if self.standing != Standing::Reached {
            let rounds = (self.round - self.earlier_rounds).max(1);
            self.due.get_or_insert(now + (ROUND_PAUSE_STEP * rounds).min(ROUND_PAUSE_MAX));
        }
    }

    fn set_standing(&mut self, standing: Standing, events: &mut Vec<ReachEvent>) {
        let before = self.may_own();
        self.standing = standing;
        if standing == Standing::Reached {
            self.postponed_since = None;
        }
        if before != self.may_own() {
            self.earlier_rounds = self.round;
            events.push(if before { ReachEvent::Lost } else { ReachEvent::Reached });
        }
    }

    // Dials on behalf of other members.

    /// Another member asks this node to dial both of its ports. Returns whether the node does.
    pub fn help(&mut self, now: Instant, peer: Peer, round: u32) -> bool {
        let has_room = self.tested.len() < TESTED_MAX || self.tested.contains_key(&peer);
        if has_room {
            self.tested.insert(peer, TestedPeer { round, ports: [None; 2], until: now + RESULT_TIMEOUT });
        }
        has_room
    }

    /// A dial of `peer` has ended. Returns the report for the member, if it has asked for the dial.
    pub fn handle_dial(&mut self, peer: Peer, class: Class, reached: bool) -> Option<ReachMessage> {
        let tested = self.tested.get_mut(&peer)?;
        let port = &mut tested.ports[class as usize];
        if port.replace(reached).is_some() {
            return None;
        }
        let round = tested.round;
        let ports = tested.ports;
        if ports.iter().all(Option::is_some) {
            self.tested.remove(&peer);
        }
        Some(ReachMessage::Answer { round, ports })
    }

    /// `peer` cannot dial this node for calls, so this node dials it.
    pub fn dial_back(&mut self, peer: Peer) {
        if self.dialled_back.len() < TESTED_MAX {
            self.dialled_back.insert(peer);
        }
    }

    /// Whether `peer` had asked for the dial for calls that has just ended.
    pub fn was_dialled_back(&mut self, peer: Peer) -> bool {
        self.dialled_back.remove(&peer)
    }
}

#[cfg(test)]
mod tests;
