//! What the faults of a directory do to its files.

use std::collections::BTreeMap;
use std::ops::Range;

use swimring_membership::Rng;

use super::Fault;
use crate::scenarios::percent;

/// The marker, the length and the checksum before the content of a block. See docs/saving.md.
const HEADER_BYTES: usize = 16;
const LENGTH_AT: usize = 8;

/// The content of each file in a directory, by its name.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

pub(super) fn spoil(mut files: Files, fault: Fault, backup: &Files, random: &mut Rng) -> Files {
    match fault {
        Fault::Empty => files.clear(),
        Fault::Old => files.clone_from(backup),
        Fault::CopiedTwice => files = backup.clone().into_iter().chain(files).collect(),
        Fault::Damaged => {
            for (_, bytes) in files.iter_mut().filter(|(name, _)| is_read(name)) {
                damage(bytes, random);
            }
        }
        Fault::FileRemoved => {
            let names: Vec<String> = files.keys().filter(|name| is_read(name)).cloned().collect();
            files.remove(&names[random.index(names.len())]);
        }
        Fault::WasFull => {}
    }
    files
}

/// Whether a starting node reads a file.
fn is_read(name: &str) -> bool {
    name.ends_with(".values")
}

/// Wipes whole blocks, so that a value is readable if its bytes are still there.
fn damage(bytes: &mut [u8], random: &mut Rng) {
    for content in blocks(bytes) {
        if percent(random, 40) {
            bytes[content].fill(0);
        }
    }
}

/// Where the contents of the complete blocks are.
fn blocks(bytes: &[u8]) -> Vec<Range<usize>> {
    let mut blocks = Vec::new();
    let mut at = 0;
    while let Some(length) = bytes.get(at + LENGTH_AT..).and_then(<[u8]>::first_chunk) {
        let content = at + HEADER_BYTES..at + HEADER_BYTES + u32::from_be_bytes(*length) as usize;
        at = content.end;
        if content.end <= bytes.len() {
            blocks.push(content);
        }
    }
    blocks
}

/// Whether a starting node finds a value in these files.
pub(super) fn contain(files: &Files, value: &str) -> bool {
    let has_value = |block: &[u8]| block.windows(value.len()).any(|window| window == value.as_bytes());
    let is_in_file = |bytes: &[u8]| blocks(bytes).into_iter().any(|block| has_value(&bytes[block]));
    files.iter().any(|(name, bytes)| is_read(name) && is_in_file(bytes))
}
