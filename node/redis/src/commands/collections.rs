//! What the commands on hashes, lists, sets and sorted sets share: reading and changing a collection, positions, and scans.

use std::ops::Range;

use swimring_membership::codec::Slice;
use swimring_values::replica::Basis;
use swimring_values::replica::stored::collection::{
    Collection, Edit, Element, Kind, count_elements, encode_edits, growth, is_large,
};
use swimring_values::replica::stored::entries::Entry;

use super::glob::Pattern;
use super::inline_key;
use super::reply::Reply;
use super::run::{CommandResult, Database, integer, syntax_error, wrong_kind};

/// Looking at an element counts as much work as copying so many bytes.
const ELEMENT_WORK: usize = 100;

impl<W> Database<'_, W> {
    /// The collection under a key. It is empty if the key has no value.
    pub(super) fn collection(&mut self, key: &[u8], kind: Kind) -> Result<Collection, Reply> {
        let Some(value) = self.entry(key).map(|entry| entry.content().value()) else {
            return Ok(Collection::new(kind));
        };
        if Kind::of(value) != Some(kind) {
            return Err(wrong_kind());
        }
        self.work(value.len());
        if is_large(value) {
            self.work_through(count_elements(value));
        }
        let opened = self.store.open(self.place, &inline_key(self.number, key));
        opened.ok_or_else(|| Reply::error("a later release has written this value"))
    }

    /// Counts the work of looking at elements.
    pub(super) fn work_through(&self, elements: usize) {
        self.work(elements * ELEMENT_WORK);
    }

    /// Changes `held`, the [`collection`](Self::collection) under a key, with encoded edits. Returns its new length.
    pub(super) fn edit(&mut self, key: &[u8], mut held: Collection, edits: &[u8]) -> Result<usize, Reply> {
        if edits.is_empty() {
            return Ok(held.len());
        }
        let stored = inline_key(self.number, key);
        let expires = self.expires(key);
        let (added_elements, added_bytes) = growth(edits);
        if added_elements > 0 && self.store.is_too_long_collection(stored.len() + held.whole_bytes() + added_bytes) {
            return Err(Reply::error(
                "the collection would be too long to move to another node: spread it over several keys. The limit is 16 MiB, \
                 or 2 GB with --majority once all nodes are upgraded",
            ));
        }
        if self.entry(key).and_then(Entry::collection).is_some() {
            drop(held);
            self.work(edits.len());
            self.store
                .edit(self.now, self.place, &stored, edits, self.terms(expires))
                .map_err(|_| self.refuse_as_full())?;
            return Ok(self.entry(key).and_then(Entry::collection).map_or(0, Collection::len));
        }
        if self.store.are_too_many(added_elements) {
            return Err(self.refuse_as_full());
        }
        held.apply(edits);
        match held.len() {
            0 => _ = self.remove(key),
            _ => self.put_stored(key, &held.encode(), expires, Basis::EarlierValue)?,
        }
        Ok(held.len())
    }

    /// Removes elements by their names, and answers how many there were.
    pub(super) fn remove_names(&mut self, key: &[u8], kind: Kind, names: &[&[u8]]) -> CommandResult {
        let held = self.collection(key, kind)?;
        let names = names.iter().filter(|name| held.get(name).is_some());
        let edits = encode_edits(names.map(|name| Edit::Remove(Slice(name))));
        let before = held.len();
        Ok(count(before - self.edit(key, held, &edits)?))
    }

    /// Removes the elements at these positions.
    pub(super) fn cut(&mut self, key: &[u8], held: Collection, positions: Range<usize>) -> Result<(), Reply> {
        if positions.len() == held.len() {
            self.remove(key);
        } else if !positions.is_empty() {
            self.edit(key, held, &encode_edits([Edit::Cut(positions.start, positions.len())]))?;
        }
        Ok(())
    }

    /// `HSCAN`, `SSCAN` and `ZSCAN`. `show` makes the parts of the answer for an element.
    pub(super) fn scan<const N: usize>(
        &mut self,
        key: &[u8],
        kind: Kind,
        arguments: &[&[u8]],
        show: impl Fn(Element<'_>) -> [Reply; N],
    ) -> CommandResult {
        let (cursor, options) = arguments.split_first().ok_or_else(syntax_error)?;
        let cursor = std::str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse::<u64>().ok());
        let cursor = cursor.ok_or_else(|| Reply::error("invalid cursor"))?;
        let held = self.collection(key, kind)?;
        let mut pattern = Pattern::new(b"*");
        let mut wanted = 10;
        // Redis does not look at the options if the key has no value.
        let options = if held.len() == 0 { &[] } else { options };
        for option in options.chunks(2) {
            match option {
                [name, text] if name.eq_ignore_ascii_case(b"MATCH") => pattern = Pattern::new(text),
                [name, number] if name.eq_ignore_ascii_case(b"COUNT") => {
                    wanted =
                        usize::try_from(integer(number)?).ok().filter(|wanted| *wanted > 0).ok_or_else(syntax_error)?;
                }
                _ => return Err(syntax_error()),
            }
        }
        let (found, next) = held.scan(cursor, wanted);
        self.work_through(found.len());
        let found = found.into_iter().filter(|element| pattern.matches(element.name())).flat_map(show);
        Ok(Reply::Array(vec![Reply::text(next.to_string()), Reply::Array(found.collect())]))
    }
}

pub(super) fn count(number: usize) -> Reply {
    Reply::Integer(number as i64)
}

pub(super) fn name_of(element: Element<'_>) -> Reply {
    Reply::text(element.name())
}

pub(super) fn value_of(element: Element<'_>) -> Reply {
    Reply::text(element.value())
}

/// The positions from one to another, both included. Negative ones count from the end.
pub(super) fn positions(length: usize, first: i64, last: i64) -> Range<usize> {
    let position = |at: i64| if at < 0 { at + length as i64 } else { at };
    let first = position(first).max(0);
    let last = position(last).min(length as i64 - 1);
    if first > last { 0..0 } else { first as usize..last as usize + 1 }
}

/// Reads the count in commands such as `LPOP`.
pub(super) fn how_many(text: &[u8]) -> Result<usize, Reply> {
    let number = integer(text).ok().and_then(|number| usize::try_from(number).ok());
    number.ok_or_else(|| Reply::error("value is out of range, must be positive"))
}
