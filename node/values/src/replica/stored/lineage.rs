//! Under epochs: what tells whether a node's files are its latest ones, and whether the cluster has gone on without them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swimring_proto::epochs::Epoch;

use super::durability::Step;

/// Beyond so many, the oldest are forgotten. All stores exchange them in each epoch.
const OMISSIONS_MAX: usize = 256;
const SILENCES_MAX: usize = 1_024;

/// Files and messages have a whole lineage first, and then only its news.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The files were empty in this epoch, so they lack what the node has held until then. 0: they are older than the era.
    pub(crate) began_after: Epoch,
    /// Whether they only lost their positions then, with a reset that the voters have refused. No better files exist.
    pub(crate) has_undone_reset: bool,
    /// The last change in the files, for each process that has synced them.
    pub(crate) files_end: BTreeMap<u64, Step>,
    /// The last change that each process is known to have synced.
    pub(crate) synced: BTreeMap<u64, Step>,
    pub(crate) omissions: BTreeSet<Omission>,
    /// Since the settled epoch.
    pub(crate) silences: BTreeSet<Silence>,
}

/// One process has ended an epoch without a message from another. So neither has served an arc that the other one held.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Silence {
    pub(crate) epoch: Epoch,
    processes: [u64; 2],
}

impl Silence {
    pub(crate) fn between(epoch: Epoch, one: u64, other: u64) -> Self {
        Self { epoch, processes: [one.min(other), one.max(other)] }
    }
}

/// An owner has stamped arcs without the files of one of their holders, and without a holder that kept running.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Omission {
    /// Of the new stamps.
    pub(crate) epoch: Epoch,
    pub(crate) holder: String,
    /// The process that has reported in the holder's place, with other files.
    pub(crate) stand_in: Option<u64>,
    /// The synced files that the owner has relied on. `None`: it had no proof.
    pub(crate) trusted: Option<FilesEnd>,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct FilesEnd {
    pub(crate) process: u64,
    pub(crate) step: Step,
}

impl Lineage {
    /// Takes later news of the same directory.
    pub(crate) fn append(&mut self, later: Self) {
        self.hear(&later);
        self.began_after = later.began_after;
        self.has_undone_reset = later.has_undone_reset;
        self.files_end.extend(later.files_end);
    }

    /// Takes what another store knows of the cluster, and returns the part that is new.
    pub(crate) fn hear(&mut self, theirs: &Self) -> Self {
        let mut news = Self::default();
        for (&process, &step) in &theirs.synced {
            if self.synced.get(&process).is_none_or(|known| *known < step) {
                self.synced.insert(process, step);
                news.synced.insert(process, step);
            }
        }
        news.omissions = add_latest(&mut self.omissions, &theirs.omissions, OMISSIONS_MAX);
        news.silences = add_latest(&mut self.silences, &theirs.silences, SILENCES_MAX);
        news
    }

    /// Whether these files lack changes that their process has synced, as a snapshot does.
    pub(crate) fn is_outdated(&self, files: FilesEnd) -> bool {
        self.synced.get(&files.process).is_some_and(|synced| files.step < *synced)
    }

    /// The first epoch in which the cluster has gone on from a snapshot without `holder`, whose saved lineage this is.
    pub(crate) fn first_epoch_from_snapshot(&self, holder: &str, heard: &BTreeSet<Omission>) -> Option<Epoch> {
        let news = heard.difference(&self.omissions).filter(|omission| omission.holder == holder);
        let from_snapshot = news.filter(|omission| omission.trusted.is_some_and(|files| self.is_outdated(files)));
        from_snapshot.map(|omission| omission.epoch).min()
    }

    /// Whether the holder of an omission may have the only copy of an acknowledged write.
    pub(crate) fn may_have_lost(&self, omission: &Omission) -> bool {
        omission.trusted.is_none_or(|files| self.is_outdated(files))
    }
}

/// Returns those that are new, and not beyond the limit.
fn add_latest<T: Clone + Ord>(known: &mut BTreeSet<T>, heard: &BTreeSet<T>, limit: usize) -> BTreeSet<T> {
    let mut news = heard - &*known;
    known.extend(news.iter().cloned());
    while known.len() > limit
        && let Some(oldest) = known.pop_first()
    {
        news.remove(&oldest);
    }
    news
}

#[cfg(test)]
mod tests {
    use super::*;

    fn omitting(epochs: std::ops::Range<Epoch>) -> Lineage {
        let omission = |epoch| Omission { epoch, holder: "a".into(), stand_in: None, trusted: None };
        Lineage { omissions: epochs.map(omission).collect(), ..Lineage::default() }
    }

    #[test]
    fn an_omission_is_news_only_once_even_after_it_is_forgotten() {
        let mut known = Lineage::default();
        assert_eq!(known.hear(&omitting(0..2)), omitting(0..2));
        assert_eq!(known.hear(&omitting(1..3)), omitting(2..3));
        known.hear(&omitting(3..400));
        assert_eq!(known.omissions.len(), OMISSIONS_MAX);
        assert_eq!(known.hear(&omitting(0..2)), Lineage::default());
    }
}
