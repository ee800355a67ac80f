//! One element of a collection, and its [record](super::records).

use super::records::{Shape, length_bytes, push_field, take_field};

/// What the number of an element adds to its record.
pub(super) const NUMBER_BYTES: usize = 1 + size_of::<u64>();

/// An element, as it lies in its collection.
#[derive(Copy, Clone, Debug)]
pub struct Element<'a> {
    pub(super) name: &'a [u8],
    pub(super) value: &'a [u8],
    /// Sorts the elements, together with their names. 0 if only their positions do.
    pub(super) order: u64,
}

impl<'a> Element<'a> {
    pub fn name(self) -> &'a [u8] {
        self.name
    }

    pub fn value(self) -> &'a [u8] {
        self.value
    }

    /// The score in a sorted set.
    pub fn score(self) -> f64 {
        f64::from_bits(if self.order >> 63 == 1 { self.order ^ 1 << 63 } else { !self.order })
    }

    #[inline]
    pub(super) fn sort_key(self) -> SortKey<'a> {
        SortKey { order: self.order, name: self.name }
    }
}

/// What the elements of a sorted set, and of any collection with an index, are sorted by.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct SortKey<'a> {
    pub(super) order: u64,
    pub(super) name: &'a [u8],
}

/// The order of a score: a number that sorts as the float does. `None` if the value is not a score.
#[inline]
pub(super) fn order_of(value: &[u8]) -> Option<u64> {
    let score = Some(f64::from_be_bytes(value.try_into().ok()?)).filter(|score| !score.is_nan())?;
    // The addition turns -0 into 0.
    let bits = (score + 0.0).to_bits();
    Some(if bits >> 63 == 1 { !bits } else { bits | 1 << 63 })
}

/// The fields of an element's record. All forms but `Numbered` are those of the whole value.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// A value.
    Plain,
    /// A name and a value.
    Named,
    /// A name, and a value that is a score.
    Scored,
    /// A name, a value, and a number that rises from one element to the next.
    Numbered,
}

impl Form {
    pub(super) fn shape(self) -> Shape {
        match self {
            Self::Plain => Shape(1),
            Self::Named | Self::Scored => Shape(2),
            Self::Numbered => Shape(3),
        }
    }

    #[inline]
    pub(super) fn decode(self, mut record: &[u8]) -> Element<'_> {
        let mut field = || take_field(&mut record).expect("a tree has only whole records");
        let name = if self == Self::Plain { b"" } else { field() };
        let value = field();
        let order = match self {
            Self::Plain | Self::Named => None,
            Self::Scored => order_of(value),
            Self::Numbered => field().try_into().ok().map(u64::from_be_bytes),
        };
        Element { name, value, order: order.unwrap_or(0) }
    }

    /// Appends the record of an element.
    pub(super) fn encode(self, element: Element<'_>, bytes: &mut Vec<u8>) {
        if self != Self::Plain {
            push_field(element.name, bytes);
        }
        push_field(element.value, bytes);
        if self == Self::Numbered {
            push_field(&element.order.to_be_bytes(), bytes);
        }
    }

    pub(super) fn record(self, element: Element<'_>) -> Vec<u8> {
        let field_bytes = |field: &[u8]| length_bytes(field.len()) + field.len();
        let mut record = Vec::with_capacity(field_bytes(element.name) + field_bytes(element.value) + NUMBER_BYTES);
        self.encode(element, &mut record);
        record
    }
}
