//! How a large collection moves while it is being written: as the edits that the receiver lacks, or else element by element.

use std::collections::VecDeque;

use swimring_membership::codec::{self, Slice};

use super::Staging;
use super::message::Shipped;
use crate::replica::stored::Stored;
use crate::replica::stored::collection::{Collection, Kind, Pieces};
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Assembled, Base, Change, Entry, JournalStep, LARGE_BYTES_MIN, Retention};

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
        self.assembled.journal.push(base, edits, Retention::WhileMoving);
    }

    /// `None` if it is not what the sender has announced.
    pub(super) fn finish(self) -> Option<Entry> {
        let Self { head, whole_bytes, assembled } = self;
        (assembled.collection.whole_bytes() == whole_bytes).then(|| assembled.into_entry(head))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::replica::saving::reading::Reader;
    use crate::replica::stored::entries::{Entries, KeyValue};
    use crate::replica::transfer::tests::{NOW, Store};
    use crate::replica::transfer::{Named, Priority, Transfers};

    /// A list of 2.4 MB, and a receiver that saves it as a draft.
    struct ListMove {
        source: Store,
        receiver: Store,
        files: Reader,
    }

    impl ListMove {
        fn new() -> Self {
            let [mut source, mut receiver] = [1, 2].map(Store::new);
            source.put(1, 1, &Collection::new(Kind::List).encode());
            source.push(300);
            receiver.stored.config.message_bytes_max = 1 << 20;
            receiver.stored.entries.log.changes_max = usize::MAX;
            receiver.stored.entries.log.begin(0);
            Self { source, receiver, files: Reader::new(NOW, Duration::ZERO, 1, KeyValue::new) }
        }

        /// Returns the bytes that were sent.
        fn stage(&mut self) -> usize {
            self.receiver.want(&self.source, Priority::Background);
            let sent = self.receiver.pull(&mut self.source).iter().sum();
            assert!(self.receiver.transfers.poll_arrival().unwrap().is_exact);
            self.files.read_records(&self.receiver.stored.entries.log.take().to_vec()).unwrap();
            sent
        }

        /// Returns the bytes that were saved.
        fn store(&mut self) -> usize {
            let Store { stored, transfers: Transfers { staging, .. }, .. } = &mut self.receiver;
            let staged = staging.take(Named::of(stored, &staging.group(0)[0]).version).unwrap();
            stored.entries.replace_by(staged);
            let records = stored.entries.log.take().to_vec();
            self.files.read_records(&records).unwrap();
            let list = |entries: &Entries| entries.group(0)[0].whole().into_owned();
            assert!(list(&stored.entries) == list(&self.source.stored.entries));
            assert!(list(&stored.entries) == list(&self.files.entries));
            records.len()
        }
    }

    #[test]
    fn a_busy_list_is_sent_and_saved_once_and_then_only_its_edits() {
        let mut moving = ListMove::new();
        assert!(moving.stage() > 2_400_000);
        assert!(moving.files.entries.is_empty());
        for _ in 0..2 {
            moving.source.push(3);
            assert!(moving.stage() < 25_000);
            assert!(moving.store() < 25_000);
        }
        moving.source.push(100);
        assert!(moving.stage() > 3_200_000, "the journal is shorter");
        assert!(moving.store() < 100);
    }

    #[test]
    fn the_journal_grows_for_a_receiver_that_catches_up() {
        let mut moving = ListMove::new();
        moving.source.stored.entries.are_moving = true;
        moving.stage();
        moving.source.push(200);
        assert!(moving.stage() < 1_700_000);
        assert!(moving.store() < 1_700_000);
    }

    #[test]
    fn a_draft_from_before_a_rewrite_is_not_used() {
        let mut moving = ListMove::new();
        moving.stage();
        assert!(moving.receiver.stored.entries.log.has_drafts());
        moving.receiver.stored.entries.log.begin(0);
        assert!(moving.store() > 2_400_000);
    }
}
