//! The link to one other process, and the tasks to wake when something waits to be written on it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use swimring_membership::Instant;
use swimring_proto::link::{CutOff, Link};
use swimring_proto::peers::ConnId;
use tokio::sync::Notify;

use super::long_streams::StreamPermits;
use super::serving::Running;
use super::{Report, Token, rank};
use crate::bodies::DuplexCall;
use crate::ordered_mutex::{Held, OrderedMutex};
use crate::transport::stream_limits::LONG_STREAMS_MAX;

type LinkPart<T> = OrderedMutex<T, { rank::LINK_PARTS }>;

/// Everything that belongs to one other process.
pub(super) struct PeerLink {
    pub(super) link: OrderedMutex<Link<Token, Bytes>, { rank::LINK }>,
    /// The writers of each connection, to be woken when something waits for them.
    pub(super) writers: LinkPart<Vec<(ConnId, Arc<Writers>)>>,
    /// Inbound calls of the process that run in a task.
    pub(super) running: LinkPart<Running>,
    /// Refusals that wait to be written.
    pub(super) refusals: Refusals,
    /// Notified when the process may have read enough that more responses can be queued.
    pub(super) room: Notify,
    /// Attempts whose large response is arriving, so that no second stream can deliver one.
    pub(super) arriving: LinkPart<HashSet<u64>>,
    /// Duplex attempts that wait for their stream, with the bodies that follow.
    pub(super) duplex: LinkPart<HashMap<u64, Arc<DuplexCall>>>,
    pub(super) long_streams: StreamPermits,
    /// Exchanges of this node that the process has neither answered nor refused yet.
    pub(super) unanswered_exchanges: AtomicUsize,
    /// Whether the next check of the [deadlines](super::deadlines) includes this link.
    pub(super) is_watched: AtomicBool,
}

/// Wakes the writing tasks of one connection.
#[derive(Default)]
pub(super) struct Writers {
    pub(super) lanes: Notify,
    pub(super) large: Notify,
    pub(super) duplex: Notify,
    /// Whether all lanes are open, so that other streams may follow.
    pub(super) has_lanes: AtomicBool,
    /// For how many long streams the limits of the connection were raised.
    pub(super) long_streams_allowed: LinkPart<usize>,
    /// Whether the next responses respect a [`Cork`](super::Cork): handlers on this connection wait, most of them for copies.
    pub(super) expects_calls: AtomicBool,
}

/// Most distinct read times kept while refusals wait. Only a peer that sends calls and does not read reaches this;
/// further refusals count under the last read time.
const READ_TIMES_MAX: usize = 1_024;

/// Refusals that wait to be written: when their calls were read, and how many were read at that time. For a latency
/// metric.
#[derive(Default)]
pub(super) struct Refusals(LinkPart<Vec<(Instant, usize)>>);

impl Refusals {
    /// Adds one refusal of a call that was read at `read`.
    pub(super) fn add(&self, read: Instant) {
        let mut waiting = self.0.lock();
        let is_full = waiting.len() >= READ_TIMES_MAX;
        match waiting.last_mut() {
            Some((last, count)) if *last == read || is_full => *count += 1,
            _ => waiting.push((read, 1)),
        }
    }

    /// Removes and returns all entries, because their refusals are being written.
    pub(super) fn take(&self) -> Vec<(Instant, usize)> {
        std::mem::take(&mut self.0.lock())
    }
}

/// What waits to be written on a link, by kind of writer.
#[derive(Copy, Clone)]
struct Work {
    /// The preferred connection. Its writers take everything except `aside`.
    on: Option<ConnId>,
    lanes: bool,
    large: bool,
    duplex: bool,
    /// Whether replies wait for another connection. Its writers are woken at every change for as long as they do.
    aside: bool,
}

impl Work {
    fn of(link: &Link<Token, Bytes>) -> Self {
        Self {
            on: link.preferred(),
            lanes: link.has_work(),
            large: link.has_large_work(),
            duplex: link.has_duplex_work(),
            aside: link.connection_with_replies().is_some(),
        }
    }

    fn is_any(self) -> bool {
        self.lanes || self.large || self.duplex || self.aside
    }

    /// Returns the work that was not there `before`.
    fn since(self, before: Self) -> Self {
        if self.on != before.on {
            return self;
        }
        Self {
            on: self.on,
            lanes: self.lanes && !before.lanes,
            large: self.large && !before.large,
            duplex: self.duplex && !before.duplex,
            aside: self.aside,
        }
    }
}

impl PeerLink {
    pub(super) fn new(link: Link<Token, Bytes>) -> Self {
        Self {
            link: OrderedMutex::new(link),
            writers: OrderedMutex::default(),
            running: OrderedMutex::default(),
            refusals: Refusals::default(),
            room: Notify::new(),
            arriving: OrderedMutex::default(),
            duplex: OrderedMutex::default(),
            is_watched: AtomicBool::new(false),
            long_streams: StreamPermits::new(LONG_STREAMS_MAX),
            unanswered_exchanges: AtomicUsize::new(0),
        }
    }

    pub(super) fn lock(&self) -> Held<'_, Link<Token, Bytes>, { rank::LINK }> {
        self.link.lock()
    }

    /// Waits until the peer has read enough of its responses, or the connection has ended.
    pub(super) async fn wait_for_room(&self) {
        loop {
            let mut told = std::pin::pin!(self.room.notified());
            // Enabled before the check, so that no notification is missed in between.
            told.as_mut().enable();
            if !self.lock().is_over_soft_limit() {
                return;
            }
            told.await;
        }
    }

    /// Wakes the writers for everything that waits. For changes that did not go through [`queue`](Self::queue).
    pub(super) fn wake(&self) {
        let work = Work::of(&self.lock());
        self.wake_writers(work);
    }

    /// Changes the link, then wakes the writers if that added work. Work that was there before has already woken them,
    /// and a writer takes all of it.
    pub(super) fn queue<R>(&self, change: impl FnOnce(&mut Link<Token, Bytes>) -> R) -> R {
        let (done, new) = {
            let mut link = self.lock();
            let before = Work::of(&link);
            let done = change(&mut link);
            (done, Work::of(&link).since(before))
        };
        if new.is_any() {
            self.wake_writers(new);
        }
        done
    }

    /// The writers of the preferred connection take new work. Those of the others take only the replies that go back there.
    fn wake_writers(&self, work: Work) {
        for (conn, writers) in self.writers.lock().iter() {
            let is_preferred = work.on == Some(*conn);
            if work.lanes && is_preferred || work.aside {
                writers.lanes.notify_one();
            }
            if work.large && is_preferred || work.aside {
                writers.large.notify_one();
            }
            if work.duplex && is_preferred {
                writers.duplex.notify_one();
            }
        }
    }

    /// Reports to the callers whose attempts ended without a response. `lost` makes the report for attempts that were
    /// handed over.
    pub(super) fn report(cut: CutOff<Token>, lost: impl Fn() -> Report) {
        for token in cut.lost {
            let _ = token.send(lost());
        }
        for (token, proof) in cut.unsent {
            let _ = token.send(Report::Unsent(proof));
        }
    }
}
