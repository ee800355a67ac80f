//! Derives a ring from another one, so that a join or a leave costs only as much as it moves.

use alloc::vec::Vec;

use crate::race::{self, Chunk, Outcome, VACANT};
use crate::ring::{Owners, Ring, RingMember};

/// A new race is cheaper if more owners than this have left, because each of their arcs is compared among all others.
const GONE_MAX: usize = 8;
/// It is also cheaper once one owner has joined for so many that have stayed.
const STAYED_PER_JOINED: usize = 3;
/// A horizon that is this many times too early leaves too many late arcs, and one that is too late takes too many darts.
const HORIZON_ERROR_MAX: u64 = 2;

impl Ring {
    /// Returns the ring of another member set. It equals the result of [`build`](Self::build), but is cheap to compute if
    /// few members differ.
    ///
    /// # Panics
    /// If there are more than 65,535 members. The configuration prevents that.
    #[must_use]
    pub fn change(&self, members: impl IntoIterator<Item = RingMember>) -> Self {
        let placement = self.placement();
        let new = Owners::of(placement, members, Some(&self.owners));
        let kept: Vec<u16> = (0..self.owners.len()).map(|old| self.owners.index_in(old, &new)).collect();
        let stayed: Vec<u16> = kept.iter().copied().filter(|index| *index != VACANT).collect();
        let joined: Vec<u16> = (0..new.len() as u16).filter(|index| stayed.binary_search(index).is_err()).collect();
        let gone = kept.len() - stayed.len();
        let horizon = self.outcome.horizon;
        let best_horizon = race::horizon(new.racers());
        let is_horizon_outdated = horizon.max(best_horizon) > HORIZON_ERROR_MAX * horizon.min(best_horizon);
        if gone > GONE_MAX || joined.len() * STAYED_PER_JOINED >= stayed.len() || is_horizon_outdated {
            return Self::race(placement, new);
        }

        let mut late = self.outcome.late.clone();
        let mut winners = Vec::with_capacity(self.outcome.winners.len());
        // One chunk at a time, while it is in the CPU's cache.
        for (number, old) in self.outcome.winners.chunks(self.outcome.winners.len() / late.len()).enumerate() {
            winners.extend(old.iter().map(|owner| kept[usize::from(*owner)]));
            let winners = &mut winners[number * old.len()..];
            let mut chunk = Chunk { number, racers: new.racers(), winners, horizon, late: &mut late[number] };
            if gone > 0 {
                chunk.award_vacant(&stayed);
            }
            if !joined.is_empty() {
                chunk.add_racers(&joined);
            }
        }
        Self::assembled(placement, new, Outcome { winners, horizon, late })
    }
}
