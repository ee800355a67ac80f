//! Tells the socket for calls which members it reaches only through others.

use swimring_membership::{Instant, NodeId};

use super::Driver;

impl Driver {
    /// Calls wait for a member. Its whole link may be broken, or only its port for calls.
    pub(super) fn find_detour(&mut self, now: Instant, node: NodeId) {
        self.control.command(now, |membership| membership.find_detour(now, node));
        if let Some((member, relays)) = self.control.relays_to_try(node) {
            self.relay.search(member, relays);
        }
    }

    pub(super) fn follow_detours(&mut self) {
        let membership = self.control.membership();
        let Some((own, relays)) = self.followed.next(membership) else { return };
        self.relay.set(own, relays);
        for (id, through) in membership.detours() {
            let name = |id| membership.member(id).map(|member| member.record.profile().name.as_str());
            if self.port.should_log_about(&id, &through) {
                tracing::info!(
                    member = name(id),
                    through = name(through),
                    "a member does not answer this node, but another one; calls between them go through that one"
                );
            }
        }
    }
}
