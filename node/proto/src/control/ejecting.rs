//! Connects [`Ejection`](crate::ejection::Ejection) to the data plane and to the gossip connections.

use swimring_membership::Instant;

use super::Control;
use crate::ejection::Heartbeat;

impl Control {
    /// From the first heartbeat on, the node ejects itself if they stop.
    #[doc(hidden)]
    pub fn handle_heartbeat(&mut self, now: Instant, heartbeat: Heartbeat) {
        if heartbeat.has_silent_witnesses() {
            self.majority.prolong_probation(now);
        }
        self.ejection.handle_heartbeat(now, &self.membership, heartbeat);
        self.process_events(now);
    }

    /// The runtime of the data plane has run some tasks.
    #[doc(hidden)]
    pub fn note_progress(&mut self) {
        self.ejection.note_progress();
    }

    pub(super) fn send_for_ejection(&mut self, now: Instant) {
        while let Some((node, message)) = self.ejection.poll_transmit() {
            self.send_repeated(now, node, message.encode());
        }
    }
}
