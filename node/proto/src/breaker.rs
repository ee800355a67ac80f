//! A circuit breaker for one connection to a process that is called.
//!
//! A missing answer to a call proves nothing, because handlers may take long. But every process answers at once when it
//! is asked for its clock. So a silent process is asked for that, and if it does not answer, the breaker opens: the
//! process gets no more calls. It is asked again and again (half open), and the first thing that arrives closes the
//! breaker.
//!
//! A connection that is silent for long is closed. QUIC doubles the time between its retransmissions, so after a minute
//! of heavy loss the connection may need another minute once the path works again. A new connection does not.

use std::time::Duration;

use swimring_membership::Instant;

/// How long a process that is called may be silent before it is asked for its clock.
pub const ASKED_AFTER: Duration = Duration::from_millis(500);
/// How long the answer may take before the breaker opens. The timeouts of membership are not much longer.
const OPEN_AFTER: Duration = Duration::from_millis(1_500);
/// How often the process is asked while the breaker is open.
const ASKED_EVERY: Duration = Duration::from_millis(500);
/// How long the breaker stays open before the connection is closed, if no attempt on it waits for an answer. Most calls
/// have ended by then.
const CLOSED_AFTER: Duration = Duration::from_secs(8);
/// The same if an attempt does wait for an answer: the process may only be paused, and still answer.
const CLOSED_AFTER_IF_PENDING: Duration = Duration::from_secs(28);
/// If a check comes this much too late, this process itself was stalled. The answer may have arrived unread.
const STALLED_BY: Duration = Duration::from_millis(250);

/// The circuit breaker of one connection.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    asked: Option<Instant>,
    /// Since when the process gets no calls.
    open: Option<Instant>,
}

/// What to do about a silent process.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Nothing yet.
    Wait,
    /// Ask for its clock.
    Ask,
    /// Close the connection.
    GiveUp,
}

impl Breaker {
    /// Something has arrived.
    pub(crate) fn heard(&mut self) {
        *self = Self::default();
    }

    /// Whether the process gets no calls.
    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the process was asked and has not answered yet.
    pub(crate) fn has_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// When the process was last asked, if it has not answered yet.
    pub(crate) fn asked_at(&self) -> Option<Instant> {
        self.asked
    }

    /// When to call [`check`](Self::check). `silent_since` is the time since which an answer is due and nothing has
    /// arrived.
    pub(crate) fn due(&self, silent_since: Option<Instant>) -> Option<Instant> {
        match self.asked {
            Some(asked) if self.is_open() => Some(asked + ASKED_EVERY),
            Some(asked) => Some(asked + OPEN_AFTER),
            None => silent_since.map(|since| since + ASKED_AFTER),
        }
    }

    /// Decides what to do now. `pending` says whether an attempt was handed over and waits for its answer.
    pub(crate) fn check(&mut self, now: Instant, silent_since: Option<Instant>, pending: bool) -> Action {
        let Some(due) = self.due(silent_since).filter(|due| *due <= now) else { return Action::Wait };
        let late = now.since(due) > STALLED_BY;
        let was_asked = self.asked.replace(now).is_some();
        let patience = if pending { CLOSED_AFTER_IF_PENDING } else { CLOSED_AFTER };
        match self.open {
            Some(since) if !late && now.since(since) >= patience => return Action::GiveUp,
            Some(_) if late => self.open = Some(now),
            None if was_asked && !late => self.open = Some(now),
            _ => {}
        }
        // An overloaded process that went on asking hundreds of peers would never catch up with their answers.
        if late && was_asked { Action::Wait } else { Action::Ask }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    #[test]
    fn a_silent_process_is_asked_then_gets_no_calls_and_is_asked_again() {
        let mut breaker = Breaker::default();
        let since = Some(at(1_000));
        assert_eq!(breaker.due(since), Some(at(1_500)));
        assert_eq!(breaker.check(at(1_499), since, false), Action::Wait);
        assert_eq!(breaker.check(at(1_500), since, false), Action::Ask);
        assert!(!breaker.is_open());
        assert_eq!(breaker.due(None), Some(at(3_000)), "even if nothing waits for an answer any more");
        assert_eq!(breaker.check(at(3_000), since, false), Action::Ask);
        assert!(breaker.is_open());
        assert_eq!(breaker.due(None), Some(at(3_500)));
        assert_eq!(breaker.check(at(3_500), None, false), Action::Ask);
        breaker.heard();
        assert!(!breaker.is_open());
        assert_eq!(breaker.due(None), None);
    }

    /// Checks whenever that is due, beginning at `from`, until the breaker wants something else than to ask.
    fn check_on(breaker: &mut Breaker, from: Instant, pending: bool) -> (Instant, Action) {
        let checks = std::iter::successors(Some(from), |now| Some(*now + ASKED_EVERY));
        let mut checks = checks.map(|now| (now, breaker.check(now, None, pending)));
        checks.find(|(_, check)| *check != Action::Ask).expect("it stops asking at some time")
    }

    #[test]
    fn a_connection_that_is_silent_for_long_is_given_up() {
        let mut breaker = Breaker::default();
        assert_eq!(breaker.check(at(500), Some(at(0)), false), Action::Ask);
        assert_eq!(check_on(&mut breaker, at(2_000), false), (at(10_000), Action::GiveUp));
        let mut breaker = Breaker::default();
        assert_eq!(breaker.check(at(500), Some(at(0)), true), Action::Ask);
        assert_eq!(
            check_on(&mut breaker, at(2_000), true),
            (at(30_000), Action::GiveUp),
            "an attempt waits for its answer"
        );
    }

    #[test]
    fn a_process_that_was_stalled_itself_waits_for_unread_answers_first() {
        let mut breaker = Breaker::default();
        let since = Some(at(0));
        assert_eq!(breaker.check(at(500), since, false), Action::Ask);
        assert_eq!(breaker.check(at(20_000), since, false), Action::Wait);
        assert!(!breaker.is_open());
        assert_eq!(breaker.check(at(21_500), since, false), Action::Ask);
        assert!(breaker.is_open());
        assert_eq!(breaker.check(at(50_000), since, false), Action::Wait, "the answer may have arrived unread");
        assert_eq!(check_on(&mut breaker, at(50_500), false), (at(58_000), Action::GiveUp));
    }
}
