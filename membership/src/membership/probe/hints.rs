//! Probes that begin early, because something hints at a member's death. A hint is never proof: only a probe fails.
//!
//! A host answers packets for a dead process with "port unreachable". So does a firewall, and the answer can be forged.
//! It starts a *short probe*, which removes the member only if a helper finds it silent too, while others answer.

use core::net::SocketAddr;
use core::time::Duration;

use super::Probe;
use crate::membership::Membership;
use crate::membership::purpose::Purpose;
use crate::{Incarnation, Instant, Member, NodeId, State};

/// A process gets at most one short probe in this time. If it has survived one, the hints about it are misleading.
const SHORT_PROBE_EVERY: Duration = Duration::from_secs(600);

/// The last short probe of a member.
#[derive(Copy, Clone, Debug)]
pub(super) struct ShortProbe {
    process_id: u64,
    started: Instant,
}

impl Membership {
    /// Reports that the host at this address has answered a packet of this node with ICMP's "port unreachable".
    pub fn handle_port_unreachable(&mut self, now: Instant, address: SocketAddr) {
        self.detect_stall(now);
        if !self.may_remove_quickly() {
            return;
        }
        let Some(member) = self.other_member_at(address) else { return };
        let target = member.record.peer();
        let incarnation = member.incarnation;
        let process_id = member.record.process_id();
        let is_recent = |last: &ShortProbe| last.process_id == process_id && now < last.started + SHORT_PROBE_EVERY;
        if !self.prober.short_probes.get(&target.id).is_some_and(is_recent) {
            self.prober.short_probes.insert(target.id, ShortProbe { process_id, started: now });
            self.start_probe(now, target, Purpose::ClosedPort { incarnation });
        }
    }

    /// Reports a packet from an address after its "port unreachable". So a firewall has sent that, and not the host of a dead process.
    #[doc(hidden)]
    pub fn handle_packet_from_closed_port(&mut self, now: Instant, address: SocketAddr) {
        // With leases, removing a living member loses no write, and ends the wait for it.
        if self.expects_leases() {
            return;
        }
        let Some(target) = self.other_member_at(address).map(|member| member.record.peer()) else { return };
        let overtaken_for = self.short_probe_timeout(target.id) / 4;
        self.prober.probes.retain(|_, probe| {
            let is_short = probe.target == target && matches!(probe.purpose, Purpose::ClosedPort { .. });
            // The error may have overtaken the last packets of a dead process.
            !is_short || now < probe.started + overtaken_for
        });
    }

    /// Reports that a member leaves calls unanswered. It is probed out of turn.
    pub fn handle_stalled_calls(&mut self, now: Instant, id: NodeId) {
        self.detect_stall(now);
        if id == self.me.id || !self.overlay.observes(id) || self.is_overloaded() {
            return;
        }
        let Some(target) = self.roster.present(id).map(|member| member.record.peer()) else { return };
        if self.suspicions.contains_key(&id) {
            self.hasten_suspicion(now, id);
        } else if !self.prober.is_probing(target, Purpose::is_thorough) && self.take_extra_probe(now) {
            self.start_probe(now, target, Purpose::Check);
        }
    }

    /// Without a mesh, the helpers would have to connect first.
    fn may_remove_quickly(&self) -> bool {
        self.joiner.joined
            && self.overlay.is_mesh()
            && !self.is_overloaded()
            && self.all_expect_quick_removals()
            && self.removal_delay().is_zero()
    }

    fn other_member_at(&self, address: SocketAddr) -> Option<&Member> {
        let is_there =
            |own: SocketAddr| own.port() == address.port() && own.ip().to_canonical() == address.ip().to_canonical();
        let others = self.roster.iter().filter(|(id, member)| *id != self.me.id && member.state.is_present());
        others.map(|(_, member)| member).find(|member| {
            let profile = member.record.profile();
            is_there(profile.gossip) || is_there(profile.calls)
        })
    }

    /// 50 ms in a LAN.
    pub(super) fn short_probe_timeout(&self, id: NodeId) -> Duration {
        let round_trip = self.prober.round_trips.get(&id).copied().unwrap_or_default();
        (self.config.probe_step_floor * 5 / 3).max(round_trip * 4)
    }

    /// Removes the silent member, or waits for more evidence. After a period, the probe ends like any other.
    pub(super) fn on_short_probe_timeout(&mut self, now: Instant, due: Instant, seq: u32, incarnation: Incarnation) {
        let Some(probe) = self.prober.probes.get(&seq) else { return };
        let target = probe.target;
        let period = self.config.period(self.roster.present_count());
        let extension = self.short_probe_timeout(target.id) / 2;
        let is_late = now.since(due) > extension / 2;
        if self.roster.present(target.id).is_none_or(|member| member.incarnation != incarnation) {
            self.prober.probes.remove(&seq);
        } else if self.is_conclusive(probe, is_late) && self.may_remove_quickly() {
            self.prober.probes.remove(&seq);
            self.stats.probes_failed += 1;
            self.accuse(now, target);
            self.declare_gone(now, target.id, State::Down, incarnation);
        } else if now < probe.started + period * (self.health + 1) {
            self.extend_probe(now, seq, extension, false);
            self.probe_controls(now, target.id);
        } else {
            self.on_probe_timeout(now, due, seq);
        }
    }

    fn is_conclusive(&self, probe: &Probe, is_late: bool) -> bool {
        if self.roster.present_count() == 2 {
            // No helper exists. After a late timer, the answer may wait to be read.
            return probe.sent > 0 && !is_late;
        }
        probe.sent > 0 && probe.nacks > 0 && self.prober.answers.two_in_a_row_since(probe.evidence_from)
    }
}

#[cfg(test)]
mod tests;
