//! The members that keep the records, how far this node has exchanged its board with each, and what time it is by their clocks.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Formats, Instance, Instant, Member, Phase};

use super::{Board, Exchange};
use crate::view::View;

/// In a larger cluster, those with the lowest ids are the keepers.
const KEEPERS_MAX: usize = 15;
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The node's own clock counts if it is this close to the median. That is more than a message takes.
const CLOCK_TOLERANCE_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub struct Keepers {
    others: BTreeMap<Instance, Keeper>,
    pub includes_me: bool,
    /// In each round, this node exchanges its changes with all keepers. 0: it knows of no job.
    round: u64,
}

#[derive(Debug, Default)]
struct Keeper {
    /// Up to which change it has this node's records, and this node has its records.
    sent: u64,
    received: u64,
    finished_round: u64,
    /// The round of the exchange in flight.
    asked_in: Option<u64>,
    ask_at: Instant,
    /// Its time of day, and when it has told it.
    clock: Option<(u64, Instant)>,
}

impl Keeper {
    fn due_at(&self, round: u64) -> Option<Instant> {
        (self.asked_in.is_none() && self.finished_round < round).then_some(self.ask_at)
    }
}

impl Keepers {
    pub fn follow(&mut self, view: &View) {
        let keeps = |member: &&Member| {
            member.is_in_service()
                && member.record.phase() != Phase::Joining
                && member.record.formats().contains(Formats::JOBS)
        };
        let all = Vec::from_iter(view.members().filter(keeps).take(KEEPERS_MAX).map(|member| member.record.instance()));
        self.includes_me = all.contains(&view.me());
        self.others.retain(|keeper, _| all.contains(keeper));
        for keeper in all.into_iter().filter(|keeper| *keeper != view.me()) {
            self.others.entry(keeper).or_default();
        }
    }

    pub fn begin_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    /// Whether all keepers have finished a round.
    pub fn have_all(&self, round: u64) -> bool {
        self.others.values().all(|keeper| keeper.finished_round >= round)
    }

    /// Whether more than half have.
    pub fn have_most(&self, round: u64) -> bool {
        let behind = self.others.values().filter(|keeper| keeper.finished_round < round).count();
        behind == 0 || 2 * behind < self.others.len() + usize::from(self.includes_me)
    }

    pub fn poll_request(&mut self, now: Instant, board: &Board) -> Option<(Instance, Exchange)> {
        self.round = self.round.max(u64::from(board.changes() > 0));
        let (process, keeper) =
            self.others.iter_mut().find(|(_, keeper)| keeper.due_at(self.round).is_some_and(|at| at <= now))?;
        keeper.asked_in = Some(self.round);
        Some((*process, Exchange { received: keeper.received, ..board.since(keeper.sent) }))
    }

    pub fn poll_timeout(&self) -> Option<Instant> {
        self.others.values().filter_map(|keeper| keeper.due_at(self.round)).min()
    }

    /// `None`: the call has failed.
    pub fn handle_response(&mut self, now: Instant, from: Instance, request: &Exchange, response: Option<&Exchange>) {
        let Some(keeper) = self.others.get_mut(&from) else { return };
        let Some((round, response)) = keeper.asked_in.take().zip(response) else {
            keeper.ask_at = now + RETRY_AFTER;
            return;
        };
        keeper.sent = request.until;
        keeper.received = response.until;
        keeper.clock = Some((response.clock_ms, now));
        if !request.has_more && !response.has_more {
            keeper.finished_round = round;
        }
    }

    /// The median of the keepers' clocks, so that one wrong clock moves no run. Of two, the later one counts: it repeats none.
    pub fn time_of_day_ms(&self, now: Instant, own_ms: u64) -> u64 {
        let told = self.others.values().filter_map(|keeper| keeper.clock);
        let mut clocks = Vec::from_iter(
            told.map(|(time, at)| time.saturating_add(now.since(at).as_millis() as u64)).chain([own_ms]),
        );
        clocks.sort_unstable();
        let median = clocks[clocks.len() / 2];
        if median.abs_diff(own_ms) <= CLOCK_TOLERANCE_MS { own_ms } else { median }
    }
}
