//! Calls that began in the reading task of a lane and have to wait, most of them for the copy of a write.
//!
//! They stay in that task for a short time. So they need no task and no timer of their own, and those that continue together are answered in one
//! packet. A call that waits longer gets a task, which also ends it at its deadline or cancellation.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use swimring_forwarder::Permit;
use swimring_membership::Instant;
use tokio::time::{Sleep, sleep};

use crate::service::{self, Entry, HandlerResult, Remaining};
use crate::telemetry::trace::CallSpan;

/// How long calls wait in the reading task at most. A shorter time starts more tasks, a longer one notices cancellations later.
pub(super) const WAITS_MAX: Duration = Duration::from_millis(20);

/// A call that was admitted and has begun.
pub(super) struct Ticket {
    pub(super) permit: Permit,
    pub(super) span: CallSpan,
    pub(super) entry: Arc<Entry>,
    pub(super) fence: u64,
    pub(super) deadline: Instant,
}

/// A call and what its handler has returned.
type Ended = (Ticket, HandlerResult);

/// `None` once the call has ended.
struct Call(Option<(Ticket, Remaining)>);

impl Future for Call {
    type Output = Ended;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Ended> {
        let Some((_, remaining)) = &mut self.0 else { return Poll::Pending };
        let result = ready!(std::pin::pin!(service::end(remaining)).poll(context));
        let Some((ticket, remaining)) = self.0.take() else { return Poll::Pending };
        service::drop_catching(remaining);
        Poll::Ready((ticket, result))
    }
}

/// The calls that wait in one reading task.
#[derive(Default)]
pub(super) struct Waiting {
    calls: FuturesUnordered<Call>,
    /// When the calls that are here by then get tasks.
    until: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Waiting {
    pub(super) fn add(&mut self, now: Instant, ticket: Ticket, remaining: Remaining) {
        if self.is_empty() && self.until.as_ref().is_none_or(|(until, _)| *until <= now) {
            self.until = Some((now + WAITS_MAX, Box::pin(sleep(WAITS_MAX))));
        }
        self.calls.push(Call(Some((ticket, remaining))));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether the calls have to get tasks now.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.until.as_ref().is_some_and(|(until, _)| *until <= now)
    }

    /// Like [`is_overdue`](Self::is_overdue), and wakes the task when they have to.
    pub(super) fn poll_overdue(&mut self, now: Instant, context: &mut Context<'_>) -> bool {
        self.is_overdue(now) || self.until.as_mut().is_some_and(|(_, timer)| timer.as_mut().poll(context).is_ready())
    }

    /// The next call that has ended.
    pub(super) fn poll_ended(&mut self, context: &mut Context<'_>) -> Option<Ended> {
        match self.calls.poll_next_unpin(context) {
            Poll::Ready(ended) => ended,
            Poll::Pending => None,
        }
    }

    /// Removes all calls, in the order in which they were sent.
    pub(super) fn take(&mut self) -> Vec<(Ticket, Remaining)> {
        let mut calls: Vec<_> = std::mem::take(self).calls.into_iter().filter_map(|call| call.0).collect();
        calls.sort_unstable_by_key(|(ticket, _)| ticket.permit.seq());
        calls
    }
}
