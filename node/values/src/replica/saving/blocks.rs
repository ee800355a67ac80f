//! The form of a file: its name, and blocks of records with checksums.

use std::borrow::Cow;

use swimring_membership::codec;

use super::notes::{EarlierFile, Note, Stamp};
use crate::replica::outages::Losses;
use crate::replica::stored::durability::{Seal, Step};
use crate::replica::stored::lineage::Lineage;
use crate::replica::stored::log::{Checkpoint, Record, Records};

/// The version of the format, which each block names.
pub(super) const VERSION: u8 = 1;

/// The bytes of a block before its content: the marker of the file, the length, and the checksum.
pub(super) const HEAD_BYTES: usize = 16;

/// Records to append to a file.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(super) records: Records,
    pub(crate) trailer: Trailer,
}

/// What follows the records of a batch.
#[derive(Debug)]
pub(crate) struct Trailer {
    /// It names no files yet.
    pub(super) stamp: Stamp,
    /// `None` if they have not changed.
    pub(crate) losses: Option<Losses>,
    pub(crate) seal: Option<Seal>,
    /// `None` if there is no news.
    pub(crate) lineage: Option<Lineage>,
    /// Whether the files have to be set aside before this batch.
    pub(crate) overrules_files: bool,
    /// The last change that the batch has.
    pub(crate) step: Step,
    pub(crate) checkpoint: Checkpoint,
    /// During a rewrite: whether this is its last batch.
    pub(crate) rewritten: Option<bool>,
}

impl Batch {
    /// The bytes of its records.
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Its blocks in parts, for the file with this marker, which follows `files`. The records are not copied.
    pub(crate) fn encode(&self, marker: u64, files: Vec<EarlierFile>) -> Vec<Cow<'_, [u8]>> {
        let mut trailer = Vec::new();
        Note::Stamp(Stamp { files, ..self.trailer.stamp }).encode(&mut trailer);
        if let Some(losses) = &self.trailer.losses {
            Note::Losses(losses.clone()).encode(&mut trailer);
            if !losses.refused.is_empty() {
                Note::Refused(losses.refused.clone()).encode(&mut trailer);
            }
        }
        if let Some(seal) = &self.trailer.seal {
            Note::Seal(seal.clone()).encode(&mut trailer);
        }
        if let Some(lineage) = &self.trailer.lineage {
            Note::Lineage(lineage.clone()).encode(&mut trailer);
        }
        codec::encode(&Record::Checkpoint(self.trailer.checkpoint.clone()), &mut trailer);

        let mut parts = Vec::new();
        for records in self.records.blocks() {
            parts.push(head_of_block(marker, &records).into());
            parts.extend(records.into_iter().map(Cow::Borrowed));
        }
        parts.push(head_of_block(marker, &[&trailer]).into());
        parts.push(trailer.into());
        parts
    }
}

/// Appends a block with these records.
pub(super) fn write_block(marker: u64, records: &[u8], out: &mut Vec<u8>) {
    out.extend(head_of_block(marker, &[records]));
    out.extend_from_slice(records);
}

/// What precedes the records of a block.
fn head_of_block(marker: u64, records: &[&[u8]]) -> Vec<u8> {
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&[VERSION]);
    let mut length = 1_u32;
    for part in records {
        checksum.update(part);
        length += part.len() as u32;
    }
    [&marker.to_be_bytes()[..], &length.to_be_bytes(), &checksum.finalize().to_be_bytes(), &[VERSION]].concat()
}

/// The name of a file with saved values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct FileName {
    /// The node that has written it.
    pub(crate) node: String,
    /// The files of a node are read in the order of their numbers.
    pub(crate) number: u64,
    /// A random number with which each block begins. After damage, the reader looks for it, and no value can pass for a block.
    pub(crate) marker: u64,
}

impl FileName {
    /// `None` for any other file.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [node, number, marker, "values"] = name.split('.').collect::<Vec<_>>()[..] else { return None };
        let parsed =
            Self { node: node.into(), number: number.parse().ok()?, marker: u64::from_str_radix(marker, 16).ok()? };
        Some(parsed).filter(|parsed| parsed.to_string() == name)
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{:08}.{:016x}.values", self.node, self.number, self.marker)
    }
}
