//! Under epochs: what tells whether a node's files are its latest ones, and whether the cluster has gone on without them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swimring_proto::epochs::Epoch;

use super::durability::Step;

/// Beyond so many, the oldest are forgotten. All stores exchange them in each epoch.
const OMISSIONS_MAX: usize = 256;
const SILENCES_MAX: usize = 1_024;
const LISTS_MAX: usize = 64;

/// A digest of the owners of each recent epoch.
pub(crate) type ListDigests = BTreeMap<Epoch, u64>;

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
    /// Of two for one epoch, stores that have met keep the higher one.
    pub(crate) lists: ListDigests,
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
        let news = Self {
            synced: raise(&mut self.synced, &theirs.synced),
            omissions: add_latest(&mut self.omissions, &theirs.omissions, OMISSIONS_MAX),
            silences: add_latest(&mut self.silences, &theirs.silences, SILENCES_MAX),
            lists: raise(&mut self.lists, &theirs.lists),
            ..Self::default()
        };
        while self.lists.len() > LISTS_MAX {
            self.lists.pop_first();
        }
        news
    }

    /// Whether these files lack changes that their process has synced, as a snapshot does.
    pub(crate) fn is_outdated(&self, files: FilesEnd) -> bool {
        self.synced.get(&files.process).is_some_and(|synced| files.step < *synced)
    }

    /// The first epoch for which other stores know another list. Only a voter that has forgotten its votes can cause that.
    pub(crate) fn fork_from(&self, theirs: &ListDigests) -> Option<Epoch> {
        let differs = |epoch: &Epoch| theirs.get(epoch).is_some_and(|digest| *digest != self.lists[epoch]);
        self.lists.keys().copied().find(differs)
    }

    /// Whether the holder of an omission may have the only copy of an acknowledged write.
    pub(crate) fn may_have_lost(&self, omission: &Omission) -> bool {
        omission.trusted.is_none_or(|files| self.is_outdated(files))
    }
}

/// Returns the numbers that are new or higher.
fn raise(known: &mut BTreeMap<u64, u64>, heard: &BTreeMap<u64, u64>) -> BTreeMap<u64, u64> {
    let mut news = heard.clone();
    news.retain(|key, number| known.get(key).is_none_or(|known| *known < *number));
    known.extend(&news);
    news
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
    fn a_fork_shows_only_until_the_stores_have_met() {
        let mut one = Lineage { lists: [(1, 10), (2, 20), (3, 31)].into(), ..Lineage::default() };
        let mut other = Lineage { lists: [(2, 21), (3, 30)].into(), ..Lineage::default() };
        assert_eq!(one.fork_from(&[(3, 31), (4, 40)].into()), None);
        assert_eq!(one.fork_from(&other.lists), Some(2));
        one.hear(&other);
        other.hear(&one);
        assert_eq!(one.fork_from(&other.lists), None);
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
