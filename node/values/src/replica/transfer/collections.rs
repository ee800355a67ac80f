//! How a large collection moves while it is being written: as the edits that the receiver lacks, or else element by element.

use std::collections::VecDeque;

use swimring_membership::codec::{self, Slice};

use super::Staging;
use super::message::Shipped;
use crate::replica::stored::Stored;
use crate::replica::stored::collection::{Collection, Kind, Pieces};
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Assembled, Base, Change, Entry, JournalStep, LARGE_BYTES_MIN};

/// What the sender still has to encode of one version.
#[derive(Debug)]
pub(super) enum Departing {
    Elements(Pieces),
    Edits(VecDeque<JournalStep>),
}

impl Departing {
    /// `None` if the entry moves as one value. `theirs`: the version that the receiver has.
    pub(super) fn begin(entry: &Entry, theirs: Option<Base>, out: &mut Vec<u8>) -> Option<Self> {
        let collection = entry.collection().filter(|collection| collection.whole_bytes() >= LARGE_BYTES_MIN)?;
        let steps = theirs.and_then(|theirs| entry.journal_since(theirs));
        let head = Item::with_deadline(entry, entry.content().value());
        let from = theirs.filter(|_| steps.is_some());
        codec::encode(&Shipped::Begin { head, whole_bytes: collection.whole_bytes(), from }, out);
        Some(steps.map_or_else(|| Self::Elements(collection.pieces()), Self::Edits))
    }

    /// Encodes the next part, and returns the rest.
    pub(super) fn advance(mut self, out: &mut Vec<u8>) -> Option<Self> {
        let encoded = match &mut self {
            Self::Elements(pieces) => pieces.next().map(|edits| codec::encode(&Shipped::Elements(Slice(&edits)), out)),
            Self::Edits(steps) => {
                steps.pop_front().map(|(base, edits)| codec::encode(&Shipped::Edits(base, Slice(&edits)), out))
            }
        };
        if encoded.is_none() {
            codec::encode(&Shipped::End, out);
        }
        encoded.map(|()| self)
    }
}

/// A version that the receiver puts together.
#[derive(Debug)]
pub(super) struct Arriving {
    head: Change,
    whole_bytes: usize,
    assembled: Assembled,
}

impl Arriving {
    pub(super) fn from_nothing<W>(stored: &mut Stored<W>, head: Change, whole_bytes: usize) -> Option<Self> {
        let kind = Kind::of(head.content.value())?;
        let mut assembled = Assembled::of(Collection::new(kind));
        if whole_bytes > stored.config.message_bytes_max {
            assembled.draft = stored.entries.log.begin_draft(head.place, kind, Base(head.version, whole_bytes));
        }
        Some(Self { head, whole_bytes, assembled })
    }

    /// `None` if the receiver no longer has that version.
    pub(super) fn from_earlier<W>(
        stored: &Stored<W>,
        staging: &Staging,
        earlier: Base,
        head: Change,
        whole_bytes: usize,
    ) -> Option<Self> {
        let key = head.content.key();
        let is_earlier = |entry: &&Entry| entry.base() == Some(earlier);
        let staged = staging.find(head.place, key).filter(is_earlier);
        let assembled = staged.or_else(|| stored.entries.find(head.place, key).filter(is_earlier))?.to_assembled()?;
        Some(Self { head, whole_bytes, assembled })
    }

    pub(super) fn add_elements<W>(&mut self, stored: &mut Stored<W>, edits: &[u8]) {
        self.assembled.collection.apply(edits);
        if let Some(draft) = &self.assembled.draft {
            stored.log_beyond_limit(|stored| stored.entries.log.extend_draft(draft, edits));
            stored.durability.next_step();
        }
    }

    pub(super) fn edit(&mut self, base: Base, edits: &[u8]) {
        self.assembled.collection.apply(edits);
        self.assembled.journal.push(base, edits);
    }

    /// `None` if it is not what the sender has announced.
    pub(super) fn finish(self) -> Option<Entry> {
        let Self { head, whole_bytes, assembled } = self;
        (assembled.collection.whole_bytes() == whole_bytes).then(|| assembled.into_entry(head))
    }
}
