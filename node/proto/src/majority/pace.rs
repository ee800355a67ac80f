//! Who proposes a list of owners, and how quickly. Calls for the keys that move wait until it is chosen.
//!
//! The oldest present voter *leads*: it polls quickly after each change. The others propose only if it fails to. That
//! merely avoids duels, and no promise depends on it.

use std::time::Duration;

use swimring_membership::Instant;

use super::paxos::{Proposal, Vote};
use super::{Electorate, LEASE, Majority, RETRY_AFTER};

/// The shortest pause between the leader's polls: so long for each voter, and at least the minimum.
const PAUSE_PER_VOTER: Duration = Duration::from_millis(2);
const PAUSE_MIN: Duration = Duration::from_millis(8);

/// For how long after a change the leader polls although nothing seems to follow from it.
const WATCHES_FOR: Duration = Duration::from_millis(200);

/// How long the other nodes leave a change to the leader: so long, and a little more for each member.
const PATIENCE: Duration = Duration::from_millis(700);
const PATIENCE_PER_MEMBER: Duration = Duration::from_millis(100);

/// How long a proposer waits after it has met a higher ballot, at most. Otherwise two would outbid each other for ever.
const BACKOFF: Duration = Duration::from_millis(600);
/// After so many defeats in a row, each further one doubles that time, until the rival's votes reach even slow disks.
const QUICK_DEFEATS: u32 = 3;
const DOUBLINGS_MAX: u32 = 8;

/// How long a list waits for each further member that is joining. An epoch costs all stores CPU time.
const WAIT_PER_JOINER: Duration = Duration::from_millis(100);
const WAIT_FOR_JOINERS_MAX: Duration = Duration::from_secs(3);

/// How long a list waits once most voters have given up their keys. The others may be about to, and the next start
/// would need the machines that happen to be last.
const WAIT_FOR_FULL_STOP: Duration = Duration::from_millis(800);

/// A node lets so long for each member pass after another one's poll, which may renew its lease too.
const QUIET_PER_MEMBER: Duration = Duration::from_millis(8);

/// The round trips of polls delay the next ones by at most this much.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// When another node has last polled, and last with a proposal.
    polled_by_other_at: Instant,
    proposed_by_other_at: Instant,
    /// How long the last quorum has taken to answer.
    round_trip: Duration,
    /// When the members or the lists have last changed, or a proposal has begun.
    stirred_at: Instant,
    /// Since when this node has wanted another list.
    wanted_since: Option<Instant>,
    is_still_wanted: bool,
    /// How often it has been outbid since then.
    defeats: u32,
}

impl Pace {
    pub(super) fn note_poll(&mut self, now: Instant, has_request: bool) {
        self.polled_by_other_at = now;
        if has_request {
            self.proposed_by_other_at = now;
        }
    }

    pub(super) fn note_quorum(&mut self, took: Duration) {
        self.round_trip = took.min(ROUND_TRIP_MAX);
    }

    pub(super) fn stir(&mut self, now: Instant) {
        self.stirred_at = now;
    }

    pub(super) fn note_wanted(&mut self, now: Instant) {
        self.wanted_since.get_or_insert(now);
        self.is_still_wanted = true;
    }

    /// Returns the longest pause before the next proposal.
    pub(super) fn note_outbid(&mut self) -> Duration {
        self.defeats = self.defeats.saturating_add(1);
        BACKOFF * 2_u32.pow(self.defeats.saturating_sub(QUICK_DEFEATS).min(DOUBLINGS_MAX))
    }

    /// A wish ends only if no answer to a whole poll has renewed it.
    pub(super) fn begin_poll(&mut self) {
        if !std::mem::take(&mut self.is_still_wanted) {
            self.end_wish();
        }
    }

    pub(super) fn note_chosen(&mut self, now: Instant) {
        self.stir(now);
        self.end_wish();
    }

    fn end_wish(&mut self) {
        self.wanted_since = None;
        self.defeats = 0;
    }
}

impl Majority {
    fn leads(&self, view: &impl Electorate) -> bool {
        let Some(voters) = &self.state.voters else { return view.candidates().all(|node| self.me < node) };
        let mut older = voters.members.iter().take_while(|voter| voter.node != self.me);
        !older.any(|voter| view.is_candidate(voter.node) && Some(voter.node) != self.store.silent)
    }

    /// When a node that does not lead may propose what it has wanted since this time. Younger voters wait longer.
    fn turn_at(&self, wanted_since: Instant, view: &impl Electorate) -> Instant {
        let voters = self.state.voters.iter().flat_map(|voters| &voters.members);
        let older = voters.take_while(|voter| voter.node != self.me).count();
        wanted_since.max(self.pace.proposed_by_other_at)
            + PATIENCE
            + PATIENCE_PER_MEMBER * (view.count_members() + older) as u32
    }

    /// Each poll reaches all members. If all polled as soon as they would like, a large cluster would collapse under that.
    pub(super) fn earliest_poll(&self, view: &impl Electorate) -> Instant {
        let members = view.count_members() as u32;
        let has_succeeded = self.lease_until >= self.polled_at + LEASE;
        let of_round_trip = self.polled_at
            + self.pace.round_trip.max(if has_succeeded {
                Duration::ZERO
            } else {
                (QUIET_PER_MEMBER * members).min(ROUND_TRIP_MAX)
            });
        if self.proposal.as_ref().is_some_and(Proposal::is_active) || self.leaving_since.is_some() || self.leads(view) {
            return of_round_trip;
        }
        let quiet = (QUIET_PER_MEMBER * members).min(ROUND_TRIP_MAX);
        (self.pace.polled_by_other_at + quiet).min(self.polled_at + quiet * members / 2).max(of_round_trip)
    }

    pub(super) fn awaits_full_stop(&self, now: Instant, view: &impl Electorate) -> bool {
        let is_recent = self.pace.wanted_since.is_some_and(|since| now < since + WAIT_FOR_FULL_STOP);
        is_recent
            && self.state.lists.is_some()
            && 2 * self.voters().filter(|voter| view.is_draining(*voter)).count() > self.count_voters()
    }

    pub(super) fn has_turn(&self, now: Instant, view: &impl Electorate) -> bool {
        // Without epochs, the oldest voter may not obey the rule, and never propose.
        let has_leader = self.state.lists.is_some() || self.state.voters.is_none();
        if !has_leader {
            let has_rival = self.state.vote != Vote::default() && now < self.pace.proposed_by_other_at + PATIENCE;
            return !has_rival;
        }
        let since = self.pace.wanted_since.unwrap_or(now);
        let joiners = if self.state.lists.is_some() { view.count_joiners().saturating_sub(1) } else { 0 };
        let awaits_joiners = now < since + (WAIT_PER_JOINER * joiners as u32).min(WAIT_FOR_JOINERS_MAX);
        !awaits_joiners && (self.leads(view) || now >= self.turn_at(since, view))
    }

    /// When epochs need the next poll.
    pub(super) fn poll_for_epochs_at(&self, view: &impl Electorate) -> Option<Instant> {
        let lists = self.state.lists.as_ref()?;
        let Pace { stirred_at, wanted_since, .. } = self.pace;
        let is_watched = || {
            !lists.is_settled()
                || wanted_since.is_some()
                || self.polled_at < stirred_at + WATCHES_FOR + 4 * self.pace.round_trip
        };
        // The pauses grow, because an epoch with a missing arc does not settle for long.
        let pause =
            PAUSE_MIN.max(PAUSE_PER_VOTER * self.count_voters() as u32).max(self.polled_at.since(stirred_at) / 8);
        if self.is_hurried() || self.leads(view) && is_watched() {
            return Some(self.polled_at + pause);
        }
        let is_listed = !self.is_unlisted(self.process_id);
        // The leader polls after each change. If it does not reach this node, the others may have gone on to another epoch.
        let is_passed_over = self.polled_at.max(self.pace.polled_by_other_at) < stirred_at;
        let needs_news = is_passed_over || is_listed != view.owns(self.me);
        let waits_since = wanted_since.or(needs_news.then_some(stirred_at))?;
        Some(self.turn_at(waits_since, view).max(self.polled_at + pause.max(RETRY_AFTER)))
    }
}
