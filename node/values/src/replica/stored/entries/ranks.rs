//! Lists the entries of a group in an order that is the same on all nodes, so that a scan can pause within the group.

use std::collections::BTreeSet;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::large::ORDINARY_ENTRIES_MAX;
use super::{Entries, Entry};

/// How many entries one step adds to an index. That takes about a millisecond.
const STEP_ENTRIES: usize = 4_096;

/// The place of a key in the order of its group. Cursors contain it, so it never changes. Keys may share a rank.
#[doc(hidden)]
pub fn rank_of(key: &[u8]) -> u32 {
    let mut hasher = SipHasher13::new();
    hasher.write(key);
    hasher.finish() as u32
}

/// The rank and the position of an entry.
type Ranked = (u32, u32);

fn ranked(entries: &[Entry], at: usize) -> Ranked {
    (rank_of(entries[at].content.key()), at as u32)
}

/// An index of the first entries of a large group. Only scans extend it, so a new key costs nothing.
#[derive(Debug, Default)]
pub(super) struct Ranks(BTreeSet<Ranked>);

impl Ranks {
    /// Notes that the last entry is about to replace the one at a position.
    pub(super) fn note_removal(&mut self, entries: &[Entry], at: usize) {
        if at >= self.0.len() {
            return;
        }
        self.0.remove(&ranked(entries, at));
        let (rank, last) = ranked(entries, entries.len() - 1);
        if last as usize != at {
            self.0.remove(&(rank, last));
            self.0.insert((rank, at as u32));
        }
    }
}

impl Entries {
    /// The entries of a group with their ranks, in that order, from a rank on. `None` if too many are not indexed yet.
    #[doc(hidden)]
    pub fn by_rank(&self, group: usize, from: u32) -> Option<impl Iterator<Item = (u32, &Entry)>> {
        let entries = &self.groups[group].entries;
        let index = self.groups[group].large.as_ref().map(|large| &large.ranks.0);
        let rest = index.map_or(0, BTreeSet::len)..entries.len();
        if rest.len() > ORDINARY_ENTRIES_MAX {
            return None;
        }
        let mut rest: Vec<Ranked> = rest.map(|at| ranked(entries, at)).filter(|(rank, _)| *rank >= from).collect();
        rest.sort_unstable();
        let mut rest = rest.into_iter().peekable();
        let mut indexed = index.into_iter().flat_map(move |index| index.range((from, 0)..)).copied().peekable();
        let merged = std::iter::from_fn(move || {
            let earlier = rest.next_if(|next| indexed.peek().is_none_or(|other| next < other));
            earlier.or_else(|| indexed.next())
        });
        Some(merged.map(move |(rank, at)| (rank, &entries[at as usize])))
    }

    /// Indexes some entries of a group for [`by_rank`](Self::by_rank). Returns whether more are left.
    pub(crate) fn rank_some(&mut self, group: usize) -> bool {
        let group = &mut self.groups[group];
        let Some(large) = &mut group.large else { return false };
        let index = &mut large.ranks.0;
        let next = (index.len()..group.entries.len()).take(STEP_ENTRIES);
        index.extend(next.map(|at| ranked(&group.entries, at)));
        index.len() < group.entries.len()
    }
}
