//! Ends tombstones early while they take the room of values, once no store can have what they have deleted.
//!
//! A store's *horizon* is the latest HLC time by which it was at rest: its earlier changes are at their holders and on its
//! disk, it has no entry that belongs elsewhere, and it misses no member. A *round* ends when all horizons have passed its
//! beginning. One round shows that the earlier tombstones have arrived. The next one shows that they are saved, and that
//! the spare copies which were on their way are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId};

use super::message::Request;
use crate::replica::Replica;
use crate::replica::mode::Mode;
use crate::replica::stored::durability::{SavePolicy, Step};
use crate::replica::stored::entries::{SectionId, deletion_ends};
use crate::replica::stored::view::ClusterView;

/// The pause between two questions to a member. It grows with the members, because each may be asking all others.
const ASKED_EVERY: Duration = Duration::from_millis(50);
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Releasing {
    horizon: u64,
    /// What becomes the horizon next.
    mark: Option<Mark>,
    /// The members that have gone and are not back, with the time until which their files may bring deleted values.
    away: BTreeMap<NodeId, Instant>,
    round: Option<Round>,
    ask_at: Instant,
    /// When the last round that has ended began.
    last_round: Option<u64>,
    /// While the store drops tombstones: how far it is, and up to which HLC time they go.
    pass: Option<(SectionId, u64)>,
}

/// A moment of one store.
#[derive(Copy, Clone, Debug)]
struct Mark {
    time: u64,
    last_version: u64,
    last_step: Step,
}

#[derive(Debug)]
struct Round {
    began: u64,
    awaited: BTreeSet<Instance>,
}

impl Releasing {
    pub(super) fn follow(&mut self, now: Instant, before: &ClusterView, view: &ClusterView) {
        if before.present().map(|member| member.process).eq(view.present().map(|member| member.process)) {
            return;
        }
        self.away.extend(before.others.keys().map(|node| (*node, deletion_ends(now))));
        self.away.retain(|node, until| now < *until && !view.others.contains_key(node));
        self.round = None;
        self.last_round = None;
    }

    pub(super) fn hear(&mut self, from: Instance, horizon: u64) {
        let Some(round) = self.round.as_mut().filter(|round| round.began <= horizon) else { return };
        round.awaited.remove(&from);
        if round.awaited.is_empty() {
            self.pass = self.last_round.replace(round.began).map(|until| (SectionId::START, until));
            self.round = None;
        }
    }
}

impl<W> Replica<W> {
    pub(super) fn poll_release_timeout(&self, now: Instant) -> Option<Instant> {
        let Releasing { pass, ask_at, .. } = &self.housekeeping.releasing;
        if pass.is_some() { Some(now) } else { self.needs_rounds().then_some(*ask_at) }
    }

    fn needs_rounds(&self) -> bool {
        self.stored.entries.is_pressed_by_tombstones() && (self.stored.shares_room || !self.has_peers())
    }

    /// Drops some tombstones, or continues a round. Returns whether there are more to drop.
    pub(super) fn release_tombstones(&mut self, now: Instant) -> bool {
        if let Some((from, until)) = self.housekeeping.releasing.pass {
            let next = self.stored.entries.release_tombstones(now, from, until);
            self.housekeeping.releasing.pass = next.map(|next| (next, until));
        } else if self.housekeeping.releasing.ask_at <= now && self.needs_rounds() {
            self.ask_for_horizons(now);
        }
        self.housekeeping.releasing.pass.is_some()
    }

    fn ask_for_horizons(&mut self, now: Instant) {
        let time = self.stored.time(now);
        let me = Instance { node: self.stored.config.me, life: self.stored.config.process_id };
        let others = self.stored.view.iter().flat_map(|view| view.others.values()).map(|other| other.process);
        let members: BTreeSet<Instance> = others.chain([me]).collect();
        let asked: BTreeSet<Instance> = self.housekeeping.requests.asked_for_horizon().chain([me]).collect();
        let releasing = &mut self.housekeeping.releasing;
        releasing.ask_at = now + ASKED_EVERY.max(PAUSE_PER_MEMBER * members.len() as u32);
        let round = releasing.round.get_or_insert(Round { began: time, awaited: members });
        for member in round.awaited.iter().filter(|member| !asked.contains(*member)) {
            self.housekeeping.requests.send(*member, Request::Horizon { time });
        }
        let own = self.horizon(now);
        self.housekeeping.releasing.hear(me, own);
    }

    pub(super) fn horizon(&mut self, now: Instant) -> u64 {
        let present = Mark {
            time: self.stored.time(now),
            last_version: self.stored.versions.last(),
            last_step: self.stored.durability.last_step,
        };
        // A busy store always has recent changes on their way, so it is judged by the moment of an earlier question.
        let earlier = self.housekeeping.releasing.mark.unwrap_or(present);
        let passed = [present, earlier].into_iter().find(|mark| self.is_at_rest(now, *mark));
        let releasing = &mut self.housekeeping.releasing;
        releasing.mark = Some(if passed.is_some() { present } else { earlier });
        releasing.horizon = passed.map_or(releasing.horizon, |mark| mark.time);
        releasing.horizon
    }

    fn is_at_rest(&self, now: Instant, mark: Mark) -> bool {
        let durability = &self.stored.durability;
        let is_saved = durability.policy == SavePolicy::Never || mark.last_step <= durability.saved_step;
        let is_steady = |view: &ClusterView| view.down.is_empty() && view.present().all(|member| !member.joins);
        let has_all_members = self.stored.view.as_deref().is_some_and(is_steady)
            && self.housekeeping.releasing.away.values().all(|until| *until <= now);
        let has_delivered = || match &self.mode {
            Mode::Moving(moving) => moving.has_delivered(&self.stored, mark.last_version),
            // Positions, and not tombstones, keep an outdated holder from serving.
            Mode::Epochs(epochs, _) => epochs.lists().is_settled() && !epochs.has_missing(),
        };
        is_saved && has_all_members && has_delivered()
    }
}
