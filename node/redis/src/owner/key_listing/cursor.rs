//! How far a scan of keys is. A cursor means the same on all nodes, wherever the keys are.

use serde::{Deserialize, Serialize};
use swimring_values::replica::GROUPS_LOG2;

/// The first group that is not finished, and the first rank in it that is not listed.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) group: u32,
    pub(crate) rank: u32,
}

impl Cursor {
    pub(crate) const START: Self = Self::before(0);
    pub(crate) const END: Self = Self::before(1 << GROUPS_LOG2);

    pub(crate) const fn before(group: u32) -> Self {
        Self { group, rank: 0 }
    }

    /// The number for clients. Within a group it has more than 32 bits, so that releases up to 0.1.4 refuse it instead of
    /// ending the scan. It has fewer than 53, because some clients keep cursors in floats.
    pub(crate) fn encode(self) -> u64 {
        match self.rank {
            _ if self >= Self::END => 0,
            0 => self.group.into(),
            rank => u64::from(self.group + 1) << 32 | u64::from(rank),
        }
    }

    pub(crate) fn decode(number: u64) -> Self {
        match (number >> 32) as u32 {
            0 => Self::before(number as u32),
            high => Self { group: high - 1, rank: number as u32 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_between_groups_are_those_of_earlier_releases() {
        for (cursor, number) in
            [(Cursor::START, 0), (Cursor::before(7), 7), (Cursor { group: 0, rank: 5 }, 0x1_0000_0005)]
        {
            assert_eq!(cursor.encode(), number);
            assert_eq!(Cursor::decode(number), cursor);
        }
        assert_eq!(Cursor::END.encode(), 0);
    }
}
