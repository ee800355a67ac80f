//! A node's request to start the shards that it has won under one plan.
//!
//! The node asks every member that lists the work. It cannot know the last owner, because views differ, and because shards also
//! move between members that stay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Backoff, Instant, NodeId};

/// The pause before a member is asked again. It doubles, because most tasks stop at once, and some take seconds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

/// Shards that wait until no other member runs them. Answers count only for the claim that has asked.
#[derive(Debug)]
pub(super) struct Claim {
    /// The fence under which the shards start. No two claims of a process have the same.
    pub(super) fence: u64,
    /// The shards that have not started.
    pub(super) shards: BTreeSet<u32>,
    /// The members that may still run some of them.
    holdouts: BTreeMap<NodeId, Holdout>,
}

#[derive(Debug)]
struct Holdout {
    /// The claimed shards that the member runs. `None`: it has not said so yet.
    runs: Option<BTreeSet<u32>>,
    /// `None` while a question is in flight.
    ask_at: Option<Instant>,
    pause: Duration,
}

impl Claim {
    pub(super) fn new(now: Instant, fence: u64, shards: BTreeSet<u32>, peers: &[NodeId]) -> Self {
        let holdout = || Holdout { runs: None, ask_at: Some(now), pause: BACKOFF.pause(0) };
        Self { fence, shards, holdouts: peers.iter().map(|peer| (*peer, holdout())).collect() }
    }

    /// The members to ask now.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<NodeId> {
        let mut due = Vec::new();
        for (peer, holdout) in &mut self.holdouts {
            if holdout.ask_at.take_if(|at| *at <= now).is_some() {
                due.push(*peer);
            }
        }
        due
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.holdouts.values().filter_map(|holdout| holdout.ask_at).min()
    }

    /// The member runs no claimed shards but these.
    pub(super) fn on_stopping(&mut self, now: Instant, peer: NodeId, stopping: &[u32]) {
        let runs: BTreeSet<u32> = stopping.iter().copied().filter(|shard| self.shards.contains(shard)).collect();
        if runs.is_empty() {
            self.holdouts.remove(&peer);
        } else if let Some(holdout) = self.holdouts.get_mut(&peer) {
            holdout.runs = Some(runs);
            self.ask_again(now, peer);
        }
    }

    pub(super) fn ask_again(&mut self, now: Instant, peer: NodeId) {
        if let Some(holdout) = self.holdouts.get_mut(&peer) {
            holdout.ask_at = Some(now + holdout.pause);
            holdout.pause = BACKOFF.after(holdout.pause);
        }
    }

    /// The claimed shards that no other member runs.
    pub(super) fn free_shards(&self) -> BTreeSet<u32> {
        let runs: Option<Vec<&BTreeSet<u32>>> = self.holdouts.values().map(|holdout| holdout.runs.as_ref()).collect();
        let Some(runs) = runs else { return BTreeSet::new() };
        let elsewhere: BTreeSet<u32> = runs.into_iter().flatten().copied().collect();
        &self.shards - &elsewhere
    }

    /// The members that the shards wait for.
    pub(super) fn holdouts(&self) -> impl Iterator<Item = NodeId> {
        self.holdouts.keys().copied()
    }
}
