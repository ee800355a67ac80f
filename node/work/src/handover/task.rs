//! The task of one shard, from its start until this node no longer holds the shard.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};
use swimring_proto::fences::TICK;

/// The pause before a task that has ended by itself starts again. It doubles while the task keeps ending.
const REST: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// The longest pause of a task that takes commands, because its callers wait meanwhile.
pub(super) const CALLABLE_REST_MAX: Duration = Duration::from_secs(2);
/// A task that has not ended by itself for this long counts as healthy again.
pub(super) const HEALTHY_AFTER: Duration = Duration::from_secs(60);

/// How far a task has come, which decides how soon it starts again after a failure.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Progress {
    /// It takes no commands, so nothing shows that.
    #[default]
    Unknown,
    /// It has not asked for a command yet.
    Loading,
    /// It has asked for one.
    Loaded,
    /// It has got one, which may be the cause of its failure.
    Serving,
}

#[derive(Debug)]
pub(super) struct Task {
    /// The number of shards when it started.
    pub(super) shards: u32,
    pub(super) state: State,
    /// When it last ended by itself, and how often in a row it has done so without getting a command.
    last_failure: Option<(Instant, u32)>,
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

    /// Whether the task is meant to continue.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.state, State::Running | State::Resting { .. })
    }

    pub(super) fn is_failing(&self, now: Instant) -> bool {
        self.last_failure.is_some_and(|(at, _)| now.since(at) < HEALTHY_AFTER)
    }

    pub(super) fn failures_in_a_row(&self, now: Instant) -> u32 {
        self.last_failure.filter(|_| self.is_failing(now)).map_or(0, |(_, count)| count)
    }

    /// The task has ended by itself.
    pub(super) fn rest(&mut self, now: Instant, progress: Progress) {
        let earlier = self.failures_in_a_row(now);
        let (count, pause) = match progress {
            Progress::Unknown => (earlier + 1, REST.pause(earlier)),
            Progress::Loading | Progress::Loaded => (earlier + 1, REST.pause(earlier).min(CALLABLE_REST_MAX)),
            Progress::Serving => (0, TICK),
        };
        self.last_failure = Some((now, count));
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
