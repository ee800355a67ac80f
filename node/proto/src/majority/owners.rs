//! Which owners the next epoch should have, when an epoch is settled, and when epochs are turned on and off.
//!
//! The lists follow the members that own keys in the proposer's view. So a member that is dead, ejected or cordoned is
//! dropped, and a process enters once other members have reached its port for calls.

use std::sync::Arc;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};

use super::message::{Addendum, Status};
use super::paxos::VOTERS_ENOUGH;
use super::voters::Voter;
use super::{Electorate, LastAnswer, Majority};
use crate::epochs::{Agreement, Epoch, EpochId, List, Lists, Owner, Readiness, StoreStatus};

/// How long epochs may take to settle before they are turned off. The keys of the member that needs it wait meanwhile.
const SETTLED_WITHIN: Duration = Duration::from_secs(5);

impl Majority {
    pub fn set_store_status(&mut self, now: Instant, store: StoreStatus) {
        // The other stores are about as far.
        if store.is_done && !self.store.is_done {
            self.pace.stir(now);
        }
        self.is_urgent |= store != self.store && self.is_outdated_for(store);
        self.precedence.has_values |= store.has_values;
        self.store = store;
    }

    pub(crate) fn has_store(&self) -> bool {
        self.store.readiness != Readiness::Unable
    }

    /// Whether this node obeys the rule, and knows that epochs are on.
    pub fn follows_epochs(&self) -> bool {
        self.expected.is_some() && self.knows_epochs()
    }

    pub(crate) fn knows_epochs(&self) -> bool {
        self.state.lists.is_some()
    }

    /// `None` without the rule.
    pub fn agreement(&self) -> Option<&Arc<Agreement>> {
        self.agreement.as_ref()
    }

    pub(super) fn renew_agreement(&mut self) {
        let is_confirmed = self.lease_until > Instant::ORIGIN;
        let agreement = Agreement { lists: self.state.lists.clone(), directory: self.state.token, is_confirmed };
        if self.expected.is_some() && self.agreement.as_deref() != Some(&agreement) {
            self.agreement = Some(Arc::new(agreement));
        }
    }

    /// Whether a store needs another epoch: with more copies, or without a silent owner.
    pub(super) fn is_outdated_for(&self, store: StoreStatus) -> bool {
        self.state.lists.as_ref().is_some_and(|lists| {
            store.wanted_copies.min(store.fitting_copies) > lists.copies() && lists.owners().next().is_some()
                || store.silent.is_some()
        })
    }

    pub(super) fn is_unlisted(&self, process_id: u64) -> bool {
        self.state.lists.as_ref().is_some_and(|lists| lists.owners().all(|owner| owner.process.life != process_id))
    }

    pub(super) fn note_settled(&mut self, settled: EpochId) {
        if self.state.lists.as_mut().is_some_and(|lists| lists.note_settled(settled)) {
            self.is_unstored = true;
            self.renew_agreement();
        }
    }

    /// Settles the present epoch if all its owners have what they hold.
    pub(super) fn settle_if_done(&mut self, now: Instant) {
        let Some(lists) = self.state.lists.as_ref().filter(|lists| !lists.is_settled()) else { return };
        let present = lists.present_id();
        let is_done = |owner: &Owner| {
            self.store_of(owner.process).is_some_and(|store| store.is_done && store.followed == Some(present))
        };
        if lists.owners().next().is_some() && lists.owners().all(is_done) {
            self.note_settled(present);
            self.is_urgent = true;
            self.pace.stir(now);
        }
    }

    fn status_of(&self, process: Instance) -> Option<&Status> {
        Some(&self.heard.get(&process.node)?.status).filter(|status| status.addendum.process_id == process.life)
    }

    pub(super) fn store_of(&self, process: Instance) -> Option<StoreStatus> {
        self.status_of(process).map(|status| status.addendum.store)
    }

    /// Of each present member that may own keys. `None`: it has not answered.
    pub(super) fn statuses_of_weighted(&self, view: &impl Electorate) -> impl Iterator<Item = Option<&Status>> {
        let weighted = view.candidates().chain([self.me]).filter(|node| view.has_weight(*node));
        weighted.map(|node| self.heard.get(&node).map(|heard| &heard.status))
    }

    /// The lists that there should be beside these voters. `None`: epochs should be off.
    pub(super) fn wanted_lists(&mut self, now: Instant, view: &impl Electorate, voters: &[Voter]) -> Option<Lists> {
        let Some(lists) = &self.state.lists else { return self.first_lists(view) };
        self.obstructed_since = self.is_obstructed(view).then(|| self.obstructed_since.unwrap_or(now));
        if let Some(since) = self.obstructed_since {
            return (!lists.is_settled() && now < since + SETTLED_WITHIN).then(|| lists.clone());
        }
        let mut owners = self.wanted_owners(view);
        let silent = self.drop_silent(view, &mut owners, voters.len());
        self.one_owner_since = (owners.len() == 1).then(|| self.one_owner_since.unwrap_or(now));
        let stores = || owners.iter().map(|owner| self.store_of(owner.process));
        let copies = self.next_copies(view, lists, &owners);
        // Saved files can be ahead of the state directories, if both come from a backup.
        let followed = stores().filter_map(|store| store?.followed).filter(|followed| followed.era == lists.era());
        let epoch = followed.map(|followed| followed.epoch).fold(lists.epoch(), Epoch::max);
        let has_enough = match &owners[..] {
            [] => false,
            [owner] => self.may_own_alone(view, owner, voters),
            _ => true,
        };
        let wanted = List { epoch, copies, owners };
        if !has_enough || wanted == lists.present() {
            return Some(lists.clone());
        }
        Some(lists.followed_by(List { epoch: epoch.saturating_add(1), ..wanted }).without_silent(silent))
    }

    /// A single owner has no copies. Among three voters that may soon own keys, a second one is worth waiting for. The owner
    /// also has to show that it has outlived the others: if it were dead, only its own files could prove that it has
    /// acknowledged nothing.
    fn may_own_alone(&self, view: &impl Electorate, owner: &Owner, voters: &[Voter]) -> bool {
        let has_failed_disk = |node| self.heard.get(&node).is_some_and(|heard| heard.status.addendum.disk_fails);
        let may_soon_own = |voter: &&Voter| !view.is_draining(voter.node) && !has_failed_disk(voter.node);
        let staying = voters.iter().filter(may_soon_own).count();
        let answer = self.heard.get(&owner.process.node).filter(|_| self.status_of(owner.process).is_some());
        let is_alive = answer.zip(self.one_owner_since).is_some_and(|(answer, since)| answer.asked >= since);
        staying < VOTERS_ENOUGH && is_alive
    }

    /// Arcs with three holders or more continue on the remaining ones after a crash, while the next holder prefills.
    fn next_copies(&self, view: &impl Electorate, lists: &Lists, owners: &[Owner]) -> u8 {
        let present = lists.copies();
        let stores = || owners.iter().map(|owner| self.store_of(owner.process));
        let wanted = stores().map(|store| store.map_or(present, |store| store.wanted_copies)).max().unwrap_or(0);
        if present == 0 || !view.can_prefill_copies() {
            return wanted;
        }
        let is_dropped = |listed: &&Owner| owners.iter().all(|owner| owner.process != listed.process);
        let crashed = lists.owners().filter(is_dropped).filter(|owner| !view.is_draining(owner.process.node)).count();
        let needs_new_holders = owners.len() > present.into();
        if (1..present.into()).contains(&crashed) && needs_new_holders {
            return wanted.min(present - crashed as u8);
        }
        let is_current = |store: &StoreStatus| store.followed == Some(lists.present_id());
        let fitting = stores().map(|store| store.filter(is_current).map_or(present, |store| store.fitting_copies));
        wanted.min(fitting.min().unwrap_or(present).max(present))
    }

    /// Whether a member cannot follow epochs.
    fn is_obstructed(&self, view: &impl Electorate) -> bool {
        let is_unable = |(node, heard): (&NodeId, &LastAnswer)| {
            let Addendum { process_id, settled, store, .. } = heard.status.addendum;
            // 0.1.3 has rewritten its state directory, and has left the lists out.
            let has_lost_lists = heard.status.edition == self.edition() && settled.is_none();
            let owns_keys = || view.owners().any(|owner| owner.process == Instance { node: *node, life: process_id });
            has_lost_lists || store.readiness == Readiness::Unable && owns_keys()
        };
        !view.can_keep_epochs() || self.heard.iter().any(is_unable)
    }

    /// Turns epochs on if all values are where the ring wants them, and the common number of copies fits.
    fn first_lists(&mut self, view: &impl Electorate) -> Option<Lists> {
        let ready_store = |status: Option<&Status>| {
            let addendum = &status.filter(|status| status.edition == self.edition())?.addendum;
            let is_ready = matches!(addendum.store.readiness, Readiness::Blank | Readiness::Ready);
            (is_ready && addendum.settled.is_none()).then_some(addendum.store)
        };
        let stores: Vec<StoreStatus> = self.statuses_of_weighted(view).map(ready_store).collect::<Option<_>>()?;
        let copies = stores.iter().map(|store| store.wanted_copies).max()?;
        let owners = self.wanted_owners(view);
        let may_begin =
            view.allows_epochs() && !owners.is_empty() && stores.iter().all(|store| copies <= store.fitting_copies);
        may_begin.then(|| Lists::beginning_with(self.rng.next_u64(), copies, owners))
    }

    /// The members that own keys in the view, and that are listed or have asked to be.
    fn wanted_owners(&self, view: &impl Electorate) -> Vec<Owner> {
        let listed = |process| self.state.lists.as_ref()?.owners().find(|owner| owner.process == process);
        let with_directory = |owner: Owner| {
            let asks = |status: &&Status| status.addendum.asks_to_own && status.edition == self.edition();
            let answered = self.status_of(owner.process).filter(asks).map(|status| status.token);
            Some(Owner { directory: answered.or_else(|| Some(listed(owner.process)?.directory))?, ..owner })
        };
        view.owners().filter_map(with_directory).collect()
    }
}
