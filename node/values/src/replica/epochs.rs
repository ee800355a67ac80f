//! How entries are copied and moved under the majority rule, so that each key has one history. `EPOCHS.md` has the rules.
//!
//! The voters choose a list of owners for each epoch. When it begins, each store *reports* its positions to the owners. An
//! owner *claims* an arc once the reports prove that it knows the latest position: it fetches that, and *stamps* the arc
//! at its holders. From then on, these *confirm* what it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_proto::epochs::{Epoch, Lists};

use self::claims::Claims;
use self::clocks::Clocks;
use self::filling::Filling;
use self::lineage::OwnLineage;
use self::links::Links;
pub(crate) use self::message::Receipt;
#[cfg(feature = "store")]
pub(crate) use self::message::is_segment;
use self::progress::PossibleLosses;
use self::waiters::Waiters;
use super::stored::Stored;
use super::stored::arcs::{ArcId, Division, GROUPS};
use super::stored::positions::{Positions, Scheme};
use super::stored::view::{Chosen, ClusterView};
use super::transfer::Transfers;

mod adopting;
mod claims;
mod clocks;
mod evidence;
mod filling;
mod frame;
#[cfg(test)]
mod golden;
mod lineage;
mod links;
mod message;
mod progress;
mod receiving;
mod reporting;
mod splitting;
mod stamping;
mod stream;
mod supplying;
mod waiters;
mod writes;

/// How often the store forgets what is long over.
const ROUTINE_EVERY: Duration = Duration::from_secs(60);

/// For the fuzzer: panics if a decoder does.
#[cfg(feature = "fuzzing")]
pub(super) fn check_decoders(input: &[u8]) {
    use super::stored::encoding::{decode, encode};

    if let Some(segment) = message::Segment::decode(input) {
        assert_eq!(message::Segment::decode(&segment.encode()), Some(segment));
    }
    if let Ok(message) = decode::<message::Message<'_>>(input) {
        assert_eq!(decode(&encode(&message)), Ok(message));
    }
}

/// One store's part in one era. Its methods borrow what is [`Stored`].
#[derive(Debug)]
pub(super) struct Epochs<W> {
    me: Instance,
    view: Arc<ClusterView>,
    chosen: Arc<Chosen>,
    pub(super) positions: Positions,
    /// Whether the store takes part in the present epoch. `links` and `claims` belong to that epoch.
    is_active: bool,
    is_closed: bool,
    /// The last epoch that the store or its files have followed.
    followed: Epoch,
    /// The first epoch in which this process was an owner.
    first_owned: Option<Epoch>,
    lineage: OwnLineage,
    links: Links,
    claims: Claims,
    /// The listed members that a claim has had to do without, and that have not reported since.
    absentees: BTreeSet<NodeId>,
    pub(super) transfers: Transfers,
    waiters: Waiters<W>,
    /// Until when each owner may read under this store's last confirmation, by the id of its process.
    leases: BTreeMap<u64, Instant>,
    clocks: Clocks,
    /// The most copies that the settings or a map have asked for.
    pub(super) wanted_copies: u8,
    filling: Filling,
    /// An operator has given up the absent holders of the epochs before this one.
    given_up_before: Epoch,
    losses: PossibleLosses,
    next_routine: Instant,
}

impl<W> Epochs<W> {
    /// Whatever the store has so far is unstamped.
    pub(super) fn new(stored: &mut Stored<W>, view: Arc<ClusterView>, chosen: Arc<Chosen>, last_request: u64) -> Self {
        let division = Division(view.ring.placement().arcs_log2);
        let mut positions = Positions::new(Scheme { era: chosen.lists.era(), division });
        for group in 0..GROUPS {
            positions.add_unstamped(&stored.entries, group);
        }
        stored.serving.clear();
        Self {
            me: Instance { node: stored.config.me, life: stored.config.process_id },
            view,
            chosen,
            positions,
            is_active: false,
            is_closed: false,
            followed: 0,
            first_owned: None,
            lineage: OwnLineage::default(),
            links: Links::new(&[], last_request),
            claims: Claims::default(),
            absentees: BTreeSet::new(),
            transfers: Transfers::default(),
            waiters: Waiters::default(),
            leases: BTreeMap::new(),
            clocks: Clocks::default(),
            wanted_copies: 0,
            filling: Filling::default(),
            given_up_before: 0,
            losses: PossibleLosses::default(),
            next_routine: Instant::ORIGIN,
        }
    }

    fn epoch(&self) -> Epoch {
        self.chosen.present.epoch
    }

    /// This process's index in the present list.
    fn own_index(&self) -> Option<usize> {
        self.chosen.present.owners.iter().position(|owner| owner.process == self.me)
    }

    /// Follows a new view, which `stored` has already.
    pub(super) fn follow(&mut self, now: Instant, stored: &mut Stored<W>, view: Arc<ClusterView>, chosen: Arc<Chosen>) {
        // After a snapshot of a voter, two lists can have the same epoch.
        if chosen.present != self.chosen.present {
            self.note_silences(stored, &chosen.present);
            self.end_epoch(stored);
            if self.is_dropped_unasked(&view, &chosen) {
                // The next owners have gone on without its report, so they know nothing of its callers.
                self.doubt_all(stored);
            }
        }
        if view.lapses() != self.view.lapses() {
            self.doubt_all(stored);
        }
        let is_news = !view.places_like(&self.view) || chosen.lists.settled() != self.chosen.lists.settled();
        self.view = view;
        self.note_copies(chosen.present.copies);
        self.chosen = chosen;
        self.begin_epoch(now, stored);
        self.share_lineage();
        if is_news {
            self.reconsider(now, stored);
        }
        self.links.follow(&self.view);
        if self.is_active && self.chosen.lists.is_settled() && self.own_index().is_some() {
            stored.durability.predecessors.clear();
            self.forget_earlier_processes();
            stored.past.has_caught_up = true;
        }
        stored.release_watchers_of_moved_keys();
    }

    /// Whether the next list lacks this owner, although it has not given up its keys.
    fn is_dropped_unasked(&self, view: &ClusterView, next: &Chosen) -> bool {
        let stays = next.present.owners.iter().any(|owner| owner.process == self.me);
        self.own_index().is_some() && !stays && view.is_owner(self.me.node)
    }

    /// Begins to take part in the present epoch, unless the store cannot say yet what it has.
    pub(super) fn begin_epoch(&mut self, now: Instant, stored: &mut Stored<W>) {
        if self.is_active || self.is_closed || stored.past.is_loading || self.epoch() < self.followed {
            return;
        }
        self.note_missed_reset(stored);
        self.note_present_list(stored);
        self.is_active = true;
        self.followed = self.epoch();
        self.links = Links::new(&self.chosen.present.owners, self.links.last_request());
        self.links.follow(&self.view);
        self.share_lineage();
        stored.versions.note_new_ring();
        if self.own_index().is_some() {
            self.first_owned.get_or_insert(self.followed);
        }
        self.begin_claims(now);
        self.report(now, stored);
        self.repeat_outcomes(now);
        self.reconsider(now, stored);
    }

    /// Stops serving and confirming.
    fn end_epoch(&mut self, stored: &mut Stored<W>) {
        self.orphan_waiters();
        stored.serving.clear();
        self.is_active = false;
        self.links = Links::new(&[], self.links.last_request());
        self.transfers.cancel(|want| self.claims.adoptions.contains_key(&want));
        self.claims = Claims::default();
        self.filling.end_epoch();
    }

    /// Ends permanently, so that the files can be complete.
    pub(super) fn close(&mut self, stored: &mut Stored<W>) {
        self.end_epoch(stored);
        self.doubt_all(stored);
        self.release_unserved(stored);
        self.drop_all_partial(stored);
        self.is_closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn lists(&self) -> &Lists {
        &self.chosen.lists
    }

    pub(super) fn followed(&self) -> Epoch {
        self.followed
    }

    /// Notes a stamp in the files that the store takes.
    pub(super) fn note_followed(&mut self, stamp: Epoch) {
        self.followed = self.followed.max(stamp);
    }

    pub(super) fn last_request(&self) -> u64 {
        self.links.last_request()
    }

    pub(super) fn poll_timeout(&self, now: Instant, stored: &Stored<W>) -> Option<Instant> {
        let timeouts = [
            self.poll_claims_timeout(now),
            self.poll_filling_timeout(),
            self.links.poll_timeout(),
            self.waiters.poll_timeout(),
            self.lineage.notice_at,
            stored.entries.next_expiry(),
            Some(self.next_routine),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Does a little of what has to be done by now. Returns whether there is more.
    pub(super) fn handle_timeout(&mut self, now: Instant, stored: &mut Stored<W>) -> bool {
        if self.next_routine <= now {
            self.next_routine = now + ROUTINE_EVERY;
            self.clocks.retain(|process| self.view.has_other(process));
            stored.versions.note_routine(self.chosen.lists.is_settled());
        }
        self.links.handle_timeout(now);
        self.links.watch(now, self.count_owners());
        self.expire_waiters(now, stored);
        if self.lineage.notice_at.is_some_and(|at| at <= now) {
            self.send_notices(now, stored);
        }
        self.advance_filling(now);
        let has_more = self.advance_claims(now, stored);
        let has_expired = self.sweep(now, stored);
        stored.entries.log.end_step();
        self.assert_invariants(stored);
        has_more || has_expired
    }

    /// Checks one group, which differs from step to step.
    fn assert_invariants(&self, stored: &Stored<W>) {
        if !cfg!(debug_assertions) {
            return;
        }
        let group = (self.links.last_request().wrapping_add(stored.durability.last_step) % u64::from(GROUPS)) as u16;
        stored.assert_invariants(group.into());
        self.positions.assert_invariants(&stored.entries, group);
        for bundle in self.positions.group(group) {
            assert!(bundle.position.stamp <= self.followed, "no stamp comes from a later epoch");
            let number = bundle.arcs.iter().next().expect("no bundle is empty");
            let key_hash = self.positions.scheme.division.start_of(ArcId { group, number });
            if stored.serving.has(key_hash) {
                assert_eq!(bundle.position.stamp, self.epoch(), "an owner stamps an arc before it serves it");
                assert_eq!(self.chosen.ring.owner(key_hash), Ok(self.me.node), "only the owner serves an arc");
            }
        }
    }
}
