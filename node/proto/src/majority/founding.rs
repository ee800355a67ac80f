//! How the first voters are chosen: by Paxos among nodes that are in no cluster, or by an operator.

use std::time::Duration;

use swimring_membership::Instant;

use super::paxos::{Choice, Rider};
use super::voters::{VOTERS_MAX, Voter, Voters};
use super::{Electorate, LEASE, LastAnswer, Majority};
use crate::epochs::{EPOCHS_SKIPPED, List, Lists, Readiness};

/// With a lower `--expect`, silent seeds only delay a founding.
pub const EXPECTED_FOR_SEEDS: usize = 3;

/// The number of a founding counts the seconds until this time of day, in 2514. So the older of two outranks the other.
const LAST_SECOND: u64 = 1 << 34;
const RANDOM_BITS: u32 = 16;

impl Majority {
    /// Whether all present members are in no cluster, and the absent seeds cannot be one.
    pub(super) fn may_found(&self, view: &impl Electorate) -> bool {
        let Some(expected) = self.expected else { return false };
        let has_no_voters = |node| self.heard.get(&node).is_some_and(|heard| heard.status.edition.is_none());
        let is_only_cluster = || {
            expected < EXPECTED_FOR_SEEDS || view.owners().next().is_some() || 2 * view.count_absent_seeds() < expected
        };
        view.is_joined()
            && !view.has_earlier_release()
            && 2 * (view.candidates().count() + 1) > expected
            && view.candidates().all(has_no_voters)
            && is_only_cluster()
    }

    pub(super) fn is_founding_quorum(&self, view: &impl Electorate, counts: impl Fn(&LastAnswer) -> bool) -> bool {
        let members = self.expected.unwrap_or(0).max(view.candidates().count() + 1);
        2 * self.heard.values().filter(|heard| counts(heard)).count() > members
    }

    /// Blank stores begin with epochs. `None` while they do not know whether other members have saved values.
    pub(super) fn wanted_founding(&mut self, now: Instant, view: &impl Electorate) -> Option<Choice> {
        let stores: Vec<Readiness> =
            self.statuses_of_weighted(view).flatten().map(|status| status.addendum.store.readiness).collect();
        let has_no_values = stores.iter().all(|store| matches!(store, Readiness::Blank | Readiness::Starting));
        if has_no_values && stores.contains(&Readiness::Starting) {
            return None;
        }
        let lists =
            (has_no_values && !stores.is_empty() && view.allows_epochs()).then(|| Lists::blank(self.rng.next_u64()));
        Some(Choice {
            members: self.first_voters(now, view),
            rider: Rider { founding: self.draw_founding(now), lists },
        })
    }

    /// Makes the members that have just answered the voters, whatever has become of the earlier ones. Returns false if this node has a majority.
    pub(crate) fn reset(&mut self, now: Instant, view: &impl Electorate) -> bool {
        if self.expected.is_none() || self.has_lease(now) {
            return false;
        }
        let founding = match self.edition() {
            Some(replaced) => replaced.founding.wrapping_add(1 + self.rng.below(1 << RANDOM_BITS)),
            None => self.draw_founding(now),
        };
        let skipped = EPOCHS_SKIPPED + self.rng.below(EPOCHS_SKIPPED);
        let lists = self
            .state
            .lists
            .as_ref()
            .map(|lists| lists.followed_by(List { epoch: lists.epoch() + skipped, copies: 0, owners: Vec::new() }));
        self.adopt(now, Voters::founded(founding, self.first_voters(now, view)), lists);
        self.extend_lease(view, now + LEASE);
        true
    }

    fn draw_founding(&mut self, now: Instant) -> u64 {
        let second = self.day_offset_s.wrapping_add(now.as_millis() / 1_000);
        LAST_SECOND.saturating_sub(second) << RANDOM_BITS | self.rng.below(1 << RANDOM_BITS)
    }

    pub fn set_time_of_day(&mut self, now: Instant, time_of_day: Duration) {
        self.day_offset_s = time_of_day.as_secs().wrapping_sub(now.as_millis() / 1_000);
    }

    /// This node, and those that have just answered.
    fn first_voters(&self, now: Instant, view: &impl Electorate) -> Vec<Voter> {
        let others = self.recent_answers(now).filter(|(voter, _)| voter.node != self.me).map(|(voter, _)| voter);
        let mut members: Vec<Voter> = [self.as_voter()].into_iter().chain(others).collect();
        if members.iter().any(|voter| view.has_weight(voter.node)) {
            members.retain(|voter| view.has_weight(voter.node));
        }
        members.truncate(VOTERS_MAX);
        members
    }
}
