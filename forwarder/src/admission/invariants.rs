//! What must hold for the admission after each step. Builds with debug assertions check it.

use swimring_membership::{Instance, NodeId};

use super::{Admission, Running};

impl Admission {
    /// Checks the invariants once in as many steps as there are callers, so that the cost per step is constant.
    pub(super) fn after_step(&mut self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.unchecked_steps += 1;
        if self.unchecked_steps >= self.callers.len() {
            self.unchecked_steps = 0;
            self.assert_invariants();
        }
    }

    fn assert_invariants(&self) {
        assert!(self.callers.len() <= self.limits.callers_max, "the remembered callers have a limit");
        assert!(self.running.calls <= self.limits.calls_max, "the running calls have a limit");
        assert!(self.running.bytes <= self.limits.bytes_max, "their bodies have a limit");
        let mut total = Running::default();
        for (node, running) in &self.by_peer {
            self.assert_peer(*node, *running);
            total.calls += running.calls;
            total.bytes += running.bytes;
        }
        assert_eq!(total, self.running, "each running call counts for one peer");
    }

    fn assert_peer(&self, node: NodeId, running: Running) {
        assert!(running.calls <= self.limits.calls_of_peer_max, "the calls of a peer have a limit");
        assert!(running.bytes <= self.limits.bytes_of_peer_max, "the bodies of a peer have a limit");
        assert!(running.calls > 0 || running.bytes == 0, "only running calls hold bytes");
        let processes = self.callers.range(Instance { node, life: 0 }..=Instance { node, life: u64::MAX });
        assert!(processes.clone().next().is_some(), "a peer is forgotten with its last process");
        let calls: usize = processes.map(|(_, caller)| caller.running).sum();
        assert_eq!(calls, running.calls, "each running call counts for one process");
    }
}
