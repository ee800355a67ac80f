//! Hashes, lists, sets, sorted sets and streams: their elements, the edits that change them, and their form as one value.
//!
//! The same edits make the same collection at every node, so copies and files get edits instead of whole values.

use std::hash::Hasher;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use swimring_membership::codec::{self, Slice};

use super::tree::Tree;

/// About how much memory an element takes besides its bytes.
pub const ELEMENT_BYTES: usize = 100;

/// The longest whole value. A block of the files has to hold it.
pub const BYTES_MAX: usize = 2_000_000_000;

const PIECE_BYTES: usize = 32 << 10;

/// What a collection is. Its value begins with this number.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Kind {
    /// Names with values, in the order in which they were added.
    Hash = 1,
    /// Values without names.
    List = 2,
    /// Names without values, in the order in which they were added.
    Set = 4,
    /// Names by their scores. A value is a float of 8 bytes, big endian.
    SortedSet = 5,
    /// Stored like a list. Needs `Formats::QUEUES`.
    Stream = 6,
}

impl Kind {
    fn has_names(self) -> bool {
        !matches!(self, Self::List | Self::Stream)
    }

    /// The kind of a value, if it is a collection.
    pub fn of(value: &[u8]) -> Option<Self> {
        [Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream]
            .into_iter()
            .find(|kind| value.first() == Some(&(*kind as u8)))
    }
}

/// One change of a collection. Nodes send these to each other, and save them, so new forms come at the end.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Edit<'a> {
    /// Gives a name a value.
    Put(#[serde(borrow)] Slice<'a>, #[serde(borrow)] Slice<'a>),
    /// Removes a name.
    Remove(#[serde(borrow)] Slice<'a>),
    /// Inserts a value into a list, before a position.
    Insert(usize, #[serde(borrow)] Slice<'a>),
    /// From a position on, removes so many elements.
    Cut(usize, usize),
}

/// Encodes edits, one after the other.
pub fn encode_edits<'a>(edits: impl IntoIterator<Item = Edit<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for edit in edits {
        codec::encode(&edit, &mut bytes);
    }
    bytes
}

fn decode_edits(mut bytes: &[u8]) -> impl Iterator<Item = Edit<'_>> {
    std::iter::from_fn(move || {
        let edit;
        (edit, bytes) = codec::decode_long_prefix(bytes).ok()?;
        Some(edit)
    })
}

/// At most how many elements these edits add, and how many bytes to the whole value.
pub fn growth(edits: &[u8]) -> (usize, usize) {
    let added = decode_edits(edits).filter(|edit| matches!(edit, Edit::Put(..) | Edit::Insert(..))).count();
    (added, if added > 0 { edits.len() } else { 0 })
}

/// The number of elements in a whole value, without decoding them. 0 if it is not a collection.
pub fn count_elements(value: &[u8]) -> usize {
    let length = Kind::of(value).and_then(|_| codec::decode_long_prefix(&value[1..]).ok());
    length.map_or(0, |(length, _)| length)
}

#[derive(Clone, Debug)]
pub struct Element {
    /// A hash of the name, the same on all nodes. Unlike a position, it can be the cursor of a scan.
    cursor: u64,
    /// Sorts the elements, together with their names.
    order: u64,
    name_bytes: u32,
    bytes: Arc<[u8]>,
}

impl Element {
    fn new(cursor: u64, order: u64, name: &[u8], value: &[u8]) -> Self {
        let bytes = if name.is_empty() { value.into() } else { [name, value].concat().into() };
        Self { cursor, order, name_bytes: name.len() as u32, bytes }
    }

    pub fn name(&self) -> &[u8] {
        &self.bytes[..self.name_bytes as usize]
    }

    pub fn value(&self) -> &[u8] {
        &self.bytes[self.name_bytes as usize..]
    }

    /// The score in a sorted set.
    pub fn score(&self) -> f64 {
        f64::from_bits(if self.order >> 63 == 1 { self.order ^ 1 << 63 } else { !self.order })
    }
}

/// The order of a score: a number that sorts as the float does. `None` if the value is not a score.
fn order_of(value: &[u8]) -> Option<u64> {
    let score = Some(f64::from_be_bytes(value.try_into().ok()?)).filter(|score| !score.is_nan())?;
    // The addition turns -0 into 0.
    let bits = (score + 0.0).to_bits();
    Some(if bits >> 63 == 1 { !bits } else { bits | 1 << 63 })
}

/// Above 0, which ends a scan, and below 2^53, because some clients keep cursors in floats. Names that collide slow nothing down.
fn cursor_of(name: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(name);
    (hasher.finish() >> 11).max(1)
}

/// How many bytes a length takes in a value.
fn length_bytes(length: usize) -> usize {
    match length {
        0..251 => 1,
        251..65_536 => 3,
        _ => 5,
    }
}

/// A collection. Clones share their elements.
#[derive(Clone, Debug)]
pub struct Collection {
    kind: Kind,
    ordered: Tree<Element>,
    /// The same elements by cursor and name. Empty in a list.
    named: Tree<Element>,
    /// The order of the next element that is added.
    next_order: u64,
    /// The bytes of all elements in the whole value.
    element_bytes: usize,
}

impl Collection {
    pub fn new(kind: Kind) -> Self {
        Self { kind, ordered: Tree::of(Vec::new()), named: Tree::of(Vec::new()), next_order: 0, element_bytes: 0 }
    }

    /// Decodes a whole value. `None` if it is not a collection.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let kind = Kind::of(value)?;
        let mut named = Vec::new();
        let mut ordered: Vec<Element> = if !kind.has_names() {
            let values: Vec<Slice<'_>> = codec::decode_huge(&value[1..]).ok()?;
            values.iter().map(|value| Element::new(0, 0, b"", value.0)).collect()
        } else {
            let pairs: Vec<(Slice<'_>, Slice<'_>)> = codec::decode_huge(&value[1..]).ok()?;
            let element = |((name, value), number): ((Slice<'_>, Slice<'_>), u64)| {
                let order = if kind == Kind::SortedSet { order_of(value.0)? } else { number };
                Some(Element::new(cursor_of(name.0), order, name.0, value.0))
            };
            named = pairs.into_iter().zip(0..).map(element).collect::<Option<_>>()?;
            named.clone()
        };
        ordered.sort_by(|one, other| one.order.cmp(&other.order).then_with(|| one.name().cmp(other.name())));
        named.sort_unstable_by(|one, other| one.cursor.cmp(&other.cursor).then_with(|| one.name().cmp(other.name())));
        if named.windows(2).any(|two| two[0].cursor == two[1].cursor && two[0].name() == two[1].name()) {
            return None;
        }
        let next_order = ordered.len() as u64;
        let element_bytes = ordered.iter().map(|of| bytes_of(kind, of)).sum();
        Some(Self { kind, ordered: Tree::of(ordered), named: Tree::of(named), next_order, element_bytes })
    }

    /// The whole value: the kind, the number of elements, and each of them.
    pub fn encode(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.whole_bytes());
        codec::encode(&(self.kind as u8, self.len()), &mut value);
        for element in self.ordered.iter_from(0) {
            if self.kind.has_names() {
                codec::encode(&Slice(element.name()), &mut value);
            }
            codec::encode(&Slice(element.value()), &mut value);
        }
        value
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn pieces(&self) -> Pieces {
        Pieces { collection: self.clone(), next: 0 }
    }

    /// The length of the whole value.
    pub fn whole_bytes(&self) -> usize {
        1 + length_bytes(self.len()) + self.element_bytes
    }

    #[expect(clippy::len_without_is_empty, reason = "a collection without elements is deleted")]
    pub fn len(&self) -> usize {
        self.ordered.len()
    }

    /// The elements at these positions.
    pub fn range(&self, positions: Range<usize>) -> impl Iterator<Item = &Element> {
        self.ordered.iter_from(positions.start).take(positions.len())
    }

    pub fn all(&self) -> impl Iterator<Item = &Element> {
        self.ordered.iter_from(0)
    }

    pub fn at(&self, position: usize) -> Option<&Element> {
        self.ordered.get(position)
    }

    /// The position of the first element for which `is_before` is false.
    pub fn partition_point(&self, is_before: impl Fn(&Element) -> bool) -> usize {
        self.ordered.partition_point(&is_before)
    }

    /// The position of an element with a name.
    pub fn position(&self, of: &Element) -> usize {
        self.partition_point(|held| held.order < of.order || held.order == of.order && held.name() < of.name())
    }

    pub fn get(&self, name: &[u8]) -> Option<&Element> {
        self.find(cursor_of(name), name).1
    }

    /// Where a name is or belongs in `named`, and its element.
    fn find(&self, cursor: u64, name: &[u8]) -> (usize, Option<&Element>) {
        let at =
            self.named.partition_point(&|held| held.cursor < cursor || held.cursor == cursor && held.name() < name);
        (at, self.named.get(at).filter(|held| held.cursor == cursor && held.name() == name))
    }

    /// About `count` elements from a cursor on, and the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, count: usize) -> (Vec<&Element>, u64) {
        let mut found: Vec<&Element> = Vec::new();
        for element in self.named.iter_from(self.named.partition_point(&|held| held.cursor < cursor)) {
            if found.len() >= count && found.last().is_some_and(|last| last.cursor < element.cursor) {
                return (found, element.cursor);
            }
            found.push(element);
        }
        (found, 0)
    }

    /// Applies encoded edits. Those that do not fit the collection change nothing.
    pub fn apply(&mut self, edits: &[u8]) {
        for edit in decode_edits(edits) {
            match (edit, !self.kind.has_names()) {
                (Edit::Put(name, value), false) => self.put(name.0, value.0),
                (Edit::Remove(name), false) => {
                    if let Some(position) = self.get(name.0).map(|held| self.position(held)) {
                        self.remove(position);
                    }
                }
                (Edit::Insert(at, value), true) => self.insert(at.min(self.len()), Element::new(0, 0, b"", value.0)),
                (Edit::Cut(at, count), _) => {
                    for _ in 0..count.min(self.len().saturating_sub(at)) {
                        self.remove(at);
                    }
                }
                _ => {}
            }
        }
    }

    fn put(&mut self, name: &[u8], value: &[u8]) {
        let cursor = cursor_of(name);
        let (at, held) = self.find(cursor, name);
        let order = match self.kind {
            Kind::SortedSet => order_of(value),
            _ => Some(held.map_or(self.next_order, |held| held.order)),
        };
        let Some(order) = order else { return };
        if let Some(position) = held.map(|held| self.position(held)) {
            self.remove(position);
        }
        let element = Element::new(cursor, order, name, value);
        self.next_order += 1;
        self.named.insert(at, element.clone());
        self.insert(self.position(&element), element);
    }

    fn insert(&mut self, position: usize, element: Element) {
        self.element_bytes += bytes_of(self.kind, &element);
        self.ordered.insert(position, element);
    }

    fn remove(&mut self, position: usize) {
        let removed = self.ordered.remove(position);
        self.element_bytes -= bytes_of(self.kind, &removed);
        if self.kind.has_names() {
            self.named.remove(self.find(removed.cursor, removed.name()).0);
        }
    }
}

/// Encoded edits that make an empty collection equal to another one, as that was when they were asked for.
#[derive(Debug)]
pub(crate) struct Pieces {
    collection: Collection,
    next: usize,
}

impl Iterator for Pieces {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut edits = Vec::new();
        for element in self.collection.ordered.iter_from(self.next) {
            let value = Slice(element.value());
            let has_names = self.collection.kind.has_names();
            let edit = if has_names { Edit::Put(Slice(element.name()), value) } else { Edit::Insert(self.next, value) };
            codec::encode(&edit, &mut edits);
            self.next += 1;
            if edits.len() >= PIECE_BYTES {
                break;
            }
        }
        Some(edits).filter(|edits| !edits.is_empty())
    }
}

/// How many bytes an element takes in the whole value.
pub(crate) fn bytes_of(kind: Kind, element: &Element) -> usize {
    let name = if kind.has_names() { length_bytes(element.name().len()) } else { 0 };
    name + length_bytes(element.value().len()) + element.bytes.len()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use swimring_membership::Rng;

    use super::*;

    fn with(kind: Kind, edits: &[Edit<'_>]) -> Collection {
        let mut collection = Collection::new(kind);
        collection.apply(&encode_edits(edits.iter().copied()));
        collection
    }

    /// Nodes of all later releases have to read these. Hashes and lists are as 0.1.1 stores them.
    #[test]
    fn the_bytes_of_values_and_edits_stay_the_same() {
        let a = Slice(b"a");
        let b = Slice(b"b");
        let score = 1.5_f64.to_be_bytes();
        assert_eq!(
            with(Kind::Hash, &[Edit::Put(b, a), Edit::Put(a, a), Edit::Put(b, b)]).encode(),
            b"\x01\x02\x01b\x01b\x01a\x01a"
        );
        assert_eq!(with(Kind::List, &[Edit::Insert(0, a), Edit::Insert(0, b)]).encode(), b"\x02\x02\x01b\x01a");
        assert_eq!(with(Kind::Set, &[Edit::Put(a, Slice(b""))]).encode(), b"\x04\x01\x01a\x00");
        assert_eq!(
            with(Kind::SortedSet, &[Edit::Put(a, Slice(&score))]).encode(),
            b"\x05\x01\x01a\x08\x3f\xf8\0\0\0\0\0\0"
        );
        let edits = encode_edits([Edit::Put(a, b), Edit::Remove(a), Edit::Insert(7, a), Edit::Cut(8, 9)]);
        assert_eq!(edits, b"\x00\x01a\x01b\x01\x01a\x02\x07\x01a\x03\x08\x09");
    }

    #[test]
    fn a_copy_that_was_made_whole_stays_the_same_under_the_same_edits() {
        for kind in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet] {
            let mut random = Rng::new(kind as u64);
            let mut original = Collection::new(kind);
            let mut copy = Collection::new(kind);
            for step in 0..3_000 {
                let name = random.index(600).to_string().repeat(1 + random.index(2) * 130).into_bytes();
                let value = (random.index(40) as f64 - 20.0).to_be_bytes();
                let at = random.index(original.len() + 2);
                let name = Slice(&name);
                let value = Slice(&value);
                let edit = [Edit::Put(name, value), Edit::Insert(at, name), Edit::Remove(name), Edit::Cut(at, 2)];
                let edits = encode_edits([edit[random.index(if step % 4 == 0 { 4 } else { 2 })]]);
                let before = original.whole_bytes();
                for of in [&mut original, &mut copy] {
                    of.apply(&edits);
                }
                assert!(original.whole_bytes() <= before + growth(&edits).1 + 2);
                if step % 200 == 0 {
                    let whole = original.encode();
                    assert!(copy.encode() == whole && whole.len() == original.whole_bytes());
                    copy = Collection::decode(&whole).unwrap();
                } else if step % 200 == 100 {
                    assert!(copy.encode() == original.encode());
                    copy = Collection::new(kind);
                    original.pieces().for_each(|piece| copy.apply(&piece));
                }
            }
            assert!(original.len() > 300);
        }
    }

    #[test]
    fn a_scan_sees_every_element_that_stays_while_others_come_and_go() {
        let names: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
        let put = |number: usize| Edit::Put(Slice(names[number].as_bytes()), Slice(b""));
        let mut set = with(Kind::Set, &(0..800).map(put).collect::<Vec<_>>());
        let mut seen = BTreeSet::new();
        let mut cursor = 0;
        for step in 0.. {
            let found;
            (found, cursor) = set.scan(cursor, 10);
            assert!(found.iter().all(|element| seen.insert(element.name().to_vec())));
            if cursor == 0 {
                break;
            }
            set.apply(&encode_edits([put(800 + step), Edit::Cut(0, 1)]));
            set = Collection::decode(&set.encode()).unwrap();
        }
        assert!(names[200..800].iter().all(|name| seen.contains(name.as_bytes())));
    }

    #[test]
    fn values_that_break_the_rules_are_no_collections() {
        let nan = [&b"\x05\x01\x01a\x08"[..], &f64::NAN.to_be_bytes()].concat();
        for value in [&b""[..], b"\x00a", b"\x01\x02\x01a\x00\x01a\x00", b"\x05\x01\x01a\x01x", b"\x02\x05", &nan] {
            assert!(Collection::decode(value).is_none(), "{value:?}");
        }
    }
}
