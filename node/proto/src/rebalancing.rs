//! The progress of a rebalancing, as members report it and operators read it.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::estimator::{Estimator, Outstanding};
pub use self::patience::Patience;
use crate::wording::duration;

mod estimator;
mod patience;

/// After so many seconds without a byte, a rebalancing counts as stalled. A request between stores times out earlier.
const STALLED_AFTER_S: u64 = 15;

/// How far a member or a cluster is with moving values.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Rebalancing {
    /// Whether values are replicated ahead of a join or a stop, while their keys have not moved yet.
    pub prefills: bool,
    /// The finished and the remaining steps. Only their ratio has a meaning.
    pub done: u64,
    pub left: u64,
    /// The time that the remaining steps take at the recent pace. `None`: there is no pace yet.
    pub remaining_s: Option<u64>,
    /// Seconds since data last moved. `None`: none has moved yet.
    pub idle_s: Option<u64>,
}

impl Rebalancing {
    /// The progress of several members together. Prefills come first, and have steps of another size, so they hide other moves.
    pub fn of_all(members: impl IntoIterator<Item = Self>) -> Option<Self> {
        members.into_iter().reduce(|one, other| {
            let idle_s = one.idle_s.into_iter().chain(other.idle_s).min();
            match (one.prefills, other.prefills) {
                (true, false) => Self { idle_s, ..one },
                (false, true) => Self { idle_s, ..other },
                _ => Self {
                    prefills: one.prefills,
                    done: one.done.saturating_add(other.done),
                    left: one.left.saturating_add(other.left),
                    remaining_s: one.remaining_s.max(other.remaining_s),
                    idle_s,
                },
            }
        })
    }

    /// Whether data has moved recently.
    pub fn is_flowing(&self) -> bool {
        self.idle_s.is_some_and(|idle_s| idle_s < STALLED_AFTER_S)
    }
}

impl fmt::Display for Rebalancing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = u128::from(self.done) + u128::from(self.left);
        let percent = 100 * u128::from(self.done) / total.max(1);
        write!(f, "{percent} % {}", if self.prefills { "prefilled" } else { "done" })?;
        match (self.remaining_s, self.idle_s) {
            (Some(remaining_s), _) => write!(f, ", about {} left", duration(remaining_s)),
            (None, Some(idle_s)) if !self.is_flowing() => write!(f, ", stalled for {}", duration(idle_s)),
            (None, _) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_needs_as_long_as_its_slowest_member() {
        let fast = Rebalancing { prefills: false, done: 90, left: 10, remaining_s: Some(1), idle_s: Some(0) };
        let slow = Rebalancing { done: 10, left: 89, remaining_s: Some(80), idle_s: Some(3), ..fast };
        let waiting = Rebalancing { left: 1, ..Rebalancing::default() };
        let all = Rebalancing::of_all([fast, slow, waiting]);
        assert_eq!(all, Some(Rebalancing { done: 100, left: 100, remaining_s: Some(80), ..fast }));
        let prefill = Rebalancing { prefills: true, ..fast };
        assert_eq!(Rebalancing::of_all([slow, prefill, waiting]), Some(prefill));
    }
}
