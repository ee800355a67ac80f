//! How entries are copied, and follow their keys from one owner to the next, while each side of a partition continues.
//!
//! The node that the ring names *claims* its arcs before it serves them: it asks the other processes what they have. A process
//! that served an arc until then gives it up, and no other has to be asked. If that process is gone, the claimant asks the next
//! nodes of the ring, which have the copies. If it does not know who served the arc, it asks all members. Each change has a version
//! that is higher than all earlier ones of the key, so a node keeps the higher of two versions. Messages may arrive late or twice.
//!
//! The owner *copies* changes to the next nodes of the ring. A node that has entries of another owner *offers* them to it, until
//! the owner and enough other nodes have them.
//!
//! All three compare entries with the current ring: after each change of the members, every group of entries is checked.
//! The driver carries requests to other processes, and the answers back.

use std::sync::Arc;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::KeyHash;

use self::barrier::Barrier;
use self::checks::Checks;
use self::claims::Claims;
use self::comparing::PulledRepairs;
use self::conflicts::Conflicts;
use self::copies::AwaitedCopies;
use self::delays::FirstDeadlines;
use self::guesses::Guesses;
use self::holders::KnownHolders;
use self::intake::Intake;
use self::majority::Majority;
pub use self::merging::Merger;
use self::outdated::OutdatedBases;
use self::peers::Peers;
use self::pulling::IncompleteAnswers;
pub(crate) use self::received::Received;
use self::requests::Requests;
pub(super) use self::retired::Retired;
use super::outages::{Observation, Outages};
use super::stored::view::ClusterView;
use super::stored::{Access, StoreConfig, Stored, cells};
use super::transfer::Transfers;

pub(super) mod barrier;
mod changes;
mod checks;
mod claims;
pub(super) mod comparing;
pub(super) mod conflicts;
mod copies;
mod delays;
mod group_map;
mod group_set;
mod guesses;
mod hold_off;
mod holders;
mod intake;
mod lookup_table;
mod majority;
mod merging;
pub mod message;
mod offers;
mod outdated;
mod peer;
mod peers;
mod progress;
pub(super) mod pulling;
mod received;
mod requests;
mod retired;
mod siblings;
mod starting;
mod store_tree;
mod unfitting;
mod vacancy;
mod window;

/// About how many bytes of entries one message carries.
const MESSAGE_BYTES: usize = 128 << 10;

/// About how many bytes and entries the manifests of one message name.
const NAMED_BYTES: usize = 512 << 10;
const NAMED_ENTRIES: usize = 512;
/// The shortest limit for messages with which stores can talk to each other: offers of many entries take up to half of it.
pub const MESSAGE_BYTES_MAX_MIN: usize = 1 << 20;

/// One turn checks at least so many groups, and continues until it has seen so many entries. What it finds leaves in one message for each peer.
const GROUPS_OF_TURN: usize = 16;
const ENTRIES_OF_TURN: usize = 1_024;

/// The other stores, and what is on its way between them and this one. Its methods borrow what is [`Stored`].
#[derive(Debug)]
pub(super) struct Moving<W> {
    config: StoreConfig,
    /// The last view that it has followed.
    view: Option<Arc<ClusterView>>,
    peers: Peers,
    known_holders: KnownHolders,
    claims: Claims<W>,
    awaited: AwaitedCopies<W>,
    checks: Checks,
    requests: Requests,
    pub(super) transfers: Transfers,
    incomplete: IncompleteAnswers,
    pulled_repairs: PulledRepairs,
    intake: Intake,
    /// Until then, a store that has taken its files is about to prefill.
    prefill_expected_until: Instant,
    /// Whether another node waits for more saved values, and so do the claims of this one.
    awaits_files: bool,
    /// See [`Appended::unreplicated`](message::Appended::unreplicated).
    pub(super) unreplicated: u64,

    // Crashes and partitions.
    pub(super) outages: Outages,
    guesses: Guesses,
    outdated: OutdatedBases,
    barrier: Barrier,
    pub(super) conflicts: Conflicts,
    first_deadlines: FirstDeadlines,
    majority: Majority,
    pub(super) merger: Option<Arc<dyn Merger>>,
}

impl<W> Moving<W> {
    pub(super) fn new(config: StoreConfig) -> Self {
        Self {
            config,
            view: None,
            peers: Peers::default(),
            known_holders: KnownHolders::default(),
            claims: Claims::new(),
            awaited: AwaitedCopies::default(),
            checks: Checks::new(config.layout),
            requests: Requests::default(),
            transfers: Transfers::default(),
            incomplete: IncompleteAnswers::default(),
            pulled_repairs: PulledRepairs::default(),
            intake: Intake::default(),
            prefill_expected_until: Instant::ORIGIN,
            awaits_files: false,
            unreplicated: 0,
            outages: Self::no_outages(config),
            guesses: Guesses::default(),
            outdated: OutdatedBases::default(),
            barrier: Barrier::default(),
            conflicts: Conflicts::default(),
            first_deadlines: FirstDeadlines::default(),
            majority: Majority::default(),
            merger: None,
        }
    }

    fn no_outages(config: StoreConfig) -> Outages {
        Outages::new(Instance { node: config.me, life: config.process_id })
    }

    /// Follows a new view, which `stored` has already.
    pub(super) fn follow(&mut self, now: Instant, stored: &mut Stored<W>, view: Arc<ClusterView>) {
        // Until the view is replaced below, these steps compare it with the previous one.
        let observation = Observation {
            before: self.view.as_deref(),
            view: &view,
            time: stored.time(now),
            has_values: !stored.entries.is_empty(),
            longest_wait: self.requests.longest_wait_of_changes(now),
        };
        self.outages.observe(now, &observation);
        self.follow_majority(stored, &view);
        self.note_shrinking(now, &view);
        let must_claim_anew = self.may_have_shared_keys(&view);
        let has_same_places = self.view.as_ref().is_some_and(|previous| previous.places_like(&view));
        let moves_nothing = has_same_places && !must_claim_anew && !self.claims.needs_renewal();
        let returned = self.peers.observe(&view, stored.time(now));

        let digest = view.ring.digest();
        let mut previous_ring = self.view.replace(view).map(|previous| Arc::clone(&previous.ring));
        if moves_nothing {
            return self.assert_invariants(stored);
        }
        self.forget_holders();
        self.give_up_to(stored, &returned);
        if must_claim_anew || returned.iter().any(|node| self.outages.gaps().is_lost(*node)) {
            // Answers were slow because of a partition, and not because of load.
            self.requests.window.forget_estimate();
        }
        if must_claim_anew {
            self.claims.stop_serving(&mut stored.serving);
            previous_ring = None;
        }
        if previous_ring.as_ref().is_none_or(|ring| ring.digest() != digest) {
            self.on_new_ring(now, stored);
        }

        self.follow_members(now, stored);
        self.renew_claims(now, stored, previous_ring.as_deref());
        stored.release_watchers_of_moved_keys();
        self.send_pending(now, stored);
        self.checks.begin_all(now);
        self.assert_invariants(stored);
    }

    /// Whether other nodes may have served this node's keys before this view.
    fn may_have_shared_keys(&self, view: &ClusterView) -> bool {
        // Two clusters that began apart may both have served all keys.
        let may_be_second_cluster = self.peers.is_empty() || self.outages.gaps().await_seeds();
        let meets_owners =
            || view.others.values().any(|other| !other.joins && self.peers.of_process(other.process).is_none());
        view.retaken || may_be_second_cluster && meets_owners()
    }

    /// Drops what was only valid under the previous ring.
    fn on_new_ring(&mut self, now: Instant, stored: &mut Stored<W>) {
        self.transfers.void_manifests();
        self.claims.note_new_ring(now);
        self.majority.note_new_ring(now);
        stored.versions.note_new_ring();
        let time = stored.time(now);
        for (node, peer) in self.peers.iter_mut() {
            peer.counts_since = time;
            peer.offers_paused_at = now;
            peer.unneeded.clear();
            // A peer that had another ring may have the same one now.
            if peer.other_ring.cut_short(now) {
                self.requests.note_ready(*node);
            }
        }
    }

    fn owner(&self, key_hash: KeyHash) -> Option<NodeId> {
        self.view.as_ref().and_then(|view| view.ring.owner(key_hash).ok())
    }

    /// When [`handle_timeout`](Self::handle_timeout) has something to do.
    pub(super) fn poll_timeout(&self, now: Instant, stored: &Stored<W>) -> Option<Instant> {
        if !self.checks.unchecked().is_empty() {
            return Some(now);
        }
        let timeouts = [
            self.requests.poll_timeout(),
            self.awaited.poll_timeout(now),
            Some(self.checks.poll_timeout()),
            self.barrier.poll_timeout(),
            stored.entries.next_expiry(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Does a little of what has to be done by now. Returns whether there is more.
    pub(super) fn handle_timeout(&mut self, now: Instant, stored: &mut Stored<W>) -> bool {
        if self.checks.is_routine_due(now) {
            let is_calm = self.is_calm(stored);
            stored.versions.note_routine(is_calm);
            self.outages.handle_routine(now);
            self.checks.begin_routine(now);
            for peer in self.peers.values_mut() {
                peer.unneeded.clear();
            }
            if std::mem::take(&mut self.barrier.awaits_last_writes) {
                self.begin_barrier(now, stored);
            }
        }
        self.check_some(now, stored);
        self.outages.handle_timeout(now);
        let has_expired = self.sweep(now, stored);
        self.spread_pending(now, stored);
        self.handle_barrier_timeout(now, stored);
        self.requests.handle_timeout(now);
        self.assert_invariants(stored);
        has_expired || self.checks.has_due(now)
    }

    fn check_some(&mut self, now: Instant, stored: &mut Stored<W>) {
        let mut groups = 0;
        let mut entries = 0;
        while (groups < GROUPS_OF_TURN || entries < ENTRIES_OF_TURN && groups < self.config.layout.groups())
            && let Some(group) = self.checks.poll_due(now)
        {
            groups += 1;
            entries += stored.entries.group(group.into()).len();
            self.check(now, stored, group);
        }
    }

    /// Whether no member is missing, and nothing moves.
    fn is_calm(&self, stored: &Stored<W>) -> bool {
        self.outages.missing().is_empty()
            && self.is_complete(stored)
            && self.peers.values().all(|peer| peer.offers.is_empty())
    }

    pub(super) fn has_passed_barrier(&self) -> bool {
        self.barrier.is_passed()
    }

    /// Removes some expired entries. Returns false if there are none.
    pub(super) fn sweep(&mut self, now: Instant, stored: &mut Stored<W>) -> bool {
        let settled = stored.versions.settled();
        // A joiner offers what its files had only after its prefill.
        let awaits_offers = self.transfers.is_active() && self.peers.values().any(|peer| peer.joins);
        stored.sweep(now, |entry| awaits_offers && entry.is_deleted() || self.outages.need_tombstone(entry, settled))
    }

    /// Checks the peers, the requests and one group, which differs from step to step. All groups would take too long.
    fn assert_invariants(&self, stored: &Stored<W>) {
        if !cfg!(debug_assertions) {
            return;
        }
        assert!(!self.peers.contains(&self.config.me), "a store is no peer of itself");
        // Without owners, the barrier restores no value, so members that have returned still count as lost.
        let has_owners = self.view.as_ref().is_some_and(|view| !view.ring.members().is_empty());
        if self.barrier.is_passed() && has_owners {
            let is_apart = |node| self.outages.apart_since(node).is_some();
            assert!(!self.peers.nodes().any(is_apart), "the barrier ends each partition");
        }
        for sent in self.requests.in_flight() {
            let peer = self.peers.get(&sent.to).filter(|peer| peer.id == sent.peer);
            assert!(peer.is_none_or(|peer| peer.in_flight(sent.kind) > 0), "a peer counts each request in flight");
        }
        let step = self.requests.last_id().wrapping_add(stored.versions.last());
        let group = (step % self.config.layout.groups() as u64) as usize;
        stored.assert_invariants(group);
        if let Some(view) = &self.view
            && !self.claims.is_claiming(group as u16)
        {
            let mut owned =
                cells::numbers(view.owned.group(group)).map(|cell| self.config.layout.start_of_cell(group, cell));
            assert!(
                owned.all(|key_hash| stored.access(key_hash) == Access::Served),
                "an owner serves or claims each key"
            );
        }
    }
}
