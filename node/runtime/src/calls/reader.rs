//! Runs calls of quick services in the task that reads them, and collects their responses.

use std::task::Context;
use std::time::Duration;

use swimring_forwarder::wire::LANE_BODY_BYTES_MAX;
use swimring_membership::Instant;

use super::connections::Session;
use super::lanes::BATCH;
use super::serving::end_in_task;
use super::waiting::{Ticket, WAITS_MAX, Waiting};
use super::{body_bytes, reply_of};
use crate::service::{self, Begun, HandlerResult, Handles, Request};

/// How long a reading task may begin calls in place before other tasks get a turn.
const IN_PLACE_MAX: Duration = Duration::from_micros(200);

/// Initial size of the response buffer: enough for a few short responses.
const RESPONSES_CAPACITY: usize = 4 * 1_024;

/// What the reading task of a lane keeps from one frame to the next.
pub(super) struct Reader {
    session: Session,
    waiting: Waiting,
    handles: Handles,
    /// How much longer it may begin calls in place in this turn.
    time_left: Duration,
    /// The current time, if it was read a moment ago.
    pub(super) now: Option<Instant>,
    /// When it began to handle the bytes of the last read.
    pub(super) read: Option<Instant>,
    /// Encoded responses to calls that finished in place.
    responses: Vec<u8>,
}

impl Reader {
    pub(super) fn new(session: Session) -> Self {
        Self {
            session,
            waiting: Waiting::default(),
            handles: Handles::default(),
            time_left: Duration::ZERO,
            now: None,
            read: None,
            responses: Vec::new(),
        }
    }

    /// Begins a turn of the reading task.
    pub(super) fn start_turn(&mut self) {
        self.time_left = IN_PLACE_MAX;
        self.now = None;
    }

    /// Notes that new bytes were read.
    pub(super) fn note_read(&mut self) {
        self.read = None;
    }

    /// Notes that it handles bytes of the last read.
    pub(super) fn note_handling(&mut self, now: Instant) {
        self.read.get_or_insert(now);
    }

    /// Whether calls that began in place wait for something.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn has_time_left(&self) -> bool {
        !self.time_left.is_zero()
    }

    /// Begins a call in place that was admitted at `from`. Returns it if a layer of its service is not ready.
    pub(super) fn begin(&mut self, from: Instant, ticket: Ticket, request: &mut Option<Request>) -> Option<Ticket> {
        let begun = self.handles.begin(&ticket.entry, request);
        let now = self.session.calls.clock.now();
        self.time_left = self.time_left.saturating_sub(ticket.entry.began_in_place(from, now));
        self.now = Some(now);
        match begun {
            // Completed with the time of its admission: it ran without waiting.
            Begun::Done(result) => self.respond(from, ticket, result),
            Begun::Waiting(rest) if now + WAITS_MAX < ticket.deadline => self.waiting.add(now, ticket, rest),
            Begun::Waiting(rest) => end_in_task(&self.session, ticket, service::end(rest)),
            Begun::NotReady => return Some(ticket),
        }
        None
    }

    /// Buffers a short response. A long one gets a task.
    fn respond(&mut self, now: Instant, ticket: Ticket, result: HandlerResult) {
        let calls = &self.session.calls;
        if body_bytes(&result) > LANE_BODY_BYTES_MAX.min(calls.body_bytes_max) {
            return end_in_task(&self.session, ticket, std::future::ready(result));
        }
        if self.responses.capacity() == 0 {
            self.responses.reserve(RESPONSES_CAPACITY);
        }
        match reply_of(ticket.permit.seq(), ticket.fence, result) {
            Ok((frame, body)) => frame.encode(&body, &mut self.responses),
            Err(doubt) => self.responses.extend(doubt.encode()),
        }
        calls.inbound.admission().complete(now, ticket.permit);
    }

    /// Lets the calls that wait continue, and answers those that end.
    pub(super) fn poll_waiting(&mut self, context: &mut Context<'_>) {
        if self.waiting.is_empty() {
            return;
        }
        let mut now = self.session.calls.clock.now();
        let mut needs_tasks = self.waiting.poll_overdue(now, context);
        while !needs_tasks && let Some((ticket, result)) = self.waiting.poll_ended(context) {
            let from = std::mem::replace(&mut now, self.session.calls.clock.now());
            ticket.entry.began_in_place(from, now);
            self.respond(now, ticket, result);
            // Tasks wait for a peer that does not read.
            needs_tasks = self.has_responses(BATCH) && self.answer() || self.waiting.is_overdue(now);
        }
        if self.answer() || needs_tasks {
            self.start_tasks();
        }
    }

    fn start_tasks(&mut self) {
        for (ticket, rest) in self.waiting.take() {
            end_in_task(&self.session, ticket, service::end(rest));
        }
    }

    /// Whether at least `bytes` of responses are buffered.
    pub(super) fn has_responses(&self, bytes: usize) -> bool {
        self.responses.len() >= bytes
    }

    /// Queues the buffered responses. Returns whether the peer leaves too many unread.
    pub(super) fn answer(&mut self) -> bool {
        !self.responses.is_empty()
            && self.session.link.queue(|link| {
                link.reply_encoded(self.session.conn, &mut self.responses);
                link.is_over_soft_limit()
            })
    }
}

/// Handlers continue when their connection ends, as they do in tasks.
impl Drop for Reader {
    fn drop(&mut self) {
        self.start_tasks();
    }
}
