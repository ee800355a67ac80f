//! Ordered maps, sets and sorting that compile quickly. They are for Swimring's packages, and may change in any release.
//!
//! Decisions iterate in a fixed order, and have about 200 types of maps. The compiler generates a whole B-tree for each
//! type of `BTreeMap`. These collections have the same methods, order and encoding, with a fraction of that code.
//!
//! They have only two levels, so they suit up to about a million entries. Use `BTreeMap` for an index that grows with the
//! stored data, and in the public API.

mod encoding;
mod entry;
mod iter;
mod map;
mod set;
mod sorting;

pub use self::entry::{Entry, OccupiedEntry, VacantEntry};
pub use self::iter::{IntoIter, Iter, IterMut, Keys, Range};
pub use self::map::OrderedMap;
pub use self::set::OrderedSet;
pub use self::sorting::{sort, sort_by, sort_by_key};

#[cfg(test)]
mod tests;
