//! What must hold for connections and dials after each step. Builds with debug assertions check it.

use super::{FAILURES_MAX, Peers, Timer};

impl Peers {
    /// Checks the invariants once in as many steps as there are timers and queued dials, so that the cost per step is
    /// constant.
    pub(super) fn after_step(&mut self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.unchecked_steps += 1;
        if self.unchecked_steps >= self.timers.len() + self.window.queued() {
            self.unchecked_steps = 0;
            self.assert_invariants();
        }
    }

    fn assert_invariants(&self) {
        assert!(self.conns.len() <= self.config.connections_max, "connections have a limit");
        assert!(self.dials.len() + self.window.queued() <= self.config.dials_max, "dials have a limit");
        assert!(self.failures.len() <= FAILURES_MAX, "remembered failures have a limit");
        assert!(!self.closing || self.conns.is_empty() && self.dials.is_empty(), "nothing opens after closing");
        self.assert_connections();
        self.assert_dials();
        self.assert_window();
    }

    fn assert_connections(&self) {
        let listed: usize = self.by_peer.values().map(Vec::len).sum();
        assert_eq!(listed, self.conns.len(), "each connection is listed once");
        for (peer, ids) in &self.by_peer {
            let kept = ids.first().and_then(|id| self.conns.get(id)).expect("a listed peer has a connection");
            for &id in ids {
                let conn = self.conns.get(&id).expect("a listed connection is open");
                assert_eq!(conn.peer, *peer, "a connection is listed under its peer");
                assert_eq!(conn.process_id, kept.process_id, "only one process of a peer is connected");
                assert!(self.has_timer(Timer::Expiry(id)), "each connection expires");
                assert_eq!(self.has_timer(Timer::Age(id)), conn.dialled.is_some(), "the dialler renews a connection");
                assert_eq!(self.has_timer(Timer::Linger(id)), conn.retired, "only a retired connection lingers");
            }
        }
    }

    fn assert_dials(&self) {
        assert_eq!(self.dialling.len(), self.dials.len(), "a target has one dial at a time");
        for (id, dial) in &self.dials {
            assert_eq!(self.dialling.get(&dial.target), Some(id), "a dial is listed under its target");
            assert!(self.has_timer(Timer::Dial(*id)), "each dial ends");
        }
    }

    fn assert_window(&self) {
        for dial in self.window.slots() {
            assert!(self.has_timer(Timer::Overdue(dial)), "each slot becomes free");
        }
        for target in self.window.queued_targets() {
            assert!(!self.dialling.contains_key(&target), "a target that is being dialled is not queued");
        }
        assert!(self.window.queued() == 0 || self.window.slots().next().is_some(), "queued targets get their turn");
    }

    fn has_timer(&self, timer: Timer) -> bool {
        self.timers.deadline(timer).is_some()
    }
}
