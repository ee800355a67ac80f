//! What nodes believe about each other.

use crate::test_kit::incident::history::{History, Nodes, Process, Snapshot};

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Belief {
    Alive,
    Suspect,
    /// The subject is dead, is ejected or has left, or a new process has not heard of it yet.
    Absent,
}

/// How many pairs of an observer and a subject have each belief.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    pub alive: usize,
    pub suspect: usize,
    pub absent: usize,
}

/// Whether the history has the member lists of its nodes.
pub fn are_recorded(history: &History) -> bool {
    history.snapshots.iter().flat_map(|snapshot| &snapshot.nodes).any(|state| !state.present.is_empty())
}

impl Belief {
    /// `None` if the observer has no process, if the subject has never run, or if both are the same node.
    pub fn of(snapshot: &Snapshot, observer: usize, subject: usize) -> Option<Self> {
        let state = snapshot.nodes.get(observer)?;
        let has_run = snapshot.nodes.get(subject)?.process != Process::Spare;
        if observer == subject || !state.process.exists() || !has_run {
            None
        } else if !state.present.contains(&subject) {
            Some(Self::Absent)
        } else if state.suspects.contains(&subject) {
            Some(Self::Suspect)
        } else {
            Some(Self::Alive)
        }
    }
}

impl Tally {
    pub fn of(snapshot: &Snapshot, observers: &Nodes, subjects: &Nodes) -> Self {
        let mut tally = Self::default();
        for observer in observers {
            for subject in subjects {
                match Belief::of(snapshot, *observer, *subject) {
                    Some(Belief::Alive) => tally.alive += 1,
                    Some(Belief::Suspect) => tally.suspect += 1,
                    Some(Belief::Absent) => tally.absent += 1,
                    None => {}
                }
            }
        }
        tally
    }
}
