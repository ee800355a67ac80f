//! What the clients of one round have asked and heard, and when the network was cut.
//!
//! A value is a list of the writes that it consists of. So it shows which value it was built on, and which writes it has lost.

use std::fmt::{self, Debug, Formatter};
use std::ops::Range;
use std::time::Duration;

use super::{Cut, Shape};

/// The numbers of the writes that a key has, the oldest first. Empty: the key is absent.
pub(super) type Value = Vec<u64>;

/// How the clients keep a value.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    /// In a map, with a method that adds a booking.
    Balance,
    /// In a Redis list.
    List,
    /// In a map, with `get` and `put_if`.
    Plain,
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) kind: Kind,
    pub(super) number: usize,
}

impl Key {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        [Kind::Balance, Kind::List, Kind::Plain]
            .into_iter()
            .flat_map(|kind| (0..12).map(move |number| Self { kind, number }))
    }

    /// Whether clients put and delete this key. They only append to most keys, because an overwrite hides earlier losses.
    pub(super) fn is_overwritten(self) -> bool {
        self.number.is_multiple_of(3)
    }

    pub(super) fn name(self) -> String {
        format!("{self:?}")
    }
}

impl Debug for Key {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}{}", self.kind, self.number)
    }
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Read,
    /// Adds its number to the value, or begins one.
    Append,
    /// Replaces the value with its number.
    Put,
    Delete,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// Acknowledged. `found_nothing`: the owner has said that the key was absent before.
    Done {
        found_nothing: bool,
    },
    /// The owner has answered that the value may be missing, or that another client was faster.
    Refused,
    NotExecuted,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Operation {
    pub(super) number: u64,
    pub(super) node: usize,
    pub(super) action: Action,
    pub(super) key: Key,
    /// From the call to its outcome, or to its deadline if the node has ended.
    pub(super) time: Range<Duration>,
    pub(super) outcome: Outcome,
}

impl Operation {
    pub(super) fn is_done(&self) -> bool {
        matches!(self.outcome, Outcome::Done { .. })
    }

    pub(super) fn found_nothing(&self) -> bool {
        self.outcome == Outcome::Done { found_nothing: true }
    }

    pub(super) fn may_have_written(&self) -> bool {
        self.action != Action::Read && (self.is_done() || self.outcome == Outcome::Unknown)
    }

    /// Whether this may have taken effect after `other`, by clocks that differ as much as those of the stores.
    pub(super) fn may_follow(&self, other: &Self) -> bool {
        self.time.end + Duration::from_millis(20) >= other.time.start
    }
}

/// A cut, and when it was in force.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) cut: Cut,
    pub(super) time: Range<Duration>,
}

impl Partition {
    /// The side to which an operation was confined from its call to its outcome.
    pub(super) fn side_of(&self, operation: &Operation) -> Option<usize> {
        let is_within = self.time.start < operation.time.start && operation.time.end < self.time.end;
        let side = self.cut.sides.iter().position(|side| side.nodes.contains(&operation.node));
        // In a cut one way, the requests of the second side arrive, and only their answers do not.
        let may_have_crossed = self.cut.shape == Shape::OneWay && side == Some(1) && !operation.is_done();
        if is_within && self.cut.shape != Shape::Bridge && !may_have_crossed { side } else { None }
    }
}

/// Something that a node did at a time.
#[derive(Copy, Clone, Debug)]
pub(super) struct Sighting {
    pub(super) node: usize,
    pub(super) at: Duration,
}

/// What has happened in one round.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) operations: Vec<Operation>,
    pub(super) partitions: Vec<Partition>,
    pub(super) timers: Vec<Sighting>,
    pub(super) ready: Vec<Sighting>,
}

/// What has become of one key in a round.
pub(super) struct KeyHistory<'a> {
    pub(super) key: Key,
    pub(super) before: &'a Value,
    pub(super) after: &'a Value,
    /// The writes that may have taken effect.
    pub(super) writes: Vec<&'a Operation>,
}

impl KeyHistory<'_> {
    pub(super) fn write(&self, number: u64) -> Option<&Operation> {
        self.writes.iter().copied().find(|write| write.number == number)
    }

    pub(super) fn writes_of(&self, action: Action) -> impl Iterator<Item = &Operation> {
        self.writes.iter().copied().filter(move |write| write.action == action)
    }

    /// The puts and deletions that may have replaced a write.
    pub(super) fn overwrites_of(&self, write: &Operation) -> impl Iterator<Item = &Operation> {
        let overwrites = self.writes_of(Action::Put).chain(self.writes_of(Action::Delete));
        overwrites.filter(|other| other.number != write.number && other.may_follow(write))
    }

    /// Whether the final value shows a write.
    pub(super) fn shows(&self, write: &Operation) -> bool {
        if write.action != Action::Delete {
            return self.after.contains(&write.number);
        }
        let Some(first) = self.after.first() else { return true };
        // A write without an answer may take effect at any later time, so a deletion may rightly have found nothing.
        self.write(*first).is_some_and(|first| first.may_follow(write) || !first.is_done() && write.found_nothing())
    }

    /// Whether an acknowledged write is gone, although no client has overwritten it.
    pub(super) fn has_lost(&self, write: &Operation) -> bool {
        write.is_done() && !self.shows(write) && self.overwrites_of(write).next().is_none()
    }
}

impl Debug for KeyHistory<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} was {:?} and is {:?}, after", self.key, self.before, self.after)?;
        for Operation { number, node, action, time, outcome, .. } in &self.writes {
            write!(f, "\n      {number}: {action:?} at n{node}, {time:.3?}, {outcome:?}")?;
        }
        Ok(())
    }
}
