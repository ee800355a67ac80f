//! The iterators of maps and sets. They leave out the faster forms of `fold`, which take much code for each closure.

use alloc::vec;
use core::iter::Flatten;
use core::slice;

use super::map::{Leaf, Position};

/// The entries between two positions.
pub struct Range<'a, K, V> {
    leaves: &'a [Leaf<K, V>],
    start: Position,
    end: Position,
}

/// All entries.
pub struct Iter<'a, K, V> {
    range: Range<'a, K, V>,
    remaining: usize,
}

pub struct Keys<'a, K, V>(pub(super) Iter<'a, K, V>);

pub struct IterMut<'a, K, V>(pub(super) Flatten<slice::IterMut<'a, Leaf<K, V>>>);

pub struct IntoIter<K, V>(pub(super) Flatten<vec::IntoIter<Leaf<K, V>>>);

impl<'a, K, V> Range<'a, K, V> {
    pub(super) fn new(leaves: &'a [Leaf<K, V>], start: Position, end: Position) -> Self {
        Self { leaves, start, end }
    }
}

impl<'a, K, V> Iterator for Range<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        while self.start < self.end {
            if let Some((key, value)) = self.leaves[self.start.leaf].get(self.start.index) {
                self.start.index += 1;
                return Some((key, value));
            }
            self.start = Position { leaf: self.start.leaf + 1, index: 0 };
        }
        None
    }
}

impl<K, V> DoubleEndedIterator for Range<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        while self.start < self.end {
            if self.end.index > 0 {
                self.end.index -= 1;
                let (key, value) = &self.leaves[self.end.leaf][self.end.index];
                return Some((key, value));
            }
            self.end.leaf -= 1;
            self.end.index = self.leaves[self.end.leaf].len();
        }
        None
    }
}

impl<K, V> Clone for Range<'_, K, V> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

impl<'a, K, V> Iter<'a, K, V> {
    pub(super) fn new(range: Range<'a, K, V>, remaining: usize) -> Self {
        Self { range, remaining }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.saturating_sub(1);
        self.range.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.saturating_sub(1);
        self.range.next_back()
    }
}

impl<K, V> ExactSizeIterator for Iter<'_, K, V> {}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self::new(self.range.clone(), self.remaining)
    }
}

impl<'a, K, V> Iterator for Keys<'a, K, V> {
    type Item = &'a K;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.next()?.0)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<K, V> DoubleEndedIterator for Keys<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(self.0.next_back()?.0)
    }
}

impl<K, V> ExactSizeIterator for Keys<'_, K, V> {}

impl<K, V> Clone for Keys<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<'a, K, V> Iterator for IterMut<'a, K, V> {
    type Item = (&'a K, &'a mut V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.0.next()?;
        Some((key, value))
    }
}

impl<K, V> Iterator for IntoIter<K, V> {
    type Item = (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}
