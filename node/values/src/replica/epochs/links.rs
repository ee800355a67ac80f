//! The streams between a store and the others in one epoch, and the calls that carry them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut, Range};
use std::time::Duration;

use swimring_membership::codec::Slice;
use swimring_membership::{Backoff, Instance, Instant, NodeId};
use swimring_proto::epochs::Owner;
use swimring_proto::leases;

use super::Epochs;
use super::frame::Target;
use super::lineage::Exchange;
use super::message::{Message, Receipt, Segment};
use super::stream::{Inbound, Outbound};
use super::supplying::OpenManifests;
use super::waiters::Obstacle;
use crate::replica::stored::Stored;
use crate::replica::stored::budget::PROBED_EVERY;
use crate::replica::stored::encoding::decode;
use crate::replica::stored::requests::{Outgoing, RequestOutcome};
use crate::replica::stored::view::ClusterView;

/// The pauses after failed calls. Most fail because the receiver is a few milliseconds behind.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(400));

/// An owner that has not answered for so long is silent. Calls have a deadline of 5 s by default.
const SILENT_AFTER: Duration = Duration::from_millis(3_500);

/// From then on, the store tests some others. Unless they all answer promptly, the fault may be its own.
const DOUBTED_AFTER: Duration = Duration::from_secs(2);
const TESTED_MAX: usize = 3;
const WATCH_EVERY: Duration = Duration::from_millis(250);

/// Tells the ids of these requests from those that a store has made without epochs.
const OWN_REQUEST: u64 = 1 << 63;

/// The time in which a holder's receipt lets the owner read.
#[derive(Copy, Clone, Debug)]
pub(super) struct ReadLease {
    /// When the segment was sent.
    begins: Instant,
    length: Duration,
}

impl ReadLease {
    pub(super) fn ends(self) -> Instant {
        self.begins + self.length
    }

    pub(super) fn is_half_over_at(self, time: Instant) -> bool {
        time >= self.begins + self.length / 2
    }
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) process: Instance,
    pub(super) outbound: Outbound,
    pub(super) inbound: Inbound,
    pub(super) lineage: Exchange,
    pub(super) manifests: OpenManifests,
    /// The one that ends last. `None` until the first receipt.
    pub(super) lease: Option<ReadLease>,
    /// How long the last receipt took.
    round_trip: Duration,
    pub(super) is_full: bool,
    /// Whether the view has the process in service.
    is_present: bool,
    in_flight: usize,
    /// Since when requests have been waiting without any answer.
    unanswered_since: Option<Instant>,
    /// The last pause after a failure. Zero after a success.
    pause: Duration,
}

/// A link has the index of its owner in the list. Those to other processes follow.
#[derive(Debug)]
pub(super) struct Links {
    all: Vec<Link>,
    indices: BTreeMap<Instance, usize>,
    /// The links that may have something to send, and when those that have failed may try again.
    ready: BTreeSet<usize>,
    paused: BTreeMap<usize, Instant>,
    /// The link of each request in flight, and the lease that its receipt grants.
    in_flight: BTreeMap<u64, (usize, ReadLease)>,
    last_request: u64,
    /// When to look for a silent owner next.
    watch_at: Option<Instant>,
    /// When to ask the full holders whether they have room again.
    probe_at: Option<Instant>,
    /// When this store has last been late itself, or has found a second one slow.
    troubled_at: Instant,
    pub(super) silent: Option<NodeId>,
}

impl Links {
    pub(super) fn new(owners: &[Owner], last_request: u64) -> Self {
        let mut links = Self {
            all: Vec::new(),
            indices: BTreeMap::new(),
            ready: BTreeSet::new(),
            paused: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            last_request,
            watch_at: None,
            probe_at: None,
            troubled_at: Instant::ORIGIN,
            silent: None,
        };
        for owner in owners {
            links.index_of(owner.process);
        }
        links
    }

    pub(super) fn last_request(&self) -> u64 {
        self.last_request
    }

    pub(super) fn indices(&self) -> Range<usize> {
        0..self.all.len()
    }

    /// Adds a link if there is none.
    pub(super) fn index_of(&mut self, process: Instance) -> usize {
        *self.indices.entry(process).or_insert_with(|| {
            self.all.push(Link {
                process,
                outbound: Outbound::default(),
                inbound: Inbound::default(),
                lineage: Exchange::default(),
                manifests: OpenManifests::default(),
                lease: None,
                round_trip: Duration::ZERO,
                is_full: false,
                is_present: true,
                in_flight: 0,
                unanswered_since: None,
                pause: Duration::ZERO,
            });
            self.all.len() - 1
        })
    }

    /// Nothing is sent to a process while it is absent.
    pub(super) fn follow(&mut self, view: &ClusterView) {
        for link in &mut self.all {
            link.is_present = view.has_other(link.process);
        }
        self.ready.extend(0..self.all.len());
    }

    pub(super) fn send(&mut self, link_index: usize, message: &Message<'_>) {
        self.all[link_index].outbound.push(message);
        self.ready.insert(link_index);
    }

    pub(super) fn send_write(&mut self, link_index: usize, target: Target, write: &Message<'_>) {
        self.all[link_index].outbound.push_write(target, write);
        self.ready.insert(link_index);
    }

    pub(super) fn ask_for_receipt(&mut self, link_index: usize) {
        if !std::mem::replace(&mut self.all[link_index].outbound.needs_receipt, true) {
            self.ready.insert(link_index);
        }
    }

    /// Ends the pause of a link whose process has shown that it is in this epoch.
    pub(super) fn resume(&mut self, link_index: usize) {
        if self.paused.remove(&link_index).is_some() {
            self.ready.insert(link_index);
        }
    }

    /// The longest backlog to a present process, in bytes.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.all.iter().filter(|link| link.is_present).map(|link| link.outbound.backlog_bytes()).max().unwrap_or(0)
    }

    /// Whether a present process has enough to pull.
    pub(super) fn are_saturated(&self) -> bool {
        self.all.iter().any(|link| link.is_present && link.manifests.are_many())
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.paused.values().copied().chain(self.watch_at).chain(self.probe_at).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.ready.extend(self.paused.iter().filter(|(_, until)| **until <= now).map(|(link_index, _)| *link_index));
        self.paused.retain(|_, until| now < *until);
        if self.probe_at.take_if(|at| *at <= now).is_some() {
            for link_index in self.indices() {
                if self.all[link_index].is_full {
                    self.ask_for_receipt(link_index);
                }
            }
        }
    }

    /// Finds out whether one of the first links, those to the `owners`, is silent.
    pub(super) fn watch(&mut self, now: Instant, owners: usize) {
        let Some(due) = self.watch_at.take_if(|at| *at <= now) else { return };
        let is_late = now.since(due) > WATCH_EVERY;
        self.silent = None;
        let present = self.all.iter().take(owners).filter(|link| link.is_present);
        let Some((since, node)) = present.filter_map(|link| Some((link.unanswered_since?, link.process.node))).min()
        else {
            return;
        };
        let doubted_at = since + DOUBTED_AFTER;
        self.watch_at = Some(doubted_at.max(now + WATCH_EVERY));
        if now < doubted_at {
            return;
        }
        let others = self.all.iter().enumerate().filter(|(_, link)| link.is_present && link.process.node != node);
        let tested: Vec<usize> = others.map(|(link_index, _)| link_index).take(TESTED_MAX).collect();
        let is_slow = |link_index: &usize| {
            self.all[*link_index].unanswered_since.is_some_and(|since| now.since(since) > WATCH_EVERY)
        };
        if tested.is_empty() || tested.iter().any(is_slow) || is_late {
            self.troubled_at = now;
        }
        if now >= doubted_at.max(self.troubled_at) + (SILENT_AFTER - DOUBTED_AFTER) {
            self.silent = Some(node);
        }
        for link_index in tested {
            self.ask_for_receipt(link_index);
        }
    }
}

impl Index<usize> for Links {
    type Output = Link;

    fn index(&self, link_index: usize) -> &Link {
        &self.all[link_index]
    }
}

impl IndexMut<usize> for Links {
    fn index_mut(&mut self, link_index: usize) -> &mut Link {
        &mut self.all[link_index]
    }
}

impl<W> Epochs<W> {
    /// Sends a message to all owners, and to the other processes that have reported.
    pub(super) fn tell_all(&mut self, message: &Message<'_>) {
        for link_index in self.links.indices() {
            if self.links[link_index].process != self.me {
                self.links.send(link_index, message);
            }
        }
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.links.ready.is_empty()
    }

    pub(crate) fn poll_request(&mut self, now: Instant, stored: &Stored<W>) -> Option<Outgoing> {
        let links = &mut self.links;
        while let Some(&link_index) = links.ready.first() {
            let link = &mut links.all[link_index];
            // One call is enough to find out whether it answers.
            let is_answering = link.lease.is_some() && link.pause.is_zero();
            let may_send =
                link.is_present && !links.paused.contains_key(&link_index) && (is_answering || link.in_flight == 0);
            if may_send && let Some((number, piece)) = link.outbound.poll_segment() {
                let segment = Segment {
                    epoch: self.chosen.lists.present_id(),
                    to: link.process.life,
                    time: stored.time(now),
                    clock_ms: now.as_millis(),
                    number,
                    ends_frame: piece.ends_frame,
                    bytes: Slice(&piece.bytes),
                    lease: leases::read(link.round_trip),
                };
                link.in_flight += 1;
                link.unanswered_since.get_or_insert(now);
                links.watch_at.get_or_insert(now + DOUBTED_AFTER);
                links.last_request += 1;
                let id = links.last_request | OWN_REQUEST;
                links.in_flight.insert(id, (link_index, ReadLease { begins: now, length: segment.lease }));
                return Some(Outgoing { id, to: link.process, body: segment.encode() });
            }
            links.ready.remove(&link_index);
        }
        None
    }

    /// An answer to a request of an earlier epoch counts for nothing.
    pub(crate) fn handle_answer(&mut self, now: Instant, stored: &mut Stored<W>, id: u64, answer: RequestOutcome<'_>) {
        let Some((link_index, lease)) = self.links.in_flight.remove(&id) else { return };
        self.links.ready.insert(link_index);
        let link = &mut self.links.all[link_index];
        link.in_flight -= 1;
        if matches!(answer, RequestOutcome::Body(_)) {
            link.unanswered_since = (link.in_flight > 0).then_some(now);
        }
        let receipt = if let RequestOutcome::Body(body) = answer { decode::<Receipt>(body).ok() } else { None };
        let Some(receipt) = receipt else {
            link.outbound.rewind();
            link.is_present = self.view.has_other(link.process);
            self.links.paused.entry(link_index).or_insert_with(|| {
                link.pause = BACKOFF.after(link.pause);
                now + link.pause
            });
            return;
        };
        link.outbound.handle_receipt(&receipt);
        link.lease = link.lease.filter(|held| held.ends() > lease.ends()).or(Some(lease));
        link.round_trip = now.since(lease.begins);
        link.is_full = receipt.is_full;
        link.pause = Duration::ZERO;
        if receipt.is_full {
            self.links.probe_at.get_or_insert(now + PROBED_EVERY);
        }
        stored.clock.hear(now, receipt.time);
        self.claims.end_pause();
        self.wake(now, stored, Obstacle::Holder(link_index));
    }
}
