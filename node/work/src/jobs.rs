//! Exchanges the records of jobs with the keepers, and stores them in the state directory. A cluster without jobs sends nothing.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::wire::Scope;
use swimring_membership::Instance;
use swimring_proto::jobs::{Board, Exchange, JobId, JobReport, Keepers, Record, Trouble};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::Host;
use swimring_runtime::lock::Lock;
use swimring_runtime::os::system::Clock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_runtime::telemetry::metrics::{JOB_ENDED, JOB_TROUBLE};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::driver::QUESTION_TIMEOUT;

pub(crate) const SERVICE: &str = "swimring.job-records";
/// How often a node begins a round without a cause. That spreads the last write of a crashed member, and the time of day.
const ROUND_EVERY: Duration = Duration::from_secs(30);
const GAUGES_EVERY: Duration = Duration::from_secs(1);
/// The pause after storing all records, for each of them.
const PAUSE_FOR_RECORD: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct Jobs {
    state: Lock<State>,
    /// Wakes the task that sends requests.
    has_requests: Notify,
    /// Wakes those that wait for records or responses.
    has_news: Notify,
}

#[derive(Default)]
struct State {
    board: Board,
    keepers: Keepers,
}

impl Jobs {
    /// `stored`: the records in the state directory.
    pub(crate) fn start(self: &Arc<Self>, host: &Host, stored: Vec<Record>) {
        let jobs = Arc::clone(self);
        let node = host.clone();
        host.calls().spawn(async move {
            if !node.has_moved().await {
                jobs.merge(stored);
            }
            tokio::join!(jobs.send_requests(&node), jobs.store(&node), jobs.begin_rounds(), jobs.set_gauges(&node));
        });
    }

    pub fn record(&self, id: &JobId) -> Record {
        self.state.lock().board.record(id)
    }

    /// The cluster's time of day.
    pub fn now_ms(&self, clock: &Clock) -> u64 {
        self.state.lock().keepers.time_of_day_ms(clock.now(), clock.time_of_day().as_millis() as u64)
    }

    /// Changes the board at once. The future waits until most keepers have that.
    pub fn change<F: FnOnce(&mut Board)>(&self, change: F) -> impl Future<Output = ()> + use<'_, F> {
        change(&mut self.state.lock().board);
        let round = self.begin_round();
        self.wait_for(move |state| state.keepers.have_most(round))
    }

    /// Fetches what all keepers know, or most if some are silent.
    pub async fn fetch(&self, host: &Host) {
        self.state.lock().keepers.follow(&host.view());
        let round = self.begin_round();
        if timeout(QUESTION_TIMEOUT, self.wait_for(|state| state.keepers.have_all(round))).await.is_err() {
            self.wait_for(|state| state.keepers.have_most(round)).await;
        }
    }

    pub fn reports(&self, host: &Host) -> Vec<JobReport> {
        let now_ms = self.now_ms(host.clock());
        self.state.lock().board.reports(now_ms, &host.view())
    }

    /// Empty unless this node is a keeper. The records of other nodes may be outdated.
    pub(crate) fn kept_reports(&self, host: &Host) -> Vec<JobReport> {
        let is_keeper = self.state.lock().keepers.includes_me;
        if is_keeper { self.reports(host) } else { Vec::new() }
    }

    fn merge(&self, records: Vec<Record>) {
        let board = &mut self.state.lock().board;
        for record in records {
            board.merge(record);
        }
        self.has_requests.notify_one();
    }

    pub(crate) fn service(self: &Arc<Self>, clock: Clock) -> Entry {
        let jobs = Arc::clone(self);
        Entry::new(handler(move |request: Request| ready(jobs.respond(&request.body, &clock)))).everywhere().uncounted()
    }

    fn respond(&self, request: &[u8], clock: &Clock) -> Result<Bytes, ServiceError> {
        let request: Exchange = serde_json::from_slice(request).map_err(ServiceError::new)?;
        self.merge(request.records);
        let changes = self.state.lock().board.since(request.received);
        Ok(encode(&Exchange { clock_ms: clock.time_of_day().as_millis() as u64, ..changes }))
    }

    fn begin_round(&self) -> u64 {
        let round = self.state.lock().keepers.begin_round();
        self.has_requests.notify_one();
        round
    }

    async fn wait_for(&self, is_true: impl Fn(&State) -> bool) {
        loop {
            let news = self.has_news.notified();
            if is_true(&self.state.lock()) {
                return;
            }
            news.await;
        }
    }

    async fn send_requests(self: &Arc<Self>, host: &Host) {
        loop {
            let view = host.view();
            let (requests, retry_at) = {
                let State { board, keepers } = &mut *self.state.lock();
                keepers.follow(&view);
                (
                    Vec::from_iter(std::iter::from_fn(|| keepers.poll_request(host.clock().now(), board))),
                    keepers.poll_timeout(),
                )
            };
            for (keeper, request) in requests {
                host.calls().spawn(Arc::clone(self).exchange(host.clone(), keeper, request));
            }
            self.has_news.notify_waiters();
            tokio::select! {
                biased;
                () = self.has_requests.notified() => {}
                () = host.clock().wait_for(retry_at) => {}
                Some(_) = host.wait_for(|newest| !std::ptr::eq(newest, &*view)) => {}
            }
        }
    }

    async fn exchange(self: Arc<Self>, host: Host, keeper: Instance, request: Exchange) {
        let options =
            CallOptions::new(SERVICE, "jobs", encode(&request), QUESTION_TIMEOUT).at(keeper.node, Scope::Members);
        let body = host.calls().call_boxed(options).await.into_result().ok();
        let mut response: Option<Exchange> = body.and_then(|body| serde_json::from_slice(&body).ok());
        if let Some(response) = &mut response {
            self.merge(std::mem::take(&mut response.records));
        }
        self.state.lock().keepers.handle_response(host.clock().now(), keeper, &request, response.as_ref());
        self.has_requests.notify_one();
    }

    async fn begin_rounds(&self) {
        self.wait_for(|state| state.board.changes() > 0).await;
        loop {
            sleep(ROUND_EVERY).await;
            self.begin_round();
        }
    }

    async fn store(&self, host: &Host) {
        let mut stored = 0;
        loop {
            self.wait_for(|state| state.board.changes() > stored).await;
            stored = self.state.lock().board.changes();
            let records = Vec::from_iter(self.state.lock().board.records().cloned());
            let pause = PAUSE_FOR_RECORD * records.len() as u32;
            host.store_jobs(records).await;
            sleep(pause).await;
        }
    }

    async fn set_gauges(&self, host: &Host) {
        self.wait_for(|state| state.board.changes() > 0).await;
        let mut shown = BTreeSet::<String>::new();
        loop {
            let reports = self.kept_reports(host);
            let names = BTreeSet::from_iter(reports.iter().map(|job| job.name.clone()));
            // A gauge cannot be removed.
            let forgotten =
                shown.difference(&names).map(|name| JobReport { name: name.clone(), ..JobReport::default() });
            for job in forgotten.chain(reports) {
                for trouble in Trouble::ALL {
                    metrics::gauge!(JOB_TROUBLE, "work" => job.name.clone(), "trouble" => trouble.name())
                        .set(u8::from(job.troubles.contains(&trouble)));
                }
                let ended_s = job.last.map_or(f64::NAN, |last| last.ended_ms as f64 / 1e3);
                metrics::gauge!(JOB_ENDED, "work" => job.name).set(ended_s);
            }
            shown = names;
            sleep(GAUGES_EVERY).await;
        }
    }
}

fn encode(exchange: &Exchange) -> Bytes {
    serde_json::to_vec(exchange).expect("records have only names, texts and numbers").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exchange_has_the_same_text_in_every_release() {
        assert_eq!(SERVICE, "swimring.job-records");
        let text = r#"{"records":[],"until":1,"has_more":true,"received":2,"clock_ms":3}"#;
        assert_eq!(encode(&serde_json::from_str(text).unwrap()), text);
    }
}
