//! Watches the runtime of the data plane from the gossip thread, and logs when this node is ejected or returns.

use std::time::Duration;

use swimring_membership::Fault;
use tokio::runtime::Handle;

use super::Driver;
use crate::log_event;
use crate::telemetry::metrics;

pub(super) struct Watchdog {
    runtime: Handle,
    /// A worker adds to this only between two tasks.
    busy: Duration,
    was_ejected: bool,
}

impl Watchdog {
    pub(super) fn of_current_runtime() -> Self {
        Self { runtime: Handle::current(), busy: Duration::ZERO, was_ejected: false }
    }
}

impl Driver {
    pub(super) fn watch_runtime(&mut self) {
        let runtime = self.watchdog.runtime.metrics();
        let busy = (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
        if std::mem::replace(&mut self.watchdog.busy, busy) != busy {
            self.control.note_progress();
        } else if runtime.num_workers() > 1 && runtime.global_queue_depth() == 0 {
            // If the worker that polls for I/O blocks, the others sleep on until a task wakes one (tokio issue 4730).
            self.watchdog.runtime.spawn(async {});
        }
    }

    pub(super) fn follow_ejection(&mut self) {
        let ejection = self.control.membership().record().impairment().filter(|impairment| impairment.is_ejected);
        if std::mem::replace(&mut self.watchdog.was_ejected, ejection.is_some()) == ejection.is_some() {
            return;
        }
        self.is_view_outdated = true;
        let Some(ejection) = ejection else {
            return log_event!(self.log, INFO, event = "ready", "this node is back in service");
        };
        let why = if ejection.fault == Fault::StuckRuntime {
            "its runtime was stuck"
        } else {
            "its port for calls was blocked"
        };
        metrics::finding("ejected");
        log_event!(self.log, ERROR, event = "ejected", "this node was ejected, because {why}");
    }
}
