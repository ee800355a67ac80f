//! A sequence of [records](super::records) with access by position and by search, whose clones share their memory.
//!
//! It is a B-tree that counts its records. A leaf is one allocation with the bytes of its records, and is searched in place. A clone
//! takes no time, and a change copies one leaf and the shared branches above it. So a script can work on a collection while other
//! commands continue. The libraries with shared trees have neither ranks nor packed leaves.

use std::ops::Range;
use std::sync::Arc;

pub(in crate::replica::stored) use self::vacating::Vacated;
use super::records::Shape;

mod vacating;

/// Most children of a branch.
const WIDTH: usize = 32;
/// Most bytes of a leaf with several records. With the counters of its `Arc`, it fills an allocation of 1 KiB.
const LEAF_BYTES_MAX: usize = 1_024 - 2 * size_of::<usize>();

#[derive(Clone, Debug)]
pub(super) struct Tree {
    shape: Shape,
    root: Branch,
    bytes: usize,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Leaf),
    Branch(Branch),
}

#[derive(Clone, Debug)]
struct Leaf {
    len: usize,
    bytes: Arc<[u8]>,
}

/// No child is empty, and all leaves are at the same depth.
#[derive(Clone, Debug)]
struct Branch {
    len: usize,
    children: Arc<Vec<Node>>,
}

/// What replaces a leaf that has changed. These leaves may be empty.
enum Spliced {
    Whole(Leaf),
    /// It was too long. Its branch joins the parts as far as they fit.
    Parts([Leaf; 3]),
}

impl Spliced {
    fn bytes(&self) -> usize {
        match self {
            Self::Whole(leaf) => leaf.bytes.len(),
            Self::Parts(parts) => parts.iter().map(|part| part.bytes.len()).sum(),
        }
    }
}

/// The records of a tree from a position on.
pub(super) struct Records<'a> {
    tree: &'a Tree,
    position: usize,
    rest_of_leaf: &'a [u8],
}

impl Tree {
    pub(super) fn new(shape: Shape) -> Self {
        Self { shape, root: Branch::of(Vec::new()), bytes: 0 }
    }

    /// A tree with the records in these bytes. `None` if they end within one.
    pub(super) fn of(shape: Shape, bytes: &[u8]) -> Option<Self> {
        let mut level = Vec::with_capacity(bytes.len().div_ceil(LEAF_BYTES_MAX));
        let mut rest = bytes;
        while !rest.is_empty() {
            level.push(Node::Leaf(Leaf::take(shape, &mut rest)?));
        }
        while level.len() > WIDTH {
            level = level.chunks(WIDTH).map(|children| Node::Branch(Branch::of(children.to_vec()))).collect();
        }
        Some(Self { shape, root: Branch::of(level), bytes: bytes.len() })
    }

    pub(super) fn len(&self) -> usize {
        self.root.len
    }

    /// The bytes of all records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter_from(&self, position: usize) -> Records<'_> {
        Records { tree: self, position, rest_of_leaf: &[] }
    }

    /// The records from the first one for which `is_before` is false. It must be true for all records before that one only.
    pub(super) fn seek(&self, is_before: &dyn Fn(&[u8]) -> bool) -> Records<'_> {
        let begins_before = |node: &Node| is_before(self.shape.split_at(&node.first_leaf().bytes, 1).0);
        let mut found = self.iter_from(0);
        let mut children = &self.root.children[..];
        while let Some(child) = children.partition_point(begins_before).checked_sub(1) {
            found.position += count_records(&children[..child]);
            match &children[child] {
                Node::Branch(branch) => children = &branch.children,
                Node::Leaf(leaf) => {
                    found.skip_in(leaf, is_before);
                    break;
                }
            }
        }
        found
    }

    /// Inserts a record before a position, which is at most the length.
    pub(super) fn insert(&mut self, position: usize, record: &[u8]) {
        if self.len() == 0 {
            self.root = Branch::of(vec![Node::Leaf(Leaf::of(record))]);
            self.bytes = record.len();
        } else {
            self.splice(position, 0, record);
        }
    }

    /// Replaces the record at a position, which is less than the length.
    pub(super) fn replace(&mut self, position: usize, record: &[u8]) {
        self.splice(position, 1, record);
    }

    /// Removes the records at these positions, which exist.
    pub(super) fn remove(&mut self, positions: Range<usize>) {
        let len_after = self.len() - positions.len();
        while self.len() > len_after {
            self.splice(positions.start, self.len() - len_after, &[]);
        }
    }

    /// Removes up to `removed_max` records from the leaf at a position, and puts `record` in their place unless it is empty.
    fn splice(&mut self, position: usize, removed_max: usize, record: &[u8]) {
        self.root.change_leaf(position, &mut |leaf, at| {
            let spliced = leaf.spliced(self.shape, at..leaf.len.min(at + removed_max), record);
            self.bytes = self.bytes - leaf.bytes.len() + spliced.bytes();
            spliced
        });
        if let Some(right) = self.root.split_if_wide() {
            self.root = Branch::of(vec![Node::Branch(self.root.clone()), Node::Branch(right)]);
        }
        while let [Node::Branch(only)] = &self.root.children[..] {
            self.root = only.clone();
        }
    }
}

impl<'a> Records<'a> {
    /// The position of the next record.
    pub(super) fn position(&self) -> usize {
        self.position
    }

    /// Passes the first records of the leaf that begins at this position.
    fn skip_in(&mut self, leaf: &'a Leaf, is_skipped: &dyn Fn(&[u8]) -> bool) {
        let shape = self.tree.shape;
        let mut undecided = leaf.len;
        self.rest_of_leaf = &leaf.bytes;
        while undecided > 0 {
            let half = undecided / 2;
            let (_, from_middle) = shape.split_at(self.rest_of_leaf, half);
            let (middle, after_middle) = shape.split_at(from_middle, 1);
            if is_skipped(middle) {
                self.rest_of_leaf = after_middle;
                self.position += half + 1;
                undecided -= half + 1;
            } else {
                undecided = half;
            }
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let Tree { shape, root, .. } = self.tree;
        if self.position >= root.len {
            return None;
        }
        if self.rest_of_leaf.is_empty() {
            let (leaf, at) = root.leaf_at(self.position);
            self.rest_of_leaf = shape.split_at(&leaf.bytes, at).1;
        }
        self.position += 1;
        let record;
        (record, self.rest_of_leaf) = shape.split_at(self.rest_of_leaf, 1);
        Some(record)
    }
}

impl Leaf {
    fn of(record: &[u8]) -> Self {
        Self { len: 1, bytes: record.into() }
    }

    /// Takes the first record of `bytes`, and as many further ones as fit.
    fn take(shape: Shape, bytes: &mut &[u8]) -> Option<Self> {
        let mut rest = *bytes;
        let mut taken = shape.take(&mut rest)?.len();
        let mut len = 1;
        while let Some(record) = shape.take(&mut rest)
            && taken + record.len() <= LEAF_BYTES_MAX
        {
            taken += record.len();
            len += 1;
        }
        Some(Self { len, bytes: bytes.split_off(..taken)?.into() })
    }

    /// See [`Tree::splice`].
    fn spliced(&self, shape: Shape, removed: Range<usize>, record: &[u8]) -> Spliced {
        let is_appended = removed.start == self.len;
        let (before, rest) =
            if is_appended { (&*self.bytes, &[][..]) } else { shape.split_at(&self.bytes, removed.start) };
        let (_, after) = shape.split_at(rest, removed.len());
        if before.len() + record.len() + after.len() <= LEAF_BYTES_MAX {
            let len = self.len - removed.len() + usize::from(!record.is_empty());
            return Spliced::Whole(Self { len, bytes: [before, record, after].concat().into() });
        }
        debug_assert!(!record.is_empty(), "a leaf that is too long has only one record");
        Spliced::Parts([self.part(removed.start, before), Self::of(record), self.part(self.len - removed.end, after)])
    }

    /// A leaf with some of its records. A long record is not copied when it gets a neighbour.
    fn part(&self, len: usize, bytes: &[u8]) -> Self {
        if len == self.len { self.clone() } else { Self { len, bytes: bytes.into() } }
    }
}

impl Branch {
    fn of(children: Vec<Node>) -> Self {
        Self { len: count_records(&children), children: Arc::new(children) }
    }

    /// The leaf that has a position, and the position in it.
    fn leaf_at(&self, position: usize) -> (&Leaf, usize) {
        let (child, at) = locate(&self.children, position);
        match &self.children[child] {
            Node::Leaf(leaf) => (leaf, at),
            Node::Branch(branch) => branch.leaf_at(at),
        }
    }

    /// Replaces the leaf at a position with what `change` makes of it. This branch may then be empty or too wide.
    fn change_leaf(&mut self, position: usize, change: &mut dyn FnMut(&Leaf, usize) -> Spliced) {
        let children = Arc::make_mut(&mut self.children);
        let (child, at) = locate(children, position);
        let count_before = children.len();
        match &mut children[child] {
            Node::Leaf(leaf) => match change(leaf, at) {
                Spliced::Whole(changed) if changed.len == 0 => _ = children.remove(child),
                Spliced::Whole(changed) => *leaf = changed,
                Spliced::Parts(parts) => {
                    children.splice(child..=child, parts.into_iter().filter(|part| part.len > 0).map(Node::Leaf));
                }
            },
            Node::Branch(branch) => {
                branch.change_leaf(at, change);
                if branch.len == 0 {
                    children.remove(child);
                } else if let Some(right) = branch.split_if_wide() {
                    children.insert(child + 1, Node::Branch(right));
                }
            }
        }
        let after_changed = child + 1 + children.len() - count_before;
        for right in (child.max(1)..=after_changed).rev() {
            join_if_small(children, right);
        }
        self.len = count_records(children);
    }

    /// Returns the second half.
    fn split_if_wide(&mut self) -> Option<Self> {
        if self.children.len() <= WIDTH {
            return None;
        }
        let children = Arc::make_mut(&mut self.children);
        let right = Self::of(children.split_off(WIDTH / 2));
        children.shrink_to_fit();
        self.len -= right.len;
        Some(right)
    }
}

impl Node {
    #[inline]
    fn len(&self) -> usize {
        match self {
            Self::Leaf(Leaf { len, .. }) | Self::Branch(Branch { len, .. }) => *len,
        }
    }

    fn first_leaf(&self) -> &Leaf {
        match self {
            Self::Leaf(leaf) => leaf,
            Self::Branch(branch) => branch.children[0].first_leaf(),
        }
    }
}

fn count_records(nodes: &[Node]) -> usize {
    nodes.iter().map(Node::len).sum()
}

/// The child that has a position, and the position in it. The last child has all positions beyond the end.
fn locate(children: &[Node], mut position: usize) -> (usize, usize) {
    let mut child = 0;
    while child + 1 < children.len() && position >= children[child].len() {
        position -= children[child].len();
        child += 1;
    }
    (child, position)
}

/// Joins a child, if it exists, to the one before it.
fn join_if_small(children: &mut Vec<Node>, right: usize) {
    children[right - 1] = match children.get(right - 1..=right) {
        Some([Node::Leaf(one), Node::Leaf(next)]) if one.bytes.len() + next.bytes.len() <= LEAF_BYTES_MAX => {
            Node::Leaf(Leaf { len: one.len + next.len, bytes: [&*one.bytes, &*next.bytes].concat().into() })
        }
        Some([Node::Branch(one), Node::Branch(next)]) if one.children.len() + next.children.len() <= WIDTH / 2 => {
            Node::Branch(Branch::of([&one.children[..], &next.children[..]].concat()))
        }
        _ => return,
    };
    children.remove(right);
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;

    use super::super::records::{push_field, take_field};
    use super::*;

    const SHAPE: Shape = Shape(1);

    /// Records sort as their numbers do. Most take a part of a leaf, and a few take more than one.
    fn record_of(number: usize) -> Vec<u8> {
        let mut field = number.to_be_bytes().to_vec();
        field.resize(if number % 50 == 1 { 2_000 } else { 8 + number % 500 }, 0);
        let mut record = Vec::new();
        push_field(&field, &mut record);
        record
    }

    fn number_of(mut record: &[u8]) -> usize {
        usize::from_be_bytes(*take_field(&mut record).unwrap().first_chunk().unwrap())
    }

    fn count_leaves(branch: &Branch) -> usize {
        assert!(branch.children.len() <= WIDTH && branch.len == count_records(&branch.children));
        let count = |child: &Node| match child {
            Node::Leaf(leaf) => {
                assert!(leaf.len == 1 || leaf.len > 1 && leaf.bytes.len() <= LEAF_BYTES_MAX);
                1
            }
            Node::Branch(branch) => count_leaves(branch),
        };
        branch.children.iter().map(count).sum()
    }

    #[test]
    fn a_tree_behaves_like_a_sorted_vector_and_its_clones_stay_as_they_were() {
        for (seed, first) in [(1, 0), (2, 33), (3, 4_000)] {
            let mut random = Rng::new(seed);
            let mut model = Vec::from_iter((0..first).map(|n| n * 12));
            let mut tree = Tree::of(SHAPE, &Vec::from_iter(model.iter().copied().flat_map(record_of))).unwrap();
            let mut clones = Vec::new();
            for step in 0..12_000 {
                // It grows to three levels of branches, and shrinks to nothing.
                if random.index(10) < if step < 4_000 { 9 } else { 1 } {
                    let new = random.index(50_000);
                    let mut found = tree.seek(&|held| number_of(held) < new);
                    let at = found.position();
                    assert_eq!(at, model.partition_point(|held| *held < new));
                    assert_eq!(found.next().map(number_of), model.get(at).copied());
                    if at < model.len() && step % 10 == 0 {
                        tree.replace(at, &record_of(new));
                        model[at] = new;
                    } else {
                        tree.insert(at, &record_of(new));
                        model.insert(at, new);
                    }
                } else if !model.is_empty() {
                    let at = [0, model.len() - 1, random.index(model.len())][random.index(3)];
                    let removed = at..model.len().min(at + if step % 97 == 0 { 200 } else { 1 });
                    assert_eq!(tree.iter_from(at).next().map(number_of), Some(model[at]));
                    tree.remove(removed.clone());
                    model.drain(removed);
                }
                if step % 500 == 0 {
                    clones.push((tree.clone(), model.clone()));
                }
            }
            for (tree, model) in clones {
                let records = Vec::from_iter(model.into_iter().map(record_of));
                assert!(tree.len() == records.len() && tree.iter_from(0).eq(&records));
                assert!(tree.iter_from(records.len() / 3).eq(&records[records.len() / 3..]));
                assert_eq!(tree.iter_from(records.len() + 1).next(), None);
                assert_eq!(tree.bytes(), records.concat().len());
                assert!(count_leaves(&tree.root) <= 3 * tree.bytes().div_ceil(LEAF_BYTES_MAX));
            }
        }
    }

    #[test]
    fn records_that_are_added_at_either_end_fill_their_leaves() {
        for is_pushed_left in [true, false] {
            let mut tree = Tree::new(SHAPE);
            for count in 0..10_000 {
                tree.insert(if is_pushed_left { 0 } else { count }, &record_of(0));
            }
            assert_eq!(count_leaves(&tree.root), tree.bytes().div_ceil(LEAF_BYTES_MAX));
        }
    }
}
