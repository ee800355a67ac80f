//! Applies the bandwidth of a script, and records the traffic meanwhile.

use super::Stage;
use crate::test_kit::incident::script::{Bandwidth, Script};
use crate::test_kit::incident::traffic::{Reading, Traffic};

#[derive(Copy, Clone)]
pub(super) struct Metering {
    scale: u64,
}

impl Stage {
    pub(super) fn begin_metering(&self, script: &Script) {
        if script.has_sizes() {
            self.sim.shared().lock().stage.metering = Some(Metering { scale: script.scale() });
            self.set_bandwidth(script.scaled_bandwidth());
            self.record_traffic();
        }
    }

    /// Lifts the bandwidth of the script. Later traffic does not count.
    pub fn end_metering(&self) {
        self.record_traffic();
        let metering = self.sim.shared().lock().stage.metering.take();
        if metering.is_some() {
            self.set_bandwidth(Bandwidth::default());
        }
    }

    fn set_bandwidth(&self, bandwidth: Bandwidth) {
        for node in self.nodes_with(|_| true) {
            self.sim.limit_link(node, bandwidth.link);
            self.sim.limit_disk(node, bandwidth.disk);
        }
    }

    pub(super) fn record_traffic(&self) {
        let Some(Metering { scale }) = self.sim.shared().lock().stage.metering else { return };
        let nodes = self.nodes_with(|_| true);
        let sent_bytes = nodes.iter().map(|node| self.sim.sent_bytes(*node)).sum();
        let written_bytes = nodes.iter().map(|node| self.sim.written_bytes(*node)).sum();
        let reading = Reading { at: self.now(), total: Traffic { sent_bytes, written_bytes, scale } };
        self.history().traffic.push(reading);
    }
}
