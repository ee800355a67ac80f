//! What must hold for membership after each step. Builds with debug assertions check it.

use alloc::collections::BTreeSet;

use super::purpose::Purpose;
use super::{Membership, Timer};
use crate::State;

impl Membership {
    /// Checks the invariants once in as many steps as there are members, so that the cost per step is constant.
    pub(super) fn after_step(&mut self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.unchecked_steps += 1;
        if self.unchecked_steps >= self.roster.len() {
            self.unchecked_steps = 0;
            self.assert_invariants();
        }
    }

    fn assert_invariants(&self) {
        assert!(self.health <= self.config.health_max, "the health score has a limit");
        assert!(self.fence() <= self.fence_heard(), "the next fence is above this node's own");
        self.rumours.assert_invariants();
        self.assert_roster();
        // A node that has stopped has abandoned its probes, and no longer defends its record.
        if !self.me.stopped {
            self.assert_own_row();
            self.assert_probes();
            self.assert_suspicions();
        }
    }

    fn assert_roster(&self) {
        let mut counts = [0; 4];
        for (id, member) in self.roster.iter() {
            counts[member.state as usize] += 1;
            assert!(self.roster.tombstone(id).is_none(), "a listed member has no tombstone");
            if !member.state.is_present() && id != self.me.id {
                assert!(self.has_timer(Timer::Reap(id)), "a member that is gone is reaped");
            }
        }
        for id in self.leaseholders() {
            assert_eq!(self.roster.get(id).map(|member| member.state), Some(State::Down), "a leaseholder is down");
        }
        for id in self.leases.timed() {
            assert!(self.has_timer(Timer::Lease(id)), "each lease ends");
        }
        for state in [State::Alive, State::Suspect, State::Down, State::Left] {
            assert_eq!(self.roster.count(state), counts[state as usize], "the roster counts its members");
        }
        assert_eq!(self.roster.digest(), self.roster.digest_from_scratch(), "the digest covers the present members");
    }

    fn assert_own_row(&self) {
        let own = self.roster.get(self.me.id).expect("a node lists itself");
        assert_eq!(own.state, State::Alive, "a node believes no accusation of itself");
        assert_eq!(own.record.hash(), self.me.record.hash(), "a node lists the record that it publishes");
    }

    fn assert_probes(&self) {
        assert!(self.has_timer(Timer::ProbeRound), "the probe rounds continue");
        for (seq, ..) in self.prober.in_flight() {
            assert!(self.has_timer(Timer::Probe(seq)), "each probe ends");
        }
        for seq in self.prober.relays.keys() {
            assert!(self.has_timer(Timer::Relay(*seq)), "each relayed ping ends");
        }
    }

    fn assert_suspicions(&self) {
        assert_eq!(self.suspicions.len(), self.roster.count(State::Suspect), "each suspect has a suspicion");
        let mut final_probes = BTreeSet::new();
        for (_, target, purpose) in self.prober.in_flight() {
            if let Purpose::FinalProbe { incarnation } = purpose {
                final_probes.insert((target, incarnation));
            }
        }
        for (&id, suspicion) in &self.suspicions {
            let incarnation = suspicion.incarnation;
            assert_eq!(self.roster.belief(id), Some((State::Suspect, incarnation)), "a suspicion is current");
            if suspicion.final_probe {
                assert!(final_probes.contains(&(id, incarnation)), "an awaited final probe is in flight");
            } else {
                assert!(self.has_timer(Timer::Suspicion(id)), "each suspicion ends");
            }
        }
    }

    fn has_timer(&self, timer: Timer) -> bool {
        self.timers.deadline(timer).is_some()
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;
    use crate::testing::{cluster, node, profile};
    use crate::{Incarnation, Instant, NodeId, Phase, Record};

    fn node_with_suspect() -> (Membership, NodeId) {
        let mut local = node("a");
        let other = Record::mint(&cluster(), &profile("b", 2), Incarnation::new(1, 0), Phase::Ready, 1);
        local.admit_and_spread(Instant::ORIGIN, other.clone());
        local.suspect(Instant::ORIGIN, other.id(), other.incarnation(), local.id());
        (local, other.id())
    }

    fn take_steps(local: &mut Membership) {
        for _ in 0..local.roster.len() {
            while local.poll_event().is_some() {}
        }
    }

    #[test]
    fn they_hold_after_a_stall_during_a_final_probe() {
        let (mut local, suspect) = node_with_suspect();
        local.start_final_probe(Instant::ORIGIN, suspect);
        take_steps(&mut local);
        local.handle_timeout(Instant::from_millis(60_000));
        take_steps(&mut local);
    }

    #[test]
    #[should_panic(expected = "each suspicion ends")]
    fn a_suspicion_without_a_timer_is_noticed() {
        let (mut local, suspect) = node_with_suspect();
        local.timers.cancel(Timer::Suspicion(suspect));
        take_steps(&mut local);
    }
}
