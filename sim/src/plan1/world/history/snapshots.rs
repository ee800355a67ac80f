//! Writes the state of whole nodes into the history.

use std::time::Duration;

use swimring::test_kit::driven::values::has_gap;
use swimring_membership::Phase;

use crate::incident::anomalies::SETTLED_AFTER;
use crate::incident::history::{Key, NodeState, Operation, Process, Snapshot};
use crate::incident::script::Verb;
use crate::world::World;
use crate::world::host::Host;

const SNAPSHOT_EVERY: Duration = Duration::from_millis(45);

fn process_of(host: &Host) -> Process {
    match host.whole {
        None if host.life == 0 => Process::Spare,
        None if host.leaving => Process::Left,
        None => Process::Crashed,
        Some(_) if host.is_stalled() => Process::Paused,
        Some(_) if host.leaving => Process::Leaving,
        Some(_) => Process::Running,
    }
}

impl World {
    /// Notes whether the stores are settled, and what they hold once they have been so for a while.
    pub(in crate::plan1::world) fn write_snapshot_if_due(&mut self) {
        let Some(writer) = &self.history else { return };
        if !self.has_whole_nodes() || self.now < writer.next_snapshot {
            return;
        }
        let at = self.elapsed();
        let settled_since = writer.history.snapshots.last().filter(|last| last.is_settled).map(|last| last.at);
        let is_settled = self.keepers_agree() && (settled_since.is_some() || self.keepers_rest());
        let is_due = is_settled && settled_since.is_some_and(|since| since + SETTLED_AFTER < at);
        let held = if is_due && !writer.is_audited { self.held_values() } else { Vec::new() };
        let nodes = (0..self.hosts.len()).map(|host| self.state_of(host)).collect();
        let reported_lost_writes = self.reported_lost_writes();

        let Some(writer) = &mut self.history else { return };
        writer.next_snapshot = self.now + SNAPSHOT_EVERY;
        writer.is_audited = is_due;
        writer.history.add_snapshot(Snapshot { at, is_settled, nodes, reported_lost_writes });
        for (key, result) in held.into_iter().enumerate() {
            let number = writer.add(Operation { is_probe: true, ..Operation::new(0, Some(key), Verb::Read, at..at) });
            writer.set_result(number, result);
        }
    }

    fn state_of(&mut self, index: usize) -> NodeState {
        let ring = self.write_ring(index);
        let host = &self.hosts[index];
        let state =
            NodeState { process: process_of(host), links: self.network.links_of(index), ..NodeState::default() };
        let Some(whole) = &host.whole else { return state };
        let is_present = |other: &&Host| whole.view.member(other.id).is_some_and(|member| member.is_in_service());
        NodeState {
            is_ready: whole.node().is_ready(),
            is_cordoned: whole.view.member(host.id).is_some_and(|own| own.record.phase() == Phase::Draining),
            is_ejected: whole.view.member(host.id).is_some_and(|own| own.record.is_ejected()),
            present: self.hosts.iter().filter(is_present).map(|other| other.index).collect(),
            ring,
            has_gap: has_gap(whole.node(), None),
            ..state
        }
    }

    /// Returns the index of the ring of a host.
    fn write_ring(&mut self, host: usize) -> Option<usize> {
        let ring = self.hosts[host].whole.as_ref()?.view.ring();
        if let Some(index) = self.history.as_ref()?.rings.get(&ring.digest()) {
            return Some(*index);
        }
        let holders_of = |key: &Key| {
            let owners = ring.owners(self.hasher.hash(key.name.as_bytes()), 1 + usize::from(self.copies()));
            owners.iter().filter_map(|owner| self.hosts.iter().rposition(|host| host.id == owner.id)).collect()
        };
        let holders = self.history_keys().iter().map(holders_of).collect();
        let writer = self.history.as_mut()?;
        writer.history.rings.push(holders);
        Some(*writer.rings.entry(ring.digest()).or_insert(writer.history.rings.len() - 1))
    }

    /// Notes whether a member in the caller's view says that the key of an operation is in a gap.
    pub(super) fn write_gap(&mut self, number: usize) {
        let Some(writer) = &mut self.history else { return };
        let operation = &mut writer.history.operations[number];
        let Some((key, caller)) = operation.key.zip(self.hosts[operation.node].whole.as_ref()) else { return };
        let nodes = self.hosts.iter().filter_map(|host| host.whole.as_ref());
        let mut members = nodes.filter(|whole| caller.view.lists_as_present(whole.view.me()));
        operation.is_in_gap |= members.any(|whole| has_gap(whole.node(), Some(self.values.key(key))));
    }
}
