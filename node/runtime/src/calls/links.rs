//! The table of links, one for each process that this node calls or is called by, and the queueing of attempts on them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dashmap::DashMap;
use swimring_forwarder::{NeverSent, Unsent};
use swimring_membership::{Instance, Instant};
use swimring_proto::link::{Link, LinkLimits, Outbound, REMINDED_AFTER};
use tokio::sync::oneshot;

use super::peer_link::PeerLink;
use super::{Calls, Report};
use crate::bodies::DuplexCall;
use crate::os::system::Clock;

/// The links of a node. A link is made when it is first needed.
pub(super) struct Links {
    clock: Clock,
    table: DashMap<Instance, Arc<PeerLink>, foldhash::fast::RandomState>,
    /// Large frames that were handed to the transport and that the peer has not acknowledged yet.
    unacknowledged: AtomicUsize,
}

impl Links {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, table: DashMap::default(), unacknowledged: AtomicUsize::new(0) }
    }

    /// Returns the link to a process, and makes it if there is none.
    pub(super) fn to(&self, process: Instance) -> Arc<PeerLink> {
        self.with(process, Arc::clone)
    }

    /// Returns the link to a process only if it exists.
    pub(super) fn find(&self, process: Instance) -> Option<Arc<PeerLink>> {
        self.table.get(&process).map(|link| Arc::clone(&link))
    }

    /// Runs something short on a link. The table is locked for that time, so no link can be added or removed.
    fn with<R>(&self, process: Instance, action: impl FnOnce(&Arc<PeerLink>) -> R) -> R {
        match self.table.get(&process) {
            Some(link) => action(&link),
            None => action(&self.insert(process)),
        }
    }

    #[cold]
    fn insert(&self, process: Instance) -> Arc<PeerLink> {
        let new_link = || Arc::new(PeerLink::new(Link::new(self.clock.now(), process, LinkLimits::default())));
        Arc::clone(&self.table.entry(process).or_insert_with(new_link))
    }

    /// Returns all links, in no particular order.
    pub(super) fn all(&self) -> Vec<Arc<PeerLink>> {
        self.table.iter().map(|link| Arc::clone(link.value())).collect()
    }

    /// Returns all links in a fixed order, so that simulated runs repeat.
    pub(super) fn in_order(&self) -> Vec<(Instance, Arc<PeerLink>)> {
        let mut links: Vec<_> = self.table.iter().map(|link| (*link.key(), Arc::clone(link.value()))).collect();
        links.sort_unstable_by_key(|(process, _)| *process);
        links
    }

    /// Removes a link that is no longer needed, and returns whether it did. The caller holds one reference to the link.
    pub(super) fn remove_if_obsolete(&self, process: Instance, may_return: bool) -> bool {
        let removed = self.table.remove_if(&process, |_, link| {
            // If only the table and the caller hold the link, no task uses it and no connection is being added to it.
            Arc::strong_count(link) <= 2 && link.lock().is_obsolete(may_return)
        });
        removed.is_some()
    }

    /// Returns the attempts that wait for a connection to their callers, which may retry them elsewhere.
    pub(super) fn give_back(&self, process: Instance, why: Unsent) {
        let attempts = self.to(process).lock().give_back(why);
        for (token, proof) in attempts {
            _ = token.send(Report::Unsent(proof));
        }
    }

    /// Counts the links with frames that are not written yet, and the large frames that are not acknowledged yet.
    pub(super) fn undelivered(&self) -> usize {
        let unwritten = self.table.iter().filter(|link| link.lock().has_unsent()).count();
        unwritten + self.unacknowledged.load(Ordering::Relaxed)
    }
}

/// Counts a large frame that was handed to the transport, until the peer has acknowledged it.
pub(super) struct Unacknowledged(Arc<Calls>);

impl Unacknowledged {
    pub(super) fn count(calls: &Arc<Calls>) -> Self {
        calls.links.unacknowledged.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(calls))
    }
}

impl Drop for Unacknowledged {
    fn drop(&mut self) {
        self.0.links.unacknowledged.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Calls {
    /// See [`Link::is_lively`].
    pub(crate) fn is_lively(&self, process: Instance) -> bool {
        self.links.find(process).is_some_and(|link| link.lock().is_lively(self.clock.now()))
    }

    /// Queues an attempt, and starts a dial if the link has no connection.
    pub(super) fn enqueue(
        self: &Arc<Self>,
        now: Instant,
        to: Instance,
        outbound: Outbound<Bytes>,
        duplex: Option<Arc<DuplexCall>>,
    ) -> Result<(u64, oneshot::Receiver<Report>), NeverSent> {
        let (report, receiver) = oneshot::channel();
        let deadline = outbound.deadline;
        let (queued, is_connected) = self.links.with(to, |link| {
            let queued = link.queue(|held| {
                let queued = held.enqueue(outbound, report);
                if let (Ok(seq), Some(duplex)) = (&queued, duplex) {
                    link.duplex.lock().insert(*seq, duplex);
                }
                (queued, held.is_connected())
            });
            self.deadlines.check_by(deadline.min(now + REMINDED_AFTER), to, link);
            queued
        });
        let seq = queued.map_err(|(_, proof)| proof)?;
        if !is_connected {
            self.connect(to);
        }
        Ok((seq, receiver))
    }
}
