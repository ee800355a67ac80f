//! A *patch* is the difference between two versions of a value. Replicas and files get it instead of a long value of which little has
//! changed. Patches in a row are a patch too.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};

/// The first byte of a patch. Messages carry patches where they carry the edits of collections, and no edit begins with it.
const MARK: u8 = 0x7f;
/// A shorter value costs less to send than to compare.
const VALUE_BYTES_MIN: usize = 256;
/// A value is at least so many times as long as its patch.
const SIZE_RATIO: usize = 4;
/// So many equal bytes show where two values agree again after a change.
const ANCHOR_BYTES: usize = 32;
/// How far from its old position an anchor is looked for, in each direction.
const SHIFT_MAX: usize = 256;
/// How often a changed stretch is halved. Each half becomes one splice at most.
const HALVINGS_MAX: u32 = 4;

/// One write. Nodes send these to each other, and save them.
#[derive(Serialize, Deserialize)]
struct Step<'a> {
    mark: u8,
    #[serde(borrow)]
    splices: Vec<Splice<'a>>,
    /// Of the new value. Two values can have the same version after a partition. `None` without splices.
    checksum: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct Splice<'a> {
    /// The position in the old value. It is not before the end of the last splice.
    at: usize,
    removed: usize,
    #[serde(borrow)]
    inserted: Slice<'a>,
}

pub(crate) fn is_patch(edits: &[u8]) -> bool {
    edits.first() == Some(&MARK)
}

/// The patch that makes `new` of `old`. `None` if it would save too little.
pub(crate) fn between(old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
    if new.len() < VALUE_BYTES_MIN {
        return None;
    }
    let mut splices = Vec::new();
    // A long value that only gets another expiry shares its memory with the old one.
    if !std::ptr::eq(old, new) {
        compare(0, old, new, HALVINGS_MAX, &mut splices);
    }
    let inserted_bytes: usize = splices.iter().map(|splice| splice.inserted.0.len()).sum();
    if inserted_bytes * SIZE_RATIO > new.len() {
        return None;
    }
    let checksum = (!splices.is_empty()).then(|| crc32fast::hash(new));
    let mut patch = Vec::new();
    codec::encode(&Step { mark: MARK, splices, checksum }, &mut patch);
    Some(patch)
}

/// Adds the splices for the stretch `old`, which begins at this position of its value.
fn compare<'a>(position: usize, old: &[u8], new: &'a [u8], halvings: u32, splices: &mut Vec<Splice<'a>>) {
    let prefix = common_prefix(old, new);
    let suffix = common_suffix(&old[prefix..], &new[prefix..]);
    let old = &old[prefix..old.len() - suffix];
    let new = &new[prefix..new.len() - suffix];
    let at = position + prefix;
    let middle = old.len() / 2;
    if halvings > 0
        && let Some(middle_in_new) = find_anchor(old, middle, new)
    {
        compare(at, &old[..middle], &new[..middle_in_new], halvings - 1, splices);
        compare(at + middle, &old[middle..], &new[middle_in_new..], halvings - 1, splices);
    } else if !old.is_empty() || !new.is_empty() {
        splices.push(Splice { at, removed: old.len(), inserted: Slice(new) });
    }
}

/// Where `new` has the bytes that `old` has at a position.
fn find_anchor(old: &[u8], position: usize, new: &[u8]) -> Option<usize> {
    let anchor: &[u8; ANCHOR_BYTES] = old[position..].first_chunk()?;
    let counted_from_end = new.len().checked_sub(old.len() - position);
    let nearby = (0..=SHIFT_MAX).flat_map(|shift| [Some(position + shift), position.checked_sub(shift)]);
    let has_anchor = |at: &usize| new.get(*at..).and_then(<[u8]>::first_chunk) == Some(anchor);
    nearby.chain([counted_from_end]).flatten().find(has_anchor)
}

/// So many bytes are compared at once.
const BLOCK_BYTES: usize = 128;

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.chunks_exact(BLOCK_BYTES).zip(other.chunks_exact(BLOCK_BYTES));
    let in_blocks = BLOCK_BYTES * blocks.take_while(|(one, other)| one == other).count();
    let rest = one[in_blocks..].iter().zip(&other[in_blocks..]);
    in_blocks + rest.take_while(|(one, other)| one == other).count()
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    let blocks = one.rchunks_exact(BLOCK_BYTES).zip(other.rchunks_exact(BLOCK_BYTES));
    let in_blocks = BLOCK_BYTES * blocks.take_while(|(one, other)| one == other).count();
    let rest = one[..one.len() - in_blocks].iter().rev().zip(other[..other.len() - in_blocks].iter().rev());
    in_blocks + rest.take_while(|(one, other)| one == other).count()
}

/// The new value, which is borrowed if it equals the old one. `None` if the patch was made for another value.
pub(crate) fn apply<'a>(mut patch: &[u8], old: &'a [u8]) -> Option<Cow<'a, [u8]>> {
    let mut value = Cow::Borrowed(old);
    let mut checksum = None;
    while !patch.is_empty() {
        let step: Step<'_>;
        (step, patch) = codec::decode_long_prefix(patch).ok()?;
        if step.mark != MARK {
            return None;
        }
        if !step.splices.is_empty() {
            value = Cow::Owned(spliced(&value, &step.splices)?);
            checksum = Some(step.checksum?);
        }
    }
    checksum.is_none_or(|checksum| checksum == crc32fast::hash(&value)).then_some(value)
}

fn spliced(old: &[u8], splices: &[Splice<'_>]) -> Option<Vec<u8>> {
    let mut parts = Vec::new();
    let mut kept_from = 0;
    for splice in splices {
        parts.extend([old.get(kept_from..splice.at)?, splice.inserted.0]);
        kept_from = splice.at.checked_add(splice.removed)?;
    }
    parts.push(old.get(kept_from..)?);
    Some(parts.concat())
}

#[cfg(test)]
mod tests {
    use swimring_membership::Rng;

    use super::*;

    fn random_bytes(random: &mut Rng, length: usize, kinds: usize) -> Vec<u8> {
        Vec::from_iter((0..length).map(|_| random.index(kinds) as u8))
    }

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_patch_stay_the_same() {
        let old = [b'a'; 300];
        let mut new = old;
        assert_eq!(between(&old, &new).unwrap(), b"\x7f\x00\x00");
        new[7] = b'b';
        let checksum = crc32fast::hash(&new).to_le_bytes();
        assert_eq!(between(&old, &new).unwrap(), [&b"\x7f\x01\x07\x01\x01b\x01\xfc"[..], &checksum].concat());
    }

    #[test]
    fn patches_in_a_row_make_the_last_value_of_the_first() {
        let mut patched_runs = 0;
        for seed in 0..300 {
            let mut random = Rng::new(seed);
            // Few kinds of bytes make anchors that match in the wrong place.
            let kinds = [1, 2, 256][random.index(3)];
            let first = random_bytes(&mut random, 3_000, kinds);
            let mut value = first.clone();
            let mut patches = Some(Vec::new());
            for _ in 0..3 {
                let old = value.clone();
                for _ in 0..random.index(4) {
                    let at = random.index(value.len() + 1);
                    let removed = at..value.len().min(at + random.index(40));
                    let length = random.index(40);
                    value.splice(removed, random_bytes(&mut random, length, kinds));
                }
                patches = patches.zip(between(&old, &value)).map(|(earlier, patch)| [earlier, patch].concat());
            }
            if let Some(patches) = patches {
                assert_eq!(apply(&patches, &first).as_deref(), Some(&value[..]), "seed {seed}");
                patched_runs += 1;
            }
        }
        assert!(patched_runs > 200, "{patched_runs}");
    }

    #[test]
    fn changes_at_both_ends_leave_out_the_middle() {
        let middle = random_bytes(&mut Rng::new(1), 20_000, 256);
        let patch = between(&[b"9", &middle[..]].concat(), &[b"10", &middle[..], b"line"].concat());
        assert!(patch.unwrap().len() < 30);
    }

    #[test]
    fn a_short_or_quite_different_value_has_no_patch() {
        assert_eq!(between(&[1; VALUE_BYTES_MIN - 1], &[1; VALUE_BYTES_MIN - 1]), None);
        assert_eq!(between(&[1; 1_000], &[2; 1_000]), None);
    }

    #[test]
    fn a_patch_fits_no_other_value() {
        let patch = between(&[1; 1_000], &[1; 1_001]).unwrap();
        for other in [&[2; 1_000][..], &[1; 999], &[]] {
            assert_eq!(apply(&patch, other), None);
        }
        assert_eq!(apply(&patch[..patch.len() - 1], &[1; 1_000]), None);
    }
}
