//! One poll, and the grants that follow from its answers.

use std::collections::BTreeMap;

use swimring_membership::{Instant, LeaseScope, NodeId};

use super::lengths::{millis, span};
use super::message::{Answer, Grant, Holder, Named, Recognition, Wish, wish_of};
use super::promises::Promises;
use crate::leases::outlasting;
use crate::majority::Majority;

#[derive(Debug)]
pub(super) struct Poll {
    pub(super) began: Instant,
    pub(super) named: Vec<Named>,
    /// Whether a quorum is expected without the voters that have just restarted. Their doubts would hold up failovers.
    skips_doubters: bool,
    answers: BTreeMap<NodeId, Received>,
    /// `None` until a quorum has answered.
    outcome: Option<Outcome>,
}

#[derive(Debug)]
struct Received {
    at: Instant,
    answer: Answer,
}

#[derive(Debug)]
struct Outcome {
    /// The promises of the quorum, including those of this poll.
    promises: Promises,
    holders: Vec<Holder>,
}

impl Poll {
    pub(super) fn new(began: Instant, named: Vec<Named>, skips_doubters: bool) -> Self {
        Self { began, named, skips_doubters, answers: BTreeMap::new(), outcome: None }
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.outcome.is_some()
    }

    /// When the next lease of a member that this poll has not named ends.
    pub(super) fn next_end(&self) -> Option<Instant> {
        let promises = self.outcome.as_ref()?.promises.iter();
        let unnamed = promises.filter(|(node, _)| wish_of(&self.named, *node).is_none());
        let ends = unnamed.flat_map(|(_, promise)| [promise.keys_until, promise.tasks_until]);
        ends.filter(|end| *end > self.began).min()
    }

    /// Returns the grants that this answer allows.
    pub(super) fn handle_answer(
        &mut self,
        now: Instant,
        from: NodeId,
        answer: Answer,
        majority: &Majority,
    ) -> Vec<(NodeId, Grant)> {
        if self.named.is_empty() || self.answers.contains_key(&from) {
            return Vec::new();
        }
        self.answers.insert(from, Received { at: now, answer });
        let had_quorum = self.has_quorum();
        if !had_quorum {
            self.outcome = self.conclude(now, majority);
        }
        let Some(outcome) = &self.outcome else { return Vec::new() };
        // The last answer may end the wait of a member for its recognition.
        let is_complete = self.answers.len() >= self.named.len();
        let has_news = |named: &&Named| !had_quorum || named.node == from || is_complete && named.wish.awaits.is_some();
        let grant = |named: &Named| Some((named.node, self.grant(now, outcome, named.node, named.wish)?));
        self.named.iter().filter(has_news).filter_map(grant).collect()
    }

    fn conclude(&self, now: Instant, majority: &Majority) -> Option<Outcome> {
        let is_quorum = |counts: &dyn Fn(&Answer) -> bool| {
            let counted = self.answers.iter().filter(|(_, received)| counts(&received.answer));
            majority.is_quorum_of(counted.map(|(node, received)| (*node, &received.answer.voice.seat)))
        };
        let needs_doubters = !is_quorum(&|answer| answer.doubts_ms == 0);
        if needs_doubters && (self.skips_doubters || !is_quorum(&|_| true)) {
            return None;
        }
        let mut promises = Promises::default();
        for Received { at, answer } in self.answers.values() {
            promises.merge(*at, &answer.promises);
            if needs_doubters && answer.doubts_ms > 0 {
                promises.assume(majority.voters(), *at + span(answer.doubts_ms));
            }
        }
        let open = promises.iter().filter_map(|(node, promise)| {
            let scope = promise.scope_at(self.began)?;
            Some(Holder { node, boot: promise.boot, has_keys: scope == LeaseScope::KeysAndTasks })
        });
        let holders = open.collect();
        promises.give(now, &self.named);
        Some(Outcome { promises, holders })
    }

    /// `None` if the member has not answered.
    fn grant(&self, now: Instant, outcome: &Outcome, node: NodeId, wish: Wish) -> Option<Grant> {
        let received = self.answers.get(&node)?;
        let recognise = |incarnation| {
            let wait = self.unaware_until(outcome, node).since(now);
            Recognition { incarnation, wait_ms: millis(wait) }
        };
        Some(Grant {
            echo: received.answer.sent,
            age_ms: millis(outlasting(received.at.since(self.began))),
            lengths: wish.lengths,
            holders: outcome.holders.clone(),
            recognition: wish.awaits.map(recognise),
        })
    }

    /// Until when another member may serve without knowing the awaited record of this one.
    fn unaware_until(&self, outcome: &Outcome, node: NodeId) -> Instant {
        let is_aware =
            |other| self.answers.get(&other).is_some_and(|received| !received.answer.unknown.contains(&node));
        let unaware = outcome.promises.iter().filter(|(other, _)| *other != node && !is_aware(*other));
        unaware.map(|(_, promise)| promise.keys_until).max().unwrap_or_default()
    }
}
