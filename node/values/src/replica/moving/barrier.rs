//! Finds out when no store has anything left to claim, copy or offer under the present members. Gaps close only then.
//!
//! The stores form a tree (`store_tree.rs`). A store that has finished asks its children whether they have, together with theirs. Then it
//! asks its parent whether all have. So a change of the members costs each store a few messages, whatever the size of the cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Backoff, Instance, Instant, NodeId, codec};

use super::Moving;
use super::message::Request;
use super::peer::Kind;
use super::requests::Sent;
use super::store_tree::StoreTree;
use crate::replica::outages::gaps::{Lost, OutageReport, Return};
use crate::replica::outages::silent_seeds::Seeds;
use crate::replica::stored::Stored;
use crate::replica::stored::encoding::{decode, encode};
use crate::replica::stored::past::Coverage;

/// The first and the longest pause between two attempts to pass. It doubles, so a cluster that cannot finish is not kept busy.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(320);
/// How long a store waits before it repeats its questions. Stores tell each other of their progress, so that is rarely needed.
const REPEAT_PER_PEER: Duration = Duration::from_millis(30);

/// How long a gap stays open for its other members, after one has crashed and has returned with its files.
const LAST_WRITES_AWAITED_FOR: Duration = Duration::from_secs(600);

/// Has the receiver finished?
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Question {
    /// See [`Barrier::members`].
    members: u128,
    /// The sender's HLC time.
    time: u64,
    /// See [`Barrier::since`].
    since: u64,
}

/// How far another store is, by its last answer.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) enum Stage {
    /// It still moves values, has other members, or has not answered.
    #[default]
    Busy,
    /// It and the stores below it have finished. The earliest of them said so at this HLC time.
    Finished(u64),
    /// The same of all stores.
    Passed(u64),
    /// It has no store, or runs 0.1.2 or earlier. It counts as finished.
    Absent,
}

impl Stage {
    /// The earliest HLC time at which one of the stores that it speaks for has said that it has finished.
    fn finished_at(self) -> Option<u64> {
        match self {
            Self::Finished(time) | Self::Passed(time) => Some(time),
            Self::Busy | Self::Absent => None,
        }
    }
}

/// The answer to a [`Question`]. Since 0.1.4, the silent seeds follow.
#[derive(PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StageReport {
    stage: Stage,
    /// The sides of a partition may meet without claims, which would carry these.
    outages: Vec<OutageReport>,
    /// Of the sender and the stores below it. Once it has passed, of the present members that have not brought their
    /// values back. `None`: the member saves nothing.
    coverages: Vec<(NodeId, Option<Coverage>)>,
}

#[derive(Debug, Default)]
pub(super) struct Barrier {
    /// A digest of the ring and of all processes.
    members: u128,
    /// Only what stores say after this HLC time counts.
    since: u64,
    /// Once the barrier is passed: when the earliest store said that it had finished.
    finished_at: u64,
    /// Rises each time the barrier begins again. An answer counts only in the round of its question.
    round: u64,
    /// Whether a later barrier may close a gap although nothing has changed.
    pub(super) awaits_last_writes: bool,
    /// When to try next, and the pause after that. `None`: all stores have finished.
    next_attempt: Option<(Instant, Duration)>,
}

impl Barrier {
    pub(super) fn is_passed(&self) -> bool {
        self.next_attempt.is_none()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_attempt.map(|(at, _)| at)
    }

    pub(super) fn members(&self) -> u128 {
        self.members
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }
}

/// What the next process of a lost member has brought, if it has started with files of this coverage.
/// A process that has crashed after `recently` may not have saved its last writes.
fn return_of_successor(coverage: Option<Coverage>, lost: &Lost, recently: u64) -> Return {
    match coverage {
        None => Return::Empty,
        // The stores that have heard it know better.
        Some(_) if lost.was_never_heard() => Return::WithValues,
        Some(coverage) if coverage.has(lost.heard_at) && lost.life != 0 && lost.heard_at > recently => {
            Return::WithFiles
        }
        Some(coverage) if coverage.has(lost.heard_at) => Return::WithValues,
        Some(_) => Return::Awaited,
    }
}

impl<W> Moving<W> {
    /// Begins again if the ring or a process has changed, or if other nodes have owned this node's keys for a time.
    pub(super) fn follow_members(&mut self, now: Instant, stored: &Stored<W>) {
        let Some(view) = &self.view else { return };
        let processes = self.peers.values().map(|peer| peer.process.life).chain([self.config.process_id]);
        let members = processes.fold(view.ring.digest(), |digest, process| digest.wrapping_add(process.into()));
        if members != self.barrier.members || view.retaken {
            self.barrier.members = members;
            self.begin_barrier(now, stored);
        }
    }

    pub(super) fn begin_barrier(&mut self, now: Instant, stored: &Stored<W>) {
        self.barrier.since = stored.time(now);
        self.barrier.round += 1;
        // No store finishes before it has made its offers.
        self.barrier.next_attempt = Some((now + self.offer_pause(), self.barrier_backoff().pause(0)));
        for peer in self.peers.values_mut() {
            peer.stage = Stage::Busy;
            peer.is_to_be_asked = false;
            peer.silent_seeds = None;
            peer.coverage = Some(Coverage::ALL);
        }
    }

    fn barrier_backoff(&self) -> Backoff {
        let shortest = self.offer_pause() / 2;
        Backoff::new(FIRST_PAUSE.max(shortest), LONGEST_PAUSE.max(shortest))
    }

    /// Whether this store has nothing left to move, apart from the changes that clients are just making.
    fn has_finished(&mut self, stored: &Stored<W>) -> bool {
        for peer in self.peers.values_mut() {
            peer.wanted.retain(|group| peer.changes.has(*group));
        }
        let progress = self.own_progress();
        let steps_left = progress.claiming + progress.repairing + progress.offering + progress.checking;
        steps_left == 0 && self.peers.values().all(|peer| peer.wanted.is_empty()) && !stored.past.has_files
    }

    fn store_tree(&self) -> StoreTree {
        let peers = self.peers.iter().map(|(node, peer)| (*node, peer.is_able && peer.stage != Stage::Absent));
        StoreTree::new(self.config.me, peers)
    }

    fn ask_about_barrier(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            self.peers.get_mut(&node).expect("only peers are in the tree").is_to_be_asked = true;
            self.requests.note_ready(node);
        }
    }

    pub(super) fn handle_barrier_timeout(&mut self, now: Instant, stored: &mut Stored<W>) {
        let Some((_, pause)) = self.barrier.next_attempt.filter(|(at, _)| *at <= now) else { return };
        let until_repeated =
            if self.has_finished(stored) { REPEAT_PER_PEER * self.peers.len() as u32 } else { Duration::ZERO };
        self.barrier.next_attempt = Some((now + pause.max(until_repeated), self.barrier_backoff().after(pause)));
        let awaited = self.advance_barrier(now, stored);
        self.ask_about_barrier(awaited);
    }

    /// The children whose answers are missing or too old.
    fn busy_children(&self, tree: &StoreTree) -> Vec<NodeId> {
        let is_busy = |node: &NodeId| self.peers[node].stage.finished_at() < Some(self.barrier.since);
        tree.children().into_iter().filter(is_busy).collect()
    }

    /// When the earliest of this store and those below it has said that it has finished. `None` until all have.
    fn subtree_finished_at(&mut self, now: Instant, stored: &Stored<W>) -> Option<u64> {
        let tree = self.store_tree();
        if !self.has_finished(stored) || !self.busy_children(&tree).is_empty() {
            return None;
        }
        let of_children = tree.children().into_iter().filter_map(|node| self.peers[&node].stage.finished_at());
        of_children.chain([stored.time(now).max(self.barrier.since)]).min()
    }

    /// Passes the barrier if all stores have finished. Otherwise returns those whose answers it needs next.
    fn advance_barrier(&mut self, now: Instant, stored: &mut Stored<W>) -> Vec<NodeId> {
        let Some((at, pause)) = self.barrier.next_attempt else { return Vec::new() };
        if !self.has_finished(stored) {
            self.barrier.next_attempt = Some((at.min(now + pause), pause));
            return Vec::new();
        }
        let tree = self.store_tree();
        let Some(finished_at) = self.subtree_finished_at(now, stored) else { return self.busy_children(&tree) };
        self.barrier.finished_at = match tree.parent().map(|parent| (parent, self.peers[&parent].stage)) {
            None => finished_at,
            Some((_, Stage::Passed(time))) if time >= self.barrier.since => time,
            Some((parent, _)) => return vec![parent],
        };
        self.pass_barrier(now, stored);
        // They wait for this store, so they ask back.
        self.ask_about_barrier(tree.children());
        Vec::new()
    }

    fn pass_barrier(&mut self, now: Instant, stored: &mut Stored<W>) {
        self.barrier.next_attempt = None;
        self.claims.note_barrier_passed(stored.owns_keys());
        let Some(view) = &self.view else { return };
        // Under the majority rule, the keys would be refused meanwhile.
        let awaited_for = if self.majority.is_on() { Duration::ZERO } else { LAST_WRITES_AWAITED_FOR };
        let recently = stored.time(now).saturating_sub(awaited_for.as_nanos() as u64);
        let return_of = |node: NodeId, lost: &Lost| match self.peers.get(&node) {
            Some(peer) if peer.process.life == lost.life => Return::WithValues,
            // Another process that is still joining may not have read its saved values yet.
            Some(peer) if !peer.joins => return_of_successor(peer.coverage, lost, recently),
            None if node == self.config.me => return_of_successor(stored.past.coverage, lost, recently),
            _ => Return::Awaited,
        };
        self.outages.note_restored(now, stored.time(now), &view.ring, return_of);
        // Owners that take no part in the barrier, as under epochs, await no seeds.
        let has_owners = view.ring.members().iter().any(|member| member.weight > 0);
        if let Some(common) = self.common_seeds().or(has_owners.then(Seeds::new)) {
            let has_joined = |seed| view.present().any(|member| member.address == Some(seed) && !member.joins);
            self.outages.silent_seeds().retain(|seed| common.contains(seed) && !has_joined(*seed));
        }
        self.barrier.awaits_last_writes =
            self.outages.gaps().lost().any(|(node, lost)| return_of(*node, lost) == Return::WithFiles);
        self.conflicts.forget_compared();
        stored.past.has_caught_up |= stored.owns_keys();
        self.check_guesses(now);
    }

    pub(super) fn barrier_request(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        node: NodeId,
    ) -> Option<(Sent, Vec<u8>)> {
        if !std::mem::take(&mut self.peers.get_mut(&node)?.is_to_be_asked) {
            return None;
        }
        let question = Question { members: self.barrier.members, time: stored.time(now), since: self.barrier.since };
        Some((self.sent(now, node, Kind::Barrier), encode(&Request::Barrier(question))))
    }

    pub(super) fn handle_barrier_question(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        question: &Question,
    ) -> Vec<u8> {
        stored.clock.hear(now, question.time);
        if question.members != self.barrier.members {
            return encode(&StageReport::default());
        }
        self.raise_barrier(now, question.since);
        // The sender has made progress.
        if self.advance_barrier(now, stored).contains(&from.node) {
            self.ask_about_barrier([from.node]);
        }
        let passed = self.barrier.is_passed().then_some(Stage::Passed(self.barrier.finished_at));
        let Some(stage) = passed.or_else(|| self.subtree_finished_at(now, stored).map(Stage::Finished)) else {
            return encode(&StageReport::default());
        };
        let is_told = |node: NodeId| !self.barrier.is_passed() || self.outages.is_or_was_lost(node);
        let coverages = self.peers.iter().map(|(node, peer)| (*node, peer.coverage));
        let coverages = coverages.filter(|(node, coverage)| *coverage != Some(Coverage::ALL) && is_told(*node));
        let coverages = coverages.chain([(self.config.me, stored.past.coverage)]).collect();
        encode(&(StageReport { stage, outages: self.outages.gaps().told(now), coverages }, self.common_seeds()))
    }

    /// The silent seeds that this store awaits, and all others of which it has heard in this round.
    fn common_seeds(&self) -> Option<Seeds> {
        let of_peers = self.peers.values().filter_map(|peer| peer.silent_seeds.clone());
        of_peers.chain(self.outages.gaps().silent_seeds.told()).reduce(|common, seeds| &common & &seeds)
    }

    /// Learns that a process has been on another side of a partition since this HLC time, unless a barrier has ended that
    /// partition. This may be the first news of it: a node can refute a suspicion before it hears that it was removed.
    pub(super) fn hear_apart(&mut self, now: Instant, process: Instance, since: u64) {
        self.raise_barrier(now, since);
        if !self.barrier.is_passed() {
            self.outages.hear_apart(process, since);
        }
    }

    /// Follows a store that has seen the last change later than this one, or one that this store has missed.
    fn raise_barrier(&mut self, now: Instant, since: u64) {
        if since <= self.barrier.since {
            return;
        }
        let tree = self.store_tree();
        let was_waiting_for = self.busy_children(&tree).len();
        self.barrier.since = since;
        let is_outdated = self.barrier.is_passed() && self.barrier.finished_at < since;
        if is_outdated || !self.barrier.is_passed() && self.busy_children(&tree).len() > was_waiting_for {
            self.barrier.next_attempt = Some((now, self.barrier_backoff().pause(0)));
        }
    }

    /// Handles the body of an answer. A store that does not know the question sends an empty one.
    pub(super) fn handle_barrier_answer(&mut self, now: Instant, stored: &mut Stored<W>, sent: &Sent, body: &[u8]) {
        if sent.round != self.barrier.round || self.barrier.is_passed() {
            return;
        }
        let absent = StageReport { stage: Stage::Absent, ..StageReport::default() };
        let (answer, rest) = codec::decode_long_prefix(body).unwrap_or((absent, &[]));
        let peer = self.peers.get_mut(&sent.to).expect("answers of former peers are dropped");
        let is_news = std::mem::replace(&mut peer.stage, answer.stage) != answer.stage;
        if answer.stage.finished_at().is_some() {
            // A store of 0.1.3 awaits none.
            peer.silent_seeds = decode(rest).unwrap_or(Some(Seeds::new()));
        }
        let is_parent = sent.to < self.config.me;
        for (node, coverage) in answer.coverages {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.coverage = coverage;
            }
        }
        self.hear_outages(now, answer.outages);
        let mut awaited = self.advance_barrier(now, stored);
        // The next stores to ask are the parent, or those that stand in for an absent one.
        awaited.retain(|node| answer.stage == Stage::Absent || *node < self.config.me && !is_parent);
        if is_news {
            self.ask_about_barrier(awaited);
        }
    }

    pub(super) fn hear_outages(&mut self, now: Instant, outages: Vec<OutageReport>) {
        // Only passing the barrier removes returned members from an outage, so a report that arrives later would stay permanently.
        if !self.barrier.is_passed()
            && let Some(view) = &self.view
        {
            self.outages.hear(now, &view.ring, outages);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::assert_golden;
    use crate::replica::golden::{OUTAGES, losses};
    use crate::replica::moving::message::Request;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        assert_golden(Request::Barrier(Question { members: 1, time: 2, since: 3 }), &[4, 1, 2, 3]);

        let coverages = vec![(NodeId::from_u128(7), Some(Coverage { from: 5, until: 6 }))];
        let answer = StageReport { stage: Stage::Passed(4), outages: losses().outages, coverages };
        assert_golden(answer, &[&[2, 4][..], OUTAGES, &[1, 7, 1, 5, 6]].concat());
        assert_golden(Stage::Busy, &[0]);
        assert_golden(Stage::Finished(4), &[1, 4]);
        assert_golden(Stage::Absent, &[3]);
    }
}
