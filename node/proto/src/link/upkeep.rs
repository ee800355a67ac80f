//! The regular upkeep of a link, with or without calls on it.

use std::time::Duration;

use swimring_membership::Instant;

use super::{Link, SILENT_AFTER, TRUSTED_SILENCE};
use crate::peers::{ConnId, SILENCE_MAX};

/// How often the driver calls [`Link::upkeep`].
pub const UPKEEP_EVERY: Duration = Duration::from_secs(10);

impl<T, B: AsRef<[u8]> + Clone> Link<T, B> {
    /// Repeats unanswered requests. Returns the connections that must stay open, because they were used lately or
    /// something is in flight on them. `runs` says whether a call of the other process runs here.
    pub fn upkeep(&mut self, now: Instant, runs: bool) -> Vec<ConnId> {
        let in_use = self.in_use(now, runs).collect();
        self.ask_again(now);
        in_use
    }

    /// Sends something on each connection that would otherwise be silent for longer than [`SILENCE_MAX`]. The driver calls it with
    /// each upkeep if a router between the two processes translates addresses.
    pub fn keep_alive(&mut self, now: Instant) {
        let is_due = |conn: &&mut super::Connection<B>| conn.is_quiet(now + UPKEEP_EVERY, SILENCE_MAX);
        for conn in self.conns.iter_mut().filter(is_due) {
            conn.ask_clock(now);
        }
    }

    /// Asks the other process for a sign of life, which needs no handler.
    #[doc(hidden)]
    pub fn ping(&mut self, now: Instant) {
        if let Some(conn) = self.conns.first_mut() {
            conn.ask_clock(now);
        }
        self.expect_answer(now);
    }

    /// Notes that something is sent to which the other process has to answer.
    #[doc(hidden)]
    pub fn expect_answer(&mut self, now: Instant) {
        if let Some(conn) = self.conns.first_mut() {
            conn.expect_answer(now);
            self.earliest = self.earliest.into_iter().chain(conn.due(true)).min();
        }
    }

    /// Whether the other process has answered a dial, a ping or a call since this was last asked.
    #[doc(hidden)]
    pub fn take_answered(&mut self) -> bool {
        std::mem::take(&mut self.has_answered)
    }

    /// The connections that [`upkeep`](Self::upkeep) returns.
    pub fn in_use(&self, now: Instant, runs: bool) -> impl Iterator<Item = ConnId> {
        let is_busy = runs || self.in_flight_count() > 0;
        let is_used = move |conn: &&super::Connection<B>| {
            is_busy || !conn.backlog.is_empty() || !conn.is_quiet(now, SILENT_AFTER)
        };
        self.conns.iter().filter(is_used).map(|conn| conn.id).chain(self.leaving.iter().copied())
    }

    /// Whether the other process was heard a moment ago, and has not said goodbye. While a call is open, one end keeps
    /// asking for the other's clock.
    #[doc(hidden)]
    pub fn is_lively(&self, now: Instant) -> bool {
        self.conns.iter().any(|conn| !conn.is_quiet(now, TRUSTED_SILENCE))
    }

    /// Whether the link can be dropped: the other process will not come back, and nothing is in flight.
    pub fn is_obsolete(&self, may_return: bool) -> bool {
        !may_return && !self.is_connected() && self.in_flight_count() == 0
    }

    /// A request for the clock that was never answered is repeated. A connection is also asked if nothing was heard on it
    /// since this process replied.
    pub(crate) fn ask_again(&mut self, now: Instant) {
        for conn in &mut self.conns {
            if conn.is_holding_calls() || conn.may_have_lost_replies(now) {
                conn.ask_clock(now);
                conn.expect_answer(now);
                self.earliest = self.earliest.into_iter().chain(conn.due(true)).min();
            }
        }
    }
}
