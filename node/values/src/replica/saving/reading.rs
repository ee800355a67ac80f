//! Replays the files of one node. A block that is torn or damaged is skipped, and nothing else.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instant, codec};
use swimring_ring::KeyHash;

use super::blocks::{HEAD_BYTES, VERSION, write_block};
use super::notes::{Note, Stamp};
use crate::replica::outages::Losses;
use crate::replica::stored::GROUPS_LOG2;
use crate::replica::stored::cells::Layout;
use crate::replica::stored::collection::{Collection, Kind};
use crate::replica::stored::durability::Seal;
use crate::replica::stored::encoding::Item;
use crate::replica::stored::entries::{Assembled, Base, Change, Edited, Entries, Entry, KeyValue, StoreLimits};
use crate::replica::stored::lineage::Lineage;
use crate::replica::stored::log::{Checkpoint, Record, RepeatedValue};
use crate::replica::stored::positions::Positions;

/// A file has a format that this release does not know.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a later release has written it")]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct LaterFormat;

/// What was wrong with a file, in bytes.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Damage {
    /// Between blocks that are whole.
    pub within: usize,
    /// After the last whole block, as a power cut leaves them.
    pub at_end: usize,
}

/// The entries of the files that were read so far.
#[derive(Debug)]
pub struct Reader {
    pub(crate) entries: Entries,
    /// The last checkpoint.
    pub(crate) checkpoint: Option<Checkpoint>,
    /// The last note of its kind.
    pub(crate) losses: Option<Losses>,
    pub(crate) positions: Option<Positions>,
    /// Of the last checkpoint.
    pub(crate) seal: Option<Seal>,
    /// In the era of that seal.
    pub(crate) lineage: Lineage,
    pub(crate) has_patches: bool,
    /// By their numbers.
    drafts: BTreeMap<u64, ReadDraft>,
    now: Instant,
    time_of_day_ms: u64,
    allocate: fn(&[u8], &[u8]) -> KeyValue,
}

#[derive(Debug)]
struct ReadDraft {
    collection: Collection,
    /// Whether it shares the leaves of an entry, and so needs none of its pieces.
    is_shared: bool,
}

impl Reader {
    /// Nothing is read yet. `seed` and `allocate` are as in [`StoreConfig`](crate::replica::stored::StoreConfig).
    pub fn new(now: Instant, time_of_day: Duration, seed: u64, allocate: fn(&[u8], &[u8]) -> KeyValue) -> Self {
        let limits = StoreLimits { entries_max: usize::MAX, bytes_max: usize::MAX };
        let entries = Entries::new(Layout::new(GROUPS_LOG2, 0), limits, seed);
        Self {
            entries,
            checkpoint: None,
            losses: None,
            positions: None,
            seal: None,
            lineage: Lineage::default(),
            has_patches: false,
            drafts: BTreeMap::new(),
            now,
            time_of_day_ms: time_of_day.as_millis() as u64,
            allocate,
        }
    }

    /// Replays the next file, whose name has this marker.
    ///
    /// # Errors
    /// If a block is whole, but has another format.
    pub fn read(&mut self, marker: u64, file: &[u8]) -> Result<Damage, LaterFormat> {
        let mut blocks = Blocks::new(marker, file);
        for content in &mut blocks {
            self.replay(content)?;
            self.entries.repack_during_replay();
        }
        Ok(blocks.damage)
    }

    /// Replays records as if they were a whole block. A fuzzer cannot make checksums.
    ///
    /// # Errors
    /// If they are not records.
    pub fn read_records(&mut self, records: &[u8]) -> Result<Damage, LaterFormat> {
        let mut file = Vec::new();
        write_block(0, records, &mut file);
        self.read(0, &file)
    }

    fn replay(&mut self, content: &[u8]) -> Result<(), LaterFormat> {
        let mut records = content.strip_prefix(&[VERSION]).ok_or(LaterFormat)?;
        let mut seal = None;
        while !records.is_empty() {
            let record;
            (record, records) = codec::decode_huge_prefix(records).map_err(|_| LaterFormat)?;
            match record {
                Record::Put(item) | Record::FinishDraft { item, .. } if item.key.0.len() > u16::MAX.into() => {
                    return Err(LaterFormat);
                }
                Record::Put(item) => self.entries.replace(self.change_of(&item, item.value.0)),
                Record::BeginDraft { number, kind } => {
                    let collection = Collection::new(Kind::of(&[kind]).ok_or(LaterFormat)?);
                    self.drafts.insert(number, ReadDraft { collection, is_shared: false });
                }
                Record::ExtendDraft { number, edits } => {
                    if let Some(draft) = self.drafts.get_mut(&number).filter(|draft| !draft.is_shared) {
                        draft.collection.apply(edits.0);
                    }
                }
                Record::FinishDraft { number, draft_bytes, item } => self.finish_draft(number, draft_bytes, &item),
                Record::Edit(item, base) => {
                    let key_hash = item.key_hash();
                    let key = item.key.0;
                    let edits = item.value.0;
                    let expires = self.expires(&item);
                    // Otherwise a rewrite has the whole collection further on, or a block with earlier edits is damaged.
                    if self.entries.find(key_hash, key).and_then(Entry::base) == Some(base) {
                        let Item { version, writes, copies, .. } = item;
                        self.entries.edit(Edited { key_hash, key, edits, version, expires, writes, copies });
                    }
                }
                Record::Patch(item, base) => self.replay_patch(&item, base),
                Record::Remove(key_hash, key) => match Note::decode(&record) {
                    Some(Note::Losses(losses)) => self.losses = Some(losses),
                    Some(Note::Refused(owners)) => self.losses.get_or_insert_default().refused = owners,
                    Some(Note::Positions(note)) => Positions::replay(&mut self.positions, &mut self.entries, note),
                    Some(Note::Seal(found)) => {
                        if self.seal.as_ref().is_none_or(|last| last.scheme != found.scheme) {
                            self.lineage = Lineage::default();
                        }
                        seal = Some(found);
                    }
                    Some(Note::Lineage(news)) => self.lineage.append(news),
                    Some(Note::Repeats(repeated)) => self.share_draft(&repeated),
                    Some(Note::Stamp(_)) => {}
                    None => self
                        .entries
                        .remove_by_number(self.entries.group_of(KeyHash(key_hash)), self.entries.key_number(key.0)),
                },
                Record::Checkpoint(checkpoint) => {
                    self.checkpoint = Some(checkpoint);
                    self.seal = seal.take();
                    self.positions.take_if(|positions| {
                        self.seal.as_ref().is_none_or(|seal| seal.scheme != Some(positions.scheme))
                    });
                }
            }
        }
        Ok(())
    }

    /// Like edits, a patch is left out if the files lack its base.
    fn replay_patch(&mut self, item: &Item<'_>, base: Base) {
        self.has_patches = true;
        let held = self.entries.find(item.key_hash(), item.key.0).filter(|held| held.base() == Some(base));
        if let Some(content) = held.and_then(|held| held.patched(item.value.0, self.allocate)) {
            self.entries.replace(item.to_change(content, self.expires(item)));
        }
    }

    /// After a crash during a rewrite, both the earlier and the later files have a collection. Twice its size may not fit.
    fn share_draft(&mut self, repeated: &RepeatedValue) {
        let held = self.entries.find(KeyHash(repeated.key_hash), &repeated.key.0);
        let same = held.filter(|held| held.base() == Some(repeated.version));
        if let Some(collection) = same.and_then(Entry::collection).cloned() {
            self.drafts.insert(repeated.draft, ReadDraft { collection, is_shared: true });
        }
    }

    /// A draft is shorter if one of its blocks is damaged.
    fn finish_draft(&mut self, number: u64, draft_bytes: usize, item: &Item<'_>) {
        let draft = self.drafts.remove(&number).map(|draft| draft.collection);
        if let Some(mut collection) = draft.filter(|draft| draft.whole_bytes() == draft_bytes) {
            collection.apply(item.value.0);
            self.entries.replace_by(Assembled::of(collection).into_entry(self.change_of(item, b"")));
        }
    }

    fn change_of(&self, item: &Item<'_>, value: &[u8]) -> Change {
        item.to_change((self.allocate)(item.key.0, value), self.expires(item))
    }

    /// What has expired meanwhile expires now. It stays as a tombstone, so that no earlier version of its key comes back.
    fn expires(&self, item: &Item<'_>) -> Option<Instant> {
        item.ttl_ms.map(|at| self.now + Duration::from_millis(at.saturating_sub(self.time_of_day_ms).min(1 << 43)))
    }
}

/// How a file ends.
#[derive(Debug)]
pub(crate) enum Ending {
    /// No batch of it is complete.
    Torn,
    /// 0.1.2 has written it.
    Unstamped,
    Stamped(Stamp),
}

/// Finds the last stamp of a file without replaying it.
pub(crate) fn ending(marker: u64, file: &[u8]) -> Ending {
    let of_block = |content: &[u8]| {
        let first: Record<'_> = codec::decode_long(content.strip_prefix(&[VERSION])?).ok()?;
        match Note::decode(&first) {
            Some(Note::Stamp(stamp)) => Some(Ending::Stamped(stamp)),
            _ => matches!(first, Record::Checkpoint(_)).then_some(Ending::Unstamped),
        }
    };
    Blocks::new(marker, file).filter_map(of_block).last().unwrap_or(Ending::Torn)
}

/// The contents of the whole blocks of a file.
struct Blocks<'a> {
    marker: [u8; 8],
    rest: &'a [u8],
    /// What was skipped so far.
    damage: Damage,
}

impl<'a> Blocks<'a> {
    fn new(marker: u64, file: &'a [u8]) -> Self {
        Self { marker: marker.to_be_bytes(), rest: file, damage: Damage::default() }
    }
}

impl<'a> Iterator for Blocks<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        while !self.rest.is_empty() {
            if let Some(content) = block(self.marker, self.rest) {
                self.rest = &self.rest[HEAD_BYTES + content.len()..];
                self.damage.within += std::mem::take(&mut self.damage.at_end);
                return Some(content);
            }
            let next = self.rest[1..].windows(self.marker.len()).position(|bytes| bytes == self.marker);
            let skipped = next.map_or(self.rest.len(), |at| at + 1);
            self.rest = &self.rest[skipped..];
            self.damage.at_end += skipped;
        }
        None
    }
}

/// The content of the block at the beginning of `bytes`, if it is whole.
fn block(marker: [u8; 8], bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.strip_prefix(&marker)?.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let content = rest.get(..u32::from_be_bytes(*length) as usize)?;
    // Zeros, as a crash leaves them after a marker, would pass for an empty block.
    (!content.is_empty() && crc32fast::hash(content) == u32::from_be_bytes(*checksum)).then_some(content)
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Slice;

    use super::*;
    use crate::replica::saving::blocks::FileName;
    use crate::replica::stored::past::History;

    const MARKER: u64 = 0x0123_4567_89ab_cdef;

    fn item<'a>(key: &'a [u8], value: &'a [u8], version: u64, expires_ms: Option<u64>) -> Item<'a> {
        let key = Slice(key);
        let value = Slice(value);
        Item { place: 7, version, writes: 1, copies: 1, is_deleted: false, ttl_ms: expires_ms, key, value }
    }

    fn file_of(blocks: &[&[Record<'_>]]) -> Vec<u8> {
        let mut file = Vec::new();
        for block in blocks {
            let mut records = Vec::new();
            for record in *block {
                codec::encode(record, &mut records);
            }
            write_block(MARKER, &records, &mut file);
        }
        file
    }

    /// Reads a file at 5 s after the beginning of 1970.
    fn read(file: &[u8]) -> (Reader, Result<Damage, LaterFormat>) {
        let mut reader = Reader::new(Instant::from_millis(1_000), Duration::from_secs(5), 1, KeyValue::new);
        let damage = reader.read(MARKER, file);
        (reader, damage)
    }

    fn value(reader: &Reader, key: &[u8]) -> Option<Vec<u8>> {
        reader.entries.get(reader.now, KeyHash(7), key).map(|entry| entry.whole().into_owned())
    }

    /// All later releases have to read this file.
    #[test]
    fn the_bytes_of_a_file_stay_the_same() {
        let history = History { since: 4, forgotten: 5 };
        let members = vec!["a".into(), "b".into()];
        let checkpoint = Checkpoint { hash_sample: 1, at: 9, complete_until: 8, history, copies: 1, members };
        let records = [
            Record::Put(item(b"text", b"\0v", 1, Some(6_000))),
            Record::Put(item(b"expired", b"\0v", 2, Some(4_000))),
            Record::Put(item(b"moved", b"\0v", 3, None)),
            Record::Put(item(b"list", b"\x02\x01\x01a", 4, None)),
            Record::Edit(item(b"list", b"\x02\x01\x01b", 5, None), Base(4, 4)),
            Record::Edit(item(b"list", b"\x02\x00\x01c", 7, None), Base(6, 6)),
            Record::Remove(7, Slice(b"moved")),
        ];
        let file = file_of(&[&records, &[Record::Checkpoint(checkpoint.clone())]]);
        assert_eq!(file.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), GOLDEN);
        let (reader, damage) = read(&file);
        assert_eq!(damage, Ok(Damage::default()));
        assert_eq!(reader.checkpoint, Some(checkpoint));
        let values = [&b"text"[..], b"expired", b"moved", b"list"].map(|key| value(&reader, key));
        assert_eq!(values, [Some(b"\0v".to_vec()), None, None, Some(b"\x02\x02\x01a\x01b".to_vec())]);
        assert_eq!(
            reader.entries.find(KeyHash(7), b"text").and_then(Entry::expires),
            Some(Instant::from_millis(2_000))
        );
        let name = FileName { node: "a-1".into(), number: 12, marker: MARKER };
        assert_eq!(FileName::parse("a-1.00000012.0123456789abcdef.values"), Some(name));
    }

    const GOLDEN: &str = "0123456789abcdef000000770e76ffad0100070101010001fb7017047465787402007600070201010001fba00f0765787069726564020076\
        00070301010000056d6f76656402007600070401010000046c697374040201016101070501010000046c6973740402010162040401070701\
        010000046c697374040200016306060207056d6f7665640123456789abcdef0000000d0fdf4d3a01030109080405010201610162";

    #[test]
    fn a_draft_keeps_its_bytes_and_counts_only_if_it_is_complete() {
        let begin = &b"\x04\x09\x02"[..];
        let extend = &b"\x05\x09\x04\x02\x00\x01a"[..];
        let finish = &b"\x06\x09\x04\x07\x01\x01\x01\x00\x00\x01k\x04\x02\x01\x01b"[..];
        let list_after = |records: &[&[u8]]| {
            let (mut reader, _) = read(&[]);
            reader.read_records(&records.concat()).unwrap();
            value(&reader, b"k")
        };
        assert_eq!(list_after(&[begin, extend, finish]).unwrap(), b"\x02\x02\x01a\x01b");
        assert_eq!(list_after(&[begin, extend]), None);
        assert_eq!(list_after(&[begin, finish]), None);
    }

    #[test]
    fn a_patch_keeps_its_bytes_and_counts_only_after_its_base() {
        let put = &b"\x00\x07\x01\x01\x01\x00\x00\x01k\x01v"[..];
        let touch = &b"\x07\x07\x02\x01\x01\x00\x00\x01k\x03\x7f\x00\x00\x01\x01"[..];
        let version_after = |records: &[&[u8]]| {
            let (mut reader, _) = read(&[]);
            reader.read_records(&records.concat()).unwrap();
            assert!(reader.has_patches);
            reader.entries.find(KeyHash(7), b"k").map(|entry| (entry.version(), entry.whole().into_owned()))
        };
        assert_eq!(version_after(&[put, touch]), Some((2, b"v".to_vec())));
        assert_eq!(version_after(&[touch]), None);
    }

    #[test]
    fn damage_anywhere_costs_one_block() {
        let keys = [b"a", b"b", b"c"];
        let blocks = keys.map(|key| [Record::Put(item(key, b"value", 1, None))]);
        let file = file_of(&blocks.each_ref().map(|block| &block[..]));
        let block_bytes = file.len() / 3;
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 0x10;
            let (reader, damage) = read(&flipped);
            assert_eq!(keys.map(|key| value(&reader, key).is_none()), [0, 1, 2].map(|block| block == at / block_bytes));
            assert_eq!(damage.map(|damage| damage.within + damage.at_end), Ok(block_bytes));
            // Torn, with and without zeros where the rest should be.
            for torn in [file[..at].to_vec(), [&file[..at], &[0; 64][..]].concat()] {
                let (reader, damage) = read(&torn);
                assert_eq!(reader.entries.len(), at / block_bytes);
                assert_eq!(damage.map(|damage| damage.within), Ok(0));
            }
        }
    }

    #[test]
    fn a_whole_block_in_another_format_is_not_taken_for_damage() {
        let mut file =
            [&MARKER.to_be_bytes()[..], &1_u32.to_be_bytes(), &crc32fast::hash(&[2]).to_be_bytes(), &[2]].concat();
        assert_eq!(read(&file).1, Err(LaterFormat));
        file.clear();
        write_block(MARKER, &[200], &mut file);
        assert_eq!(read(&file).1, Err(LaterFormat));
    }
}
