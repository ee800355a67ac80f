//! Connects the work of a node to its start, its reports and its shutdown.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use swimring_proto::jobs::Record;
use swimring_proto::member_report::MemberReport;
use swimring_runtime::host::{Host, Prepared};
use swimring_runtime::lock::Lock;
use swimring_runtime::os::system::Clock;
use swimring_runtime::tasks::Tasks;
use tokio::sync::mpsc;

use crate::driver::{Driver, Input};
use crate::{LAST_CALL, Work, handover, jobs};

/// Adds the services of work to a node. Returns the handle for the application, and the one for [`Prepared::start`].
pub fn prepare(node: &mut Prepared) -> (Arc<Work>, Box<dyn Tasks>) {
    let (work, inputs) = Work::new(node.command_readers().clone());
    node.add_service(handover::SERVICE, work.service());
    node.add_service(jobs::SERVICE, work.jobs.service(Clock::new(Arc::clone(node.system()))));
    let unstarted = Unstarted { inputs, job_records: node.job_records() };
    (Arc::new(work.clone()), Box::new(NodeTasks { work, unstarted: Lock::new(Some(unstarted)) }))
}

struct NodeTasks {
    work: Work,
    unstarted: Lock<Option<Unstarted>>,
}

struct Unstarted {
    inputs: mpsc::UnboundedReceiver<Input>,
    job_records: Vec<Record>,
}

impl Tasks for NodeTasks {
    fn start(&self, host: &Host) {
        let Unstarted { inputs, job_records } = self.unstarted.lock().take().expect("a node starts once");
        self.work.jobs.start(host, job_records);
        host.calls().spawn(Driver::new(host.clone(), self.work.clone()).run(inputs));
    }

    fn add_to<'a>(&'a self, host: &'a Host, report: &'a mut MemberReport) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            report.work = self.work.reports().await;
            report.live = self.work.live_reports();
            report.live_troubles = self.work.troubles.report(host.clock().now());
            report.jobs = self.work.jobs.kept_reports(host);
        })
    }

    fn has_key_tasks(&self) -> bool {
        self.work.live.lock().iter().any(|owner| !owner.is_empty())
    }

    fn withdraw_offers(&self) {
        self.work.leaving.cancel();
    }

    fn withdraw_last_actors(&self) {
        for owner in self.work.live.lock().iter().filter(|owner| !owner.has_successor()) {
            owner.withdraw();
        }
    }

    fn withdraw_actors(&self) {
        for owner in self.work.live.lock().iter() {
            owner.withdraw();
        }
    }

    fn has_ending_tasks(&self) -> bool {
        let Work { finished, live, .. } = &self.work;
        !finished.is_cancelled() || live.lock().iter().any(|owner| owner.is_withdrawn() && !owner.is_empty())
    }

    fn is_finished(&self) -> bool {
        let Work { finished, live, .. } = &self.work;
        finished.is_cancelled() && live.lock().iter().all(|owner| owner.is_withdrawn() && owner.is_empty())
    }

    fn await_unannounced_saves(&self) -> bool {
        self.work.live.lock().iter().any(|owner| owner.await_unannounced_saves())
    }

    fn note_time_left(&self, left: Duration, grace: Duration) {
        if left <= LAST_CALL.min(grace / 4) {
            self.work.last_call.cancel();
        }
    }

    fn cut_off(&self) {
        self.work.cut_off.cancel();
    }

    fn count_running_actors(&self) -> usize {
        self.work.live_reports().iter().map(|live| live.running + live.stopping + live.overdue).sum()
    }

    fn count_unsaved_actors(&self) -> usize {
        self.work.unsaved.load(Ordering::Relaxed)
    }

    fn forget_unsaved_actors(&self) {
        if !self.work.leaving.is_cancelled() {
            self.work.unsaved.store(0, Ordering::Relaxed);
        }
    }
}
