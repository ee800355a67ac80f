//! Ends the leases of removed members while verdicts cannot.
//!
//! No member renews the lease of a suspect. But a suspicion that only this node knows of stops nothing, and this node may
//! have missed a refutation. So a countdown begins with a majority from after the suspicion, and ends with one that has
//! this node's view.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instant, NodeId};

use crate::leases::RIVALS_END_WITHIN;

/// For how long after a suspicion a restart can lengthen its countdown. A crash loop would otherwise stop the failover.
const RESTARTS_COUNT_FOR: Duration = RIVALS_END_WITHIN.saturating_mul(2);

/// When the last polls began that a majority has answered.
#[derive(Copy, Clone, Debug)]
pub(super) struct Majorities {
    pub(super) confirmed_at: Instant,
    /// That majority had this node's view.
    pub(super) agreed_at: Instant,
}

#[derive(Copy, Clone, Debug)]
struct Countdown {
    suspected_at: Instant,
    stage: Stage,
}

#[derive(Copy, Clone, Debug)]
enum Stage {
    /// The voters may still renew the lease, until a majority has answered a poll from this time.
    Unconfirmed {
        since: Instant,
    },
    Running {
        ends: Instant,
    },
}

impl Countdown {
    /// When the poll that this countdown waits for may begin.
    fn awaits_poll_from(&self) -> Instant {
        match self.stage {
            Stage::Unconfirmed { since } => since,
            Stage::Running { ends } => ends,
        }
    }
}

/// One for each suspect or removed member that may still have a lease.
#[derive(Debug, Default)]
pub(super) struct Countdowns(BTreeMap<NodeId, Countdown>);

impl Countdowns {
    pub(super) fn begin(&mut self, now: Instant, suspect: NodeId) {
        self.0.insert(suspect, Countdown { suspected_at: now, stage: Stage::Unconfirmed { since: now } });
    }

    /// A restarted voter has forgotten the suspicions, and may have renewed any lease.
    pub(super) fn note_restart(&mut self, now: Instant) {
        for countdown in self.0.values_mut() {
            if now < countdown.suspected_at + RESTARTS_COUNT_FOR {
                countdown.stage = Stage::Unconfirmed { since: now };
            }
        }
    }

    /// A member that is no longer accused needs no countdown.
    pub(super) fn follow(&mut self, now: Instant, last: Majorities, is_accused: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, countdown| {
            match countdown.stage {
                Stage::Unconfirmed { since } if since <= last.confirmed_at => {
                    countdown.stage = Stage::Running { ends: now + RIVALS_END_WITHIN };
                }
                Stage::Running { ends } if ends <= last.agreed_at => return false,
                _ => {}
            }
            is_accused(*node)
        });
    }

    /// When the next poll would advance a countdown.
    pub(super) fn awaits_poll_from(&self) -> Option<Instant> {
        self.0.values().map(Countdown::awaits_poll_from).min()
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUSPECT: NodeId = NodeId::from_u128(1);

    fn at(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    fn suspected_at(millis: u64) -> Countdowns {
        let mut countdowns = Countdowns::default();
        countdowns.begin(at(millis), SUSPECT);
        countdowns
    }

    fn majorities(confirmed: u64, agreed: u64) -> Majorities {
        Majorities { confirmed_at: at(confirmed), agreed_at: at(agreed) }
    }

    /// Returns whether the suspect may still have a lease.
    fn confirm(countdowns: &mut Countdowns, millis: u64) -> bool {
        countdowns.follow(at(millis), majorities(millis, millis), |_| true);
        countdowns.contains(SUSPECT)
    }

    #[test]
    fn a_countdown_begins_only_with_a_majority_from_after_the_suspicion() {
        let mut countdowns = suspected_at(1_000);
        countdowns.follow(at(1_000), majorities(999, 999), |_| true);
        assert!(confirm(&mut countdowns, 3_000));
        assert!(confirm(&mut countdowns, 7_399));
        assert!(!confirm(&mut countdowns, 7_400));
    }

    #[test]
    fn a_countdown_ends_only_with_a_majority_that_agrees_after_its_end() {
        let mut countdowns = suspected_at(0);
        confirm(&mut countdowns, 0);
        countdowns.follow(at(6_000), majorities(6_000, 4_399), |_| true);
        assert_eq!(countdowns.awaits_poll_from(), Some(at(4_400)));
    }

    #[test]
    fn a_restart_begins_a_countdown_anew_but_a_crash_loop_does_not_stop_it() {
        let mut countdowns = suspected_at(0);
        let ends_at = (0..20_000).step_by(200).find(|millis| {
            if millis % 2_000 == 0 {
                countdowns.note_restart(at(*millis));
            }
            !confirm(&mut countdowns, *millis)
        });
        assert_eq!(ends_at, Some(8_000 + 4_400));
    }
}
