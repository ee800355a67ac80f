//! The state and the rules of one attempt to decode a value. `decoder` applies them.

use std::cell::Cell;

use super::depth::DepthLimit;
use super::nested_options::Nils;

/// How much memory the decoded elements may take for each byte of the body. A small `u64` is 1 byte in the body, and
/// 8 bytes in memory.
const ELEMENT_BYTES_EACH: usize = 8;
/// How much more memory they may take in any case, in bytes: a list of mostly empty records is legitimate, and grows
/// by a larger factor.
const ELEMENT_BYTES_FREE: usize = 64 * 1_024 * 1_024;
/// What an element of size 0 is charged, in bytes. A body may claim any number of them, and each takes time to decode.
const EMPTY_ELEMENT_BYTES: usize = 16;

/// The fields of a struct or the variants of an enum, as its `Deserialize` lists them.
pub(super) type Names = &'static [&'static str];

/// What becomes of a name that a type does not list.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Matching {
    /// It stays unknown.
    Exact,
    /// It stands for the same name in another case style, as `rename_all(serialize = …)` makes it.
    AnyStyle,
    /// It also stands for the field at its position, if the numbers of fields are equal.
    Position,
}

pub(super) struct Reading<'a> {
    pub(super) depth_limit: &'a DepthLimit,
    matching: Matching,
    /// From the trailer.
    nils: Option<&'a Nils>,
    nils_read: Cell<u32>,
    /// bincode limits only the bytes that it reads, but an empty vector is 1 byte in the body and 24 in memory.
    memory_left: Cell<usize>,
    has_unknown_names: Cell<bool>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(body: &[u8], depth_limit: &'a DepthLimit, matching: Matching, nils: Option<&'a Nils>) -> Self {
        let memory_left = Cell::new(ELEMENT_BYTES_FREE + body.len() * ELEMENT_BYTES_EACH);
        Self { depth_limit, matching, nils, nils_read: Cell::new(0), memory_left, has_unknown_names: Cell::new(false) }
    }

    /// Deducts an element of a collection, before it is decoded.
    #[inline]
    pub(super) fn charge(&self, bytes: usize) -> Result<(), &'static str> {
        let left = self.memory_left.get().checked_sub(if bytes == 0 { EMPTY_ELEMENT_BYTES } else { bytes });
        self.memory_left.set(left.ok_or("the value needs far more memory than its encoded size allows")?);
        Ok(())
    }

    /// Inside how many `Some` the next nil was.
    #[inline]
    pub(super) fn next_nil(&self) -> u8 {
        self.nils.map_or(0, |nils| nils.somes_around(self.nils_read.replace(self.nils_read.get() + 1)))
    }

    /// Otherwise the type has read one as a number or a string, and the trailer was applied to the wrong ones.
    pub(super) fn has_counted_all_nils(&self) -> bool {
        self.nils.is_none_or(|nils| nils.count == self.nils_read.get())
    }

    pub(super) fn has_unknown_names(&self) -> bool {
        self.has_unknown_names.get()
    }

    /// The name that the type gets for the one that was `sent`.
    #[inline]
    pub(super) fn resolve<'n>(&self, sent: &'n str, known: Names, position: Option<u16>) -> &'n str {
        let at_position = position.and_then(|position| known.get(usize::from(position)).copied());
        if at_position == Some(sent) || known.is_empty() || known.contains(&sent) {
            return sent;
        }
        self.substitute(sent, known, at_position).unwrap_or(sent)
    }

    #[cold]
    fn substitute(&self, sent: &str, known: Names, at_position: Option<&'static str>) -> Option<&'static str> {
        let restyled = || known.iter().copied().find(|name| differ_only_in_style(name, sent));
        let substitute = match self.matching {
            Matching::Exact => None,
            Matching::AnyStyle => restyled(),
            Matching::Position => restyled().or(at_position),
        };
        if substitute.is_none() {
            self.has_unknown_names.set(true);
        }
        substitute
    }
}

/// `tip_cents` and `tipCents` do. `user_name` and `username` have the same style, so they are different names.
fn differ_only_in_style(one: &str, other: &str) -> bool {
    letters(one).eq(letters(other)) && Style::of(one) != Style::of(other)
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(|byte| !matches!(byte, b'_' | b'-')).map(|byte| byte.to_ascii_lowercase())
}

#[derive(PartialEq)]
struct Style {
    begins_upper: bool,
    has_upper: bool,
    has_lower: bool,
    has_dash: bool,
    /// Tells `line_1` from `line1`.
    has_separate_number: bool,
}

impl Style {
    fn of(name: &str) -> Self {
        Self {
            begins_upper: name.starts_with(char::is_uppercase),
            has_upper: name.contains(char::is_uppercase),
            has_lower: name.contains(char::is_lowercase),
            has_dash: name.contains('-'),
            has_separate_number: name.split('_').any(|word| word.starts_with(char::is_numeric)),
        }
    }
}
