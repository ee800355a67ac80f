//! What the faults of a directory do to its files.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use swimring_membership::Rng;

use crate::test_kit::incident::history::marks_in;
use crate::test_kit::incident::script::DiskAction;

/// The marker, the length and the checksum before the content of a block. See node/values/FILES.md.
const HEADER_BYTES: usize = 16;
const LENGTH_AT: usize = 8;
/// The share of the blocks that damage wipes, in millionths.
const DAMAGED: u32 = 400_000;

/// The content of each file in a directory, by its name.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// `None` if there are no files, or if it needs a backup and has none.
pub(super) fn spoil(mut files: Files, action: DiskAction, backup: Option<&Files>, random: &mut Rng) -> Option<Files> {
    let names: Vec<String> = files.keys().filter(|name| is_read(name)).cloned().collect();
    names.first()?;
    match action {
        DiskAction::Empty => files.clear(),
        DiskAction::Old => files.clone_from(backup?),
        DiskAction::CopiedTwice => files = backup?.clone().into_iter().chain(files).collect(),
        DiskAction::Damaged => {
            for (_, bytes) in files.iter_mut().filter(|(name, _)| is_read(name)) {
                damage(bytes, random);
            }
        }
        DiskAction::FileRemoved => _ = files.remove(&names[random.index(names.len())]),
        other => unreachable!("{other:?} changes no single files"),
    }
    Some(files)
}

/// Whether a starting node reads a file.
fn is_read(name: &str) -> bool {
    name.ends_with(".values")
}

/// Wipes whole blocks, so that a value is readable if its bytes are still there.
fn damage(bytes: &mut [u8], random: &mut Rng) {
    for content in blocks(bytes) {
        if random.chance(DAMAGED) {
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

/// The writes that a starting node finds in these files.
pub(super) fn writes_in(files: &Files) -> BTreeSet<usize> {
    writes_in_those(files, is_read)
}

/// The writes in the files that were set aside together with this one.
pub(super) fn writes_set_aside(files: &Files, path: &str) -> BTreeSet<usize> {
    writes_in_those(files, |name| name.rsplit('.').next() == path.rsplit('.').next())
}

fn writes_in_those(files: &Files, is_meant: impl Fn(&str) -> bool) -> BTreeSet<usize> {
    let meant = files.iter().filter(|(name, _)| is_meant(name));
    let contents = meant.flat_map(|(_, bytes)| blocks(bytes).into_iter().map(|block| &bytes[block]));
    contents.flat_map(|content| [marks_in(content), marks_in_patches(content)]).flatten().collect()
}

/// A patch leaves out the ending that two versions share. So appending `<write 986>` to `<write 886>` inserts `86><write 9`.
fn marks_in_patches(content: &[u8]) -> Vec<usize> {
    let text = String::from_utf8_lossy(content);
    let restore = |(at, opening): (usize, &str)| {
        let after = &text[at + opening.len()..];
        let rest = after.trim_start_matches(is_digit);
        if rest.starts_with('>') {
            return None;
        }
        let first_digits = &after[..after.len() - rest.len()];
        format!("{first_digits}{}", shared_digits(&text[..at])).parse().ok()
    };
    text.match_indices("<write ").filter_map(restore).collect()
}

/// The digits with which a patch begins, if this text ends with it. Lengths separate the elements of a list.
fn shared_digits(text: &str) -> &str {
    let Some(text) = text.trim_end_matches(char::is_control).strip_suffix('>') else { return "" };
    let head = text.trim_end_matches(is_digit);
    let is_whole_mark = head.ends_with("write ");
    if is_whole_mark { "" } else { &text[head.len()..] }
}

fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_although_its_patch_shares_the_ending_of_the_last_one() {
        assert_eq!(marks_in_patches(b"\x0b><write 986\x01"), [986]);
        assert_eq!(marks_in_patches(b"\x0b86><write 9\x01"), [986]);
        assert_eq!(marks_in_patches(b"\x0c986><write 1\x01"), [1986]);
        assert_eq!(marks_in_patches(b"<write 886><write 987\x01"), [987]);
        assert_eq!(marks_in_patches(b"\x0d6>\x0b<write 98\x01"), [986]);
        assert!(marks_in_patches(b"<write 886><write 986>").is_empty());
    }
}
