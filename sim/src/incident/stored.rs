//! The values of the statement `stored`: their keys, their contents, and what clients do with them.
//!
//! They are Redis strings. The checks treat them as registers, because each begins with the mark of its write.

use std::iter::repeat_n;
use std::ops::Range;

use swimring_membership::Rng;

use super::history::{Key, mark};
use super::script::{Kind, Stored, Verb};

/// How much shares the key hash of each key of the load. The key then moves as bulk data does, and not in a single message.
const BALLAST_BYTES: u64 = 8 << 10;
/// One in so many operations writes, at full size.
const WRITE_EVERY: u64 = 5;

#[derive(Clone, Default)]
pub(super) struct StoredValues {
    /// Indexes in the history.
    pub(super) keys: Range<usize>,
    pub(super) value_bytes: usize,
    scale: u64,
}

impl StoredValues {
    /// Adds their keys to those of the load. The large tag is the first of these.
    pub(super) fn add(stored: Stored, keys: &mut Vec<Key>) -> Self {
        let count = stored.count_values(stored.bytes);
        let tagged = stored.count_values(stored.tagged_bytes);
        let per_key = BALLAST_BYTES.div_ceil(stored.value_bytes) as usize;
        let ballast = keys.iter().flat_map(|key| repeat_n(key, per_key)).take((count - tagged) / 2);
        let mut tags = repeat_n(&keys[0], tagged).chain(ballast);
        let names = Vec::from_iter((0..count).map(move |number| match tags.next() {
            Some(tag) => format!("{{{}}}stored{number}", tag.name),
            None => format!("stored{number}"),
        }));
        let first = keys.len();
        keys.extend(names.into_iter().map(|name| Key { name, kind: Some(Kind::Register) }));
        Self { keys: first..keys.len(), value_bytes: stored.value_bytes as usize, scale: stored.scale }
    }

    /// For half of the operations: a key, and the verbs to choose from. Writes carry whole values, so they are scaled with the links.
    pub(super) fn draw(&self, random: &mut Rng) -> Option<(usize, &'static [Verb])> {
        if self.keys.is_empty() || random.below(2) == 0 {
            return None;
        }
        let key = self.keys.start + random.index(self.keys.len());
        let writes = random.below(WRITE_EVERY.saturating_mul(self.scale)) == 0;
        Some((key, if writes { &[Verb::Put, Verb::Put, Verb::Put, Verb::Delete] } else { &[Verb::Read] }))
    }
}

/// The value of a write. Its padding differs between writes and along the value, so a misplaced piece shows.
pub(super) fn content(write: usize, bytes: usize) -> String {
    let mut random = Rng::new(write as u64);
    let mut content = mark(write).into_bytes();
    while content.len() < bytes {
        content.extend(random.next_u64().to_le_bytes().map(|byte| b'a' + byte % 16));
    }
    content.truncate(bytes);
    String::from_utf8(content).expect("it is ASCII")
}
