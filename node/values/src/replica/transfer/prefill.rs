//! How a future replica *scans* the stores that have its entries, before the ring changes.
//!
//! Clients keep writing meanwhile. So a long pass is followed by another one, for as long as each pulls much less.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};
use swimring_ring::RingMember;

use super::manifest::Manifest;
use super::message::{Change, Listed, Listing, PrefillState, Request};
use super::{Priority, SILENCE_MAX, Share, Transfers};
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::GROUPS;
use crate::replica::stored::budget::Level;
use crate::replica::stored::entries::{LARGE_BYTES_MIN, Room};
use crate::replica::stored::view::ClusterView;

/// Most sources that are scanned at once.
const SCANNED_MAX: usize = 16;
/// Few writes happen during a shorter pass.
const REPEATED_AFTER: Duration = Duration::from_millis(250);
/// Pieces also wait for the disk, so a scan that has begun has more patience.
const STALL_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Scans {
    all: BTreeMap<Instance, Scan>,
    /// The owners that shut down.
    leavers: Vec<NodeId>,
}

#[derive(Debug)]
struct Scan {
    change: Change,
    /// `None`: the pass has listed all groups.
    next_group: Option<u16>,
    /// The processes that it pulls from: the source, and those to which the source has referred it.
    suppliers: BTreeSet<Instance>,
    is_asking: bool,
    is_done: bool,
    /// Whether this pass has begun with another forecast.
    is_outdated: bool,
    /// When it gives up, unless the source answers. `None` while it waits for its turn.
    deadline: Option<Instant>,
    pass_began: Instant,
    pulled_bytes: usize,
    pulled_in_last_pass: Option<usize>,
}

impl Transfers {
    /// Gets what this node will keep once it is in the ring as `me`.
    pub(crate) fn prefill_own(&mut self, now: Instant, view: &ClusterView, me: &RingMember) {
        for source in view.owners_with_transfers() {
            self.scans.begin(now, source, Change::ReceiverJoins { weight: me.weight, zone: me.zone.clone() });
        }
        self.note_activity(now);
    }

    /// Gets what this node will keep once all values have so many copies. Each call looks for further changes.
    pub(crate) fn prefill_copies(&mut self, now: Instant, view: &ClusterView, copies: u8) {
        let staying = view.owners_with_transfers().filter(|source| !self.scans.leavers.contains(&source.node));
        for source in Vec::from_iter(staying) {
            self.scans.all.insert(source, Scan::new(now, Change::MoreCopies(copies)));
        }
        self.note_activity(now);
    }

    pub(crate) fn is_prefilling(&self) -> bool {
        self.scans.has_work()
    }

    pub(super) fn poll_scan<W>(&mut self, now: Instant, stored: &Stored<W>) -> Option<(Instance, Request)> {
        // The budget is charged with the staged entries already.
        let has_room = stored.entries.fits_limits(self.staging.size(), Level::HalfReserve)
            && stored.entries.fits_budget(Room::default(), Level::HalfReserve);
        for (source, scan) in self.scans.all.iter_mut().filter(|(_, scan)| !scan.is_done).take(SCANNED_MAX) {
            let is_pulling = scan.suppliers.iter().any(|supplier| self.pulls.has_work_at(*supplier));
            if scan.next_group.is_none() && !is_pulling {
                scan.end_pass(now);
            }
            scan.is_done |= !has_room;
            scan.deadline.get_or_insert(now + SILENCE_MAX);
            let has_backlog = scan.suppliers.iter().any(|supplier| self.pulls.has_backlog_at(*supplier));
            let may_ask = !scan.is_done && !scan.is_asking && !has_backlog;
            if may_ask && let Some(first_group) = scan.next_group {
                scan.is_asking = true;
                let change = scan.change.clone();
                let leavers = self.scans.leavers.clone();
                let knows_leavers = stored.view.as_ref().is_some_and(|view| view.takes_patches(*source));
                if leavers.is_empty() || !knows_leavers {
                    return Some((*source, Request::List { change, first_group }));
                }
                return Some((*source, Request::ListWithout { leavers, change, first_group }));
            }
        }
        None
    }

    pub(super) fn handle_listing<W>(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        from: Instance,
        listing: Option<Listing>,
    ) {
        let Some(scan) = self.scans.all.get_mut(&from).filter(|scan| !scan.is_done) else { return };
        scan.is_asking = false;
        let Some(Listing { time, manifests, next_group }) = listing else {
            scan.is_done = true;
            return;
        };
        scan.next_group = next_group;
        scan.deadline = Some(now + STALL_MAX);
        stored.clock.hear(now, time);
        // On a slow link, further suppliers would only crowd out the calls of clients.
        let has_spare_bandwidth = self.pulls.is_fast(from);
        let mut wanted = Vec::new();
        for Listed { supplier, manifest } in manifests {
            let member = stored.view.as_ref().and_then(|view| view.others.get(&supplier));
            let usable = member.filter(|member| member.has_transfers && has_spare_bandwidth);
            let supplier = usable.map_or(from, |member| member.process);
            scan.suppliers.insert(supplier);
            wanted.push((supplier, manifest));
        }
        for (supplier, manifest) in wanted {
            if self.has_room_to_prefill(stored, &manifest) {
                self.want(now, stored, supplier, manifest, Priority::Background);
            }
        }
    }

    /// A scan ends once the store is full, but one large group may exceed what is left.
    fn has_room_to_prefill<W>(&self, stored: &Stored<W>, manifest: &Manifest) -> bool {
        let is_large = manifest.bytes >= LARGE_BYTES_MIN && manifest.scope.is_valid(stored);
        let lacked_bytes = || manifest.compare(stored, &self.staging).lacked_bytes;
        !is_large || self.has_room_to_pull(stored, lacked_bytes(), Level::HalfReserve)
    }
}

impl Scans {
    /// Begins a scan unless the source has one, and returns how far that is.
    pub(super) fn begin(&mut self, now: Instant, source: Instance, change: Change) -> PrefillState {
        let scan = self.all.entry(source).or_insert_with(|| Scan::new(now, change.clone()));
        if scan.change != change {
            *scan = Scan::new(now, change);
        }
        scan.state()
    }

    /// Returns whether scans begin again, because a further owner leaves.
    pub(super) fn follow(&mut self, now: Instant, view: &ClusterView) -> bool {
        self.all.retain(|source, _| view.has_other(*source) && view.is_owner(source.node));
        let before = std::mem::replace(&mut self.leavers, view.leavers());
        if self.leavers.iter().all(|leaver| before.contains(leaver)) {
            return false;
        }
        // Once this node has joined, it pulls a leaver's entries only where that leaver refers it to.
        if !view.owned.is_empty() {
            self.all.retain(|_, scan| !(scan.is_done && scan.is_for_join()));
        }
        for scan in self.all.values_mut() {
            scan.repeat(now);
        }
        !self.all.is_empty()
    }

    pub(super) fn note_piece(&mut self, now: Instant, supplier: Instance, bytes: usize) {
        for scan in self.all.values_mut().filter(|scan| scan.suppliers.contains(&supplier)) {
            scan.pulled_bytes += bytes;
            scan.deadline = Some(now + STALL_MAX);
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        for scan in self.all.values_mut() {
            scan.is_done |= scan.deadline.is_some_and(|deadline| deadline <= now);
        }
    }

    pub(super) fn clear(&mut self) {
        self.all.clear();
    }

    pub(super) fn has_work(&self) -> bool {
        self.all.values().any(|scan| !scan.is_done)
    }

    pub(super) fn progress_of_join(&self) -> Option<Share> {
        progress_of(self.all.values().filter(|scan| scan.is_for_join()).map(Scan::state))
    }
}

/// `None` once all are done.
pub(super) fn progress_of(states: impl Iterator<Item = PrefillState>) -> Option<Share> {
    let mut share = Share::default();
    for state in states {
        share.total += u64::from(GROUPS);
        share.done += u64::from(match state {
            PrefillState::Reached { group } => group.min(GROUPS - 1),
            PrefillState::Done => GROUPS,
        });
    }
    (share.done < share.total).then_some(share)
}

impl Scan {
    fn new(now: Instant, change: Change) -> Self {
        Self {
            change,
            next_group: Some(0),
            suppliers: BTreeSet::new(),
            is_asking: false,
            is_done: false,
            is_outdated: false,
            deadline: None,
            pass_began: now,
            pulled_bytes: 0,
            pulled_in_last_pass: None,
        }
    }

    fn is_for_join(&self) -> bool {
        matches!(self.change, Change::ReceiverJoins { .. })
    }

    fn repeat(&mut self, now: Instant) {
        if self.is_done {
            *self = Self::new(now, self.change.clone());
        } else {
            self.is_outdated = true;
        }
    }

    fn end_pass(&mut self, now: Instant) {
        if self.is_outdated {
            *self = Self::new(now, self.change.clone());
            return;
        }
        let pulled = std::mem::take(&mut self.pulled_bytes);
        let converges = self.pulled_in_last_pass.replace(pulled).is_none_or(|before| pulled < before / 2);
        let was_long = now.since(self.pass_began) >= REPEATED_AFTER && pulled >= super::pulls::PIECE_BYTES_MAX;
        self.is_done = !(converges && was_long);
        self.next_group = Some(0);
        self.pass_began = now;
    }

    fn state(&self) -> PrefillState {
        if self.is_done {
            return PrefillState::Done;
        }
        let in_first_pass = self.next_group.filter(|_| self.pulled_in_last_pass.is_none());
        PrefillState::Reached { group: in_first_pass.unwrap_or(GROUPS) }
    }
}
