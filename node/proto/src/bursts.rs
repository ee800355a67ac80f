//! How a node publishes views while many members change at once, as in a mass start.
//!
//! Each ring that a node publishes causes work at the stores of all members. So an overloaded node takes the changes of a burst together.

use std::time::Duration;

use swimring_membership::{Phase, State};

use super::view::View;

/// In a burst, a node pauses after a view for this many times as long as that took, up to a limit.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(6);

/// The longest time that a joiner waits for other joiners.
const JOINER_PATIENCE_MAX: Duration = Duration::from_secs(8);

/// Whether this node, once it owns keys, has taken arcs from most members. Its store then needs connections to all of them.
pub fn takes_keys_from_most(view: &View) -> bool {
    let has_weight = view.member(view.me().node).is_some_and(|me| me.record.profile().weight > 0);
    let members = view.members().filter(|member| member.is_in_service()).count();
    let own_arcs = (1 << view.placement().arcs_log2) / members.max(1);
    has_weight && own_arcs >= members
}

/// The members of a view that are about to change the ring.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct PendingChanges {
    joining: usize,
    suspected: usize,
}

impl PendingChanges {
    /// Counts them.
    pub fn of(view: &View) -> Self {
        let present = || view.members().filter(|member| member.is_in_service());
        Self {
            joining: present().filter(|member| member.record.phase() == Phase::Joining).count(),
            suspected: present().filter(|member| member.state == State::Suspect).count(),
        }
    }

    /// Whether the next ring is worth building ahead. If several members are joining, it cannot be foreseen.
    pub fn foretell_next_ring(self) -> bool {
        self.joining == 1
    }

    /// How long a joiner waits for other joiners before it takes keys, if its own preparation `took` so long.
    pub fn patience_of_joiner(self, took: Duration) -> Duration {
        if self.joining > 1 { (took / 2).min(JOINER_PATIENCE_MAX) } else { Duration::ZERO }
    }

    /// How long to wait before the next view, if publishing this one `took` so long.
    pub fn pause_after(self, took: Duration) -> Duration {
        let is_burst = self.joining + self.suspected > 1;
        if is_burst { took.saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX) } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOOK: Duration = Duration::from_millis(100);

    #[test]
    fn a_single_join_or_suspicion_delays_no_view() {
        assert_eq!(PendingChanges { joining: 1, suspected: 0 }.pause_after(TOOK), Duration::ZERO);
        assert_eq!(PendingChanges { joining: 0, suspected: 1 }.pause_after(TOOK), Duration::ZERO);
    }

    #[test]
    fn a_joiner_waits_only_if_others_are_joining_and_not_for_long() {
        assert_eq!(PendingChanges { joining: 1, suspected: 1 }.patience_of_joiner(TOOK), Duration::ZERO);
        let burst = PendingChanges { joining: 2, suspected: 0 };
        assert!(burst.patience_of_joiner(TOOK) > Duration::ZERO);
        assert_eq!(burst.patience_of_joiner(Duration::MAX), JOINER_PATIENCE_MAX);
    }

    #[test]
    fn in_a_burst_a_slower_node_pauses_for_longer_up_to_a_limit() {
        let burst = PendingChanges { joining: 1, suspected: 1 };
        assert!(burst.pause_after(TOOK) > TOOK);
        assert!(burst.pause_after(TOOK * 2) > burst.pause_after(TOOK));
        assert_eq!(burst.pause_after(Duration::MAX), PAUSE_MAX);
    }
}
