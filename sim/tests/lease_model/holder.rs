//! A process as the holder of a lease: whether it may serve, and which members it knows to have no lease.

use crate::members::{Member, NODES, PerMember, everyone};
use crate::promises::Promises;
use crate::rules::{Mistake, NEVER, Rules, Seconds};

#[derive(Copy, Clone, Debug)]
pub(crate) struct Lease {
    /// Not later than its poll began.
    pub(crate) from: Seconds,
    pub(crate) until: Seconds,
}

/// A series of leases without a gap.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Term {
    pub(crate) began: Seconds,
    until: Seconds,
    /// Whether it began without a verdict, because of an earlier release.
    pub(crate) began_by_timers: bool,
    /// Until when there was no verdict for that reason.
    by_timers_until: Seconds,
    /// Until when each member may serve without knowing of this term.
    unaware_until: PerMember<Seconds>,
}

#[derive(Clone, Debug)]
pub(crate) struct Holder {
    rules: Rules,
    term: Option<Term>,
    /// For each member, the latest lease whose verdict has cleared it.
    cleared_by: PerMember<Option<Lease>>,
    /// When each member last showed that it has a lease.
    contact: PerMember<Seconds>,
}

impl Holder {
    /// The last process may have had contact with any member.
    pub(crate) fn new(now: Seconds, rules: Rules) -> Self {
        Self { rules, term: None, cleared_by: Default::default(), contact: [now; NODES + 1] }
    }

    pub(crate) fn term(&self, now: Seconds) -> Option<Term> {
        self.term.filter(|term| now < term.until)
    }

    pub(crate) fn lease_left(&self, now: Seconds) -> Seconds {
        self.term(now).map_or(0.0, |term| term.until - now)
    }

    pub(crate) fn serves(&self, now: Seconds) -> bool {
        self.term(now).is_some_and(|term| term.unaware_until.iter().all(|until| *until <= now))
    }

    pub(crate) fn relies_on_timers(&self, now: Seconds) -> bool {
        self.term(now).is_some_and(|term| now < term.by_timers_until)
    }

    /// The lease under which this process may take the keys and the task of a member.
    pub(crate) fn clearance(&self, now: Seconds, member: Member) -> Option<Lease> {
        self.cleared_by[member].filter(|lease| now < lease.until)
    }

    pub(crate) fn renew(&mut self, now: Seconds, me: Member, lease: Lease, verdict: &Promises) {
        if lease.until <= now {
            return;
        }
        let by_timers = verdict.earlier_release_until > lease.from;
        let mut term = self.term(now).unwrap_or_else(|| self.begin_term(now, me, lease, by_timers));
        term.until = term.until.max(lease.until);
        if by_timers {
            term.by_timers_until = term.by_timers_until.max(lease.until);
        }
        for member in everyone().filter(|member| *member != me) {
            term.unaware_until[member] = term.unaware_until[member].min(verdict.until(member));
            if self.is_cleared(now, member, lease, verdict) {
                self.cleared_by[member] = Some(lease);
            }
        }
        self.term = Some(term);
    }

    fn begin_term(&self, now: Seconds, me: Member, lease: Lease, by_timers: bool) -> Term {
        let wait_max = if by_timers || self.rules.have(Mistake::NewTermServesAtOnce) {
            0.0
        } else if self.rules.have(Mistake::NewTermWaitsForItsOwnLength) {
            self.rules.margin() * (lease.until - lease.from)
        } else {
            Seconds::INFINITY
        };
        let mut unaware_until = [now + wait_max; NODES + 1];
        unaware_until[me] = NEVER;
        Term { began: now, until: NEVER, began_by_timers: by_timers, by_timers_until: NEVER, unaware_until }
    }

    fn is_cleared(&self, now: Seconds, member: Member, lease: Lease, verdict: &Promises) -> bool {
        let judged_at = if self.rules.have(Mistake::VerdictIgnoresTheAgeOfItsPoll) { now } else { lease.from };
        let is_news = self.contact[member] < lease.from || self.rules.have(Mistake::VerdictOverridesALaterContact);
        let lasts_longer = self.cleared_by[member].is_none_or(|before| before.until < lease.until);
        verdict.until(member) <= judged_at && is_news && lasts_longer
    }

    /// A member has shown that it has a lease.
    pub(crate) fn note_contact(&mut self, now: Seconds, member: Member) {
        self.contact[member] = now;
        self.cleared_by[member] = None;
    }

    /// A member has answered a poll that this process sent at the given time.
    pub(crate) fn note_answer(&mut self, member: Member, polled: Seconds) {
        if let Some(term) = self.term.as_mut().filter(|term| term.began < polled) {
            term.unaware_until[member] = NEVER;
        }
    }
}
