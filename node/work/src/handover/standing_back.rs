//! For how long a node whose tasks all keep failing leaves their shards to other members.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};

use super::plan::Plan;
use super::task::{CALLABLE_REST_MAX, HEALTHY_AFTER, Progress};

/// It grows while the shards fail only at this node, because each try interrupts them.
const PERIOD: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));
/// How often each task has to fail in a row.
const FAILURES: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct StandingBack {
    /// How often in a row the node has failed again, while other members have kept taking shards.
    relapses: u32,
    /// The period if no other member takes shards.
    shortest: Duration,
    returned_at: Option<Instant>,
}

impl StandingBack {
    fn is_on_trial(&self, now: Instant) -> bool {
        self.returned_at.is_some_and(|at| now.since(at) < HEALTHY_AFTER)
    }

    /// After how many failures of each task the node stands back.
    pub(super) fn failures_max(&self, now: Instant) -> u32 {
        if self.is_on_trial(now) { 1 } else { FAILURES }
    }

    pub(super) fn begin(&mut self, now: Instant, progress: Progress) {
        if !self.is_on_trial(now) {
            self.relapses = 0;
        }
        self.shortest = if progress == Progress::Unknown { PERIOD.pause(0) } else { CALLABLE_REST_MAX };
    }

    /// If all members fail, the cause is not this node.
    pub(super) fn follow(&mut self, plan: &Plan) {
        if !plan.has_other_taker {
            self.relapses = 0;
        }
    }

    /// `None`: a singleton stays where it works.
    pub(super) fn period(&self, plan: &Plan) -> Option<Duration> {
        if plan.has_other_taker { (plan.shards > 1).then(|| PERIOD.pause(self.relapses)) } else { Some(self.shortest) }
    }

    pub(super) fn end(&mut self, now: Instant, plan: &Plan) {
        self.returned_at = Some(now);
        self.relapses += u32::from(plan.has_other_taker);
    }
}
