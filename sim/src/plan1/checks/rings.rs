//! Checks that every ring follows from the members of its view, and that all nodes agree on the owners of keys (R1 to R9, O3).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swimring::proto::view::{View, ring_member};
use swimring::ring::{ArcMove, Ring};
use swimring_membership::{NodeId, Phase};

use crate::checks::Property;
use crate::network::connections::Process;
use crate::world::World;
use crate::world::table::Table;

/// One of this many rings is built again from scratch for comparison.
const REBUILT_EVERY: usize = 4;
/// One of this many views is checked in a small world. Larger worlds are sampled less.
const CHECKED_EVERY: u64 = 8;
/// The number of keys whose owners are compared across the core.
const KEYS: u32 = 512;

/// How many standard deviations a node's share of the arcs may differ from what its weight gives.
const DEVIATIONS: f64 = 6.0;

/// The rings and views that were seen so far.
#[derive(Debug, Default)]
pub(crate) struct RingHistory {
    /// Digests of the rings by which calls were routed.
    used: BTreeSet<u128>,
    /// The digest of the owners for each view that was checked, by the view's digest.
    of_views: BTreeMap<u128, u128>,
    /// How many views were published.
    views: u64,
    /// Changes from one ring to another that were checked, by their digests.
    changes: BTreeSet<(u128, u128)>,
    /// The view by which each process routed its last call.
    routed: Table<Process, Arc<View>>,
}

/// Describes a member that has many more, or many fewer, arcs than its weight gives, if there is one.
fn unfair_share(ring: &Ring) -> Option<String> {
    let all: u32 = ring.members().iter().map(|member| u32::from(member.weight)).sum();
    let mut shares: BTreeMap<NodeId, u32> = BTreeMap::new();
    for arc in 0..ring.arcs() {
        *shares.entry(ring.owner_of_arc(swimring::ring::Arc(arc))?).or_default() += 1;
    }
    ring.members().iter().find_map(|member| {
        let held = shares.get(&member.id).copied().unwrap_or(0);
        let due = f64::from(member.weight) / f64::from(all);
        let mean = f64::from(ring.arcs()) * due;
        // Arcs are drawn independently, so a member's number of arcs has a binomial distribution.
        let far = (f64::from(held) - mean).abs() > DEVIATIONS * (mean * (1.0 - due)).sqrt() + 1.0;
        far.then(|| format!("{} has {held} arcs, with a weight of {} in {all}", member.id, member.weight))
    })
}

impl World {
    /// Checks a view that a node publishes: its ring holds the members that can own keys, and equal views have equal rings.
    pub(crate) fn check_owners(&mut self, host: usize, view: &View) {
        self.ring_history.views += 1;
        if !self.ring_history.views.is_multiple_of(CHECKED_EVERY * self.facts().crowd()) {
            return;
        }
        let can = view.members().filter(|member| {
            let own = &member.record;
            member.state.is_present() && own.phase() == Phase::Ready && own.profile().weight > 0
        });
        let same = can.map(ring_member).eq(view.ring_members().iter().cloned());
        self.check(host, Property::R6, same, || "has others on its ring than those in its view who own keys".into());
        let digest = Ring::digest_of(view.placement(), view.ring_members());
        let held = *self.ring_history.of_views.entry(view.digest()).or_insert(digest);
        self.check(host, Property::R2, held == digest, || "has another ring than a node with the same view".into());
    }

    /// Checks the view by which a process routes a call. If it differs from the last one, it is newer, and only keys that had to
    /// move have changed their owner.
    pub(crate) fn check_routing(&mut self, host: usize, view: &Arc<View>) {
        let process = self.hosts[host].process();
        if self.ring_history.routed.get(&process).is_some_and(|before| Arc::ptr_eq(before, view)) {
            return;
        }
        self.check_ring(host, view);
        let Some(before) = self.ring_history.routed.insert(process, Arc::clone(view)) else { return };
        let later = view.version() >= before.version() && view.fence() >= before.fence();
        self.check(host, Property::R8, later, || {
            let was = (before.version(), before.fence());
            let is = (view.version(), view.fence());
            format!("goes by version and fence {is:?} after {was:?}")
        });
        let old = before.ring();
        let new = view.ring();
        if old.digest() == new.digest() {
            return;
        }
        // Many nodes see the same change: it is checked the first time and then now and then.
        let is_new = self.ring_history.changes.insert((old.digest(), new.digest()));
        if !is_new && !view.version().is_multiple_of(CHECKED_EVERY) {
            return;
        }
        let weight = |ring: &Ring, id: NodeId| {
            let position = ring.members().binary_search_by_key(&id, |member| member.id).ok()?;
            Some(ring.members()[position].weight)
        };
        let had_to = |moved: &ArcMove| {
            let lost = moved.from.is_none_or(|from| weight(new, from) < weight(old, from));
            let won = moved.to.is_none_or(|to| weight(new, to) > weight(old, to));
            lost || won
        };
        let needless = Ring::diff(old, new).into_iter().find(|moved| !had_to(moved));
        self.check(host, Property::R3, needless.is_none(), || format!("moved for nothing: {needless:?}"));
        let key = self.hasher.hash(&view.version().to_le_bytes());
        let two = new.owners(key, 2);
        let three = new.owners(key, 3);
        let distinct: BTreeSet<NodeId> = three.iter().map(|owner| owner.id).collect();
        let first = new.owner(key).ok() == three.first().map(|owner| owner.id);
        let all = three.len() == new.members().len().min(3) && distinct.len() == three.len();
        let placed = three.iter().enumerate().all(|(rank, owner)| new.place(key, owner.id) == Some(rank));
        self.check(host, Property::R5, first && all && placed && three.starts_with(&two), || {
            format!("three owners of a key are {three:?}, two are {two:?}")
        });
    }

    /// Compares one of [`REBUILT_EVERY`] rings with a ring built from the same members, when a call is routed by it for the first
    /// time.
    fn check_ring(&mut self, host: usize, view: &View) {
        let ring = view.ring();
        if self.ring_history.used.insert(ring.digest()) && self.ring_history.used.len().is_multiple_of(REBUILT_EVERY) {
            let anew = Ring::build(ring.placement(), view.ring_members().iter().cloned());
            let arcs = 0..ring.arcs();
            let same = arcs.map(swimring::ring::Arc).all(|arc| anew.owner_of_arc(arc) == ring.owner_of_arc(arc));
            self.check(host, Property::R1, same && anew.digest() == ring.digest(), || {
                "sends a call by another ring than its members make".into()
            });
        }
    }

    /// A node of the core that holds its keys under a lower fence than another one, if there is one, with a description.
    pub(crate) fn lower_fence(&mut self, core: &[usize]) -> Option<(usize, String)> {
        let fences: Vec<u64> = core.iter().map(|host| self.view(*host).fence()).collect();
        let highest = fences.iter().copied().max()?;
        let lower = fences.iter().position(|fence| *fence < highest)?;
        Some((core[lower], format!("holds its keys under {}, and another one under {highest}", fences[lower])))
    }

    /// Checks that all views of the core name the same owner for every key, and show the configured weights.
    pub(crate) fn check_rings(&mut self, core: &[usize]) {
        let keys: Vec<_> = (0..KEYS).map(|key: u32| self.hasher.hash(&key.to_le_bytes())).collect();
        let owners = |ring: &Ring| keys.iter().map(|key| ring.owner(*key).ok()).collect::<Vec<_>>();
        let mut first = None;
        let mut views = BTreeSet::new();
        for host in core {
            let view = self.view(*host);
            let named = owners(view.ring());
            let ready = |id: &Option<NodeId>| id.and_then(|id| view.member(id)).is_some_and(|member| member.owns());
            let one = named.iter().all(ready) && *first.get_or_insert_with(|| named.clone()) == named;
            self.check(*host, Property::O3, one, || "names another owner for a key, or one who takes none".into());
            if !views.insert(view.digest()) {
                // An equal view was checked before.
                continue;
            }
            let weight = |other: usize| view.member(self.hosts[other].id).map(|member| member.record.profile().weight);
            let wrong = core.iter().find(|other| weight(**other) != Some(self.hosts[**other].weight));
            let wrong = wrong.map(|other| format!("n{} has the weight {:?}", other + 1, weight(*other)));
            self.check(*host, Property::R4, wrong.is_none(), || wrong.unwrap_or_default());
        }
        if let Some(host) = core.first() {
            let view = self.view(*host);
            let unfair = unfair_share(view.ring());
            self.check(*host, Property::R4, unfair.is_none(), || unfair.unwrap_or_default());
        }
    }
}
