//! Which members observe which. In a small cluster, every member probes every other one.
//!
//! In a larger cluster, each node has ten fixed observers, so that it needs few connections. Ten rings order the
//! members, each by its own hash, and on each ring a node is observed by its predecessor (after Rapid, Suresh et al.,
//! USENIX ATC 2018).
//!
//! The rings depend only on the view: nodes that see the same members compute the same rings.

use alloc::vec::Vec;
use core::time::Duration;

use super::probe::DIAL_TIME;
use super::{Membership, Timer};
use crate::{Instant, NodeId, Peer, Roster};

/// The number of rings, and so the most observers of a node and the most members that a node observes.
pub(super) const RINGS: usize = 10;

/// How long a cluster must stay small before every member probes every other one again. A cluster whose size varies
/// around the limit must not open all connections each time. It returns at all so that nodes with equal views end in the
/// same mode.
const MESH_AGAIN_AFTER: Duration = Duration::from_secs(120);

/// The nearest node in one direction on a ring, with its distance.
type Nearest = Option<(u64, NodeId)>;

/// The ring neighbours of one node.
#[derive(Debug)]
pub(super) struct Overlay {
    me: NodeId,
    /// Whether every member probes every other one.
    mesh: bool,
    /// The observer of this node on each ring.
    predecessors: [Nearest; RINGS],
    /// The member that this node observes on each ring.
    successors: [Nearest; RINGS],
    /// Rises when the ring neighbours change.
    version: u64,
}

impl Overlay {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, mesh: true, predecessors: [None; RINGS], successors: [None; RINGS], version: 0 }
    }

    /// Adds a present member. Returns whether it became a ring neighbour.
    pub(super) fn add(&mut self, id: NodeId) -> bool {
        let mut changed = false;
        for ring in 0..RINGS {
            let mine = position(ring, self.me);
            let theirs = position(ring, id);
            for (held, distance) in [
                (&mut self.predecessors[ring], mine.wrapping_sub(theirs)),
                (&mut self.successors[ring], theirs.wrapping_sub(mine)),
            ] {
                if held.is_none_or(|held| (distance, id) < held) {
                    *held = Some((distance, id));
                    changed = true;
                }
            }
        }
        self.version += u64::from(changed && !self.mesh);
        changed
    }

    /// Removes a member that is no longer present, and finds its replacement on the rings where it was a neighbour.
    /// Returns whether there was one.
    pub(super) fn remove(&mut self, id: NodeId, roster: &Roster) -> bool {
        let mut changed = false;
        for ring in 0..RINGS {
            let stood = |held: Nearest| held.is_some_and(|(_, held)| held == id);
            if stood(self.predecessors[ring]) {
                self.predecessors[ring] = predecessor(ring, self.me, roster);
                changed = true;
            }
            if stood(self.successors[ring]) {
                let mine = position(ring, self.me);
                let distance = |id| (position(ring, id).wrapping_sub(mine), id);
                self.successors[ring] = others(roster, self.me).map(distance).min();
                changed = true;
            }
        }
        self.version += u64::from(changed && !self.mesh);
        changed
    }

    /// Switches between a mesh, in which every member probes every other one, and the rings.
    pub(super) fn set_mesh(&mut self, mesh: bool) {
        self.mesh = mesh;
        self.version += 1;
    }

    /// Whether every member probes every other one.
    pub(super) fn is_mesh(&self) -> bool {
        self.mesh
    }

    /// Whether this node probes `id` in its rounds.
    pub(super) fn observes(&self, id: NodeId) -> bool {
        self.mesh || contains(&self.successors, id)
    }

    /// Whether this node is an observer of `id` on any ring, whether or not the cluster is a mesh.
    pub(super) fn is_ring_observer_of(&self, id: NodeId) -> bool {
        contains(&self.successors, id)
    }

    /// The members that this node observes on the rings, each once.
    pub(super) fn observed(&self) -> Vec<NodeId> {
        distinct(self.successors.iter())
    }

    /// Whether this node exchanges gossip with `id`.
    pub(super) fn is_neighbour(&self, id: NodeId) -> bool {
        self.observes(id) || contains(&self.predecessors, id)
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// The present members that this node exchanges gossip with.
    pub(super) fn neighbours<'a>(&'a self, roster: &'a Roster) -> impl Iterator<Item = Peer> + 'a {
        self.neighbour_ids(roster).into_iter().filter_map(|id| roster.present(id)).map(|member| member.record.peer())
    }

    /// The ids of the members that this node exchanges gossip with. Some may no longer be present.
    pub(super) fn neighbour_ids(&self, roster: &Roster) -> Vec<NodeId> {
        if self.mesh {
            others(roster, self.me).collect()
        } else {
            distinct(self.predecessors.iter().chain(&self.successors))
        }
    }
}

impl Membership {
    /// Updates the neighbours and the probe rounds after `id` appeared or disappeared.
    pub(super) fn on_presence(&mut self, now: Instant, id: NodeId, present: bool) {
        let before = self.overlay.observed();
        let changed = if present { self.overlay.add(id) } else { self.overlay.remove(id, &self.roster) };
        let is_large = self.roster.present_count() > self.config.mesh_max;
        if self.overlay.is_mesh() && is_large {
            self.overlay.set_mesh(false);
            self.update_observed(now, &before);
        } else if self.overlay.is_mesh() {
            if present {
                self.prober.add(id);
            }
        } else {
            if changed {
                self.update_observed(now, &before);
            }
            if is_large {
                self.timers.cancel(Timer::Mesh);
            } else if self.timers.deadline(Timer::Mesh).is_none() {
                self.timers.set(Timer::Mesh, now + MESH_AGAIN_AFTER);
            }
        }
    }

    fn update_observed(&mut self, now: Instant, before: &[NodeId]) {
        for id in self.overlay.observed() {
            self.prober.add(id);
            if !before.contains(&id) {
                // The previous observer may be gone, so this node takes over a running suspicion. It needs time to
                // connect before silence counts.
                self.arm_suspicion(now + DIAL_TIME, id);
            }
        }
    }

    /// Returns to a mesh, because the cluster has been small for long enough.
    pub(super) fn on_mesh_again(&mut self) {
        self.overlay.set_mesh(true);
        let neighbours: Vec<NodeId> = self.neighbours().map(|peer| peer.id).collect();
        for id in neighbours {
            self.prober.add(id);
        }
    }
}

/// A function with the result of [`observers`], for example one with a cache.
pub type Observers = fn(NodeId, &Roster) -> Vec<NodeId>;

/// The observers of `subject` among the present members, each once. `subject` itself need not be a member.
pub fn observers(subject: NodeId, roster: &Roster) -> Vec<NodeId> {
    let mine: [u64; RINGS] = core::array::from_fn(|ring| position(ring, subject));
    // The highest possible distance. Each member is compared with the nearest one so far, ring by ring.
    let mut nearest = [(u64::MAX, NodeId::MAX); RINGS];
    for other in others(roster, subject) {
        for (ring, held) in nearest.iter_mut().enumerate() {
            let distance = mine[ring].wrapping_sub(position(ring, other));
            if distance <= held.0 {
                *held = (distance, other).min(*held);
            }
        }
    }
    distinct(nearest.map(|held| Some(held).filter(|(_, id)| *id != NodeId::MAX)).iter())
}

fn predecessor(ring: usize, id: NodeId, roster: &Roster) -> Nearest {
    let mine = position(ring, id);
    others(roster, id).map(|other| (mine.wrapping_sub(position(ring, other)), other)).min()
}

fn others(roster: &Roster, id: NodeId) -> impl Iterator<Item = NodeId> {
    roster.iter().filter(move |(other, member)| *other != id && member.state.is_present()).map(|(other, _)| other)
}

fn contains(rings: &[Nearest; RINGS], id: NodeId) -> bool {
    rings.iter().flatten().any(|(_, held)| *held == id)
}

fn distinct<'a>(rings: impl Iterator<Item = &'a Nearest>) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = rings.flatten().map(|(_, id)| *id).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// The position of a node on a ring.
///
/// Ids are hashes themselves. Each ring flips other bits and multiplies by an odd number, so that neighbours on one
/// ring are far apart on another.
fn position(ring: usize, id: NodeId) -> u64 {
    let turned = (ring as u64 + 1).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (id.to_u128() as u64 ^ turned).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The mark of an observer in a report: the first two bytes of its id, which tell the observers of one node apart.
pub(super) fn mark(id: NodeId) -> u16 {
    (id.to_u128() >> 112) as u16
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::testing::{cluster, profile};
    use crate::{Incarnation, Phase, Record, State};

    fn record(number: u16) -> Record {
        let name = alloc::format!("n{number}");
        Record::mint(&cluster(), &profile(&name, number), Incarnation::new(1, 0), Phase::Ready, 1)
    }

    fn roster(members: u16) -> Roster {
        let mut roster = Roster::default();
        for number in 0..members {
            _ = roster.admit_record(Instant::ORIGIN, &record(number));
        }
        roster
    }

    fn overlay(me: u16, roster: &Roster) -> Overlay {
        let mut overlay = Overlay::new(record(me).id());
        overlay.mesh = false;
        for id in others(roster, overlay.me) {
            _ = overlay.add(id);
        }
        overlay
    }

    #[test]
    fn all_nodes_agree_on_the_observers_of_each_node() {
        let roster = roster(40);
        let all: Vec<Overlay> = (0..40).map(|number| overlay(number, &roster)).collect();
        for local in &all {
            let observers = observers(local.me, &roster);
            assert!((6..=RINGS).contains(&observers.len()), "{}", observers.len());
            for other in &all {
                assert_eq!(observers.contains(&other.me), contains(&other.successors, local.me));
                assert_eq!(local.is_neighbour(other.me), other.is_neighbour(local.me));
            }
        }
    }

    #[test]
    fn rings_updated_step_by_step_equal_rings_built_from_scratch() {
        let mut held = roster(60);
        let mut local = overlay(0, &held);
        for number in (1..60).filter(|number| number % 3 == 0) {
            let id = record(number).id();
            held.admit_state(Instant::ORIGIN, id, State::Down, Incarnation::new(1, 0));
            local.remove(id, &held);
        }
        let anew = overlay(0, &held);
        assert_eq!(local.predecessors, anew.predecessors);
        assert_eq!(local.successors, anew.successors);
    }

    #[test]
    fn a_cluster_that_stays_small_becomes_a_mesh_again() {
        let now = Instant::from_millis(1_000);
        let mut local = crate::testing::node("a");
        let most = local.config.mesh_max as u16;
        let come = |local: &mut Membership, number: u16| {
            local.roster.admit_record(now, &record(number));
            local.on_presence(now, record(number).id(), true);
        };
        for number in 0..most - 1 {
            come(&mut local, number);
        }
        assert!(local.is_mesh(), "this node and 255 others");
        come(&mut local, most);
        assert!(!local.is_mesh() && local.timers.deadline(Timer::Mesh).is_none());
        let go = |local: &mut Membership, number: u16| {
            local.roster.admit_state(now, record(number).id(), State::Left, Incarnation::new(1, 0));
            local.on_presence(now, record(number).id(), false);
        };
        go(&mut local, 0);
        assert!(!local.is_mesh(), "the member may come back");
        come(&mut local, most + 1);
        assert!(local.timers.deadline(Timer::Mesh).is_none(), "the cluster has grown again");
        go(&mut local, 1);
        local.handle_timeout(now + MESH_AGAIN_AFTER);
        assert!(local.is_mesh() && local.overlay.observes(record(200).id()));
    }

    #[test]
    fn a_new_observer_of_a_suspect_connects_before_it_sends_the_final_probe() {
        let now = Instant::from_millis(10_000);
        let mut local = crate::testing::node("a");
        local.handle_timeout(now);
        let reporter = record(0).id();
        for record in (2..400).map(record) {
            local.merge_record(now, record.id(), record.bytes()).unwrap();
        }
        let ids = || (2..400).map(|number| record(number).id());
        let suspect = ids().find(|id| !local.is_neighbour(*id)).unwrap();
        local.suspect(now, suspect, Incarnation::new(1, 0), reporter);
        let due = local.suspicions[&suspect].deadline();
        local.on_suspicion_due(due, suspect);
        assert!(local.timers.deadline(Timer::Suspicion(suspect)) > Some(due), "it waits for the observers' reports");
        for id in ids().filter(|id| *id != suspect) {
            if local.overlay.observes(suspect) {
                break;
            }
            local.roster.admit_state(due, id, State::Left, Incarnation::new(1, 0));
            local.on_presence(due, id, false);
        }
        assert!(local.overlay.observes(suspect));
        assert_eq!(local.timers.deadline(Timer::Suspicion(suspect)), Some(due + DIAL_TIME));
        local.on_suspicion_due(due + DIAL_TIME, suspect);
        assert!(local.suspicions[&suspect].final_probe);
    }

    #[test]
    fn rumours_along_the_rings_reach_every_member() {
        let roster = roster(500);
        let mut reached = BTreeSet::from([record(0).id()]);
        let mut last: Vec<NodeId> = reached.iter().copied().collect();
        let mut steps = 0;
        while !last.is_empty() {
            let next: BTreeSet<NodeId> =
                last.iter().flat_map(|id| observers(*id, &roster)).filter(|id| !reached.contains(id)).collect();
            reached.extend(&next);
            last = next.into_iter().collect();
            steps += 1;
        }
        assert_eq!(reached.len(), 500);
        assert!(steps <= 5, "in {steps} steps");
    }
}
