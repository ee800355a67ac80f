//! Runs in other processes, such as those of `swimring run`, may outlive their node until its liveness lease ends.
//!
//! A killed node is removed much sooner than that. The next owner therefore waits for the rest of the lease.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant, NodeId, State};
use swimring_proto::view::View;

/// How long it may take to kill the processes once their lease has ended.
const KILLED_WITHIN: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// The peers that list the work, and since when each has been suspected.
    peers: BTreeMap<Instance, Option<Instant>>,
    /// Their lifetime in the last view. It shrinks with the cluster.
    lifetime: Duration,
}

impl Orphans {
    /// How long processes can outlive their node.
    pub(super) fn lifetime(view: &View) -> Duration {
        view.longest_liveness_lease() + KILLED_WITHIN
    }

    /// `peers`: the other members that list the work in this view. If some have crashed since the last one, returns when
    /// their processes have been killed.
    pub(super) fn follow(&mut self, now: Instant, view: &View, peers: &[NodeId]) -> Option<Instant> {
        let mut former = std::mem::take(&mut self.peers);
        for member in peers.iter().filter_map(|peer| view.member(*peer)) {
            let process = member.record.instance();
            let suspected_at = former.remove(&process).flatten().unwrap_or(now);
            self.peers.insert(process, (member.state != State::Alive).then_some(suspected_at));
        }
        let lifetime = std::mem::replace(&mut self.lifetime, Self::lifetime(view));
        let crashed = former.into_iter().filter(|(process, _)| has_crashed(view, *process));
        let killed_at = |(process, suspected_at): (Instance, Option<Instant>)| {
            if is_cleared(view, process) { now + KILLED_WITHIN } else { suspected_at.unwrap_or(now) + lifetime }
        };
        crashed.map(killed_at).max()
    }
}

/// Whether a verdict has ended the lease of a process that is no peer any more.
fn is_cleared(view: &View, process: Instance) -> bool {
    let member = view.member(process.node).filter(|member| member.record.instance() == process);
    view.trusts_voters() && member.is_some_and(|member| member.state == State::Down)
}

fn has_crashed(view: &View, process: Instance) -> bool {
    view.member(process.node).is_some_and(|member| member.state == State::Down || member.record.instance() != process)
}
