//! The members of a roster, sorted by id, with cheap copies.
//!
//! A copy shares all rows with its original. A change of either copies a few dozen rows, so a node can publish a new
//! view with every change, even with thousands of members.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{Member, NodeId};

/// The most items of a run. A longer one is split.
const RUN_MAX: usize = 32;
/// How many steps a search goes from its guess before it switches to binary search.
const STEPS_MAX: usize = 8;
/// How many of the upper 64 bits of an id a guess ignores, so that their product with a number of items fits 64 bits.
const COUNT_BITS: u32 = 16;

/// Members by id, in runs of runs of rows.
#[derive(Clone, Debug, Default)]
pub struct Members {
    runs: Vec<Run<Run<Row>>>,
    len: usize,
}

/// A member and its id.
type Row = (NodeId, Member);

/// One to [`RUN_MAX`] items. Their ids are below those of the next run. Allocated without spare capacity, because a
/// simulation holds very many runs.
#[derive(Clone, Debug)]
struct Run<T> {
    /// The highest id. Stored here too, so that a search reads only one run of rows.
    last: NodeId,
    items: Arc<[T]>,
}

/// An item that is sorted by id.
trait Ordered: Clone {
    /// The highest id in the item.
    fn last(&self) -> NodeId;
}

impl Ordered for Row {
    fn last(&self) -> NodeId {
        self.0
    }
}

impl<T: Clone> Ordered for Run<T> {
    fn last(&self) -> NodeId {
        self.last
    }
}

impl<T: Ordered> Run<T> {
    fn new(items: Vec<T>) -> Option<Self> {
        let last = items.last()?.last();
        Some(Self { last, items: items.into() })
    }
}

impl Members {
    /// The member `id`.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        let (run, low) = find(&self.runs, id, NodeId::MIN, NodeId::MAX)?;
        let (rows, low) = find(&run.items, id, low, run.last)?;
        let ((held, member), _) = find(&rows.items, id, low, rows.last)?;
        (*held == id).then_some(member)
    }

    /// All members, sorted by id.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (NodeId, &Member)> {
        let rows = self.runs.iter().flat_map(|run| run.items.iter());
        rows.flat_map(|rows| rows.items.iter()).map(|(id, member)| (*id, member))
    }

    /// The members with ids from `low` to `high`, both inclusive.
    pub fn range(&self, low: NodeId, high: NodeId) -> impl Iterator<Item = (NodeId, &Member)> {
        let rows = self.runs[position(&self.runs, low)..].iter().flat_map(|run| run.items.iter());
        let rows = rows.skip_while(move |rows| rows.last < low).flat_map(|rows| rows.items.iter());
        let rows = rows.skip_while(move |(id, _)| *id < low).take_while(move |(id, _)| *id <= high);
        rows.map(|(id, member)| (*id, member))
    }

    /// The member at `index` in the order of ids.
    pub(crate) fn nth(&self, mut index: usize) -> Option<(NodeId, &Member)> {
        for rows in self.runs.iter().flat_map(|run| run.items.iter()) {
            match rows.items.get(index) {
                Some((id, member)) => return Some((*id, member)),
                None => index -= rows.items.len(),
            }
        }
        None
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no members.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Sets the member `id`. Returns the previous one.
    pub(crate) fn insert(&mut self, id: NodeId, member: Member) -> Option<Member> {
        if self.get(id).is_none() {
            self.len += 1;
            self.change(id, |rows, index| rows.insert(index, (id, member)));
            return None;
        }
        let run = position(&self.runs, id);
        let lists = Arc::make_mut(&mut self.runs[run].items);
        let list = position(lists, id);
        let rows = Arc::make_mut(&mut lists[list].items);
        let row = position(rows, id);
        Some(core::mem::replace(&mut rows[row].1, member))
    }

    /// Removes the member `id` and returns it.
    pub(crate) fn remove(&mut self, id: NodeId) -> Option<Member> {
        self.get(id)?;
        self.len -= 1;
        let (_, member) = self.change(id, |rows, index| rows.remove(index));
        Some(member)
    }

    /// Calls `change` with the run of rows for `id` and the index of `id` in it.
    fn change<R>(&mut self, id: NodeId, change: impl FnOnce(&mut Vec<Row>, usize) -> R) -> R {
        // An id above all others goes into the last run.
        let run = position(&self.runs, id).min(self.runs.len().saturating_sub(1));
        let mut lists = self.runs.get(run).map_or_else(Vec::new, |run| run.items.to_vec());
        let list = position(&lists, id).min(lists.len().saturating_sub(1));
        let mut rows = lists.get(list).map_or_else(Vec::new, |list| list.items.to_vec());
        let row = position(&rows, id);
        let result = change(&mut rows, row);
        settle(&mut lists, list, rows);
        settle(&mut self.runs, run, lists);
        result
    }
}

/// Replaces the items of the run at `index`. Splits a run that has become too long, and merges a short one with the
/// next.
fn settle<T: Ordered>(runs: &mut Vec<Run<T>>, index: usize, mut items: Vec<T>) {
    let next = runs.get(index + 1).filter(|next| items.len() + next.items.len() <= RUN_MAX / 2);
    let end = (index + 1 + usize::from(next.is_some())).min(runs.len());
    items.extend(next.into_iter().flat_map(|next| next.items.iter().cloned()));
    let upper = if items.len() > RUN_MAX { items.split_off(RUN_MAX / 2) } else { Vec::new() };
    runs.splice(index..end, [items, upper].into_iter().filter_map(Run::new));
}

/// The index of the item that contains `id`, if any does: the first whose last id is not below it.
fn position<T: Ordered>(items: &[T], id: NodeId) -> usize {
    items.partition_point(|item| item.last() < id)
}

/// The item that may contain `id`, and the last id before that item. All ids of the items are from `low` to `high`.
fn find<T: Ordered>(items: &[T], id: NodeId, low: NodeId, high: NodeId) -> Option<(&T, NodeId)> {
    let index = first_from(guess(id, low, high, items.len()), items.len(), |index| items[index].last() < id);
    let before = index.checked_sub(1).map_or(low, |before| items[before].last());
    items.get(index).map(|item| (item, before))
}

/// The estimated index of `id` among `count` items from `low` to `high`. Ids are hashes, so they are evenly
/// distributed.
fn guess(id: NodeId, low: NodeId, high: NodeId, count: usize) -> usize {
    // Division is faster when the quotient is small.
    let prefix = |id: NodeId| (id.to_u128() >> (64 + COUNT_BITS)) as u64;
    let span = prefix(high).saturating_sub(prefix(low)).max(1);
    (prefix(id).saturating_sub(prefix(low)).min(span) * count as u64 / span) as usize
}

/// The first of `count` indices that is not below the wanted one. Starts at a guess, and uses binary search if that is
/// more than a few steps off.
fn first_from(guess: usize, count: usize, is_below: impl Fn(usize) -> bool) -> usize {
    let mut index = guess;
    for _ in 0..STEPS_MAX {
        if index < count && is_below(index) {
            index += 1;
        } else if index > 0 && !is_below(index - 1) {
            index -= 1;
        } else {
            return index;
        }
    }
    let (mut low, mut high) = if index < count && is_below(index) { (index + 1, count) } else { (0, index) };
    while low < high {
        let middle = low.midpoint(high);
        (low, high) = if is_below(middle) { (middle + 1, high) } else { (low, middle) };
    }
    low
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::{cluster, profile};
    use crate::{Incarnation, Instant, Phase, Record, State};

    fn member(count: u32) -> Member {
        let incarnation = Incarnation::new(1, count);
        let record = Record::mint(&cluster(), &profile("a", 1), incarnation, Phase::Ready, 1);
        Member { record, state: State::Alive, incarnation, since: Instant::ORIGIN }
    }

    fn rows(members: &Members) -> Vec<(NodeId, u32)> {
        members.iter().map(|(id, member)| (id, member.incarnation.count)).collect()
    }

    proptest! {
        #[test]
        fn members_behave_like_a_tree_and_copies_do_not_change(
            changes in prop::collection::vec((0u128..200, any::<bool>()), 1..600),
            ends in (0u128..200, 0u128..200),
            // Far apart like hashes, close together, or mostly close together with a few far above.
            spread in prop_oneof![Just([116, 116]), Just([0, 0]), Just([0, 116]), Just([64, 100])],
            // The number of other ids between two neighbouring ones.
            others in prop_oneof![7 => Just(0), 1 => Just(15)],
        ) {
            let id = |number: u128| NodeId::from_u128((number * (others + 1)) << spread[usize::from(number > 180)]);
            let (mut members, mut tree) = (Members::default(), BTreeMap::new());
            for number in 0..others * 200 {
                let id = NodeId::from_u128(number << spread[usize::from(number > 180 * (others + 1))]);
                members.insert(id, member(0));
                tree.insert(id, 0);
            }
            let mut copy = (members.clone(), tree.clone());
            for (count, (number, stays)) in (0u32..).zip(changes) {
                let id = id(number);
                let before = if stays { members.insert(id, member(count)) } else { members.remove(id) };
                let expected = if stays { tree.insert(id, count) } else { tree.remove(&id) };
                prop_assert_eq!(before.map(|member| member.incarnation.count), expected);
                let others = [number, number.saturating_sub(1), number + 1].map(NodeId::from_u128);
                for id in others.into_iter().chain([id, NodeId::MIN, NodeId::MAX]) {
                    prop_assert_eq!(members.get(id).map(|member| member.incarnation.count), tree.get(&id).copied());
                }
                prop_assert_eq!(members.len(), tree.len());
                if count % 100 == 50 {
                    copy = (members.clone(), tree.clone());
                }
            }
            let expected = |tree: BTreeMap<NodeId, u32>| tree.into_iter().collect::<Vec<_>>();
            let (low, high) = (id(ends.0.min(ends.1)), id(ends.0.max(ends.1)));
            let range: Vec<NodeId> = members.range(low, high).map(|(id, _)| id).collect();
            let by_index: Vec<NodeId> = (0..=members.len()).map_while(|index| members.nth(index)).map(|(id, _)| id).collect();
            prop_assert_eq!(by_index, tree.keys().copied().collect::<Vec<_>>());
            prop_assert_eq!(range, tree.range(low..=high).map(|(id, _)| *id).collect::<Vec<_>>());
            let is_filled = |run: &Run<Run<Row>>| {
                let lengths = run.items.iter().map(|rows| rows.items.len()).chain([run.items.len()]);
                lengths.into_iter().all(|length| (1..=RUN_MAX).contains(&length))
            };
            prop_assert!(members.runs.iter().all(is_filled));
            prop_assert_eq!(rows(&members), expected(tree.clone()));
            prop_assert_eq!(rows(&copy.0), expected(copy.1));
            for (gone, id) in tree.keys().enumerate() {
                prop_assert!(members.remove(*id).is_some());
                prop_assert_eq!(members.iter().count(), tree.len() - gone - 1);
            }
            prop_assert!(members.runs.is_empty());
        }
    }
}
