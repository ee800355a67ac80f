//! Which nodes consider themselves the owners of which keys, and when that is not exactly one node.

use std::collections::{BTreeMap, BTreeSet};

use super::is_running;
use crate::test_kit::incident::history::{History, NodeState, Nodes, Period, Snapshot};

/// The claims at one time. A node claims a key hash if it runs, is ready, and is the owner in its own public ring.
#[derive(Clone, PartialEq, Debug)]
pub struct Claims {
    /// For each set of nodes: the share of the key hashes that exactly these claim.
    shares: BTreeMap<Nodes, f64>,
}

/// A period in which some keys did not have exactly one owner.
#[derive(Clone, PartialEq, Debug)]
pub struct Dispute {
    pub kind: DisputeKind,
    pub time: Period,
    /// From 0 to 1.
    pub largest_share: f64,
    /// The nodes that claimed a key which another one claimed too.
    pub claimants: Nodes,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum DisputeKind {
    Doubled,
    Unclaimed,
}

impl Claims {
    /// Empty if the history has no sampled owners.
    pub fn over_time(history: &History) -> Vec<(Period, Self)> {
        let Some(samples) = history.sampled_owners.first().map(Vec::len) else { return Vec::new() };
        let rings_of = |snapshot: &Snapshot| Vec::from_iter(snapshot.nodes.iter().map(claimed_ring));
        let periods = history.periods(rings_of).into_iter();
        periods.map(|(period, rings)| (period, Self::of(history, &rings, samples))).collect()
    }

    /// `rings` has the [`claimed_ring`] of each node.
    fn of(history: &History, rings: &[Option<usize>], samples: usize) -> Self {
        let mut claimants = vec![Nodes::new(); samples];
        for ring in BTreeSet::from_iter(rings.iter().flatten().copied()) {
            let Some(owners) = history.sampled_owners.get(ring) else { continue };
            for (claimants, owner) in claimants.iter_mut().zip(owners) {
                claimants.extend(owner.filter(|owner| rings.get(*owner) == Some(&Some(ring))));
            }
        }
        let mut shares = BTreeMap::<Nodes, f64>::new();
        for nodes in claimants {
            *shares.entry(nodes).or_default() += 1.0 / samples as f64;
        }
        Self { shares }
    }

    /// The share of the keys that at least one of these nodes claims.
    pub fn share_of(&self, nodes: &Nodes) -> f64 {
        self.share_where(|claimants| !claimants.is_disjoint(nodes))
    }

    /// The share of the keys that one of these nodes claims together with any other node.
    pub fn doubled_share_of(&self, nodes: &Nodes) -> f64 {
        self.share_where(|claimants| claimants.len() > 1 && !claimants.is_disjoint(nodes))
    }

    pub fn disputed_share(&self, kind: DisputeKind) -> f64 {
        self.share_where(|claimants| kind.applies_to(claimants))
    }

    /// The nodes that claim keys which another node claims too.
    pub fn rivals(&self) -> Nodes {
        self.shares.keys().filter(|claimants| claimants.len() > 1).flatten().copied().collect()
    }

    fn share_where(&self, counts: impl Fn(&Nodes) -> bool) -> f64 {
        // `sum` would give -0 for no shares.
        self.shares.iter().filter(|(claimants, _)| counts(claimants)).fold(0.0, |sum, (_, share)| sum + share)
    }
}

impl DisputeKind {
    fn applies_to(self, claimants: &Nodes) -> bool {
        match self {
            Self::Doubled => claimants.len() > 1,
            Self::Unclaimed => claimants.is_empty(),
        }
    }
}

/// The ring by which a node claims keys, if it claims any.
fn claimed_ring(state: &NodeState) -> Option<usize> {
    state.public_ring.filter(|_| is_running(state.process) && state.is_ready)
}

/// In the order of their beginnings.
pub fn disputes(claims: &[(Period, Claims)]) -> Vec<Dispute> {
    let mut disputes = disputes_of_kind(claims, DisputeKind::Unclaimed);
    disputes.extend(disputes_of_kind(claims, DisputeKind::Doubled));
    disputes.sort_by_key(|dispute| dispute.time.start);
    disputes
}

fn disputes_of_kind(claims: &[(Period, Claims)], kind: DisputeKind) -> Vec<Dispute> {
    let mut disputes: Vec<Dispute> = Vec::new();
    for (period, claims) in claims {
        let share = claims.disputed_share(kind);
        if share == 0.0 {
            continue;
        }
        let claimants = if kind == DisputeKind::Doubled { claims.rivals() } else { Nodes::new() };
        match disputes.last_mut() {
            Some(last) if last.time.end == period.start => {
                last.time.end = period.end;
                last.largest_share = last.largest_share.max(share);
                last.claimants.extend(claimants);
            }
            _ => disputes.push(Dispute { kind, time: period.clone(), largest_share: share, claimants }),
        }
    }
    disputes
}
