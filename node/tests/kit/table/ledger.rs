//! Who has acted as the owner of what, and when.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use swimring::Swimring;
use swimring::test_kit::Sim;
use swimring_runtime::lock::Lock;

use super::cluster::number_of;
use super::column::{Column, Verdict, none, overlap};
use super::events::VICTIM;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Entry {
    /// A key, a shard, or the name of a job.
    subject: String,
    pub(super) node: usize,
    pub(super) time: Range<Duration>,
}

#[derive(Clone)]
pub(super) struct Ledger {
    sim: Sim,
    entries: Arc<Lock<Vec<Entry>>>,
}

/// An entry lasts until this is dropped.
pub(super) struct Holding {
    ledger: Ledger,
    index: usize,
    /// Another process continues until then, even if its node has crashed.
    pub(super) outlives_until: Duration,
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.ledger.entries.lock()[self.index].time.end = self.ledger.now().max(self.outlives_until);
    }
}

impl Ledger {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { sim: sim.clone(), entries: Arc::default() }
    }

    pub(super) fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    pub(super) fn begin(&self, subject: impl Into<String>, node: &Swimring) -> Holding {
        let entry = Entry { subject: subject.into(), node: number_of(node), time: self.now()..Duration::MAX };
        let mut entries = self.entries.lock();
        entries.push(entry);
        Holding { ledger: self.clone(), index: entries.len() - 1, outlives_until: Duration::ZERO }
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.entries.lock().clone()
    }

    /// The pairs of entries that have one subject at the same time, the earlier one first.
    pub(super) fn overlapping(&self) -> Vec<(Entry, Entry)> {
        let entries = self.entries();
        let mut pairs = Vec::new();
        for (index, earlier) in entries.iter().enumerate() {
            let later = entries[index + 1..]
                .iter()
                .filter(|later| later.subject == earlier.subject && overlap(&earlier.time, &later.time));
            pairs.extend(later.map(|later| (earlier.clone(), later.clone())));
        }
        pairs
    }

    /// For tasks, which have a handover.
    pub(super) fn check_exclusion(&self, column: &Column) -> Verdict {
        let is_allowed = |earlier: &Entry, later: &Entry| {
            let is_across_the_cut = (earlier.node == VICTIM) != (later.node == VICTIM);
            let has_ended = earlier.time.end.min(later.time.end) < Duration::MAX;
            column.has_split_brain()
                && is_across_the_cut
                && column.disturbance().contains(&later.time.start)
                && has_ended
        };
        none("a task runs twice", self.overlapping().into_iter().filter(|(earlier, later)| !is_allowed(earlier, later)))
    }

    /// For owners without a handover: the minority gives up all its subjects before the majority takes the first of them.
    pub(super) fn check_minority_stops_first(&self, column: &Column) -> Verdict {
        if !column.has_minority() {
            return Ok(());
        }
        let mut entries = self.entries();
        entries.retain(|entry| entry.time.start < column.during.end);
        let (of_minority, mut of_majority): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| entry.node == VICTIM);
        let stopped_at =
            of_minority.iter().map(|entry| entry.time.end).max().ok_or("the minority has owned nothing")?;
        // Keys have also moved while the nodes joined.
        let is_recent = |entry: &&Entry| entry.time.end + Duration::from_secs(5) > column.during.start;
        let subjects = BTreeSet::from_iter(of_minority.iter().filter(is_recent).map(|entry| &entry.subject));
        of_majority.retain(|entry| subjects.contains(&entry.subject) && entry.time.start > column.during.start);
        of_majority.first().ok_or("the majority takes nothing over")?;
        let early = of_majority.iter().filter(|entry| entry.time.start < stopped_at);
        none(&format!("the minority serves until {stopped_at:?}, but the majority has started"), early)
    }

    /// For tasks that always run: there are `count` at the end, and each that has ended has had a successor in time.
    pub(super) fn check_continuity(&self, column: &Column, count: usize) -> Verdict {
        let entries = self.entries();
        let (running, ended): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.time.end == Duration::MAX);
        if running.len() != count {
            return Err(format!("{} of {count} tasks run at the end", running.len()));
        }
        let is_continued = |entry: &Entry| {
            let pause = entry.time.end..entry.time.end + column.longest_pause();
            entries.iter().any(|next| next.subject == entry.subject && overlap(&next.time, &pause))
        };
        none("a task pauses for too long", ended.into_iter().filter(|entry| !is_continued(entry)))
    }
}
