//! Derives a ring from another one, so that a join or a leave costs only as much as it moves.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::race::{self, Racer, VACANT};
use crate::ring::{Owners, Ring, RingMember};

/// If more than one in this many owners has joined or left, a new race is cheaper.
const CHANGED_SHARE_MAX: usize = 12;
/// The same holds once one in this many has joined since the last race: a new member throws its darts until the time when that race gave
/// away its last arc.
const GROWN_SHARE_MAX: usize = 4;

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
        let gone = kept.iter().filter(|index| **index == VACANT).count();
        let come = new.len() - (kept.len() - gone);
        if (gone + come) * CHANGED_SHARE_MAX > kept.len()
            || new.len().saturating_sub(self.race_size) * GROWN_SHARE_MAX > self.race_size
        {
            return Self::race(placement, new);
        }
        let mut table: Vec<u16> = self.table.iter().map(|owner| kept[usize::from(*owner)]).collect();
        let mut latest = self.latest;
        let stayed: Vec<(u16, &Arc<Racer>)> = kept
            .iter()
            .zip(self.owners.racers())
            .filter(|(index, _)| **index != VACANT)
            .map(|(i, r)| (*i, r))
            .collect();
        if gone > 0 {
            latest = latest.max(race::award_vacant(&stayed, &mut table));
        }
        let mut is_new: Vec<bool> = alloc::vec![true; new.len()];
        for (index, _) in &stayed {
            is_new[usize::from(*index)] = false;
        }
        for index in (0..new.len()).filter(|index| is_new[*index]) {
            race::add_racer(new.racers(), index as u16, latest, &mut table);
        }
        // With fewer members the last arcs are won later, which makes later joins more expensive. The lower count
        // triggers a new race earlier.
        let race_size = self.race_size.min(new.len());
        Self::assembled(placement, new, table, latest, race_size)
    }
}
