//! The requests of one row, and the checks that all rows share: which may fail, and what `status` says then.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use swimring::Swimring;
use swimring::test_kit::Sim;
use swimring::test_kit::driven::survey_with_summary;
use swimring_runtime::lock::Lock;

use super::cluster::{NODES, number_of};
use super::column::{Column, Verdict, none};
use crate::majority::SECOND;

/// Numbers the requests of a row.
pub(super) type Id = usize;
/// Sends the request with an id and a key.
pub(super) type Client = Arc<dyn Fn(Id, u64) -> BoxFuture<'static, Verdict> + Send + Sync>;

pub(super) fn client<F>(send: impl FnOnce(Id, u64) -> F + Clone + Send + Sync + 'static) -> Client
where
    F: Future<Output = Verdict> + Send + 'static,
{
    Arc::new(move |id, key| Box::pin(send.clone()(id, key)))
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) id: Id,
    pub(super) key: u64,
    /// Where it has entered the cluster.
    pub(super) node: usize,
    pub(super) time: Range<Duration>,
    result: Verdict,
    /// The first line of `status` after a failure.
    status: Option<String>,
}

pub(super) struct Requests {
    sim: Sim,
    all: Lock<Vec<Request>>,
    next_status_at: Lock<Duration>,
}

impl Requests {
    pub(super) fn new(sim: &Sim) -> Arc<Self> {
        Arc::new(Self { sim: sim.clone(), all: Lock::default(), next_status_at: Lock::default() })
    }

    pub(super) async fn send(self: Arc<Self>, node: Swimring, client: Client, key: u64) {
        let id = self.all.lock().len();
        let time = self.sim.elapsed()..Duration::MAX;
        let result = Err("it has not ended".into());
        let mut request = Request { id, key, node: number_of(&node), time, result, status: None };
        self.all.lock().push(request.clone());
        request.result = client(id, key).await;
        request.time.end = self.sim.elapsed();
        if request.result.is_err() && *self.next_status_at.lock() <= request.time.end {
            *self.next_status_at.lock() = request.time.end + 2 * SECOND;
            request.status = Some(survey_with_summary(&node, NODES).await.1);
        }
        self.all.lock()[id] = request;
    }

    pub(super) fn acknowledged(&self) -> Vec<Request> {
        self.all.lock().iter().filter(|request| request.result.is_ok()).cloned().collect()
    }

    pub(super) fn check(&self, column: &Column, needs_store: bool) -> [Verdict; 2] {
        let all = self.all.lock();
        assert!(all.last().is_none_or(|last| last.time.start > column.disturbance().end), "the load has ended early");
        let failed = || all.iter().filter(|request| request.result.is_err());
        let is_all_well = |request: &&Request| request.status.as_ref().is_some_and(|line| line.starts_with("all well"));
        // `status` is right if the cause has ended meanwhile.
        let has_outlasted_cause = |request: &&Request| {
            column.may_fail(request, needs_store) && request.time.end + 2 * SECOND > column.during.end
        };
        [
            none("a request fails", failed().filter(|request| !column.may_fail(request, needs_store))),
            none(
                "status hides a failure",
                failed().filter(is_all_well).filter(|request| !has_outlasted_cause(request)),
            ),
        ]
    }
}
