//! Decides which of the clients that wait for one key to wake.
//!
//! Each version of a list wakes one client, the one that has waited longest. If its pop leaves elements, that version wakes the next.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::Instant;

use crate::commands::blocking::Need;

/// If a client that was woken takes nothing within this time, the next one is woken. It may have gone, or have used another key.
const TURN: Duration = Duration::from_millis(50);

/// What a key has.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(super) enum Supply {
    /// This node does not serve it.
    #[default]
    Elsewhere,
    Nothing,
    Elements {
        of: Need,
        version: u64,
    },
    /// A stream whose newest entry has this id.
    EntriesUpTo(u128),
}

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Place {
    need: Need,
    since_us: u64,
    number: u64,
}

/// Dropping a `W` wakes its client.
pub(super) struct Line<W> {
    waiters: BTreeMap<Place, W>,
    joined: u64,
    /// The version for which a client was woken last, and when its turn ends.
    turn: Option<(u64, Instant)>,
}

impl<W> Default for Line<W> {
    fn default() -> Self {
        Self { waiters: BTreeMap::new(), joined: 0, turn: None }
    }
}

impl<W> Line<W> {
    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub(super) fn join(&mut self, need: Need, since_us: u64, waiter: W) -> Place {
        self.joined += 1;
        let place = Place { need, since_us, number: self.joined };
        self.waiters.insert(place, waiter);
        place
    }

    pub(super) fn leave(&mut self, place: Place) {
        self.waiters.remove(&place);
    }

    /// Returns when to offer the same again.
    pub(super) fn offer(&mut self, now: Instant, supply: Supply) -> Option<Instant> {
        match supply {
            Supply::Elsewhere => self.waiters.clear(),
            Supply::Nothing => {}
            Supply::Elements { of, version } => return self.wake_next(now, of, version),
            Supply::EntriesUpTo(newest) => {
                while let Some(reader) =
                    self.first_from(Need::EntryAfter(0)).filter(|at| at.need < Need::EntryAfter(newest))
                {
                    self.leave(reader);
                }
            }
        }
        None
    }

    fn wake_next(&mut self, now: Instant, need: Need, version: u64) -> Option<Instant> {
        let next = self.first_from(need).filter(|place| place.need == need)?;
        if self.turn.is_none_or(|(offered, ends)| offered != version || ends <= now) {
            self.leave(next);
            self.turn = Some((version, now + TURN));
        }
        self.turn.map(|(_, ends)| ends)
    }

    fn first_from(&self, need: Need) -> Option<Place> {
        self.waiters.range(Place { need, since_us: 0, number: 0 }..).next().map(|(place, _)| *place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ORIGIN;

    fn left_after(line: &mut Line<char>, now: Instant, supply: Supply) -> String {
        line.offer(now, supply);
        line.waiters.values().collect()
    }

    #[test]
    fn each_version_and_each_missed_turn_wakes_the_client_that_has_waited_longest() {
        let mut line = Line::default();
        for name in "dbca".chars() {
            line.join(Need::List, name.into(), name);
        }
        let list = |version| Supply::Elements { of: Need::List, version };
        assert_eq!(left_after(&mut line, NOW, Supply::Elements { of: Need::SortedSet, version: 1 }), "abcd");
        assert_eq!(left_after(&mut line, NOW, list(2)), "bcd");
        assert_eq!(left_after(&mut line, NOW, list(2)), "bcd");
        assert_eq!(left_after(&mut line, NOW, list(3)), "cd");
        assert_eq!(left_after(&mut line, NOW + TURN, list(3)), "d");
        assert_eq!(left_after(&mut line, NOW, Supply::Elsewhere), "");
    }

    #[test]
    fn an_entry_wakes_all_readers_that_lack_it() {
        let mut line = Line::default();
        for (after, name) in [(1, 'a'), (4, 'b'), (5, 'c')] {
            line.join(Need::EntryAfter(after), 0, name);
        }
        assert_eq!(left_after(&mut line, NOW, Supply::EntriesUpTo(5)), "c");
    }
}
