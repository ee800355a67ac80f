//! Measures traffic and failure verdicts over a period of time.

use std::fmt;

use serde::Serialize;
use swimring_membership::Instant;

use super::World;
use super::WorldEvent;
use crate::checks::Property;
use crate::experiments::memberlist::Failure;
use crate::network::Traffic;

/// Traffic and failure verdicts during a `measure` step.
#[derive(Clone, Debug, Serialize)]
pub struct Measured {
    /// Start of the period, in seconds of world time.
    pub from_s: f64,
    /// End of the period, in seconds of world time.
    pub to_s: f64,
    /// Average number of running processes.
    pub nodes: f64,
    /// Bytes that a node sent per second, with headers and acknowledgements.
    pub sent_bytes_per_node_s: f64,
    /// Bytes that a node received per second.
    pub received_bytes_per_node_s: f64,
    /// Packets that a node sent per second.
    pub sent_packets_per_node_s: f64,
    /// Handshakes that a node started per hour.
    pub handshakes_per_node_h: f64,
    /// How often a node considered another one dead.
    pub downs: u64,
    /// How many of these verdicts were wrong, because the process was running.
    pub false_downs: u64,
    #[serde(skip)]
    before: Option<(Traffic, f64)>,
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "from {:.0} s to {:.0} s: {:.0} nodes, each sent {:.0} bytes in {:.1} packets a second, got {:.0} bytes, and \
             began {:.1} handshakes an hour; declared down {} times, of them {} a node that was up",
            self.from_s,
            self.to_s,
            self.nodes,
            self.sent_bytes_per_node_s,
            self.sent_packets_per_node_s,
            self.received_bytes_per_node_s,
            self.handshakes_per_node_h,
            self.downs,
            self.false_downs
        )
    }
}

impl World {
    /// Starts a measurement.
    pub(crate) fn measure(&mut self, until: Instant) -> usize {
        let number = self.measured.len();
        self.measured.push(Measured {
            from_s: self.now.as_nanos() as f64 / 1e9,
            to_s: 0.0,
            nodes: 0.0,
            sent_bytes_per_node_s: 0.0,
            received_bytes_per_node_s: 0.0,
            sent_packets_per_node_s: 0.0,
            handshakes_per_node_h: 0.0,
            downs: 0,
            false_downs: 0,
            before: Some((self.network.total(), self.node_seconds())),
        });
        self.schedule(until, WorldEvent::Delayed(crate::world::faults::DelayedPart::Measure(number)));
        1
    }

    pub(crate) fn end_measure(&mut self, number: usize) {
        let total = self.network.total();
        let node_seconds = self.node_seconds();
        let now = self.now;
        let measured = &mut self.measured[number];
        let Some((before, node_seconds_before)) = measured.before.take() else { return };
        measured.to_s = now.as_nanos() as f64 / 1e9;
        let node_seconds = (node_seconds - node_seconds_before).max(f64::MIN_POSITIVE);
        let per_node_s = |after: u64, before: u64| (after - before) as f64 / node_seconds;
        measured.nodes = node_seconds / (measured.to_s - measured.from_s);
        measured.sent_bytes_per_node_s = per_node_s(total.sent.bytes, before.sent.bytes);
        measured.received_bytes_per_node_s = per_node_s(total.received.bytes, before.received.bytes);
        measured.sent_packets_per_node_s = per_node_s(total.sent.packets, before.sent.packets);
        measured.handshakes_per_node_h = per_node_s(total.handshakes, before.handshakes) * 3_600.0;
        self.check_measured(number);
    }

    /// Checks a measurement against the limits in the plan.
    fn check_measured(&mut self, number: usize) {
        let measured = self.measured[number].clone();
        let expect = self.plan.expect;
        let sent = measured.sent_bytes_per_node_s;
        let handshakes = measured.handshakes_per_node_h;
        let bounds = [
            (Property::L2, expect.false_downs, measured.false_downs as f64, "false downs"),
            (Property::L9, expect.sent, sent, "bytes a second"),
            (Property::L9, expect.handshakes, handshakes, "handshakes an hour"),
        ];
        for (property, most, is, what) in bounds {
            let Some(most) = most else { continue };
            self.check_all(property, is <= most as f64, || format!("{most} {what} at most, but {measured}"));
        }
    }

    /// The number of members in the view of each running node.
    pub fn sizes(&self) -> impl Iterator<Item = usize> {
        let up = self.hosts.iter().filter_map(|host| host.control.as_ref());
        up.map(|control| control.membership().roster().present_count())
    }

    /// Starts recording which node considers which one dead.
    pub fn keep_downs(&mut self) {
        self.downs = Some(Vec::new());
    }

    /// The recorded verdicts.
    pub fn downs(&self) -> &[Failure] {
        self.downs.as_deref().unwrap_or_default()
    }

    /// Records that `observer` considers a node dead.
    pub(super) fn record_down(&mut self, observer: usize, id: swimring_membership::NodeId) {
        if self.downs.is_none() && self.measured.iter().all(|measured| measured.before.is_none()) {
            return;
        }
        let Some(subject) = self.named.get(&id).and_then(|hosts| hosts.first()).copied() else { return };
        let up = self.hosts[subject].is_up();
        let at = self.now;
        if let Some(downs) = &mut self.downs {
            downs.push(Failure { at, observer, subject });
        }
        for measured in self.measured.iter_mut().filter(|measured| measured.before.is_some()) {
            measured.downs += 1;
            measured.false_downs += u64::from(up);
        }
    }
}
