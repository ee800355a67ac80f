//! The fences of tasks. Each is a *tick* and the *slot* of its node, so the two sides of a partition never take the same one.
//!
//! Ticks follow the time of day, and run ahead of it if a higher fence is known. They stay below [`FENCE_MAX`] until 2110.

use std::time::Duration;

use swimring_membership::{FENCE_MAX, Formats, NodeId};

use crate::view::View;

pub const TICK: Duration = Duration::from_millis(10);
const SLOTS: u64 = 1_024;
/// The beginning of 2024.
const FIRST_TICK: Duration = Duration::from_secs(1_704_067_200);
/// A cluster with lower fences has counted them up from 0, as 0.1.3 does.
const BY_TIME_FROM: u64 = 1 << 40;

/// The lowest fence of a time of day. 0 for a clock that is plainly wrong.
pub fn fence_at(time_of_day: Duration) -> u64 {
    let ticks = time_of_day.saturating_sub(FIRST_TICK).as_millis() / TICK.as_millis();
    u64::try_from(ticks * u128::from(SLOTS)).ok().filter(|fence| *fence < FENCE_MAX).unwrap_or(0)
}

/// Takes the fences for one kind of work.
#[derive(Debug, Default)]
pub struct Fences {
    /// The highest that this node or another member has taken.
    pub highest: u64,
    /// What the view and the time of day demand. That covers earlier owners that no present member has heard of.
    floor: u64,
    slot: u64,
    /// Members of earlier releases would take hours to follow a leap.
    may_leap: bool,
    view_version: Option<u64>,
}

impl Fences {
    pub fn follow(&mut self, view: &View, time_of_day: Duration) {
        if self.view_version.replace(view.version()) != Some(view.version()) {
            // The dead count too, because they may be on the other side.
            self.slot = slot_of(view.me().node, view.members().map(|member| member.record.id()));
            self.may_leap = view.members().all(|member| member.record.formats().contains(Formats::HIGH_FENCES));
        }
        let follows_time = self.may_leap && view.fence() >= BY_TIME_FROM;
        self.floor = view.fence().max(if follows_time { fence_at(time_of_day) } else { 0 });
    }

    pub fn hear(&mut self, fence: u64) {
        self.highest = self.highest.max(fence);
    }

    pub fn take_next(&mut self) -> u64 {
        let tick = self.highest.max(self.floor) / SLOTS + 1;
        self.highest = tick.saturating_mul(SLOTS).saturating_add(self.slot);
        self.highest
    }
}

/// The id of a node names its slot. If a member before it has that one, it takes the next free one.
fn slot_of(me: NodeId, sorted: impl Iterator<Item = NodeId>) -> u64 {
    let mut is_taken = [false; SLOTS as usize];
    let mut take = |node: NodeId| {
        let first = u128::from_be_bytes(node.to_bytes()) as u64 % SLOTS;
        let slot = (first..SLOTS).chain(0..first).find(|slot| !is_taken[*slot as usize]).unwrap_or(first);
        is_taken[slot as usize] = true;
        slot
    };
    for earlier in sorted.take_while(|node| *node != me).take(SLOTS as usize) {
        take(earlier);
    }
    take(me)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn members_have_different_slots_even_if_their_ids_name_the_same() {
        let members = (0..100).map(|number| NodeId::from_u128(number << 64));
        let slots: BTreeSet<u64> = members.clone().map(|me| slot_of(me, members.clone())).collect();
        assert_eq!(slots.len(), 100);
    }

    #[test]
    fn only_a_plausible_time_of_day_gives_a_fence() {
        let in_year = |year: u64| fence_at(Duration::from_secs((year - 1970) * 31_556_952));
        assert_eq!([in_year(1970), in_year(2200)], [0, 0]);
        assert!(BY_TIME_FROM < in_year(2025) && in_year(2025) < in_year(2110));
    }
}
