//! Finds the elements of a large collection by their names, and lists them in the order of a scan.
//!
//! For each element, the index has a hash of its name, and a *pointer*: a sort key that is above that of the element before it, and not
//! above its own. A pointer needs a part of the name only where neighbours have equal scores, so long names are not stored twice.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::element::SortKey;
use super::records::{Shape, push_field, take_field};
use super::tree::{Tree, Vacated};
use crate::replica::stored::stripe::Stripe;

const SHAPE: Shape = Shape(1);

#[derive(Clone, Debug)]
pub(super) struct Index(Tree);

/// What the index has for one element.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Reference<'a> {
    /// A hash of the name, the same on all nodes. Unlike a position, it can be the cursor of a scan.
    pub(super) cursor: u64,
    pub(super) pointer: SortKey<'a>,
}

impl<'a> Reference<'a> {
    /// The reference to an element that follows `previous`.
    fn to(element: SortKey<'a>, previous: Option<SortKey<'_>>) -> Self {
        let name = match previous {
            Some(previous) if previous.order == element.order => {
                let common = element.name.iter().zip(previous.name).take_while(|(one, other)| one == other).count();
                element.name.get(..=common).unwrap_or(element.name)
            }
            _ => b"",
        };
        Self { cursor: cursor_of(element.name), pointer: SortKey { name, ..element } }
    }

    fn decode(record: &'a [u8]) -> Self {
        let (cursor, rest) = field_of(record).split_first_chunk().expect("a reference has a cursor");
        let (order, name) = rest.split_first_chunk().expect("a reference has an order");
        Self { cursor: u64::from_be_bytes(*cursor), pointer: SortKey { order: u64::from_be_bytes(*order), name } }
    }

    /// The only field of its record. These bytes sort as references do.
    fn to_field(self) -> Vec<u8> {
        let SortKey { order, name } = self.pointer;
        [&self.cursor.to_be_bytes(), &order.to_be_bytes(), name].concat()
    }
}

fn field_of(mut record: &[u8]) -> &[u8] {
    take_field(&mut record).expect("a tree has only whole records")
}

impl Index {
    /// The index of these elements, which are sorted.
    pub(super) fn of<'a>(elements: impl Iterator<Item = SortKey<'a>>) -> Self {
        let mut previous = None;
        let mut references = Vec::from_iter(elements.map(|element| Reference::to(element, previous.replace(element))));
        references.sort_unstable();
        let mut bytes = Vec::new();
        for reference in references {
            push_field(&reference.to_field(), &mut bytes);
        }
        Self(Tree::of(SHAPE, &bytes).expect("the records are whole"))
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(super) fn vacate(&mut self, stripe: &mut Stripe, from: usize) -> Vacated {
        self.0.vacate(stripe, from)
    }

    /// The references from a cursor on.
    pub(super) fn iter_from(&self, cursor: u64) -> impl Iterator<Item = Reference<'_>> {
        let cursor = cursor.to_be_bytes();
        self.0.seek(&|held| field_of(held) < &cursor[..]).map(Reference::decode)
    }

    /// The pointers to the elements that may have this name.
    pub(super) fn candidates(&self, name: &[u8]) -> impl Iterator<Item = SortKey<'_>> + use<'_> {
        let cursor = cursor_of(name);
        self.iter_from(cursor).take_while(move |held| held.cursor == cursor).map(|held| held.pointer)
    }

    /// The pointers to the elements whose names have the same hash as another one.
    pub(super) fn collisions(&self) -> impl Iterator<Item = SortKey<'_>> {
        let mut references = self.iter_from(0).peekable();
        let mut previous = None;
        std::iter::from_fn(move || {
            loop {
                let Reference { cursor, pointer } = references.next()?;
                let equals_previous = previous.replace(cursor) == Some(cursor);
                if equals_previous || references.peek().is_some_and(|next| next.cursor == cursor) {
                    return Some(pointer);
                }
            }
        })
    }

    /// Adds an element that goes between two others.
    pub(super) fn insert(&mut self, previous: Option<SortKey<'_>>, element: SortKey<'_>, next: Option<SortKey<'_>>) {
        if let Some(next) = next.filter(|next| next.order == element.order) {
            // Its pointer might lead to the new element.
            self.remove(next);
            self.add(Reference::to(next, Some(element)));
        }
        self.add(Reference::to(element, previous));
    }

    fn add(&mut self, reference: Reference<'_>) {
        let field = reference.to_field();
        let mut record = Vec::with_capacity(field.len() + 1);
        push_field(&field, &mut record);
        self.0.insert(self.position_after(&field), &record);
    }

    /// Removes an element that it has. The pointer to the next one stays valid.
    pub(super) fn remove(&mut self, element: SortKey<'_>) {
        let end = self.position_after(&Reference { cursor: cursor_of(element.name), pointer: element }.to_field());
        self.0.remove(end - 1..end);
    }

    fn position_after(&self, field: &[u8]) -> usize {
        self.0.seek(&|held| field_of(held) <= field).position()
    }
}

/// Above 0, which ends a scan, and below 2^53, because some clients keep cursors in floats.
fn cursor_of(name: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(name);
    (hasher.finish() >> 11).max(1)
}
