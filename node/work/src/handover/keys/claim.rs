//! A node's requests to start tasks under one plan. It asks each member for each key, until that member runs only its own keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, NodeId};
use swimring_ring::KeyHash;

use super::TaskKey;

/// The pause before a member is asked again for the same keys. A new key does not wait for it.
const ASKED_EVERY: Duration = Duration::from_millis(20);
/// Most keys of one question.
const KEYS_MAX: usize = 4_096;

/// Asks a member which of some keys it still runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Question {
    pub(super) plan: u128,
    /// The number of the claim. An answer counts only for the one that has asked.
    claim: u64,
    /// With their hashes.
    keys: Vec<(u64, Vec<u8>)>,
}

impl Question {
    pub(super) fn keys(&self) -> impl Iterator<Item = TaskKey> {
        self.keys.iter().map(|(hash, bytes)| TaskKey::new(KeyHash(*hash), bytes.clone().into()))
    }
}

/// The answer of a member that has the same plan.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// For each key of the question, whether its task has not ended. `None`: all tasks of the member are for its own keys.
    pub(super) runs: Option<Vec<bool>>,
    /// The highest fence that the member knows.
    pub(super) fence: u64,
}

#[derive(Debug, Default)]
pub(super) struct Claim {
    number: u64,
    plan: u128,
    /// The members that may still run keys of this node.
    holdouts: BTreeMap<NodeId, Holdout>,
}

#[derive(Debug, Default)]
struct Holdout {
    /// The wanted keys that the member may run.
    keys: BTreeSet<TaskKey>,
    /// Whether this node waits for all its tasks to end.
    is_awaited: bool,
    is_asked: bool,
    ask_at: Instant,
}

impl Holdout {
    fn due_at(&self) -> Option<Instant> {
        (!self.is_asked && (self.is_awaited || !self.keys.is_empty())).then_some(self.ask_at)
    }
}

impl Claim {
    /// Forgets all answers, and all wanted keys.
    pub(super) fn renew(&mut self, plan: u128, peers: &[NodeId]) {
        let holdouts = peers.iter().map(|peer| (*peer, Holdout::default())).collect();
        *self = Self { number: self.number + 1, plan, holdouts };
    }

    pub(super) fn want(&mut self, key: &TaskKey) {
        for holdout in self.holdouts.values_mut() {
            holdout.keys.insert(key.clone());
            holdout.ask_at = Instant::ORIGIN;
        }
    }

    /// Asks all members until they run only their own keys. Returns whether they have said so.
    pub(super) fn await_all(&mut self) -> bool {
        for holdout in self.holdouts.values_mut() {
            holdout.is_awaited = true;
        }
        self.holdouts.is_empty()
    }

    /// Whether no other member runs this wanted key.
    pub(super) fn is_free(&self, key: &TaskKey) -> bool {
        self.holdouts.values().all(|holdout| !holdout.keys.contains(key))
    }

    pub(super) fn poll_question(&mut self, now: Instant) -> Option<(NodeId, Question)> {
        let (peer, holdout) =
            self.holdouts.iter_mut().find(|(_, holdout)| holdout.due_at().is_some_and(|at| at <= now))?;
        holdout.is_asked = true;
        holdout.ask_at = now + ASKED_EVERY;
        let keys = holdout.keys.iter().take(KEYS_MAX).map(|key| (key.hash.0, key.bytes.to_vec())).collect();
        Some((*peer, Question { plan: self.plan, claim: self.number, keys }))
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.holdouts.values().filter_map(Holdout::due_at).min()
    }

    /// Returns the keys that have become free.
    pub(super) fn handle_answer(&mut self, peer: NodeId, question: &Question, answer: Option<Answer>) -> Vec<TaskKey> {
        let Some(holdout) = self.holdouts.get_mut(&peer).filter(|_| question.claim == self.number) else {
            return Vec::new();
        };
        holdout.is_asked = false;
        let Some(answer) = answer else { return Vec::new() };
        let mut released: Vec<TaskKey> = match answer.runs {
            Some(runs) => {
                let ended = question.keys().zip(runs).filter(|(_, runs)| !runs);
                ended.filter_map(|(key, _)| holdout.keys.take(&key)).collect()
            }
            None => self.holdouts.remove(&peer).into_iter().flat_map(|holdout| holdout.keys).collect(),
        };
        released.retain(|key| self.is_free(key));
        released
    }

    /// The members that keys wait for.
    pub(super) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.holdouts.iter().filter(|(_, holdout)| !holdout.keys.is_empty()).map(|(peer, _)| *peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handover::message::tests::assert_golden;

    #[test]
    fn messages_have_the_same_bytes_in_every_release() {
        assert_golden(Question { plan: 7, claim: 8, keys: vec![(9, b"k".into())] }, &[7, 8, 1, 9, 1, b'k']);
        assert_golden(Some(Answer { runs: Some(vec![true, false]), fence: 9 }), &[1, 1, 2, 1, 0, 9]);
    }
}
