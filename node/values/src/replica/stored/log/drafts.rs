//! Saves a very large collection in pieces, between the writes of clients, which would otherwise wait for all of it.
//!
//! The pieces form a *draft*. That counts for nothing until a last record makes it the value of its key.

use std::sync::Arc;

use swimring_membership::codec::Slice;
use swimring_membership::ordered::OrderedSet;
use swimring_ring::KeyHash;

use super::{Log, Record, item};
use crate::replica::stored::collection::Kind;
use crate::replica::stored::entries::{Base, Entry};

/// The files since the last rewrite has begun.
#[derive(Debug, Default)]
pub(super) struct Generation {
    /// Each draft in them holds a clone.
    token: Arc<()>,
    /// Two versions may come from one draft, and only the first can finish it.
    unfinished: OrderedSet<u64>,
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

    /// `None` while the log leaves out records.
    pub(crate) fn begin_draft(&mut self, key_hash: KeyHash, kind: Kind, version: Base) -> Option<Draft> {
        if !self.is_on() || self.has_gap {
            return None;
        }
        self.last_draft += 1;
        let draft =
            Draft { number: self.last_draft, key_hash, version, generation: Arc::clone(&self.generation.token) };
        self.generation.unfinished.insert(draft.number);
        self.push(key_hash, &Record::BeginDraft { number: draft.number, kind: kind as u8 });
        Some(draft)
    }

    fn has(&self, draft: &Draft) -> bool {
        Arc::ptr_eq(&self.generation.token, &draft.generation)
    }

    pub(crate) fn extend_draft(&mut self, draft: &Draft, edits: &[u8]) {
        if self.has(draft) {
            self.push(draft.key_hash, &Record::ExtendDraft { number: draft.number, edits: Slice(edits) });
            self.end_step();
        }
    }

    /// Logs an entry by its edits since the draft, or else as a whole.
    pub(crate) fn finish_draft(&mut self, draft: &Draft, entry: &Entry) {
        let is_usable = self.has(draft) && self.generation.unfinished.remove(&draft.number);
        let edits = entry.edits_since(draft.version).filter(|_| is_usable);
        let Some((edits, offset)) = edits.zip(self.clock_offset_ms) else { return self.put(entry) };
        let item = item(entry, &edits, offset);
        self.push(entry.place(), &Record::FinishDraft { number: draft.number, draft_bytes: draft.version.1, item });
    }
}
