//! Moves many entries between two stores, in both modes, beside the writes of clients. `TRANSFERS.md` has the design.
//!
//! A sender names entries by a [`Manifest`]. The receiver *pulls* those that it lacks, and *stages* them. Staged entries
//! count for nothing until the mode takes them. Before a planned change, the future replicas *prefill* in the same way.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant};

use self::disk::DiskWatch;
use self::listing::Question;
pub(super) use self::listing::Replication;
pub(super) use self::manifest::{Comparison, Manifest, Named, Unit};
#[cfg(feature = "fuzzing")]
pub(super) use self::message::check_decoders;
pub(super) use self::message::is_request;
use self::message::{Change, Request};
use self::prefill::Scans;
pub(super) use self::pulls::{Arrival, Priority, WantId};
use self::pulls::{Pull, Pulls};
use self::shipments::Shipments;
pub(super) use self::staging::Staging;
use self::successors::Successors;
use super::stored::Stored;
use super::stored::encoding::{decode, encode};
use super::stored::requests::{Outgoing, RequestOutcome};
use super::stored::view::ClusterView;

mod collections;
mod disk;
#[cfg(test)]
pub(super) mod golden;
mod listing;
mod manifest;
mod message;
mod prefill;
mod pulls;
mod shipments;
mod staging;
mod successors;
#[cfg(test)]
mod tests;

/// Up to so many bytes of entries cost less to send than to compare.
pub(super) const INLINE_BYTES_MAX: usize = 512;
/// A smaller store moves within a moment, so it is not worth a prefill.
pub(super) const PREFILL_BYTES_MIN: usize = 64 << 10;
/// Staged entries are dropped once nothing has moved for so long.
const STAGED_FOR: Duration = Duration::from_secs(30);
/// A prefill only saves time, so it does not wait longer for a process that is silent.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How often a store with unfinished transfers looks at its disk and at its deadlines.
const TICK: Duration = Duration::from_millis(10);
/// Tells the ids of these requests from those of both modes.
const OWN_REQUEST: u64 = 1 << 62;

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct TransferProgress {
    /// What this process has sent, received or compared.
    pub(crate) moved_bytes: u64,
    /// While replicas are prefilled for this node's own join or stop.
    pub(crate) prefill: Option<Share>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Share {
    pub(crate) done: u64,
    pub(crate) total: u64,
}

/// A request in flight.
#[derive(Debug)]
enum Asked {
    Piece(Pull),
    List { at: Instant },
    Prefill,
}

#[derive(Debug, Default)]
pub(super) struct Transfers {
    pub(super) staging: Staging,
    pub(super) disk: DiskWatch,
    pulls: Pulls,
    shipments: Shipments,
    scans: Scans,
    /// `Some` once this node is about to stop.
    successors: Option<Successors>,
    in_flight: BTreeMap<u64, (Instance, Asked)>,
    last_id: u64,
    may_have_requests: bool,
    next_tick: Option<Instant>,
    active_until: Option<Instant>,
}

pub(crate) fn has_sent(request: u64) -> bool {
    request & OWN_REQUEST != 0
}

impl Transfers {
    /// Ids follow the clock, so that a late message from before a change of the mode matches nothing.
    fn next_id(&mut self, now: Instant) -> u64 {
        self.last_id = (self.last_id + 1).max(now.as_nanos() / 1_000);
        self.last_id
    }

    fn note_activity(&mut self, now: Instant) {
        self.may_have_requests = true;
        self.next_tick.get_or_insert(now + TICK);
        self.active_until = Some(now + STAGED_FOR);
    }

    /// Whether entries have recently been listed, compared or sent.
    pub(super) fn is_active(&self) -> bool {
        self.active_until.is_some()
    }

    /// Gives up what depends on absent processes.
    pub(super) fn follow(&mut self, now: Instant, view: &ClusterView) {
        let in_flight = std::mem::take(&mut self.in_flight);
        for (id, (to, asked)) in in_flight {
            if view.has_other(to) {
                self.in_flight.insert(id, (to, asked));
            } else if let Asked::Piece(pull) = asked {
                self.pulls.abandon(pull);
            }
        }
        self.pulls.follow(view);
        if self.scans.follow(now, view) {
            self.note_activity(now);
        }
    }

    pub(super) fn note_write(&mut self, bytes: usize, took: Duration) {
        self.disk.note_write(bytes, took);
        self.may_have_requests |= self.next_tick.is_some();
    }

    pub(super) fn prefill_progress(&self) -> Option<Share> {
        match &self.successors {
            Some(successors) => successors.progress(),
            None => self.scans.progress_of_join(),
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        self.may_have_requests
    }

    pub(super) fn poll_request<W>(&mut self, now: Instant, stored: &Stored<W>) -> Option<Outgoing> {
        if !self.may_have_requests {
            return None;
        }
        let Some((to, asked, request)) = self.next_request(now, stored) else {
            self.may_have_requests = false;
            return None;
        };
        let id = self.next_id(now) | OWN_REQUEST;
        self.in_flight.insert(id, (to, asked));
        Some(Outgoing { id, to, body: request.encode() })
    }

    fn next_request<W>(&mut self, now: Instant, stored: &Stored<W>) -> Option<(Instance, Asked, Request)> {
        let room = self.disk.room(now, stored);
        if let Some((to, mut pull)) = self.pulls.poll_pull(now, room) {
            self.disk.note_pull();
            let request = Request::Piece(pull.next_request());
            return Some((to, Asked::Piece(pull), request));
        }
        if let Some((to, request)) = self.poll_scan(now, stored) {
            return Some((to, Asked::List { at: now }, request));
        }
        let to = self.successors.as_mut()?.poll_question(now)?;
        Some((to, Asked::Prefill, Request::Prefill))
    }

    /// Returns the entries that it has staged.
    pub(super) fn handle_answer<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        id: u64,
        answer: RequestOutcome<'_>,
    ) -> Vec<Named> {
        let Some((from, asked)) = self.in_flight.remove(&id) else { return Vec::new() };
        self.note_activity(now);
        let body = if let RequestOutcome::Body(body) = answer { body } else { &[] };
        match asked {
            Asked::Piece(pull) => return self.handle_piece(now, stored, from, pull, decode(body).ok()),
            Asked::List { at } => {
                let listing = decode(body).ok();
                if listing.is_some() {
                    self.pulls.note_listing(from, now.since(at));
                }
                self.handle_listing(now, stored, from, listing);
            }
            Asked::Prefill => {
                if let Some(successors) = &mut self.successors {
                    successors.handle_answer(now, from, decode(body).ok());
                }
            }
        }
        Vec::new()
    }

    /// An empty answer is a refusal. Without `replication`, the cluster is in trouble, and must not wait for a prefill.
    pub(super) fn handle_request<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        body: &[u8],
        replication: Option<Replication>,
    ) -> Vec<u8> {
        let answer = match Request::decode(body) {
            Some(Request::Piece(request)) => self.shipments.next_piece(now, stored, from, request),
            Some(Request::List { change, first_group }) => {
                self.answer_list(now, stored, from, Question { change, leavers: Vec::new(), first_group }, replication)
            }
            Some(Request::ListWithout { leavers, change, first_group }) => {
                self.answer_list(now, stored, from, Question { change, leavers, first_group }, replication)
            }
            Some(Request::Prefill) if self.successors.is_none() => {
                Some(encode(&self.scans.begin(now, from, Change::SourceLeaves)))
            }
            Some(Request::Prefill) | None => None,
        };
        if answer.is_some() {
            self.note_activity(now);
        }
        answer.unwrap_or_default()
    }

    fn answer_list<W>(
        &mut self,
        now: Instant,
        stored: &Stored<W>,
        to: Instance,
        question: Question,
        replication: Option<Replication>,
    ) -> Option<Vec<u8>> {
        Some(encode(&self.list(now, stored, to, &question, replication?)?))
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_tick.or(self.active_until)
    }

    /// Returns whether it has dropped what was staged.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        if self.poll_timeout().is_none_or(|at| now < at) {
            return false;
        }
        self.shipments.expire(now);
        self.scans.handle_timeout(now);
        if let Some(successors) = &mut self.successors {
            successors.handle_timeout(now);
        }
        self.next_tick = None;
        if self.pulls.has_work() || self.scans.has_work() || self.prefill_progress().is_some() {
            self.note_activity(now);
        }
        let has_ended = self.active_until.take_if(|until| *until <= now).is_some();
        if has_ended {
            self.staging = Staging::default();
            self.scans.clear();
        }
        has_ended
    }
}
