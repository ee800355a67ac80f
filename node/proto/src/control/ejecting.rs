//! Connects [`Ejection`](crate::ejection::Ejection) to the data plane and to the gossip connections.

use swimring_membership::{Instant, NodeId};

use super::Control;
use crate::ejection::{Heartbeat, Message};
use crate::eligibility::Cause;

impl Control {
    /// From the first heartbeat on, the node ejects itself if they stop.
    #[doc(hidden)]
    pub fn handle_heartbeat(&mut self, now: Instant, heartbeat: Heartbeat) {
        // One silent member is enough to hold up the writes of a store again.
        let holds_up_writes = self.probation.cause() == Some(Cause::SilentStore) && heartbeat.has_silent_witnesses();
        if holds_up_writes || !heartbeat.works() {
            self.probation.note_trouble(now);
        }
        self.ejection.handle_heartbeat(now, &self.membership, &mut self.probation, heartbeat);
        self.process_events(now);
    }

    pub(super) fn on_ejection_message(&mut self, now: Instant, from: NodeId, message: Message) {
        self.ejection.handle_message(now, &self.membership, &mut self.probation, from, message);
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
