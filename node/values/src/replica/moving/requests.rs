//! The requests of a replica to others: which one is next, and what follows from its answer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use swimring_membership::{Backoff, Instance, Instant, NodeId};

use super::claims::{AskedGroup, Seniority};
use super::comparing::ComparedEntries;
use super::conflicts::Source;
use super::copies::{Copies, Exceptions};
use super::delays::deduct_delay;
use super::message::{self, Appended, Request, RequestOptions, Response};
use super::peer::Kind;
use super::pulling::split_manifests;
use super::vacancy::Vacancy;
use super::window::Window;
use super::{Moving, Received};
use crate::replica::stored::encoding::decode;
use crate::replica::stored::entries::PeerId;
use crate::replica::stored::requests::{Outgoing, RequestOutcome};
use crate::replica::stored::{Stored, VersionRef};
use crate::replica::transfer::Named;

/// How long to wait after a request has failed. It doubles with each further failure.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_millis(1_600);
/// The same for a claim, if the peer had another ring. The longest wait grows with the peers, because all nodes may be asking all others.
const OTHER_RING_RETRY_AFTER: Duration = Duration::from_millis(3);
const OTHER_RING_RETRY_AFTER_MAX_PER_PEER: Duration = Duration::from_millis(20);
/// The longest wait if calls wait for the claim.
const URGENT_RETRY_AFTER_MAX: Duration = Duration::from_millis(200);

/// A request in flight.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) to: NodeId,
    pub(super) peer: PeerId,
    pub(super) kind: Kind,
    at: Instant,
    /// The length of its body, once it is in flight.
    pub(super) bytes: usize,
    /// For a claim: the groups.
    pub(super) claims: Vec<AskedGroup>,
    /// For copies and offers: the entries.
    pub(super) entries: Vec<VersionRef>,
    /// The groups of these entries. For repairs and offers, they have to be looked at again after a failure.
    pub(super) groups: Vec<u16>,
    /// For a comparison: the entries of each group.
    pub(super) compared: Vec<ComparedEntries>,
    /// The round of the barrier.
    pub(super) round: u64,
}

/// The requests in flight, and the peers for which more may be due. What to send is noted at each [`Peer`](super::peer::Peer).
#[derive(Debug, Default)]
pub(super) struct Requests {
    in_flight: BTreeMap<u64, Sent>,
    last_id: u64,
    /// The peers for which a request may be ready.
    ready: BTreeSet<NodeId>,
    /// When peers become ready again after a failure.
    retries: BTreeSet<(Instant, NodeId)>,
    pub(super) window: Window,
    /// The peers that become ready, one at a time, while the window has a free slot.
    held_back: BTreeSet<NodeId>,
    /// They take turns, from this one on.
    last_released: Option<NodeId>,
}

impl Requests {
    /// Notes that there may be something to send to a peer.
    pub(super) fn note_ready(&mut self, node: NodeId) {
        self.ready.insert(node);
    }

    /// Notes that there may be something to send to a peer at this time.
    pub(super) fn note_ready_at(&mut self, at: Instant, node: NodeId) {
        self.retries.insert((at, node));
    }

    /// Returns the id of the request.
    fn add(&mut self, sent: Sent) -> u64 {
        if sent.kind.can_wait() {
            self.window.note_sent(sent.at, sent.to);
        }
        self.last_id += 1;
        self.in_flight.insert(self.last_id, sent);
        self.last_id
    }

    fn remove(&mut self, now: Instant, id: u64) -> Option<Sent> {
        let sent = self.in_flight.remove(&id)?;
        if sent.kind.can_wait() {
            self.window.note_ended(now, sent.to);
        }
        Some(sent)
    }

    /// The next peer that may be ready. Each node begins after its own id, so that not all ask the same peers first.
    fn next_ready(&mut self, me: NodeId) -> Option<NodeId> {
        let next_of =
            |nodes: &BTreeSet<NodeId>, last| nodes.range((Excluded(last), Unbounded)).next().or(nodes.first()).copied();
        if self.ready.is_empty() && self.window.has_free_slot() {
            let released = next_of(&self.held_back, self.last_released.unwrap_or(me))?;
            self.last_released = Some(released);
            self.held_back.remove(&released);
            self.ready.insert(released);
        }
        next_of(&self.ready, me)
    }

    /// Answers may still arrive, so later requests get other ids.
    pub(super) fn emptied(self) -> Self {
        Self { last_id: self.last_id, ..Self::default() }
    }

    pub(super) fn get(&self, id: u64) -> Option<&Sent> {
        self.in_flight.get(&id)
    }

    pub(super) fn last_id(&self) -> u64 {
        self.last_id
    }

    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Sent> {
        self.in_flight.values()
    }

    /// For how long the oldest copy of a recent change has waited for its answer.
    pub(super) fn longest_wait_of_changes(&self, now: Instant) -> Duration {
        let changes = self.in_flight().filter(|sent| matches!(sent.kind, Kind::Change | Kind::LargeChange));
        changes.map(|sent| now.since(sent.at)).max().unwrap_or_default()
    }

    /// Ignores what an owner will say of entries that it was offered: meanwhile, it may hear in another way that this node has them.
    /// If this node dropped them then, the owner would count on a copy that does not exist.
    pub(super) fn void_offers(&mut self, is_void: impl Fn(&VersionRef) -> bool) {
        let offers = self.in_flight.values_mut().filter(|sent| sent.kind == Kind::Offer);
        for offered in offers.flat_map(|sent| &mut sent.entries).filter(|offered| is_void(offered)) {
            offered.version = 0;
        }
    }

    /// When the next retry is due, or a slot becomes free for a peer that waits.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let next_slot = if self.held_back.is_empty() { None } else { self.window.poll_timeout() };
        self.retries.first().map(|(at, _)| *at).into_iter().chain(next_slot).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.window.handle_timeout(now);
        while let Some((at, node)) = self.retries.first().copied().filter(|(at, _)| *at <= now) {
            self.retries.remove(&(at, node));
            self.note_ready(node);
        }
    }
}

impl<W> Moving<W> {
    /// Whether [`poll_request`](Self::poll_request) may have something.
    pub(crate) fn has_requests(&self) -> bool {
        !self.requests.ready.is_empty() || self.requests.window.has_free_slot() && !self.requests.held_back.is_empty()
    }

    /// The next request for another process.
    pub(crate) fn poll_request(&mut self, now: Instant, stored: &mut Stored<W>) -> Option<Outgoing> {
        while let Some(node) = self.requests.next_ready(self.config.me) {
            if let Some((mut sent, request)) = self.next_request(now, stored, node) {
                let peer = self.peers.get_mut(&node)?;
                sent.bytes = request.len();
                peer.note_sent(sent.kind, sent.bytes);
                let id = self.requests.add(sent);
                return Some(Outgoing { id, to: peer.process, body: request });
            }
            self.requests.ready.remove(&node);
        }
        None
    }

    fn next_request(&mut self, now: Instant, stored: &mut Stored<W>, node: NodeId) -> Option<(Sent, Vec<u8>)> {
        let peer = self.peers.get(&node)?;
        if !peer.failed.is_over(now) || !peer.is_able {
            return None;
        }
        let has_work = peer.has_work();
        let probe = self.probe_request(now, stored, node);
        if probe.is_some() || !has_work {
            return probe;
        }
        for kind in Kind::ALL {
            if !self.peers[&node].may_send(now, kind) {
                continue;
            }
            let request = match kind {
                _ if kind.can_wait() && !self.requests.window.admits(node) => {
                    self.requests.held_back.insert(node);
                    None
                }
                Kind::Claim if self.peers[&node].claims.has_unsent() && self.transfers.disk.is_behind(now, stored) => {
                    self.requests.note_ready_at(now + RETRY_AFTER, node);
                    None
                }
                Kind::UrgentClaim | Kind::Claim => self.claim_request(now, stored, node, kind),
                Kind::Change | Kind::LargeChange => self.change_request(now, stored, node, kind),
                Kind::Repair => self.repair_or_comparison(now, stored, node),
                Kind::Offer => self.offer_request(now, stored, node),
                Kind::Barrier => self.barrier_request(now, stored, node),
            };
            if request.is_some() {
                return request;
            }
        }
        None
    }

    pub(super) fn sent(&self, now: Instant, to: NodeId, kind: Kind) -> Sent {
        let peer = self.peers[&to].id;
        Sent {
            to,
            peer,
            kind,
            at: now,
            bytes: 0,
            claims: Vec::new(),
            entries: Vec::new(),
            groups: Vec::new(),
            compared: Vec::new(),
            round: self.barrier.round(),
        }
    }

    pub(super) fn options_for(&self, node: NodeId) -> RequestOptions {
        RequestOptions { apart_since: self.outages.apart_since(node), ..RequestOptions::default() }
    }

    /// Handles the answer to a request.
    pub(crate) fn handle_answer(&mut self, now: Instant, stored: &mut Stored<W>, id: u64, answer: RequestOutcome<'_>) {
        if let RequestOutcome::Body(body) = answer
            && let Some((manifests, body)) = split_manifests(body)
            && self.await_entries(now, stored, id, manifests, body)
        {
            return;
        }
        self.end_request(now, stored, id, answer, &[]);
    }

    /// `named`: the entries of the answer's manifests.
    pub(super) fn end_request(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        id: u64,
        answer: RequestOutcome<'_>,
        named: &[Named],
    ) {
        let Some(sent) = self.requests.remove(now, id) else { return };
        if sent.kind.can_wait() && matches!(answer, RequestOutcome::Body(_)) {
            self.requests.window.note_answer(now, sent.to, now.since(sent.at));
        }
        let from = self.peers.get(&sent.to).filter(|peer| peer.id == sent.peer).map(|peer| peer.process);
        self.apply_answer(now, stored, sent, answer, named);
        if let Some(from) = from
            && matches!(answer, RequestOutcome::Body(_))
        {
            self.outages.note_heard(from, stored.time(now));
        }
        self.assert_invariants(stored);
    }

    fn apply_answer(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        sent: Sent,
        answer: RequestOutcome<'_>,
        named: &[Named],
    ) {
        let peers = self.peers.len() as u32;
        let Some(peer) = self.peers.get_mut(&sent.to).filter(|peer| peer.id == sent.peer) else { return };
        peer.note_answered(sent.kind, sent.bytes);
        if matches!(sent.kind, Kind::Change | Kind::LargeChange) {
            for group in &sent.groups {
                peer.changes.end(*group);
            }
        }
        self.requests.note_ready(sent.to);
        for entry in &sent.entries {
            if peer.sent.get(&entry.key) == Some(&entry.version) {
                peer.sent.remove(&entry.key);
            }
        }
        let decoded = match answer {
            RequestOutcome::Unable => return self.note_unable(now, stored, sent.to),
            RequestOutcome::Body(body) if sent.kind == Kind::Barrier => {
                return self.handle_barrier_answer(now, stored, &sent, body);
            }
            RequestOutcome::Body(body) if !sent.compared.is_empty() => {
                return self.note_findings(now, stored, &sent, decode(body).ok());
            }
            RequestOutcome::Failed if !sent.compared.is_empty() => return self.note_findings(now, stored, &sent, None),
            // It keeps nothing, and has nothing to give.
            RequestOutcome::Body([]) if !sent.claims.is_empty() => {
                let groups = sent.claims.iter().map(|asked| message::HeldGroup::empty(asked.group)).collect();
                Some((Response::Have { time: 0, groups, items: Vec::new() }, Appended::default()))
            }
            RequestOutcome::Body(body) => message::decode_with_appended(body).ok(),
            RequestOutcome::Failed => None,
        };
        let Some((response, appended)) = decoded else {
            let at = peer.failed.fail(now, Backoff::new(RETRY_AFTER, RETRY_AFTER_MAX));
            return self.send_again(at, sent);
        };
        let time = match response {
            // One of the two nodes is a few milliseconds behind.
            Response::OtherRing => {
                let mut longest_wait = OTHER_RING_RETRY_AFTER_MAX_PER_PEER * peers;
                if sent.claims.iter().any(|asked| self.claims.is_urgent(asked.group)) {
                    longest_wait = longest_wait.min(URGENT_RETRY_AFTER_MAX);
                }
                let at = peer.other_ring.fail(now, Backoff::new(OTHER_RING_RETRY_AFTER, longest_wait));
                return self.send_again(at, sent);
            }
            Response::Have { time, .. } | Response::Copied { time, .. } | Response::Offered { time, .. } => time,
        };
        peer.note_success(now, sent.at);
        if let Some(since) = appended.separation.apart_since.filter(|_| !self.barrier.is_passed()) {
            self.outages.hear_apart(peer.process, since);
        }
        let counts = time >= peer.counts_since && !appended.has_other_ring;
        let source = Source {
            holder: counts.then_some(sent.peer),
            apart_since: self.outages.apart_since(sent.to),
            is_admitted: false,
        };
        stored.clock.hear(now, time);
        self.first_deadlines.on_response(now, stored, time, now.since(sent.at));
        match response {
            Response::Have { groups, mut items, .. } => {
                self.first_deadlines.note(now, stored, time, &items);
                let behind = Duration::from_nanos(stored.time(now).saturating_sub(time));
                deduct_delay(&mut items, behind.min(now.since(sent.at)));
                peer.other_ring.succeed();
                peer.seniority = match appended.is_established {
                    None => Seniority::Unknown,
                    Some(false) => Seniority::Recent,
                    Some(true) => Seniority::Established(sent.at),
                };
                self.outages.hear_missing(now, appended.missing);
                stored.hear_history(now, appended.history);
                self.hear_outages(now, appended.outages);
                self.outages.silent_seeds().inherit(now, &appended.separation.silent_seeds);
                for item in &items {
                    // What this store refuses stays with the other process, which offers it again.
                    _ = self.merge(now, stored, item, source);
                }
                _ = self.merge_named(now, stored, named, source);
                self.take_claimed(now, stored, &sent, groups, !appended.has_other_ring);
            }
            Response::Copied { refused, outdated, .. } => {
                self.note_reported_conflicts(now, stored, &sent, &appended.conflicts);
                self.note_vacancy(now, stored.time(now), &sent, appended.vacancy);
                if counts {
                    let exceptions =
                        Exceptions { refused: &refused, outdated: &outdated, continued: &appended.continued };
                    self.note_copied(now, stored, &sent, exceptions);
                    if appended.vacancy == Vacancy::Exhausted {
                        self.note_unfitting(now, stored, &sent, &refused);
                    }
                } else {
                    self.send_again(now, sent);
                }
            }
            Response::Offered { verdicts, .. } if counts => {
                self.unreplicated += appended.unreplicated;
                self.note_verdicts(now, stored, &sent, &verdicts);
            }
            Response::Offered { .. } => self.send_again(now, sent),
            Response::OtherRing => {}
        }
    }

    /// Sends a request again at this time.
    fn send_again(&mut self, at: Instant, sent: Sent) {
        let Some(peer) = self.peers.get_mut(&sent.to) else { return };
        self.requests.note_ready_at(at, sent.to);
        match sent.kind {
            Kind::UrgentClaim | Kind::Claim => {
                for asked in sent.claims {
                    self.claims.queue_again(asked, peer);
                }
            }
            Kind::Change | Kind::LargeChange => {
                let mut has_overflowed = false;
                for change in sent.entries {
                    has_overflowed |= !peer.changes.push(change);
                }
                if has_overflowed {
                    self.checks.begin_all(at);
                }
            }
            Kind::Repair => peer.repairs.extend(sent.groups),
            Kind::Offer => peer.offers.extend(sent.groups),
            // The next attempt to pass the barrier asks again.
            Kind::Barrier => {}
        }
    }

    /// Notes that a process runs 0.1.0, which keeps no entries of others.
    fn note_unable(&mut self, now: Instant, stored: &mut Stored<W>, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.give_up();
        }
        self.forget_holders();
        self.renew_claims(now, stored, None);
        self.send_pending(now, stored);
        self.checks.begin_all(now);
    }

    /// Answers a request of another process. An empty answer means that the body is not a request.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        received: Received<'_>,
    ) -> Vec<u8> {
        let answer = self.answer(now, stored, from, received);
        self.outages.note_heard(from, stored.time(now));
        self.assert_invariants(stored);
        answer
    }

    fn answer(&mut self, now: Instant, stored: &mut Stored<W>, from: Instance, received: Received<'_>) -> Vec<u8> {
        let Received { decoded: Some((mut request, options)), contents, .. } = received else { return Vec::new() };
        if let Some(since) = options.apart_since {
            self.hear_apart(now, from, since);
        }
        if let Request::Copy { time, items } | Request::Edits { time, items, .. } = &mut request {
            self.first_deadlines.note(now, stored, *time, items);
            deduct_delay(items, Duration::from_nanos(stored.time(now).saturating_sub(*time)));
        }
        match request {
            Request::Claim { ring, time, groups } => {
                stored.clock.hear(now, time);
                self.handle_claim(now, stored, from, ring, &groups, options)
            }
            Request::Copy { time, items } => {
                let copies = Copies { time, items: &items, contents, bases: &[], options };
                self.handle_copies(now, stored, from, copies)
            }
            Request::Offer { time, entries } => self.handle_offers(now, stored, from, time, &entries),
            Request::Edits { time, items, bases } => {
                let copies = Copies { time, items: &items, contents, bases: &bases, options };
                self.handle_copies(now, stored, from, copies)
            }
            Request::Compare { time, manifests } => self.handle_comparison(now, stored, from, time, manifests),
            Request::Barrier(question) => self.handle_barrier_question(now, stored, from, &question),
        }
    }
}
