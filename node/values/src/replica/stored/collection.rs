//! Hashes, lists, sets, sorted sets and streams: their elements, how edits change them, and their form as one value.
//!
//! The same edits make the same collection at every node, so copies and files get edits instead of whole values.

use std::ops::Range;

use swimring_membership::codec::{self, Slice};

use self::edit::decode_edits;
pub use self::edit::{Edit, encode_edits, growth};
pub use self::element::Element;
use self::element::{Form, NUMBER_BYTES, SortKey, order_of};
use self::index::Index;
use self::records::length_bytes;
pub(super) use self::tree::Vacated;
use self::tree::{Records, Tree};
use super::stripe::Stripe;

mod edit;
mod element;
mod index;
mod records;
#[cfg(test)]
mod tests;
mod tree;

/// At most about how much memory an element takes besides its bytes in the whole value.
pub const ELEMENT_BYTES: usize = 32;

/// The longest whole value. A block of the files has to hold it.
pub const BYTES_MAX: usize = 2_000_000_000;

/// Up to so many elements, a name is found by comparing all, and a scan returns all at once, as in Redis.
const UNINDEXED_MAX: usize = 128;
/// A collection with more bytes stays open.
const SMALL_BYTES_MAX: usize = 4_096;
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
    /// Whether each element has a name besides its value.
    pub fn has_names(self) -> bool {
        self.form() != Form::Plain
    }

    /// How its whole value has the elements.
    fn form(self) -> Form {
        match self {
            Self::List | Self::Stream => Form::Plain,
            Self::Hash | Self::Set => Form::Named,
            Self::SortedSet => Form::Scored,
        }
    }

    /// The kind of a value, if it is a collection.
    pub fn of(value: &[u8]) -> Option<Self> {
        [Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream]
            .into_iter()
            .find(|kind| value.first() == Some(&(*kind as u8)))
    }
}

/// The number of elements in a whole value, without decoding them. 0 if it is not a collection.
pub fn count_elements(value: &[u8]) -> usize {
    let length = Kind::of(value).and_then(|_| codec::decode_long_prefix(&value[1..]).ok());
    length.map_or(0, |(length, _)| length)
}

/// Whether a whole value is a collection that stays open once it is used. A small one costs less to copy for each command.
pub fn is_large(value: &[u8]) -> bool {
    count_elements(value) > UNINDEXED_MAX || Kind::of(value).is_some() && value.len() > SMALL_BYTES_MAX
}

/// At most about how much more memory a whole value takes once it is open.
pub(crate) fn index_bytes_max(value: &[u8]) -> usize {
    if Kind::of(value).is_some_and(Kind::has_names) { count_elements(value) * ELEMENT_BYTES } else { 0 }
}

/// A collection. Clones share their elements.
#[derive(Clone, Debug)]
pub struct Collection {
    kind: Kind,
    form: Form,
    elements: Tree,
    /// `None` without names, and until there are more than [`UNINDEXED_MAX`].
    index: Option<Box<Index>>,
}

impl Collection {
    pub fn new(kind: Kind) -> Self {
        let form = kind.form();
        Self { kind, form, elements: Tree::new(form.shape()), index: None }
    }

    /// Decodes a whole value. `None` if it is not a collection.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let mut collection = Self::decode_without_index(value)?;
        collection.index_if_large();
        collection.has_unique_names().then_some(collection)
    }

    /// Like [`decode`](Self::decode), for one command on a small collection. It compares and hashes no names.
    pub(crate) fn decode_without_index(value: &[u8]) -> Option<Self> {
        let kind = Kind::of(value)?;
        let form = kind.form();
        let (count, records): (usize, _) = codec::decode_long_prefix(&value[1..]).ok()?;
        let elements = Tree::of(form.shape(), records).filter(|elements| elements.len() == count)?;
        let mut collection = Self { kind, form, elements, index: None };
        if form == Form::Scored {
            collection.sort_by_scores()?;
        }
        Some(collection)
    }

    /// An imported value may have any order. `None` if an element has no score.
    fn sort_by_scores(&mut self) -> Option<()> {
        if !self.all().all(|element| order_of(element.value).is_some()) {
            return None;
        }
        if !self.all().map(Element::sort_key).is_sorted() {
            let mut sorted = Vec::from_iter(self.all());
            sorted.sort_unstable_by_key(|element| element.sort_key());
            self.elements = pack(self.form, sorted.into_iter());
        }
        Some(())
    }

    fn index_if_large(&mut self) {
        if self.index.is_some() || !self.kind.has_names() || self.len() <= UNINDEXED_MAX {
            return;
        }
        if self.form == Form::Named {
            self.elements =
                pack(Form::Numbered, self.all().zip(0..).map(|(element, order)| Element { order, ..element }));
            self.form = Form::Numbered;
        }
        self.index = Some(Box::new(Index::of(self.all().map(Element::sort_key))));
    }

    fn has_unique_names(&self) -> bool {
        let mut names: Vec<&[u8]> = match &self.index {
            Some(index) => index.collisions().map(|pointer| self.follow(pointer).1.name).collect(),
            None if self.kind.has_names() => self.all().map(Element::name).collect(),
            None => return true,
        };
        names.sort_unstable();
        names.windows(2).all(|pair| pair[0] != pair[1])
    }

    /// The whole value: the kind, the number of elements, and each of them.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_range(0..self.len(), self.whole_bytes())
    }

    /// The whole value of a collection with about so many bytes of the elements from `first` on. Also returns where they end.
    pub fn encode_part(&self, first: usize, bytes_max: usize) -> (Vec<u8>, usize) {
        let mut bytes = 0;
        let fits = |record: &&[u8]| {
            let has_room = bytes < bytes_max;
            bytes += record.len();
            has_room
        };
        let end = first + self.elements.iter_from(first).take_while(fits).count();
        (self.encode_range(first..end, bytes_max), end)
    }

    fn encode_range(&self, positions: Range<usize>, expected_bytes: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(expected_bytes);
        codec::encode(&(self.kind as u8, positions.len()), &mut value);
        for record in self.elements.iter_from(positions.start).take(positions.len()) {
            value.extend_from_slice(&record[..record.len() - self.number_bytes()]);
        }
        value
    }

    /// What each record has after its bytes in the whole value.
    fn number_bytes(&self) -> usize {
        if self.form == Form::Numbered { NUMBER_BYTES } else { 0 }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn pieces(&self) -> Pieces {
        Pieces { collection: self.clone(), next: 0 }
    }

    /// The length of the whole value.
    pub fn whole_bytes(&self) -> usize {
        1 + length_bytes(self.len()) + self.elements.bytes() - self.len() * self.number_bytes()
    }

    /// The bytes that it needs to find names, besides those of the whole value.
    pub(crate) fn overhead(&self) -> usize {
        self.len() * self.number_bytes() + self.index.as_ref().map_or(0, |index| index.bytes())
    }

    #[expect(clippy::len_without_is_empty, reason = "a collection without elements is deleted")]
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    /// The elements at these positions.
    pub fn range(&self, positions: Range<usize>) -> impl Iterator<Item = Element<'_>> {
        self.elements.iter_from(positions.start).take(positions.len()).map(|record| self.form.decode(record))
    }

    pub fn all(&self) -> impl Iterator<Item = Element<'_>> {
        self.range(0..self.len())
    }

    /// All elements, the last one first.
    pub fn backwards(&self) -> impl Iterator<Item = Element<'_>> {
        // Records can only be read forwards.
        const STEP: usize = 64;
        let ends = (1..=self.len()).rev().step_by(STEP);
        ends.flat_map(|end| Vec::from_iter(self.range(end.saturating_sub(STEP)..end)).into_iter().rev())
    }

    pub fn at(&self, position: usize) -> Option<Element<'_>> {
        self.elements.iter_from(position).next().map(|record| self.form.decode(record))
    }

    /// The position of the first element for which `is_before` is false.
    pub fn partition_point(&self, is_before: impl Fn(Element<'_>) -> bool) -> usize {
        self.elements.seek(&|record| is_before(self.form.decode(record))).position()
    }

    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        self.find(name).map(|(_, element)| element)
    }

    /// The element with a name, and its position.
    pub fn find(&self, name: &[u8]) -> Option<(usize, Element<'_>)> {
        let has_name = |(_, element): &(usize, Element<'_>)| element.name == name;
        match &self.index {
            Some(index) => index.candidates(name).map(|pointer| self.follow(pointer)).find(has_name),
            None => self.all().enumerate().find(has_name),
        }
    }

    /// The records from the first one that is not below a sort key.
    fn seek(&self, key: SortKey<'_>) -> Records<'_> {
        self.elements.seek(&|record| self.form.decode(record).sort_key() < key)
    }

    /// The element to which the index points, and its position.
    fn follow(&self, pointer: SortKey<'_>) -> (usize, Element<'_>) {
        let mut found = self.seek(pointer);
        (found.position(), self.form.decode(found.next().expect("the index points to elements")))
    }

    /// About `count` elements from a cursor on, and the next cursor, or 0 at the end.
    pub fn scan(&self, cursor: u64, count: usize) -> (Vec<Element<'_>>, u64) {
        let Some(index) = self.index.as_ref().filter(|_| self.len() > UNINDEXED_MAX) else {
            return (self.all().collect(), 0);
        };
        let mut found = Vec::new();
        let mut last_cursor = None;
        for reference in index.iter_from(cursor) {
            if found.len() >= count && last_cursor.is_some_and(|last| last < reference.cursor) {
                return (found, reference.cursor);
            }
            found.push(self.follow(reference.pointer).1);
            last_cursor = Some(reference.cursor);
        }
        (found, 0)
    }

    /// Moves some of its memory out of a stripe, from a position on. The positions of the index follow those of the elements.
    pub(super) fn vacate(&mut self, stripe: &mut Stripe, from: usize) -> Vacated {
        let len = self.len();
        match &mut self.index {
            Some(index) if from >= len => {
                let vacated = index.vacate(stripe, from - len);
                Vacated { next: vacated.next.map(|next| len + next), ..vacated }
            }
            index => {
                let vacated = self.elements.vacate(stripe, from);
                Vacated { next: vacated.next.or(index.is_some().then_some(len)), ..vacated }
            }
        }
    }

    /// Applies encoded edits. Those that do not fit the collection change nothing.
    pub fn apply(&mut self, edits: &[u8]) {
        for edit in decode_edits(edits) {
            match edit {
                Edit::Put(name, score) if self.kind == Kind::SortedSet => self.put_score(name.0, score.0),
                Edit::Put(name, value) if self.kind.has_names() => self.put(name.0, value.0),
                Edit::Remove(name) if self.kind.has_names() => self.remove(name.0),
                Edit::Insert(at, Slice(value)) if !self.kind.has_names() => {
                    self.insert(at.min(self.len()), Element { name: b"", value, order: 0 });
                }
                Edit::Cut(at, count) => self.cut(at.min(self.len())..at.saturating_add(count).min(self.len())),
                _ => {}
            }
        }
    }

    /// A new name comes last.
    fn put(&mut self, name: &[u8], value: &[u8]) {
        if let Some((position, held)) = self.find(name) {
            let record = self.form.record(Element { value, ..held });
            return self.elements.replace(position, &record);
        }
        let last = self.len().checked_sub(1).and_then(|position| self.at(position));
        self.insert(self.len(), Element { name, value, order: last.map_or(0, |last| last.order + 1) });
    }

    fn put_score(&mut self, name: &[u8], score: &[u8]) {
        let Some(order) = order_of(score) else { return };
        self.remove(name);
        let element = Element { name, value: score, order };
        self.insert(self.seek(element.sort_key()).position(), element);
    }

    fn insert(&mut self, position: usize, element: Element<'_>) {
        if let Some(index) = &mut self.index {
            let from_previous = self.elements.iter_from(position.saturating_sub(1));
            let mut neighbours = from_previous.map(|record| self.form.decode(record).sort_key());
            let previous = if position > 0 { neighbours.next() } else { None };
            index.insert(previous, element.sort_key(), neighbours.next());
        }
        self.elements.insert(position, &self.form.record(element));
        self.index_if_large();
    }

    fn remove(&mut self, name: &[u8]) {
        if let Some((position, _)) = self.find(name) {
            self.cut(position..position + 1);
        }
    }

    fn cut(&mut self, positions: Range<usize>) {
        if let Some(index) = &mut self.index {
            for record in self.elements.iter_from(positions.start).take(positions.len()) {
                index.remove(self.form.decode(record).sort_key());
            }
        }
        self.elements.remove(positions);
    }
}

fn pack<'a>(form: Form, elements: impl Iterator<Item = Element<'a>>) -> Tree {
    let mut records = Vec::new();
    for element in elements {
        form.encode(element, &mut records);
    }
    Tree::of(form.shape(), &records).expect("the records are whole")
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
        for element in self.collection.range(self.next..self.collection.len()) {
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
