//! Collects from the links for which members this node waits.

use std::cmp::Reverse;

use swimring_membership::{Instance, Instant};
use swimring_proto::requests::SLOW_FROM;
use swimring_proto::waits::PeerWait;

use super::Calls;

/// Most members in one report.
const WAITS_MAX: usize = 4;

impl Calls {
    /// The store of another process has just answered a request that was sent at `asked`.
    pub fn note_store_answer(&self, from: Instance, asked: Instant) {
        let now = self.clock.now();
        if now.since(asked) >= SLOW_FROM
            && let Some(link) = self.links.find(from)
        {
            link.lock().waits().note_store_answer(asked, now);
        }
    }

    /// The members for which this node waits most.
    pub(crate) fn waits(&self) -> Vec<PeerWait> {
        let now = self.clock.now();
        let view = self.view();
        let mut waits = Vec::new();
        for (process, link) in self.links.in_order() {
            if let Some(member) = view.member(process.node).filter(|member| member.record.instance() == process) {
                waits.extend(link.lock().waits().report(now, member.record.profile().name.as_str()));
            }
        }
        waits.sort_by_key(|wait| Reverse(wait.weight()));
        waits.truncate(WAITS_MAX);
        waits
    }
}
