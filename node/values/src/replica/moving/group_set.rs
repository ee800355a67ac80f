//! A set of groups, one bit each. A claim concerns every group at every peer, so these sets have to be small and quick.

/// Empty sets take no memory.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupSet {
    /// The last word is never 0.
    words: Vec<u64>,
}

fn position(group: u16) -> (usize, u64) {
    (usize::from(group / 64), 1 << (group % 64))
}

impl GroupSet {
    pub(super) fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(super) fn contains(&self, group: u16) -> bool {
        let (word, bit) = position(group);
        self.words.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Returns whether the group is new.
    pub(super) fn insert(&mut self, group: u16) -> bool {
        let is_new = !self.contains(group);
        let (word, bit) = position(group);
        if self.words.len() <= word {
            self.words.resize(word + 1, 0);
        }
        self.words[word] |= bit;
        is_new
    }

    /// Returns whether the group was in the set.
    pub(super) fn remove(&mut self, group: u16) -> bool {
        let was_there = self.contains(group);
        if was_there {
            let (word, bit) = position(group);
            self.words[word] &= !bit;
            self.trim();
        }
        was_there
    }

    pub(super) fn remove_all(&mut self, others: &Self) {
        for (word, other) in self.words.iter_mut().zip(&others.words) {
            *word &= !other;
        }
        self.trim();
    }

    pub(super) fn pop(&mut self) -> Option<u16> {
        let last = self.words.last()?;
        let group = (self.words.len() - 1) as u16 * 64 + last.ilog2() as u16;
        self.remove(group);
        Some(group)
    }

    fn trim(&mut self) {
        while self.words.last() == Some(&0) {
            self.words.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_come_out_from_the_highest_and_only_once() {
        let mut set = GroupSet::default();
        assert_eq!([4_095, 0, 64, 63, 64].map(|group| set.insert(group)), [true, true, true, true, false]);
        let mut others = GroupSet::default();
        others.insert(63);
        set.remove_all(&others);
        assert_eq!(std::iter::from_fn(|| set.pop()).collect::<Vec<_>>(), [4_095, 64, 0]);
        assert!(set.is_empty());
    }
}
