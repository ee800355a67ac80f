//! What a node lists in its record: its services, so that it gets only calls that it can run, and its work.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swimring_membership::{OfferId, Offers, SERVICES_MAX, WorkOffer};
use swimring_proto::jobs;
use swimring_proto::view::{View, listed_id};
use tokio::sync::oneshot;

use super::{Host, HostSettings};
use crate::gossip::ControlRequest;
use crate::log_event;
use crate::tasks::Tasks;

const TASKS_CHECK_EVERY: Duration = Duration::from_millis(100);

impl Host {
    pub(super) fn tasks(&self) -> &dyn Tasks {
        &*self.0.tasks
    }

    /// Writes the records of jobs into the state directory.
    pub async fn store_jobs(&self, records: Vec<jobs::Record>) {
        self.ask(ControlRequest::StoreJobs(records)).await;
    }

    /// Lists this work in the node's record. Returns once the node's own view has it.
    pub async fn publish_work(&self, work: Vec<WorkOffer>) {
        let (done, published) = oneshot::channel();
        self.ask(ControlRequest::OfferWork(work, done)).await;
        // This fails only if the node has ended.
        _ = published.await;
    }

    /// Whenever this node has lost its keys, tells the gossip thread once their tasks have ended. Others then stop asking.
    pub(super) async fn report_ended_tasks(self) {
        let stopping = |view: &View| {
            let own = &view.member(view.me().node)?.record;
            own.commitments().stops_tasks.then(|| own.incarnation())
        };
        while let Some(view) = self.wait_for(|view| stopping(view).is_some()).await {
            if let Some(incarnation) = stopping(&view)
                && !self.tasks().has_key_tasks()
            {
                self.ask(ControlRequest::TasksEnded(incarnation)).await;
            }
            tokio::time::sleep(TASKS_CHECK_EVERY).await;
        }
    }

    /// How often this node has learnt that other members had removed it.
    pub fn removals(&self) -> u64 {
        self.0.gossip.published.removals.load(Ordering::Acquire)
    }
}

impl HostSettings {
    /// The offers with which the node starts. It adds its work once it is ready.
    pub(super) fn offers(&self) -> Offers {
        let mut offers = Offers::default();
        offers.services = self.listed_services();
        offers.services_only_weight = self.services_only.then_some(self.weight);
        offers
    }

    fn listed_services(&self) -> Option<Vec<OfferId>> {
        let of_calls = self.services.keys().map(|name| &**name);
        let of_streams = self.stream_services.keys().map(String::as_str);
        let services: BTreeSet<OfferId> = of_calls.chain(of_streams).filter_map(listed_id).collect();
        if services.len() > SERVICES_MAX {
            log_event!(
                self.log,
                WARN,
                services = services.len(),
                "a node can list at most {SERVICES_MAX} services: this one gets the calls of all services for its keys of the ring, and no others"
            );
            return None;
        }
        Some(services.into_iter().collect())
    }
}
