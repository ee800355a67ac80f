//! The steps in which a node leaves its cluster, so that no call fails because of it. They follow
//! [winding down](crate::winding_down), and cannot be undone.
//!
//! The driver carries out each step, and asks again a moment later.

use std::time::Duration;

use swimring_membership::Instant;

/// How often the driver asks for the next step.
pub const POLL_EVERY: Duration = Duration::from_millis(10);
/// How long the node still serves callers that do not know yet that its keys have new owners.
pub const DRAIN_TIME: Duration = Duration::from_millis(500);
/// How long the node takes to send its goodbye.
const GOODBYE_TIME: Duration = Duration::from_millis(200);
/// How long the other members may take to close their connections after their last replies. A paused member cannot delay
/// the shutdown any longer.
const CLOSING_MAX: Duration = Duration::from_millis(2_500);
/// The most that is reserved for the goodbye at the end of the grace period.
const GOODBYE_RESERVE_MAX: Duration = Duration::from_millis(1_500);
/// The longest grace period.
pub(crate) const GRACE_MAX: Duration = Duration::from_secs(86_400);

/// The work that is still in flight on a node.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Unfinished {
    /// Calls that this node makes, and its actors that have failed or were dropped since it gave up its keys.
    pub own: usize,
    /// Calls of other members that run on this node.
    pub of_others: usize,
    /// Members that still have to be sent something, and large answers that may not have arrived.
    pub unsaid: usize,
}

impl Unfinished {
    /// Whether nothing is in flight.
    pub fn is_over(self) -> bool {
        self == Self::default()
    }
}

/// What the driver does next.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ShutdownStep {
    /// Give up the keys, so that other members own them.
    GiveUpKeys,
    /// Accept no more calls from other members.
    StopAccepting,
    /// Make no more calls.
    StopCalling,
    /// Tell the other members that this node leaves.
    SayGoodbye,
    /// Ask again after [`POLL_EVERY`].
    Wait,
    /// Close all remaining connections.
    Close,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Stage {
    OwnsKeys,
    GaveUpKeys,
    Draining { until: Instant },
    FinishesForOthers,
    Finishes,
    SaysGoodbye { sent: Instant, until: Instant },
    Over,
}

/// The shutdown of a node.
#[derive(Clone, Debug)]
pub struct Shutdown {
    stage: Stage,
    grace: Duration,
    /// When the work in flight is cut off.
    last: Instant,
    /// When the grace period ends.
    end: Instant,
    /// Whether other members still have to take over entries.
    has_entries: bool,
    /// When the node gave up its keys, if that was before it began to leave.
    cordoned_since: Option<Instant>,
}

impl Shutdown {
    /// The node begins to leave, and has this grace period to do so.
    pub fn new(now: Instant, grace: Duration) -> Self {
        let grace = grace.min(GRACE_MAX);
        let end = now + grace;
        Self {
            stage: Stage::OwnsKeys,
            grace,
            last: now + (grace - GOODBYE_RESERVE_MAX.min(grace / 4)),
            end,
            has_entries: false,
            cordoned_since: None,
        }
    }

    /// Notes that the node gave up its keys earlier. Callers have known the new owners since then.
    pub fn note_cordoned(&mut self, since: Option<Instant>) {
        self.cordoned_since = since;
    }

    /// When the calls in flight are cut off.
    pub fn last(&self) -> Instant {
        self.last
    }

    /// Notes whether the node has entries that other members still have to take over. It serves them until they have.
    pub fn note_entries(&mut self, has_entries: bool) {
        self.has_entries = has_entries;
    }

    /// The next step, given the work in flight and the number of open connections for calls.
    pub fn next(&mut self, now: Instant, unfinished: Unfinished, connections: usize) -> ShutdownStep {
        let is_late = now >= self.last;
        match self.stage {
            Stage::OwnsKeys => {
                self.stage = Stage::GaveUpKeys;
                ShutdownStep::GiveUpKeys
            }
            Stage::GaveUpKeys => {
                let since = self.cordoned_since.unwrap_or(now);
                self.stage = Stage::Draining { until: since + DRAIN_TIME.min(self.grace / 4) };
                ShutdownStep::Wait
            }
            Stage::Draining { until } if now >= until && (!self.has_entries || is_late) => {
                self.stage = Stage::FinishesForOthers;
                ShutdownStep::StopAccepting
            }
            // Handlers that run here for other members may have to make calls.
            Stage::FinishesForOthers if unfinished.of_others == 0 || is_late => {
                self.stage = Stage::Finishes;
                ShutdownStep::StopCalling
            }
            Stage::Finishes if unfinished.is_over() || is_late => {
                let until = self.end.min(now + GOODBYE_TIME + CLOSING_MAX);
                self.stage = Stage::SaysGoodbye { sent: (now + GOODBYE_TIME).min(until), until };
                ShutdownStep::SayGoodbye
            }
            Stage::SaysGoodbye { sent, until } if now >= until || now >= sent && connections == 0 => {
                self.stage = Stage::Over;
                ShutdownStep::Close
            }
            Stage::Over => ShutdownStep::Close,
            _ => ShutdownStep::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_accepted_until_others_have_the_entries_or_the_time_is_over() {
        let at = Instant::from_millis;
        let accepts_until = |taken: u64| {
            let mut shutdown = Shutdown::new(at(0), Duration::from_millis(10_000));
            let mut steps = (0..20_000).filter(|now| {
                shutdown.note_entries(*now < taken);
                shutdown.next(at(*now), Unfinished::default(), 0) == ShutdownStep::StopAccepting
            });
            steps.next()
        };
        assert_eq!([0, 3_000, u64::MAX].map(accepts_until), [Some(501), Some(3_000), Some(8_500)]);
    }

    #[test]
    fn a_node_that_was_cordoned_for_a_while_leaves_sooner() {
        let at = Instant::from_millis;
        let stops_accepting = |since| {
            let mut shutdown = Shutdown::new(at(10_000), Duration::from_millis(10_000));
            shutdown.note_cordoned(since);
            let mut steps = (10_000..20_000)
                .filter(|now| shutdown.next(at(*now), Unfinished::default(), 0) == ShutdownStep::StopAccepting);
            steps.next()
        };
        assert_eq!(
            [None, Some(at(9_800)), Some(at(5_000))].map(stops_accepting),
            [Some(10_501), Some(10_300), Some(10_002)]
        );
    }

    const BUSY: Unfinished = Unfinished { own: 1, of_others: 1, unsaid: 0 };

    /// The steps and their times in milliseconds, for a node that is busy and connected until then.
    fn steps(grace: u64, busy_until: u64, connected_until: u64) -> Vec<(ShutdownStep, u64)> {
        let mut shutdown = Shutdown::new(Instant::from_millis(0), Duration::from_millis(grace));
        let mut steps = Vec::new();
        let mut now = 0;
        while steps.last().is_none_or(|(step, _)| *step != ShutdownStep::Close) {
            let unfinished = if now < busy_until { BUSY } else { Unfinished::default() };
            match shutdown.next(Instant::from_millis(now), unfinished, usize::from(now < connected_until)) {
                ShutdownStep::Wait => now += POLL_EVERY.as_millis() as u64,
                step => steps.push((step, now)),
            }
        }
        steps
    }

    #[test]
    fn a_node_leaves_once_its_calls_have_ended_and_its_peers_have_disconnected() {
        let expected = [
            (ShutdownStep::GiveUpKeys, 0),
            (ShutdownStep::StopAccepting, 500),
            (ShutdownStep::StopCalling, 2_000),
            (ShutdownStep::SayGoodbye, 2_000),
            (ShutdownStep::Close, 2_300),
        ];
        assert_eq!(steps(10_000, 2_000, 2_300), expected);
    }

    #[test]
    fn a_node_has_left_when_its_grace_time_ends_even_if_calls_hang() {
        let times: Vec<u64> = steps(4_000, u64::MAX, u64::MAX).into_iter().map(|(_, at)| at).collect();
        assert_eq!(times, [0, 500, 3_000, 3_000, 4_000]);
        assert_eq!(steps(0, u64::MAX, u64::MAX).last().map(|(_, at)| *at), Some(10));
    }
}
