//! One timer for the deadlines of all attempts, so that a call needs no timer of its own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use swimring_membership::{Instance, Instant};
use swimring_proto::view::View;
use tokio::sync::Notify;

use super::peer_link::PeerLink;
use super::shutdown::EndCallsOnDrop;
use super::{Calls, Report, rank};
use crate::ordered_mutex::OrderedMutex;

/// The value of `next_check` while no link has to be checked.
const NEVER: u64 = u64::MAX;

/// When the links have to be checked next.
pub(super) struct Deadlines {
    /// In nanoseconds of the node's clock.
    next_check: AtomicU64,
    moved_earlier: Notify,
    /// The processes whose links are checked then. In a large cluster, most links are idle.
    watched: OrderedMutex<BTreeSet<Instance>, { rank::WATCHED }>,
}

impl Deadlines {
    pub(super) fn new() -> Self {
        Self { next_check: AtomicU64::new(NEVER), moved_earlier: Notify::new(), watched: OrderedMutex::default() }
    }

    /// Makes sure that a link is checked by `deadline`. To be called after the change that needs the check.
    pub(super) fn check_by(&self, deadline: Instant, process: Instance, link: &PeerLink) {
        self.watch(process, link);
        if deadline.as_nanos() < self.next_check.load(Ordering::Acquire) {
            self.lower_to(deadline);
            self.moved_earlier.notify_one();
        }
    }

    /// The processes from which answers may be due.
    pub(super) fn watched(&self) -> BTreeSet<Instance> {
        self.watched.lock().clone()
    }

    fn watch(&self, process: Instance, link: &PeerLink) {
        if !link.is_watched.load(Ordering::Acquire) {
            let mut watched = self.watched.lock();
            watched.insert(process);
            link.is_watched.store(true, Ordering::Release);
        }
    }

    fn lower_to(&self, deadline: Instant) {
        self.next_check.fetch_min(deadline.as_nanos(), Ordering::AcqRel);
    }

    fn next(&self) -> Option<Instant> {
        match self.next_check.load(Ordering::Acquire) {
            NEVER => None,
            nanos => Some(Instant::from_nanos(nanos)),
        }
    }
}

/// Ends attempts at their deadline, and all calls when this task is dropped.
pub(super) fn run_deadlines(calls: Arc<Calls>) -> impl Future<Output = ()> + Send {
    // Made before the first poll, because the runtime may end without polling the task.
    let end_on_drop = EndCallsOnDrop(calls);
    async move {
        let calls = &end_on_drop.0;
        loop {
            let next = calls.deadlines.next();
            tokio::select! {
                biased;
                () = calls.clock.wait_for(next) => check_links(calls),
                () = calls.deadlines.moved_earlier.notified() => {}
            }
        }
    }
}

fn check_links(calls: &Arc<Calls>) {
    let now = calls.clock.now();
    // An attempt that is queued from here on is either seen below or lowers the value again.
    calls.deadlines.next_check.store(NEVER, Ordering::Release);
    let watched = std::mem::take(&mut *calls.deadlines.watched.lock());
    for process in watched {
        let Some(link) = calls.links.find(process) else { continue };
        link.is_watched.store(false, Ordering::Release);
        if let Some(next) = check_link(calls, now, process, &link) {
            calls.deadlines.watch(process, &link);
            calls.deadlines.lower_to(next);
        }
    }
}

/// Ends overdue attempts, asks a silent peer for its clock, and closes a connection that stays silent. Returns when the
/// link has to be checked again.
fn check_link(calls: &Arc<Calls>, now: Instant, process: Instance, link: &PeerLink) -> Option<Instant> {
    let mut next_check = None;
    let mut lacks_contact = false;
    let mut is_stalled = false;
    let (overdue, silent) = link.queue(|link| {
        let expired = link.expire(now);
        next_check = link.next_check(now);
        lacks_contact = link.lacks_contact(now);
        is_stalled = link.is_stalled(now);
        expired
    });
    if is_stalled {
        calls.control.report_stalled(process.node);
    }
    if lacks_contact {
        calls.control.report_unanswered(process.node);
    }
    let has_lost_attempts = !overdue.lost.is_empty();
    PeerLink::report(overdue, || Report::Late);
    // Its keys have other owners by now. It may still be heard, if only the way to it is blocked.
    let is_dropped = is_dropped_as_silent(&calls.view(), process);
    let silent = silent.or_else(|| is_dropped.then(|| link.lock().connection_with_late_call(now))?);
    if let Some(silent) = silent {
        calls.close_silent(link, silent);
    }
    if has_lost_attempts {
        calls.connections.close_finished(link);
    }
    next_check
}

/// Whether the present epoch has begun because this owner did not answer.
fn is_dropped_as_silent(view: &View, process: Instance) -> bool {
    let lists = view.agreement().and_then(|agreement| agreement.lists.as_ref());
    lists.is_some_and(|lists| lists.silent() == Some(process.life))
}
