//! Saves a very large collection in pieces, between the writes of clients, which would otherwise wait for all of it.
//!
//! The pieces form a *draft*. That counts for nothing until a last record makes it the value of its key.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{Blob, Slice};
use swimring_ring::KeyHash;

use super::{Log, NOTE_PREFIX, Record, item};
use crate::replica::stored::collection::Kind;
use crate::replica::stored::encoding::encode;
use crate::replica::stored::entries::{Base, Entry};

/// The kind of the notes about a [`RepeatedValue`], among all notes.
const REPEATED_VALUE_NOTE: u8 = 5;

/// A draft repeats this version of a key. A start that has it from earlier files need not build it a second time.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct RepeatedValue {
    pub(crate) draft: u64,
    pub(crate) key_hash: u64,
    pub(crate) key: Blob,
    pub(crate) version: Base,
}

/// The files since the last rewrite has begun.
#[derive(Debug, Default)]
pub(super) struct Generation {
    /// Each draft in them holds a clone.
    token: Arc<()>,
    /// Two versions may come from one draft, and only the first can finish it.
    unfinished: BTreeSet<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Draft {
    number: u64,
    key_hash: KeyHash,
    /// The version that its pieces add up to.
    version: Base,
    generation: Arc<()>,
}

impl Log {
    /// A rewrite would make them useless.
    pub(crate) fn has_drafts(&self) -> bool {
        Arc::strong_count(&self.generation.token) > 1
    }

    /// `None` while nothing is logged. A draft changes no group, so its records are logged even during a gap.
    pub(crate) fn begin_draft(&mut self, key_hash: KeyHash, kind: Kind, version: Base) -> Option<Draft> {
        if !self.is_on() {
            return None;
        }
        self.last_draft += 1;
        let draft =
            Draft { number: self.last_draft, key_hash, version, generation: Arc::clone(&self.generation.token) };
        self.generation.unfinished.insert(draft.number);
        self.push_of(&draft, &Record::BeginDraft { number: draft.number, kind: kind as u8 });
        Some(draft)
    }

    pub(crate) fn note_repetition(&mut self, draft: &Draft, key: Blob) {
        let repeated = RepeatedValue { draft: draft.number, key_hash: draft.key_hash.0, key, version: draft.version };
        let note = encode(&(NOTE_PREFIX, REPEATED_VALUE_NOTE, repeated));
        self.push_of(draft, &Record::Remove(0, Slice(&note)));
    }

    fn push_of(&mut self, draft: &Draft, record: &Record<'_>) {
        self.append(draft.key_hash, |records| records.push(record));
    }

    fn has(&self, draft: &Draft) -> bool {
        Arc::ptr_eq(&self.generation.token, &draft.generation)
    }

    pub(crate) fn extend_draft(&mut self, draft: &Draft, edits: &[u8]) {
        if self.has(draft) {
            self.push_of(draft, &Record::ExtendDraft { number: draft.number, edits: Slice(edits) });
            self.end_step();
        }
    }

    /// Logs an entry by its edits since the draft, or else as a whole.
    pub(crate) fn finish_draft(&mut self, draft: &Draft, entry: &Entry) {
        let is_usable = self.has(draft) && self.generation.unfinished.remove(&draft.number);
        let edits = entry.edits_since(draft.version).filter(|_| is_usable);
        let Some((edits, offset)) = edits.zip(self.clock_offset_ms) else { return self.put(entry) };
        let item = item(entry, &edits, offset);
        self.push(entry.key_hash(), &Record::FinishDraft { number: draft.number, draft_bytes: draft.version.1, item });
    }
}
