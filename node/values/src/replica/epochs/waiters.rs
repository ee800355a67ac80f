//! The callers that wait: until an arc is served, or until its holders have confirmed what an operation has seen.
//!
//! When the epoch ends first, such a caller becomes an *orphan*. It gets its answer if the next owner continues from this
//! store's position, and otherwise hears that its operation may have run.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant};
use swimring_ring::KeyHash;

use super::Epochs;
use super::message::Message;
use super::stamping::link_indices;
use crate::replica::stored::Stored;
use crate::replica::stored::arcs::{ArcId, Arcs};
use crate::replica::stored::durability::Step;
use crate::replica::stored::entries::COPIES_MAX;
use crate::replica::stored::positions::{Holders, Position};

/// No caller waits longer for a confirmation.
const WAITS_FOR: Duration = Duration::from_secs(30);

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Obstacle {
    /// The index of its link.
    Holder(usize),
    Disk,
    /// A value has asked for more copies than the epoch has.
    NextEpoch,
}

#[derive(Debug)]
enum Party<W> {
    Caller(W),
    /// An earlier owner, whose own callers wait at this position.
    Predecessor(Instance, Position),
}

/// What has to be confirmed.
#[derive(Copy, Clone, Debug)]
struct Need {
    arc: ArcId,
    holders: Holders,
    step: Step,
    arrived: Instant,
}

#[derive(Debug)]
pub(super) struct Orphan<W> {
    arc: ArcId,
    party: Party<W>,
    arrived: Instant,
}

/// That an arc has gone on from a predecessor's position.
#[derive(Debug)]
struct Outcome {
    to: Instance,
    arc: ArcId,
    position: Position,
    decided: Instant,
}

#[derive(Debug)]
pub(super) struct Waiters<W> {
    /// By group. Each waits for one key hash, or for the whole group.
    unserved: BTreeMap<u16, Vec<(Option<KeyHash>, W)>>,
    unconfirmed: BTreeMap<Obstacle, Vec<(Need, Party<W>)>>,
    orphans: BTreeMap<(ArcId, Position), Vec<Orphan<W>>>,
    /// The streams that carry these end with their epoch.
    outcomes: Vec<Outcome>,
    /// The most copies that a write of this store has asked for.
    pub(super) needed_copies: u8,
    expire_at: Option<Instant>,
}

impl<W> Default for Waiters<W> {
    fn default() -> Self {
        Self {
            unserved: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            orphans: BTreeMap::new(),
            outcomes: Vec::new(),
            needed_copies: 0,
            expire_at: None,
        }
    }
}

impl<W> Waiters<W> {
    pub(super) fn await_claim_of(&self, group: u16) -> bool {
        self.unserved.contains_key(&group)
    }

    pub(super) fn unserved_groups(&self) -> impl Iterator<Item = u16> {
        self.unserved.keys().copied()
    }

    pub(super) fn orphans(&self) -> impl Iterator<Item = (ArcId, Position)> {
        self.orphans.keys().copied()
    }

    /// How many wait for a confirmation, about.
    pub(super) fn len(&self) -> usize {
        self.unconfirmed.values().map(Vec::len).sum::<usize>() + self.orphans.len()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.expire_at
    }
}

impl<W> Epochs<W> {
    /// Lets a caller wait until this store no longer claims a key hash of a group, or any.
    pub(crate) fn await_claim(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        group: u16,
        key_hash: Option<KeyHash>,
        caller: W,
    ) {
        if !self.is_claiming(stored, group, key_hash) {
            return stored.released.push(caller);
        }
        let callers = self.waiters.unserved.entry(group).or_default();
        let is_first = callers.iter().all(|(awaited, _)| *awaited != key_hash);
        callers.push((key_hash, caller));
        if is_first {
            self.check(now, stored, group);
        }
        self.waiters.expire_at.get_or_insert(now + WAITS_FOR);
    }

    /// The arcs of a group for which calls wait, here or at their last owner.
    pub(super) fn awaited_arcs(&self, group: u16) -> Arcs {
        let orphans = self.claims.orphans.get(&group).into_iter().flatten();
        let mut arcs: Arcs = orphans.map(|(_, arc, _)| arc.number).collect();
        for (key_hash, _) in self.waiters.unserved.get(&group).into_iter().flatten() {
            match key_hash {
                Some(key_hash) => arcs.insert(self.positions.arc_of(*key_hash).number),
                None => return (0..self.positions.scheme.division.arcs_of_group()).collect(),
            }
        }
        arcs
    }

    pub(super) fn release_served(&mut self, stored: &mut Stored<W>, group: u16) {
        for (key_hash, caller) in self.waiters.unserved.remove(&group).unwrap_or_default() {
            if self.is_claiming(stored, group, key_hash) {
                self.waiters.unserved.entry(group).or_default().push((key_hash, caller));
            } else {
                stored.released.push(caller);
            }
        }
    }

    pub(super) fn release_unserved(&mut self, stored: &mut Stored<W>) {
        stored
            .released
            .extend(std::mem::take(&mut self.waiters.unserved).into_values().flatten().map(|(_, caller)| caller));
    }

    /// Lets the answer of an operation that has just run wait, unless the holders have confirmed all that it has seen.
    pub(crate) fn await_confirmation(
        &mut self,
        now: Instant,
        stored: &mut Stored<W>,
        key_hash: KeyHash,
        caller: impl FnOnce() -> W,
    ) {
        if !stored.serving.has(key_hash) {
            return stored.doubted.push(caller());
        }
        let arc = self.positions.arc_of(key_hash);
        if stored.entries.is_overdue(now, arc.group.into()) {
            self.expire_group(now, stored, arc.group);
        }
        stored.entries.log.end_step();
        let need = self.need_of(arc, now);
        if let Some(obstacle) = self.obstacle_to(stored, need) {
            self.waiters.unconfirmed.entry(obstacle).or_default().push((need, Party::Caller(caller())));
            self.waiters.expire_at.get_or_insert(now + WAITS_FOR);
        }
    }

    fn need_of(&self, arc: ArcId, arrived: Instant) -> Need {
        let bundle = self.positions.bundle(arc).expect("an arc that is served has a position");
        Need { arc, holders: bundle.holders, step: bundle.changed_in, arrived }
    }

    /// Also renews the leases that are half over, so that the next reads do not wait.
    fn obstacle_to(&mut self, stored: &Stored<W>, need: Need) -> Option<Obstacle> {
        if self.waiters.needed_copies.min(COPIES_MAX as u8) > self.acceptable_copies() {
            return Some(Obstacle::NextEpoch);
        }
        let mut obstacle = (!stored.durability.may_confirm(need.step)).then_some(Obstacle::Disk);
        for link_index in link_indices(need.holders) {
            let link = &self.links[link_index];
            let lease = link.lease.filter(|lease| need.arrived < lease.ends());
            if lease.is_none() || !link.outbound.has_confirmed(need.step) {
                obstacle = Some(Obstacle::Holder(link_index));
            }
            if lease.is_none_or(|lease| lease.is_half_over_at(need.arrived)) {
                self.links.ask_for_receipt(link_index);
            }
        }
        obstacle
    }

    /// Looks again at the waiters whose obstacle may be gone.
    pub(super) fn wake(&mut self, now: Instant, stored: &mut Stored<W>, obstacle: Obstacle) {
        for (need, party) in self.waiters.unconfirmed.remove(&obstacle).unwrap_or_default() {
            self.wait_or_answer(now, stored, need, party);
        }
    }

    pub(crate) fn on_saved(&mut self, now: Instant, stored: &mut Stored<W>) {
        self.wake(now, stored, Obstacle::Disk);
        self.send_notices(now, stored);
    }

    fn wait_or_answer(&mut self, now: Instant, stored: &mut Stored<W>, need: Need, party: Party<W>) {
        match self.obstacle_to(stored, need) {
            Some(obstacle) => self.waiters.unconfirmed.entry(obstacle).or_default().push((need, party)),
            None => self.answer(now, stored, need.arc, party),
        }
    }

    fn answer(&mut self, now: Instant, stored: &mut Stored<W>, arc: ArcId, party: Party<W>) {
        match party {
            Party::Caller(caller) => stored.released.push(caller),
            Party::Predecessor(to, position) if to == self.me => self.note_went_on(now, stored, arc, position),
            Party::Predecessor(to, position) => {
                let link_index = self.links.index_of(to);
                self.links.send(link_index, &Message::WentOn(arc, position));
                self.waiters.outcomes.push(Outcome { to, arc, position, decided: now });
            }
        }
    }

    pub(super) fn repeat_outcomes(&mut self, now: Instant) {
        self.waiters.outcomes.retain(|outcome| now < outcome.decided + WAITS_FOR);
        for outcome in &self.waiters.outcomes {
            let link_index = self.links.index_of(outcome.to);
            self.links.send(link_index, &Message::WentOn(outcome.arc, outcome.position));
        }
    }

    pub(super) fn note_went_on(&mut self, now: Instant, stored: &mut Stored<W>, arc: ArcId, position: Position) {
        for orphan in self.waiters.orphans.remove(&(arc, position)).unwrap_or_default() {
            self.answer(now, stored, arc, orphan.party);
        }
    }

    pub(super) fn orphan_waiters(&mut self) {
        for (Need { arc, arrived, .. }, party) in std::mem::take(&mut self.waiters.unconfirmed).into_values().flatten()
        {
            self.add_orphan(Orphan { arc, party, arrived });
        }
    }

    /// Takes over a caller that has waited for copies before the era.
    pub(crate) fn inherit(&mut self, now: Instant, key_hash: KeyHash, caller: W) {
        self.add_orphan(Orphan { arc: self.positions.arc_of(key_hash), party: Party::Caller(caller), arrived: now });
    }

    fn add_orphan(&mut self, orphan: Orphan<W>) {
        self.waiters.expire_at.get_or_insert(orphan.arrived + WAITS_FOR);
        self.waiters.orphans.entry((orphan.arc, self.positions.of(orphan.arc))).or_default().push(orphan);
    }

    /// The witnesses, this store included, whose callers wait at the very positions from which it is about to continue.
    pub(super) fn orphans_in(&self, group: u16, arcs: &Arcs) -> Vec<Orphan<W>> {
        let reported = self.claims.orphans.get(&group).into_iter().flatten();
        let continued = reported.filter(|(from, arc, position)| {
            self.claims.witnesses.contains(from) && arcs.has(arc.number) && self.positions.of(*arc) == *position
        });
        continued
            .map(|&(from, arc, position)| Orphan {
                arc,
                party: Party::Predecessor(self.links[from].process, position),
                arrived: self.claims.began,
            })
            .collect()
    }

    /// They are told once all holders have the stamp, because no later owner can then continue from elsewhere.
    pub(super) fn adopt_orphans(&mut self, now: Instant, stored: &mut Stored<W>, orphans: Vec<Orphan<W>>) {
        for Orphan { arc, party, arrived } in orphans {
            self.wait_or_answer(now, stored, self.need_of(arc, arrived), party);
        }
    }

    /// Bounds the memory for callers whose deadlines have passed.
    pub(super) fn expire_waiters(&mut self, now: Instant, stored: &mut Stored<W>) {
        if self.waiters.expire_at.is_none_or(|at| now < at) {
            return;
        }
        self.doubt(stored, |arrived| arrived + WAITS_FOR <= now);
        // An operation that still has time asks again.
        for callers in self.waiters.unserved.values_mut() {
            stored
                .released
                .extend(callers.extract_if(.., |(key_hash, _)| key_hash.is_some()).map(|(_, caller)| caller));
        }
        self.waiters.unserved.retain(|_, callers| !callers.is_empty());
        self.waiters.expire_at = (self.waiters.len() > 0).then(|| now + WAITS_FOR / 8);
    }

    pub(super) fn doubt_all(&mut self, stored: &mut Stored<W>) {
        self.doubt(stored, |_| true);
    }

    /// Tells callers that their operations may have run, by the time of their arrival.
    fn doubt(&mut self, stored: &mut Stored<W>, is_meant: impl Fn(Instant) -> bool) {
        let Waiters { unconfirmed, orphans, .. } = &mut self.waiters;
        let of_this_epoch =
            unconfirmed.values_mut().flat_map(|all| all.extract_if(.., |(need, _)| is_meant(need.arrived)));
        let of_earlier_ones =
            orphans.values_mut().flat_map(|all| all.extract_if(.., |orphan| is_meant(orphan.arrived)));
        for party in of_this_epoch.map(|(_, party)| party).chain(of_earlier_ones.map(|orphan| orphan.party)) {
            if let Party::Caller(caller) = party {
                stored.doubted.push(caller);
            }
        }
        orphans.retain(|_, all| !all.is_empty());
    }
}
