//! Stores the votes of the majority rule, and tells the rest of the node whether it has a majority.

use swimring_membership::Instant;
use swimring_proto::majority::Majority;

use super::Driver;
use crate::log_event;
use crate::majority::Change;

impl Driver {
    /// Tells the rule which of its votes have reached the disk, and how far the store is.
    pub(super) fn follow_stored_votes(&mut self, now: Instant) {
        if let Some(stored) = self.state.poll_stored_votes() {
            self.control.command_majority(now, |majority| majority.handle_stored(stored));
        }
        if let Some(state) = &self.majority {
            self.control.set_store_status(now, state.store_status());
        }
    }

    pub(super) fn follow_majority(&mut self, now: Instant) {
        if let Some(unstored) = self.control.command_majority(now, Majority::poll_unstored) {
            self.state.store_votes(unstored);
        }
        let majority = self.control.majority();
        let Some((state, lease_until)) = self.majority.as_ref().zip(majority.lease_until()) else {
            return;
        };
        let standing = majority.standing();
        let voters = standing.voters;
        if standing.is_on_probation && !state.standing().is_on_probation {
            log_event!(
                self.log,
                WARN,
                event = "silent_store",
                "another member got no answer from this node's store: this node gives up its keys for a while"
            );
        }
        if state.set_fallback_left(self.control.fallback_left(now)) {
            log_event!(
                self.log,
                INFO,
                event = "slow_failover",
                "this node's lease has run short: it asks for long ones for ten minutes, so its failover takes longer"
            );
        }
        state.set_confirmed_at(majority.confirmed_at());
        match state.update(now, lease_until, standing, self.control.may_leave(now)) {
            Some(Change::Gained) => {
                log_event!(self.log, INFO, event = "majority", voters, "this node has a majority");
                state.note_absent(majority.absent_voters(self.control.membership()));
            }
            Some(Change::Lost) => {
                log_event!(
                    self.log,
                    ERROR,
                    event = "majority_lost",
                    voters,
                    "this node reaches no majority: it gives up its keys, and refuses calls until it does again"
                );
                self.is_view_outdated = true;
            }
            None => {}
        }
    }
}
