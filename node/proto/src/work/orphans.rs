//! Runs in other processes, such as those of `swimring run`, may outlive their node until its liveness lease ends.
//!
//! A killed node is removed much sooner than that. The next owner therefore waits for the rest of the lease.

use std::time::Duration;

use swimring_membership::ordered::OrderedMap;
use swimring_membership::{Instance, Instant, NodeId, State};

use crate::view::View;

/// How long it may take to kill the processes once their lease has ended.
const KILLED_WITHIN: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(super) struct Orphans {
    /// The peers that list the work, and since when each has been suspected.
    peers: OrderedMap<Instance, Option<Instant>>,
    /// Their lifetime in the last view. It shrinks with the cluster.
    lifetime: Duration,
    may_run_until: Option<Instant>,
}

impl Orphans {
    /// How long processes can outlive their node.
    pub(super) fn lifetime(view: &View) -> Duration {
        view.stall_limit() + KILLED_WITHIN
    }

    /// `peers`: the other members that list the work in this view.
    pub(super) fn follow(&mut self, now: Instant, view: &View, peers: &[NodeId]) {
        let mut former = std::mem::take(&mut self.peers);
        for member in peers.iter().filter_map(|peer| view.member(*peer)) {
            let process = member.record.instance();
            let suspected_at = former.remove(&process).flatten().unwrap_or(now);
            self.peers.insert(process, (member.state != State::Alive).then_some(suspected_at));
        }
        for (_, suspected_at) in former.into_iter().filter(|(process, _)| has_crashed(view, *process)) {
            let end = suspected_at.unwrap_or(now) + self.lifetime;
            self.may_run_until = self.may_run_until.max(Some(end));
        }
        self.lifetime = Self::lifetime(view);
        self.may_run_until.take_if(|until| *until <= now);
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.may_run_until
    }

    pub(super) fn may_run(&self) -> bool {
        self.may_run_until.is_some()
    }
}

fn has_crashed(view: &View, process: Instance) -> bool {
    view.member(process.node).is_some_and(|member| member.state == State::Down || member.record.instance() != process)
}
