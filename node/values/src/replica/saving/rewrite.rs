//! Adds all entries to the log, in pieces, while they are being written.
//!
//! After a crash, the pieces are replayed on top of the earlier files. They only repeat what those have, so a group can
//! end anywhere. That does not hold after a gap in the log: a group then replaces its earlier state in one block,
//! and the drafts of its large collections precede that.

use swimring_membership::codec::Blob;

use crate::replica::stored::collection::Pieces;
use crate::replica::stored::entries::{Entries, Entry};
use crate::replica::stored::log::{Draft, Log};
use crate::replica::stored::positions::{PositionNote, Positions, Replacement};

/// About how many bytes a rewrite adds to the log while it holds the store.
pub(super) const PIECE_BYTES: usize = 128 << 10;

/// How far a rewrite is.
#[derive(Debug, Default)]
pub(super) struct Rewrite {
    /// All groups before this one are logged.
    pub(super) group: usize,
    /// If that group is begun: its entries from this position on are logged. Entries only move to lower positions.
    logged_from: Option<usize>,
    /// The collections among those that are not complete yet.
    drafting: Vec<Drafting>,
    /// After a gap: the complete drafts that wait for the block of their group, by the numbers of their keys.
    drafted: Vec<(u64, Draft)>,
}

#[derive(Debug)]
struct Drafting {
    key: u64,
    draft: Draft,
    pieces: Pieces,
}

impl Drafting {
    fn begin(entries: &mut Entries, group: usize, at: usize) -> Option<Self> {
        let entry = &entries.group(group)[at];
        let key = entries.key_number(entry.content().key());
        let name = Blob(entry.content().key().into());
        let key_hash = entry.key_hash();
        let version = entry.base()?;
        let collection = entry.collection()?.clone();
        let draft = entries.log.begin_draft(key_hash, collection.kind(), version)?;
        entries.log.note_repetition(&draft, name);
        Some(Self { key, draft, pieces: collection.pieces() })
    }
}

impl Rewrite {
    /// A collection with more than `whole_bytes_max` is logged as a draft.
    pub(super) fn log_piece(&mut self, entries: &mut Entries, positions: Option<&Positions>, whole_bytes_max: usize) {
        let Some(mut drafting) = self.drafting.pop() else {
            return self.log_entries(entries, positions, whole_bytes_max);
        };
        if let Some(edits) = drafting.pieces.next() {
            entries.log.extend_draft(&drafting.draft, &edits);
            self.drafting.push(drafting);
        } else if entries.log.has_gap {
            self.drafted.push((drafting.key, drafting.draft));
        } else {
            entries.finish_draft(self.group, drafting.key, &drafting.draft);
        }
    }

    fn log_entries(&mut self, entries: &mut Entries, positions: Option<&Positions>, whole_bytes_max: usize) {
        let group = self.group;
        let bytes = if entries.log.has_gap { usize::MAX } else { PIECE_BYTES };
        let piece = entries.piece_before(group, self.logged_from, bytes);
        let is_huge = |entry: &Entry| entry.collection().is_some() && entry.whole_bytes() > whole_bytes_max;
        // The positions of the entries that drafts stand for.
        let mut left_out = Vec::new();
        for at in piece.clone() {
            let entry = &entries.group(group)[at];
            if self.is_drafted(entries, entry) {
                left_out.push(at);
            } else if is_huge(entry)
                && let Some(drafting) = Drafting::begin(entries, group, at)
            {
                self.drafting.push(drafting);
                left_out.push(at);
            }
        }
        let has_drafts = !self.drafting.is_empty();
        if has_drafts && entries.log.has_gap {
            return;
        }
        let is_last = piece.start == 0 && !has_drafts;
        let log = &mut entries.log;
        log.mended_groups = log.mended_groups.max(group as u64 + 1);
        if let Some(positions) = positions {
            log.end_step();
            match self.logged_from {
                None if is_last => replace_group(log, positions, group as u16),
                None => repeat_positions(log, positions, group as u16),
                Some(_) => {}
            }
        }
        self.logged_from = (!is_last).then_some(piece.start);
        self.group += usize::from(is_last);
        entries.log_piece(group, piece.filter(|at| !left_out.contains(at)));
        for (key, draft) in self.drafted.drain(..) {
            entries.finish_draft(group, key, &draft);
        }
    }

    fn is_drafted(&self, entries: &Entries, entry: &Entry) -> bool {
        self.drafted.iter().any(|(key, _)| *key == entries.key_number(entry.content().key()))
    }
}

/// A replay of this note removes the entries of the group.
fn replace_group(log: &mut Log, positions: &Positions, group: u16) {
    log.note(group, || PositionNote::Group(positions.scheme, group, positions.group(group).to_vec()));
}

/// A replay of these notes keeps the entries of the group.
fn repeat_positions(log: &mut Log, positions: &Positions, group: u16) {
    for bundle in positions.group(group) {
        let arcs = bundle.arcs.clone();
        let replacement = Replacement { group, kept: arcs.clone(), arcs, position: Some(bundle.position) };
        log.note(group, || PositionNote::Replaced(positions.scheme, replacement));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use swimring_membership::Instant;
    use swimring_membership::codec::Slice;
    use swimring_ring::KeyHash;

    use super::*;
    use crate::replica::saving::reading::Reader;
    use crate::replica::stored::arcs::{Arcs, Division};
    use crate::replica::stored::collection::{Collection, Edit, Kind, encode_edits};
    use crate::replica::stored::entries::{Change, Edited, KeyValue};
    use crate::replica::stored::positions::{Position, Scheme};

    const TAG: KeyHash = KeyHash(7);

    fn reader() -> Reader {
        Reader::new(Instant::ORIGIN, Duration::ZERO, 1, KeyValue::new)
    }

    fn write(entries: &mut Entries, positions: &mut Positions, key: u8) {
        let arc = positions.arc_of(TAG);
        let position = &mut positions.bundle_mut(arc).unwrap().position;
        position.count += 1;
        let version = position.count;
        let content = KeyValue::new(&[key], &[0; 10_000]);
        let expires = Some(Instant::from_millis(1));
        entries.replace(Change { place: TAG, content, version, expires, writes: 1, copies: 1, is_deleted: false });
        entries.log.note(0, || PositionNote::Written(arc, version));
    }

    /// A megabyte under one tag, and the files that have it.
    fn saved_tag() -> (Entries, Positions, Reader) {
        let mut entries = reader().entries;
        entries.log.changes_max = usize::MAX;
        entries.log.has_positions = true;
        entries.log.begin(0);
        let mut positions = Positions::new(Scheme { era: 1, division: Division(20) });
        positions.set(0, &Arcs::from_iter([0]), Some(Position { stamp: 1, count: 0 }));
        replace_group(&mut entries.log, &positions, 0);
        for key in 0..100 {
            write(&mut entries, &mut positions, key);
        }
        let mut files = reader();
        files.read_records(&entries.log.take().to_vec()).unwrap();
        (entries, positions, files)
    }

    #[track_caller]
    fn assert_current(files: &Reader, entries: &Entries, positions: &Positions) {
        let versions = |entries: &Entries| {
            BTreeMap::from_iter(entries.group(0).iter().map(|entry| (entry.content().key()[0], entry.version())))
        };
        assert_eq!(versions(&files.entries), versions(entries));
        assert_eq!(files.positions.as_ref().unwrap().group(0), positions.group(0));
    }

    #[test]
    fn a_large_tag_is_rewritten_in_pieces_and_a_crash_after_any_loses_nothing() {
        let (mut entries, mut positions, mut all_files) = saved_tag();
        let mut new_files = reader();
        let mut rewrite = Rewrite::default();
        let mut turn = 0;
        while rewrite.group == 0 {
            rewrite.log_piece(&mut entries, Some(&positions), usize::MAX);
            assert!(entries.log.len() < 2 * PIECE_BYTES);
            turn += 1;
            entries.retain(0, |entry| entry.content().key()[0] % 40 != turn);
            write(&mut entries, &mut positions, 15 * turn);
            let records = entries.log.take().to_vec();
            new_files.read_records(&records).unwrap();
            all_files.read_records(&records).unwrap();
            assert_current(&all_files, &entries, &positions);
        }
        assert_current(&new_files, &entries, &positions);
    }

    fn push(entries: &mut Entries, version: u64) {
        let edits = &encode_edits([Edit::Insert(0, Slice(&version.to_be_bytes().repeat(100)))]);
        entries.edit(Edited { key_hash: TAG, key: b"z", edits, version, expires: None, writes: 1, copies: 1 });
    }

    fn list(entries: &Entries) -> Vec<u8> {
        entries.find(TAG, b"z").unwrap().whole().into_owned()
    }

    /// A list of 1.6 MB in the version 2,000, and the files that have it.
    fn saved_list() -> (Entries, Positions, Reader) {
        let (mut entries, positions, mut files) = saved_tag();
        let content = KeyValue::new(b"z", &Collection::new(Kind::List).encode());
        entries.replace(Change {
            place: TAG,
            content,
            version: 0,
            expires: None,
            writes: 1,
            copies: 1,
            is_deleted: false,
        });
        entries.retain(0, |entry| entry.version() == 0);
        for version in 1..=2_000 {
            push(&mut entries, version);
        }
        files.read_records(&entries.log.take().to_vec()).unwrap();
        (entries, positions, files)
    }

    #[test]
    fn a_start_after_a_crash_in_a_rewrite_keeps_a_huge_list_only_once() {
        let (mut entries, positions, mut files) = saved_list();
        let middle = |files: &Reader| {
            let list = files.entries.find(TAG, b"z").and_then(Entry::collection).unwrap();
            list.range(1_000..1_001).next().unwrap().value().as_ptr()
        };
        let before = middle(&files);
        let mut rewrite = Rewrite::default();
        while rewrite.group == 0 {
            rewrite.log_piece(&mut entries, Some(&positions), 1 << 20);
        }
        files.read_records(&entries.log.take().to_vec()).unwrap();
        assert_eq!(middle(&files), before);
    }

    #[test]
    fn after_a_gap_a_huge_list_is_written_in_pieces_and_replaces_its_earlier_state_at_once() {
        let (mut entries, positions, mut files) = saved_list();
        let earlier = list(&entries);
        entries.log.abandon();
        let mut versions = 2_001..;
        push(&mut entries, versions.next().unwrap());
        entries.log.begin(0);
        let mut rewrite = Rewrite::default();
        while rewrite.group == 0 {
            assert!(list(&files.entries) == earlier);
            push(&mut entries, versions.next().unwrap());
            rewrite.log_piece(&mut entries, Some(&positions), 1 << 20);
            assert!(entries.log.len() < PIECE_BYTES);
            files.read_records(&entries.log.take().to_vec()).unwrap();
        }
        assert_current(&files, &entries, &positions);
        assert!(list(&files.entries) == list(&entries));
        assert!(!entries.log.has_drafts());
    }

    #[test]
    fn a_huge_list_is_rewritten_in_pieces_while_it_is_edited_and_a_crash_after_any_loses_nothing() {
        let (mut entries, positions, mut all_files) = saved_list();
        let mut versions = 2_001..;
        let mut new_files = reader();
        let mut rewrite = Rewrite::default();
        while rewrite.group == 0 {
            rewrite.log_piece(&mut entries, Some(&positions), 1 << 20);
            assert!(entries.log.len() < PIECE_BYTES);
            push(&mut entries, versions.next().unwrap());
            let records = entries.log.take().to_vec();
            new_files.read_records(&records).unwrap();
            all_files.read_records(&records).unwrap();
            assert!(list(&all_files.entries) == list(&entries));
        }
        assert_current(&new_files, &entries, &positions);
        assert!(list(&new_files.entries) == list(&entries));
        assert!(!entries.log.has_drafts());
    }

    #[test]
    fn after_a_gap_a_group_replaces_its_earlier_state_at_once() {
        let (mut entries, mut positions, mut files) = saved_tag();
        entries.log.abandon();
        write(&mut entries, &mut positions, 0);
        entries.log.begin(0);
        Rewrite::default().log_piece(&mut entries, Some(&positions), usize::MAX);
        files.read_records(&entries.log.take().to_vec()).unwrap();
        assert_current(&files, &entries, &positions);
    }

    #[test]
    fn expiries_at_a_node_without_keys_need_no_rewrite() {
        let (mut entries, positions, mut files) = saved_tag();
        entries.log.omits_removals = true;
        while entries.sweep_next(Instant::from_millis(1), |entry| entry.version() > 50) {}
        assert!(!entries.log.has_omitted);
        files.read_records(&entries.log.take().to_vec()).unwrap();
        assert_current(&files, &entries, &positions);
    }
}
