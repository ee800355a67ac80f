//! Under epochs: how far a store is in the history of each arc that it has, and the notes that tell its files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swimring_proto::epochs::Epoch;
use swimring_ring::KeyHash;

use super::arcs::{ArcId, Arcs, Division, GROUPS};
use super::durability::Step;
use super::entries::{COPIES_MAX, Entries, Entry};

/// No bundle gets so many writes in one epoch.
const COUNT_MAX: u64 = 1 << 40;

/// A point in the history of an arc. Two stores with the same stamped position have the same values there.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The last epoch in which the arc was served. 0: its entries are from before the era, or from damaged files.
    pub(crate) stamp: Epoch,
    /// The writes since then, to the arcs that were stamped together.
    pub(crate) count: u64,
}

impl Position {
    pub(crate) const UNSTAMPED: Self = Self { stamp: 0, count: 0 };

    pub(crate) fn is_stamped(self) -> bool {
        self.stamp > 0
    }

    /// Ranks below all stamps from `epoch` on. Positions that are lowered alike keep their order.
    fn lowered_below(self, epoch: Epoch) -> Self {
        let stamp = self.stamp.min(epoch.saturating_sub(1));
        let skipped_writes = (self.stamp - stamp).saturating_mul(COUNT_MAX);
        Self { stamp, count: self.count.saturating_add(skipped_writes) }
    }
}

/// The other holders of an arc, by their places in the present list.
pub(crate) type Holders = [Option<u16>; COPIES_MAX];

/// Arcs of one group that were stamped together. They have the same holders, and share a position.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Bundle {
    pub(crate) arcs: Arcs,
    pub(crate) position: Position,
    /// These two count only while this store serves the bundle.
    #[serde(skip)]
    pub(crate) holders: Holders,
    #[serde(skip)]
    pub(crate) changed_in: Step,
}

impl Bundle {
    pub(crate) fn new(arcs: Arcs, position: Position) -> Self {
        Self { arcs, position, holders: Holders::default(), changed_in: 0 }
    }
}

/// What positions refer to.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Scheme {
    pub(crate) era: u64,
    pub(crate) division: Division,
}

/// Gives arcs another position. Their entries go, except those of the arcs in `kept`, and the new ones follow.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) group: u16,
    pub(crate) arcs: Arcs,
    pub(crate) kept: Arcs,
    /// `None`: the store drops the arcs.
    pub(crate) position: Option<Position>,
}

/// What files say about positions. Each note is in one block with the entries that it concerns.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum PositionNote {
    /// The count of the bundle with this arc has risen.
    Written(ArcId, u64),
    Replaced(Scheme, Replacement),
    /// All bundles of a group. All its entries follow.
    Group(Scheme, u16, Vec<Bundle>),
}

#[derive(Debug)]
pub(crate) struct Positions {
    pub(crate) scheme: Scheme,
    /// The bundles of a group have no arc in common.
    groups: Box<[Vec<Bundle>]>,
    /// By group: the arcs without a position that have some entries from a transfer. The files have the same ones.
    partial: BTreeMap<u16, Arcs>,
}

impl Positions {
    pub(crate) fn new(scheme: Scheme) -> Self {
        Self { scheme, groups: vec![Vec::new(); GROUPS.into()].into(), partial: BTreeMap::new() }
    }

    pub(crate) fn arc_of(&self, key_hash: KeyHash) -> ArcId {
        self.scheme.division.arc_of(key_hash)
    }

    pub(crate) fn group(&self, group: u16) -> &[Bundle] {
        &self.groups[usize::from(group)]
    }

    pub(crate) fn bundle(&self, arc: ArcId) -> Option<&Bundle> {
        self.groups.get(usize::from(arc.group))?.iter().find(|bundle| bundle.arcs.has(arc.number))
    }

    pub(crate) fn bundle_mut(&mut self, arc: ArcId) -> Option<&mut Bundle> {
        self.groups.get_mut(usize::from(arc.group))?.iter_mut().find(|bundle| bundle.arcs.has(arc.number))
    }

    pub(crate) fn of(&self, arc: ArcId) -> Position {
        self.bundle(arc).map_or(Position::UNSTAMPED, |bundle| bundle.position)
    }

    pub(crate) fn last_stamp(&self) -> Epoch {
        self.groups.iter().flatten().map(|bundle| bundle.position.stamp).max().unwrap_or(0)
    }

    pub(crate) fn rank_below(&mut self, epoch: Epoch) {
        for bundle in self.groups.iter_mut().flatten() {
            bundle.position = bundle.position.lowered_below(epoch);
        }
    }

    pub(crate) fn arcs_where(&self, group: u16, holds: impl Fn(Position) -> bool) -> Arcs {
        let mut arcs = Arcs::default();
        for bundle in self.group(group).iter().filter(|bundle| holds(bundle.position)) {
            arcs.add(&bundle.arcs);
        }
        arcs
    }

    pub(crate) fn partial(&self, group: u16) -> Arcs {
        self.partial.get(&group).cloned().unwrap_or_default()
    }

    /// Clears the arcs in the files, unless they are partial already. A node without keys leaves dropped arcs there.
    pub(crate) fn add_partial(&mut self, entries: &mut Entries, group: u16, arcs: &Arcs) {
        let arcs = arcs.without(&self.partial(group));
        if !arcs.is_empty() {
            self.partial.entry(group).or_default().add(&arcs);
            let replacement = Replacement { group, arcs, kept: Arcs::default(), position: None };
            entries.log.note(group, || PositionNote::Replaced(self.scheme, replacement));
        }
    }

    /// Returns the new bundle.
    pub(crate) fn set(&mut self, group: u16, arcs: &Arcs, position: Option<Position>) -> Option<&mut Bundle> {
        if let Some(partial) = self.partial.get_mut(&group) {
            partial.remove(arcs);
        }
        let bundles = &mut self.groups[usize::from(group)];
        // An epoch takes arcs from the first few bundles, and adds many behind them.
        let mut left = arcs.clone();
        let mut at = 0;
        while !left.is_empty()
            && let Some(bundle) = bundles.get_mut(at)
        {
            left.remove(&bundle.arcs);
            bundle.arcs.remove(arcs);
            if bundle.arcs.is_empty() {
                bundles.remove(at);
            } else {
                at += 1;
            }
        }
        bundles.push(Bundle::new(arcs.clone(), position.filter(|_| !arcs.is_empty())?));
        bundles.last_mut()
    }

    /// Joins the bundles of a group that have the same position. Only for those that get no more writes.
    pub(crate) fn join_equal(&mut self, group: u16) {
        let bundles = &mut self.groups[usize::from(group)];
        // The next epoch needs about as much room as the last one.
        if bundles.capacity() > 4 * bundles.len() {
            bundles.shrink_to_fit();
        }
        bundles.sort_unstable_by_key(|bundle| bundle.position);
        bundles.dedup_by(|next, first| {
            let is_equal = next.position == first.position;
            if is_equal {
                first.arcs.add(&next.arcs);
            }
            is_equal
        });
    }

    /// The arcs of a group that have entries.
    pub(crate) fn used(&self, entries: &Entries, group: u16) -> Arcs {
        entries.group(group.into()).iter().map(|entry| self.arc_of(entry.key_hash()).number).collect()
    }

    /// Gives the entries of a group that have no position the lowest one.
    pub(crate) fn add_unstamped(&mut self, entries: &Entries, group: u16) {
        let used = self.used(entries, group);
        self.set(group, &used.without(&self.arcs_where(group, Position::is_stamped)), Some(Position::UNSTAMPED));
    }

    /// Carries out a replacement, and logs it.
    pub(crate) fn replace(&mut self, entries: &mut Entries, replacement: &Replacement) {
        let Replacement { group, ref arcs, ref kept, position } = *replacement;
        let cleared = arcs.without(kept);
        let is_cleared = |entry: &Entry| cleared.has(self.arc_of(entry.key_hash()).number);
        if !cleared.is_empty() && entries.group(group.into()).iter().any(is_cleared) {
            entries.retain(group.into(), |entry| !is_cleared(entry));
        }
        self.set(group, arcs, position);
        if position.is_some() || !entries.log.omits_removals {
            entries.log.note(group, || PositionNote::Replaced(self.scheme, replacement.clone()));
        }
    }

    /// Follows a note of the files. One of another scheme voids all earlier ones.
    pub(crate) fn replay(positions: &mut Option<Self>, entries: &mut Entries, note: PositionNote) {
        if let PositionNote::Replaced(scheme, _) | PositionNote::Group(scheme, ..) = note
            && positions.as_ref().is_none_or(|known| known.scheme != scheme)
        {
            *positions = Some(Self::new(scheme));
        }
        let Some(positions) = positions else { return };
        match note {
            PositionNote::Written(arc, count) => {
                if let Some(bundle) = positions.bundle_mut(arc) {
                    bundle.position.count = count;
                }
            }
            PositionNote::Replaced(_, replacement) if replacement.group < GROUPS => {
                positions.replace(entries, &replacement)
            }
            PositionNote::Group(_, group, bundles) if group < GROUPS => {
                entries.retain(group.into(), |_| false);
                positions.groups[usize::from(group)] = bundles;
            }
            PositionNote::Replaced(..) | PositionNote::Group(..) => {}
        }
    }

    pub(crate) fn assert_invariants(&self, entries: &Entries, group: u16) {
        let all = self.arcs_where(group, |_| true);
        assert_eq!(
            self.group(group).iter().map(|bundle| bundle.arcs.len()).sum::<usize>(),
            all.len(),
            "an arc has one position"
        );
        let partial = self.partial(group);
        assert!(partial.among(&all).is_empty(), "a partial arc has no position");
        assert!(self.used(entries, group).without(&all).without(&partial).is_empty(), "other entries have a position");
    }
}
