//! Tells membership what else decides whether a node may begin without its seeds: their refusals, and the node's past.

use swimring_membership::Instant;

use super::Control;
use crate::eligibility::Reason;
use crate::peers::{DialId, Target};

impl Control {
    /// A dial has failed, because one end does not accept the other as a node of its cluster.
    #[doc(hidden)]
    pub fn handle_dial_refused(&mut self, now: Instant, dial: DialId, why: String) {
        if let Some(Target::Seed(address)) = self.peers.target_of(dial) {
            self.membership.note_refusing_seed(address);
        }
        self.reported.set(Reason::OtherCluster, true);
        self.handle_dial_failed(now, dial, why);
    }

    /// The node's saved values name no other member.
    #[doc(hidden)]
    pub fn note_saved_alone(&mut self) {
        self.has_saved_alone = true;
    }

    /// No seed can let the last member of a cluster in.
    pub(super) fn continue_if_last_member(&mut self, now: Instant) {
        let is_last_member = match self.majority.lease_until() {
            // A sole voter that has accepted further voters gets no lease without their quorum.
            Some(until) => now < until && self.majority.voters().eq([self.me]),
            None => self.has_saved_alone,
        };
        if is_last_member {
            self.membership.continue_alone_if_due(now);
        }
    }
}
