//! The one probation of a node: how long it stays without keys after a fault that may come back.
//!
//! It ends once the node has been steady for its whole length, or as soon as the cluster needs the node.

use std::time::Duration;

use swimring_membership::{Backoff, Instant};

const LONGEST: Duration = Duration::from_secs(300);
const LENGTHS: Backoff = Backoff::new(Duration::from_secs(3), LONGEST);
/// After so long in service, an earlier probation no longer counts.
const FORGIVEN_AFTER: Duration = Duration::from_secs(600);

/// The fault that has put a node on probation.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    Crashes,
    Ejection,
    SilentStore,
    Removals,
}

#[derive(Copy, Clone, Debug)]
struct Term {
    cause: Cause,
    length: Duration,
    /// When it ends, unless the node has further trouble.
    until: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Probation {
    term: Option<Term>,
    /// The last term that the node has served in full.
    served: Option<Term>,
}

impl Probation {
    /// Begins a term, or begins the present one again. It is twice as long as the last one, which has proved too short.
    pub(crate) fn begin(&mut self, now: Instant, cause: Cause, at_least: Duration) {
        let served = self.recent(now).map_or(Duration::ZERO, |term| term.length);
        let present = self.term.map_or(Duration::ZERO, |term| term.length);
        let length = LENGTHS.after(served).max(present).max(at_least).min(LONGEST);
        self.term = Some(Term { cause, length, until: now + length });
    }

    /// The node has to be steady for the whole length again.
    pub(crate) fn note_trouble(&mut self, now: Instant) {
        if let Some(term) = &mut self.term {
            term.until = now + term.length;
        }
    }

    /// Ends the term early, because the cluster needs the node.
    pub(crate) fn waive(&mut self) {
        self.term = None;
    }

    pub(crate) fn end_if_served(&mut self, now: Instant) {
        if let Some(term) = self.term.take_if(|term| term.until <= now) {
            self.served = Some(term);
        }
    }

    /// `None`: the node is not on probation.
    pub(crate) fn cause(&self) -> Option<Cause> {
        self.term.map(|term| term.cause)
    }

    /// Whether the node is on probation for this cause, or has recently been.
    pub(crate) fn remembers(&self, now: Instant, cause: Cause) -> bool {
        self.term.or(self.recent(now)).is_some_and(|term| term.cause == cause)
    }

    fn recent(&self, now: Instant) -> Option<Term> {
        self.served.filter(|term| now.since(term.until) < FORGIVEN_AFTER)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.term.map(|term| term.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Instant {
        Instant::from_millis(1_000 * second)
    }

    /// Begins a term, lets the node serve it, and returns its seconds.
    fn serve(probation: &mut Probation, second: u64, cause: Cause) -> u64 {
        probation.begin(at(second), cause, Duration::ZERO);
        let until = probation.poll_timeout().unwrap();
        probation.end_if_served(until);
        assert_eq!(probation.cause(), None);
        until.since(at(second)).as_secs()
    }

    #[test]
    fn it_grows_with_each_fault_of_any_kind_until_it_is_forgiven() {
        let mut probation = Probation::default();
        let faults = [(0, Cause::Crashes), (50, Cause::Ejection), (99, Cause::Removals), (800, Cause::SilentStore)];
        assert_eq!(faults.map(|(second, cause)| serve(&mut probation, second, cause)), [3, 6, 12, 3]);
        let longest = (3..20).map(|round| serve(&mut probation, 400 * round, Cause::Removals)).max();
        assert_eq!(longest, Some(LONGEST.as_secs()));
    }

    #[test]
    fn it_ends_only_after_its_whole_length_without_trouble() {
        let mut probation = Probation::default();
        probation.begin(at(0), Cause::Removals, Duration::from_secs(16));
        probation.note_trouble(at(10));
        probation.end_if_served(at(25));
        assert_eq!(probation.cause(), Some(Cause::Removals));
        probation.end_if_served(at(26));
        assert_eq!(probation.cause(), None);
    }

    #[test]
    fn a_term_that_was_not_served_does_not_lengthen_the_next() {
        let mut probation = Probation::default();
        probation.begin(at(0), Cause::Removals, Duration::ZERO);
        probation.begin(at(1), Cause::Removals, Duration::ZERO);
        probation.waive();
        assert_eq!(serve(&mut probation, 2, Cause::Removals), 3);
    }
}
