//! The task of one shard, from its start until this node no longer holds the shard.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};

/// The pause before a task that has ended by itself starts again. It doubles while the task keeps ending.
const REST: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A task that has not ended by itself for this long counts as healthy again.
pub(super) const HEALTHY_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Task {
    /// The number of shards when it started.
    pub(super) shards: u32,
    pub(super) state: State,
    /// When it last ended by itself, and the pause after that.
    last_failure: Option<(Instant, Duration)>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum State {
    Running,
    /// It has ended by itself. The node keeps the shard, and starts the task again.
    Resting {
        until: Instant,
    },
    /// It was asked to stop, and is aborted at the deadline.
    Stopping {
        deadline: Instant,
    },
    /// It was aborted. Only a task that blocks its thread stays in this state.
    Aborted,
}

impl Task {
    pub(super) fn new(shards: u32) -> Self {
        Self { shards, state: State::Running, last_failure: None }
    }

    /// Whether the task is meant to go on.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.state, State::Running | State::Resting { .. })
    }

    pub(super) fn is_failing(&self, now: Instant) -> bool {
        self.last_failure.is_some_and(|(at, _)| now.since(at) < HEALTHY_AFTER)
    }

    /// Whether it has failed at least three times in a row.
    pub(super) fn keeps_failing(&self, now: Instant) -> bool {
        self.is_failing(now) && self.last_failure.is_some_and(|(_, pause)| pause >= REST.pause(2))
    }

    /// The task has ended by itself.
    pub(super) fn rest(&mut self, now: Instant) {
        let pause = match self.last_failure {
            Some((_, last)) if self.is_failing(now) => REST.after(last),
            _ => REST.pause(0),
        };
        self.last_failure = Some((now, pause));
        self.state = State::Resting { until: now + pause };
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Resting { until } => Some(until),
            State::Stopping { deadline } => Some(deadline),
            State::Running | State::Aborted => None,
        }
    }
}
