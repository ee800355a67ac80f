//! One connection of a link: whether the other end answers on it, and the frames that wait to be written on it.
//!
//! Each connection has its own circuit breaker. If there are two for a while, packet loss may keep one silent for long
//! while the other works.

use std::time::Duration;

use swimring_forwarder::wire::Frame;
use swimring_membership::Instant;

use super::{Backlog, ConnId};
use crate::breaker::{Action, Breaker};

/// A process that makes calls is heard at least this often, or it is gone.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(10);
/// A process that was asked for its clock usually answers within this time.
const ANSWERS_WITHIN: Duration = Duration::from_millis(250);
/// An answer is late after this time and three round trips. The process may have crashed, and the outcome of each
/// further write would be unknown.
const LATE_AFTER: Duration = Duration::from_millis(20);
/// While an answer is due and nothing arrives, the process is asked for its clock this often, plus three round trips. QUIC
/// doubles the time between its own retransmissions, so it would notice only late that a partition is over.
pub const REMINDED_AFTER: Duration = Duration::from_millis(60);

#[derive(Debug)]
pub(super) struct Connection<B> {
    pub(super) id: ConnId,
    /// Frames that expect no answer. Replies go back on the connection on which their request came.
    pub(super) backlog: Backlog<B>,
    pub(super) round_trip: Duration,
    /// When something last arrived.
    heard: Instant,
    /// Since when an answer is expected; `None` if none is, or something has arrived since.
    answer_due_since: Option<Instant>,
    /// How often the other end was reminded of that answer, and when last.
    reminders: u32,
    reminded_at: Instant,
    /// Whether calls wait until the other end has answered.
    holds_calls: bool,
    /// Whether a reply was queued since something last arrived.
    replied: bool,
    /// The other end had not closed the connection by this time, because it has answered a later request.
    open_at: Instant,
    /// When the other end was last asked whether it has closed the connection.
    doubted_at: Option<Instant>,
    breaker: Breaker,
}

impl<B: AsRef<[u8]>> Connection<B> {
    /// Creates a connection that is open since `now`.
    pub(super) fn new(now: Instant, id: ConnId) -> Self {
        Self {
            id,
            backlog: Backlog::default(),
            round_trip: Duration::ZERO,
            heard: now,
            answer_due_since: None,
            reminders: 0,
            reminded_at: now,
            holds_calls: false,
            replied: false,
            open_at: now,
            doubted_at: None,
            breaker: Breaker::default(),
        }
    }

    /// Notes that something has arrived, even if only a part of a frame. Returns whether the breaker was open until now.
    pub(super) fn hear(&mut self, now: Instant) -> bool {
        self.heard = now;
        self.holds_calls = false;
        self.answer_due_since = None;
        self.reminders = 0;
        self.replied = false;
        let was_silent = self.is_silent();
        self.breaker.heard();
        was_silent
    }

    /// Whether the other end does not answer. It then gets no calls until it does.
    pub(super) fn is_silent(&self) -> bool {
        self.breaker.is_open()
    }

    /// Whether calls may be sent: not while they wait for an answer of the other end.
    pub(super) fn takes_calls(&self) -> bool {
        !self.holds_calls && !self.is_silent()
    }

    /// Whether calls wait until the other end has answered.
    pub(super) fn is_holding_calls(&self) -> bool {
        self.holds_calls
    }

    /// Whether the other end was asked for its clock a while ago, and has not answered.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.is_silent() || self.breaker.asked_at().is_some_and(|asked| now.since(asked) >= ANSWERS_WITHIN)
    }

    /// Whether something was sent a while ago, and nothing has arrived since.
    pub(super) fn is_answer_late(&self, now: Instant) -> bool {
        self.answer_due_since.is_some_and(|since| now > since + LATE_AFTER + 3 * self.round_trip)
    }

    /// A slow handler does not cause this, because a reminder needs no handler.
    pub(super) fn ignores_reminders(&self) -> bool {
        self.reminders > 1
    }

    /// Whether the other end was asked for its clock and has not answered yet.
    pub(super) fn awaits_answer(&self) -> bool {
        self.holds_calls || self.breaker.has_asked()
    }

    /// Whether nothing has arrived for longer than this.
    pub(super) fn is_quiet(&self, now: Instant, longer_than: Duration) -> bool {
        now.since(self.heard) > longer_than
    }

    /// Whether a reply may not have arrived: it is written, and nothing was heard for long. Everything behind a lost
    /// packet waits for it. While further frames wait to be written, the other end is still reading.
    pub(super) fn may_have_lost_replies(&self, now: Instant) -> bool {
        self.replied && self.backlog.is_empty() && now.since(self.heard) >= SILENT_AFTER
    }

    /// The queue for a reply to something that the other end has sent.
    pub(super) fn replies(&mut self) -> &mut Backlog<B> {
        self.replied = true;
        &mut self.backlog
    }

    /// Asks what the other end's clock shows.
    pub(super) fn ask_clock(&mut self, now: Instant) {
        self.backlog.push_urgent(&Frame::Clock { sent: now.as_nanos() });
    }

    /// Notes that the other end has answered a request for its clock that was sent at `asked`.
    pub(super) fn note_answer(&mut self, asked: Instant) {
        self.open_at = self.open_at.max(asked);
    }

    /// Whether the other end is known to have had the connection open at `time`. If not, asks it. The question is repeated,
    /// because a process with too many unread replies ignores it.
    pub(super) fn verify_open_at(&mut self, now: Instant, time: Instant) -> bool {
        if self.open_at >= time {
            return true;
        }
        if self.doubted_at.is_none_or(|doubted| doubted < time || now.since(doubted) >= ANSWERS_WITHIN) {
            self.doubted_at = Some(now);
            self.ask_clock(now);
        }
        false
    }

    /// Asks for the other end's clock, and sends no call until the answer is there.
    pub(super) fn ask_before_calls(&mut self, now: Instant) {
        self.holds_calls = true;
        self.ask_clock(now);
        self.expect_answer(now);
    }

    /// Notes that an answer is expected from now on.
    pub(super) fn expect_answer(&mut self, now: Instant) {
        self.answer_due_since.get_or_insert(now);
    }

    /// When to call [`check`](Self::check). `is_awaited` says whether attempts are queued or wait for their answer.
    pub(super) fn due(&self, is_awaited: bool) -> Option<Instant> {
        self.breaker.due(self.silent_since(is_awaited)).into_iter().chain(self.reminder_due()).min()
    }

    fn reminder_due(&self) -> Option<Instant> {
        let since = self.answer_due_since.filter(|since| self.reminded_at < *since + SILENT_AFTER)?;
        Some(since.max(self.reminded_at) + REMINDED_AFTER + 3 * self.round_trip)
    }

    /// Whether to send a reminder now. A process whose own timer is late sends none: the answer may have arrived unread.
    fn take_reminder(&mut self, now: Instant) -> bool {
        let Some(due) = self.reminder_due().filter(|due| *due <= now) else { return false };
        let is_punctual = now.since(due) < LATE_AFTER;
        self.reminded_at = now;
        self.reminders += u32::from(is_punctual);
        is_punctual
    }

    /// Asks the other end for its clock, if that is due. `pending` says whether attempts wait for their answer, `queued`
    /// whether attempts wait to be sent. Returns whether the connection has been silent for too long.
    pub(super) fn check(&mut self, now: Instant, pending: bool, queued: bool) -> bool {
        // Queued calls need a working connection soon, so they do not wait for a reply to be read.
        let may_answer = pending || (self.replied && !queued);
        let action = self.breaker.check(now, self.silent_since(pending || queued), may_answer);
        if self.take_reminder(now) || action == Action::Ask {
            self.ask_clock(now);
            self.expect_answer(now);
        }
        action == Action::GiveUp
    }

    fn silent_since(&self, is_awaited: bool) -> Option<Instant> {
        self.answer_due_since.or(is_awaited.then_some(self.heard))
    }
}
