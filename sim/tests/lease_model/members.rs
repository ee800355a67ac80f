//! The members of the model, and the lists of voters that they choose.

use std::array;

use crate::promises::Promises;

pub(crate) type Member = usize;

/// How many members can start.
pub(crate) const NODES: usize = 6;

/// Stands for all members that a node has never heard of. It never starts, so it answers nothing.
pub(crate) const STRANGER: Member = NODES;

pub(crate) type PerMember<T> = [T; NODES + 1];

pub(crate) fn everyone() -> impl Iterator<Item = Member> {
    0..=STRANGER
}

#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Members(PerMember<bool>);

impl Members {
    pub(crate) fn those(mut is_in: impl FnMut(Member) -> bool) -> Self {
        Self(array::from_fn(&mut is_in))
    }

    pub(crate) fn has(self, member: Member) -> bool {
        self.0[member]
    }

    pub(crate) fn insert(&mut self, member: Member) {
        self.0[member] = true;
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Member> {
        everyone().filter(move |member| self.has(*member))
    }

    /// How many of them are a majority.
    pub(crate) fn quorum(self) -> usize {
        self.iter().count() / 2 + 1
    }
}

/// One edition of the list of voters. A node keeps it in its state directory.
#[derive(Copy, Clone, Debug)]
pub(crate) struct Voters {
    pub(crate) edition: usize,
    pub(crate) members: Members,
    /// The promises of earlier voters that were open when they chose this list.
    pub(crate) inherited: Promises,
}
