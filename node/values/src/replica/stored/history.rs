//! Which writes a value contains: a version vector. It tells values that follow each other from those that were written apart.

use serde::{Deserialize, Serialize};

use super::counter::Writer;

/// With more writers, a history forgets those whose writes all members know.
const WRITERS_MAX: usize = 4;
/// With more writers, it forgets the oldest in any case. If that happens during a partition, older writes of the other side are lost.
const NEW_WRITERS_MAX: usize = 256;

/// One write: its [`Writer::id`] and its time.
pub type Write = (u64, u64);

/// The writes that a value contains. Empty for maps without a merge function.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// The value contains, or has replaced, all writes up to this time.
    floor: u64,
    /// The last write of each writer.
    last: Vec<Write>,
}

impl History {
    /// Whether no history is kept.
    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Adds a write that replaces the entry with the version `replaced`, which may be a tombstone.
    pub fn add(&mut self, writer: Writer, replaced: u64) {
        if self.is_empty() {
            self.floor = replaced;
        }
        self.note((writer.id, writer.time));
        self.last.sort_unstable_by_key(|(_, time)| std::cmp::Reverse(*time));
        while let Some(&(_, oldest)) = self.last.last()
            && (self.last.len() > WRITERS_MAX && oldest <= writer.settled || self.last.len() > NEW_WRITERS_MAX)
        {
            self.floor = self.floor.max(oldest);
            self.last.pop();
        }
    }

    fn note(&mut self, write: Write) {
        let (writer, time) = write;
        match self.last.iter_mut().find(|(id, _)| *id == writer) {
            Some((_, last)) => *last = time.max(*last),
            None => self.last.push((writer, time)),
        }
    }

    pub(super) fn has(&self, write: Write) -> bool {
        let (writer, time) = write;
        time <= self.floor || self.last.iter().any(|(id, last)| *id == writer && time <= *last)
    }

    /// Whether this value contains all writes of the other.
    pub(super) fn covers(&self, other: &Self) -> bool {
        other.last.iter().all(|write| self.has(*write))
    }

    pub(super) fn join(&mut self, other: &Self) {
        self.floor = self.floor.max(other.floor);
        for write in &other.last {
            self.note(*write);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_stays_short_and_still_tells_its_past_from_a_branch() {
        let mut history = History::default();
        let mut past = Vec::new();
        for id in 1..=1_000 {
            history.add(Writer { id, time: id, settled: id.saturating_sub(3) }, 0);
            past.push(history.clone());
        }
        assert_eq!(history.last.len(), WRITERS_MAX);
        assert!(past[..999].iter().all(|earlier| history.covers(earlier) && !earlier.covers(&history)));
        let mut branch = past[997].clone();
        branch.add(Writer { id: 2_000, time: 999, settled: 995 }, 0);
        assert!(!history.covers(&branch) && !branch.covers(&history));
        history.join(&branch);
        assert!(history.covers(&branch));
    }
}
