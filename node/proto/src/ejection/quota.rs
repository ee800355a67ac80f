//! How many members may be ejected: never more than those that stay.

use std::time::Duration;

use swimring_membership::{Formats, Member, Membership, Phase};

/// What [`Ejection`](super::Ejection) has to know of the members.
pub(crate) trait Cluster {
    /// How long a liveness lease lasts.
    fn lease(&self) -> Duration;
    fn is_overloaded(&self) -> bool;
    fn can_do_without_me(&self) -> bool;
}

impl Cluster for Membership {
    fn lease(&self) -> Duration {
        self.stall_limit()
    }

    fn is_overloaded(&self) -> bool {
        Self::is_overloaded(self)
    }

    /// Impaired members queue up in the same order on all nodes: the ejected ones first, and then by id.
    fn can_do_without_me(&self) -> bool {
        let own = self.record();
        let others = || {
            self.roster()
                .iter()
                .map(|(_, member)| member)
                .filter(|member| member.state.is_present() && member.record.id() != own.id())
        };
        // The store of an earlier release would continue waiting for this node.
        if others().any(|member| !member.record.formats().contains(Formats::EJECTION)) {
            return false;
        }
        let mut out = 1;
        let mut staying = 0;
        // Only members with a weight can take the keys of one.
        for Member { record, .. } in
            others().filter(|member| member.record.profile().weight > 0 || own.profile().weight == 0)
        {
            let is_ahead = (!record.is_ejected(), record.id()) < (!own.is_ejected(), own.id());
            if record.impairment().is_some() && is_ahead {
                out += 1;
            } else if record.phase() == Phase::Ready || record.is_ejected() {
                staying += 1;
            }
        }
        out <= staying
    }
}
