//! A sequence with access by position and by search, whose clones share their memory.
//!
//! It is a B-tree that counts its elements. A clone takes no time, and a change copies only the shared nodes on its path. So a script can
//! work on a collection while other commands continue. The libraries with shared trees have no ranks.

use std::sync::Arc;

/// Most elements or children of a node.
const WIDTH: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct Tree<T> {
    len: usize,
    node: Arc<Node<T>>,
}

#[derive(Clone, Debug)]
enum Node<T> {
    Leaf(Vec<T>),
    /// The children, each with its first element. None is empty.
    Branch(Vec<(T, Tree<T>)>),
}

impl<T: Clone> Tree<T> {
    /// A tree with these elements, in this order.
    pub(super) fn of(elements: Vec<T>) -> Self {
        if elements.len() <= WIDTH {
            return Self::leaf(elements);
        }
        let mut level: Vec<Self> = parts(elements).map(Self::leaf).collect();
        while level.len() > 1 {
            level = parts(level).map(|trees| Self::branch(trees.into_iter().map(Self::child).collect())).collect();
        }
        level.remove(0)
    }

    fn leaf(elements: Vec<T>) -> Self {
        Self { len: elements.len(), node: Arc::new(Node::Leaf(elements)) }
    }

    fn branch(children: Vec<(T, Self)>) -> Self {
        Self { len: children.iter().map(|(_, child)| child.len).sum(), node: Arc::new(Node::Branch(children)) }
    }

    fn child(self) -> (T, Self) {
        (self.first().clone(), self)
    }

    fn first(&self) -> &T {
        match &*self.node {
            Node::Leaf(elements) => &elements[0],
            Node::Branch(children) => &children[0].0,
        }
    }

    fn width(&self) -> usize {
        match &*self.node {
            Node::Leaf(elements) => elements.len(),
            Node::Branch(children) => children.len(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The elements from a position to the end of its leaf.
    fn leaf_from(&self, at: usize) -> &[T] {
        match &*self.node {
            Node::Leaf(elements) => elements.get(at..).unwrap_or_default(),
            Node::Branch(children) => {
                let (child, at) = locate(children, at);
                children[child].1.leaf_from(at)
            }
        }
    }

    pub(super) fn get(&self, at: usize) -> Option<&T> {
        self.leaf_from(at).first()
    }

    /// The elements from a position on.
    pub(super) fn iter_from(&self, mut at: usize) -> impl Iterator<Item = &T> {
        let leaves = std::iter::from_fn(move || {
            let leaf = self.leaf_from(at);
            at += leaf.len();
            Some(leaf).filter(|leaf| !leaf.is_empty())
        });
        leaves.flatten()
    }

    /// The position of the first element for which `is_before` is false. It must be true for all elements before that one only.
    pub(super) fn partition_point(&self, is_before: &impl Fn(&T) -> bool) -> usize {
        match &*self.node {
            Node::Leaf(elements) => elements.partition_point(is_before),
            Node::Branch(children) => {
                let child = children.partition_point(|(first, _)| is_before(first)).saturating_sub(1);
                let before: usize = children[..child].iter().map(|(_, child)| child.len).sum();
                before + children[child].1.partition_point(is_before)
            }
        }
    }

    /// Inserts an element before a position, which is at most the length.
    pub(super) fn insert(&mut self, at: usize, element: T) {
        if let Some(right) = self.insert_below(at, element) {
            *self = Self::branch(vec![self.clone().child(), right.child()]);
        }
    }

    /// Returns the second half of this node, if it had to be split.
    fn insert_below(&mut self, at: usize, element: T) -> Option<Self> {
        self.len += 1;
        let right = match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => {
                elements.insert(at, element);
                Self::leaf(second_half(elements)?)
            }
            Node::Branch(children) => {
                let (child, at) = locate(children, at);
                if at == 0 {
                    children[child].0 = element.clone();
                }
                let right = children[child].1.insert_below(at, element)?;
                children.insert(child + 1, right.child());
                Self::branch(second_half(children)?)
            }
        };
        self.len -= right.len;
        Some(right)
    }

    /// Removes the element at a position, which is less than the length.
    pub(super) fn remove(&mut self, at: usize) -> T {
        let removed = self.remove_below(at);
        while let Node::Branch(children) = &*self.node
            && let [(_, only)] = &children[..]
        {
            *self = only.clone();
        }
        removed
    }

    fn remove_below(&mut self, at: usize) -> T {
        self.len -= 1;
        let children = match Arc::make_mut(&mut self.node) {
            Node::Leaf(elements) => return elements.remove(at),
            Node::Branch(children) => children,
        };
        let (child, at) = locate(children, at);
        let removed = children[child].1.remove_below(at);
        if children[child].1.len == 0 {
            children.remove(child);
            return removed;
        }
        if at == 0 {
            children[child].0 = children[child].1.first().clone();
        }
        let left = child.saturating_sub(1);
        if children.get(left + 1).is_some_and(|(_, right)| children[left].1.width() + right.width() <= WIDTH / 2) {
            let (_, right) = children.remove(left + 1);
            children[left].1.append(right);
        }
        removed
    }

    /// Joins the next node of the same level.
    fn append(&mut self, right: Self) {
        self.len += right.len;
        match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(right.node)) {
            (Node::Leaf(left), Node::Leaf(right)) => left.extend(right),
            (Node::Branch(left), Node::Branch(right)) => left.extend(right),
            _ => unreachable!("all leaves are at the same depth"),
        }
    }
}

/// The child that has a position, and the position in it. The last child has all positions beyond the end.
fn locate<T>(children: &[(T, Tree<T>)], mut at: usize) -> (usize, usize) {
    let mut child = 0;
    while child + 1 < children.len() && at >= children[child].1.len {
        at -= children[child].1.len;
        child += 1;
    }
    (child, at)
}

fn second_half<T>(node: &mut Vec<T>) -> Option<Vec<T>> {
    let right = (node.len() > WIDTH).then(|| node.split_off(WIDTH / 2))?;
    node.shrink_to_fit();
    Some(right)
}

fn parts<T>(all: Vec<T>) -> impl Iterator<Item = Vec<T>> {
    let mut all = all.into_iter();
    std::iter::from_fn(move || (all.len() > 0).then(|| all.by_ref().take(WIDTH).collect()))
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;

    use super::*;

    #[test]
    fn a_tree_behaves_like_a_sorted_vector_and_its_clones_stay_as_they_were() {
        for (seed, first) in [(1, 0), (2, 33), (3, 1_025)] {
            let mut random = Rng::new(seed);
            let mut model = (0..first).map(|n| n * 50).collect::<Vec<usize>>();
            let mut tree = Tree::of(model.clone());
            let mut clones = Vec::new();
            for step in 0..12_000 {
                // It grows to three levels, and shrinks to nothing.
                if random.index(10) < if step < 4_000 { 8 } else { 1 } {
                    let new = random.index(50_000);
                    let at = tree.partition_point(&|held| *held < new);
                    assert_eq!(at, model.partition_point(|held| *held < new));
                    tree.insert(at, new);
                    model.insert(at, new);
                } else if !model.is_empty() {
                    let at = [0, model.len() - 1, random.index(model.len())][random.index(3)];
                    assert_eq!(tree.get(at).copied(), Some(model[at]));
                    assert_eq!(tree.remove(at), model.remove(at));
                }
                if step % 500 == 0 {
                    clones.push((tree.clone(), model.clone()));
                }
            }
            for (tree, model) in clones {
                assert!(tree.len() == model.len() && tree.iter_from(0).eq(&model));
                assert!(tree.iter_from(model.len() / 3).eq(&model[model.len() / 3..]));
                assert_eq!(tree.get(model.len() + 1), None);
            }
        }
    }
}
