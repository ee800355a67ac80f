//! Owned work for applications in other languages: an event stream at the admin endpoint. The node offers the work while the stream
//! is open. docs/job-behaviour.md describes the protocol.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get};
use serde::{Deserialize, Serialize};
use swimring_runtime::lock::Lock;
use swimring_work::{Assignment, InvalidWork, LAST_CALL, Offer, Runner, WorkSettings};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::work::jobs::{self, Due, Ending, Periodic};
use crate::{Schedule, Swimring};

/// The header that tells two jobs with one name apart. A node of 0.1.3 would refuse a parameter that it does not know.
#[doc(hidden)]
pub const PROGRAM: &str = "x-swimring-program";
/// How often the client hears for how long it may continue.
const LEASE_EVERY: Duration = Duration::from_millis(200);
/// How long the node keeps the shards of a client whose stream has ended, so that the client can end their processes.
const KEPT_AFTER_STREAM: Duration = Duration::from_millis(500);

/// What the node tells its client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// Begin a run, and report its end.
    Start(Run),
    /// Ask a run to end.
    #[non_exhaustive]
    Stop {
        /// Its number.
        run: u64,
    },
    /// End a run at once.
    #[non_exhaustive]
    Abort {
        /// Its number.
        run: u64,
    },
    /// End all runs at once if no further event of this kind arrives in time.
    #[non_exhaustive]
    Lease {
        /// That time.
        lease_ms: u64,
    },
    /// An event of a later release.
    #[serde(other)]
    Unknown,
}

/// One run of a shard or a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// Identifies the run at this node.
    pub run: u64,
    /// The number of the shard, from 0.
    pub shard: u32,
    /// The number of shards.
    pub shards: u32,
    /// Higher than the fences of the shard's earlier owners.
    pub fence: u64,
    /// For a job: when the run was due, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_ms: Option<u64>,
}

impl Event {
    fn encode(&self) -> String {
        let data = serde_json::json!(self);
        format!("event: {}\ndata: {data}\n\n", data["event"].as_str().unwrap_or_default())
    }
}

/// The clients of one admin endpoint.
struct Clients {
    node: Swimring,
    /// By the name of their work.
    offers: Lock<BTreeMap<String, Offer>>,
    /// Where the end of each run is awaited.
    runs: Lock<BTreeMap<u64, oneshot::Sender<Ending>>>,
    last_run: AtomicU64,
}

/// The routes of the admin endpoint that `swimring run` uses.
pub fn router(node: Swimring) -> Router {
    let clients = Clients { node, offers: Lock::default(), runs: Lock::default(), last_run: AtomicU64::new(0) };
    Router::new()
        .route("/work/{name}", get(offer).delete(withdraw))
        .route("/runs/{run}", delete(end_run))
        .with_state(Arc::new(clients))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfferQuery {
    shards: Option<u32>,
    every_ms: Option<u64>,
    cron: Option<String>,
    time_zone: Option<String>,
    timeout_ms: Option<u64>,
    stop_within_ms: Option<u64>,
}

impl OfferQuery {
    /// `None`: the work is no job.
    fn schedule(&self) -> Result<Option<Schedule>, String> {
        let schedule = match (self.every_ms, &self.cron, self.time_zone.as_deref()) {
            (None, None, None) if self.timeout_ms.is_none() => return Ok(None),
            (Some(period_ms), None, None) => Schedule::every(Duration::from_millis(period_ms)),
            (None, Some(cron), zone) => {
                Schedule::cron(cron, zone.unwrap_or("UTC")).map_err(|problem| problem.to_string())?
            }
            _ => return Err("a job has either every_ms, or cron and perhaps time_zone".into()),
        };
        Ok(Some(match self.timeout_ms {
            Some(timeout_ms) => schedule.timeout(Duration::from_millis(timeout_ms)),
            None => schedule,
        }))
    }
}

async fn offer(
    State(clients): State<Arc<Clients>>,
    Path(name): Path<String>,
    Query(query): Query<OfferQuery>,
    headers: HeaderMap,
) -> Response {
    let schedule = match query.schedule() {
        Ok(schedule) => schedule,
        Err(problem) => return (StatusCode::BAD_REQUEST, format!("{problem}\n")).into_response(),
    };
    let program = headers.get(PROGRAM).and_then(|program| program.to_str().ok());
    match clients.open_stream(name, &query, schedule, program).await {
        Ok(stream) => {
            let next =
                |mut stream: EventStream| async move { Some((Ok::<_, Infallible>(stream.next().await?), stream)) };
            let body = Body::from_stream(futures_util::stream::unfold(stream, next));
            ([(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")], body).into_response()
        }
        Err(problem @ InvalidWork::Taken(_)) => (StatusCode::CONFLICT, format!("{problem}\n")).into_response(),
        Err(problem) => (StatusCode::BAD_REQUEST, format!("{problem}\n")).into_response(),
    }
}

async fn withdraw(State(clients): State<Arc<Clients>>, Path(name): Path<String>) -> Response {
    match clients.offers.lock().get(&name).filter(|offer| !offer.is_withdrawn()) {
        Some(offer) => {
            offer.withdraw();
            StatusCode::NO_CONTENT.into_response()
        }
        None => (StatusCode::NOT_FOUND, "no client of this node offers that work\n").into_response(),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EndQuery {
    failure: Option<String>,
    #[serde(default)]
    cut_off: bool,
}

async fn end_run(State(clients): State<Arc<Clients>>, Path(run): Path<u64>, Query(query): Query<EndQuery>) -> Response {
    match clients.runs.lock().remove(&run) {
        Some(ended) => {
            // This fails only if the node has ended.
            _ = ended.send((!query.cut_off).then(|| query.failure.map_or(Ok(()), Err)));
            StatusCode::NO_CONTENT.into_response()
        }
        None => (StatusCode::NOT_FOUND, "there is no such run, or it has ended already\n").into_response(),
    }
}

impl Clients {
    async fn open_stream(
        self: &Arc<Self>,
        name: String,
        query: &OfferQuery,
        schedule: Option<Schedule>,
        program: Option<&str>,
    ) -> Result<EventStream, InvalidWork> {
        let program = program.map(|program| format!(", {program:.200}")).unwrap_or_default();
        let job_terms = schedule.as_ref().map(|schedule| format!("{schedule}{program}"));
        let periodic = schedule.map(|schedule| Periodic::new(&name, schedule)).transpose()?;
        let given = query.stop_within_ms.map(Duration::from_millis);
        let (finishes_within, stops_within) = match periodic {
            Some(_) => (given.unwrap_or(jobs::STOP_WITHIN), LAST_CALL),
            None => (Duration::ZERO, given.unwrap_or(crate::work::STOP_WITHIN)),
        };
        let stop_within = finishes_within.saturating_add(stops_within);
        let settings = WorkSettings {
            name: name.clone(),
            shards: query.shards.unwrap_or(1),
            stop_within,
            job_terms,
            is_external: true,
        };

        let (sender, events) = mpsc::unbounded_channel();
        let gone = CancellationToken::new();
        let client = Client { clients: Arc::clone(self), events: sender, gone: gone.clone(), finishes_within };
        let runner = client.runner(periodic);
        // Made before the offer, because the client may go away while this waits.
        let withdrawing = gone.child_token();
        let _is_gone_on_drop = gone.drop_guard();
        let offer = self.node.work.offer(settings, runner, withdrawing).await?;

        let mut offers = self.offers.lock();
        offers.retain(|_, offer| !offer.is_withdrawn());
        offers.insert(name, offer.clone());
        Ok(EventStream { node: self.node.clone(), events, offer, _is_gone_on_drop })
    }
}

/// The node's side of one client.
#[derive(Clone)]
struct Client {
    clients: Arc<Clients>,
    /// Unbounded, because a shard has at most three events until the client responds.
    events: mpsc::UnboundedSender<Event>,
    /// Cancelled when its stream has ended.
    gone: CancellationToken,
    /// How long a run may continue when its shard has to move, before it is told to stop.
    finishes_within: Duration,
}

impl Client {
    fn runner(self, periodic: Option<Periodic>) -> Runner {
        match periodic {
            Some(periodic) => {
                let node = self.clients.node.clone();
                periodic.runner(node, move |assignment, due| self.clone().run(assignment, Some(due)))
            }
            None => Arc::new(move |assignment| {
                let running = self.clone().run(assignment, None);
                Box::pin(async move { running.await.unwrap_or(Ok(())) })
            }),
        }
    }

    /// Lets the client run a shard, or a job that is `due`, and waits until it has ended.
    async fn run(self, assignment: Assignment, due: Option<Due>) -> Ending {
        if !assignment.is_valid() {
            return None;
        }
        let run = self.clients.last_run.fetch_add(1, Ordering::Relaxed) + 1;
        let (report, ended) = oneshot::channel();
        self.clients.runs.lock().insert(run, report);
        let Assignment { shard, shards, fence, .. } = assignment;
        self.tell(Event::Start(Run {
            run,
            shard,
            shards,
            fence,
            due_ms: due.as_ref().map(|due| due.time.as_millis() as u64),
        }));

        let mut is_stopped = false;
        let pass_on_orders = async {
            assignment
                .aborted
                .run_until_cancelled(async {
                    let timed_out = due.as_ref().map(|due| due.timed_out.clone()).unwrap_or_default();
                    timed_out.run_until_cancelled(self.has_to_stop(&assignment)).await;
                    is_stopped = true;
                    self.tell(Event::Stop { run });
                    timed_out.cancelled().await;
                    tokio::time::sleep(LAST_CALL).await;
                })
                .await;
            self.tell(Event::Abort { run });
            std::future::pending().await
        };
        let is_gone = async {
            self.gone.cancelled().await;
            tokio::time::sleep(KEPT_AFTER_STREAM).await;
        };
        let result = tokio::select! {
            biased;
            result = ended => result.ok().flatten(),
            () = is_gone => None,
            () = pass_on_orders => None,
        };
        self.clients.runs.lock().remove(&run);
        // A job that was told to stop may exit with any code, and has not done its work.
        let is_cut_off = is_stopped && due.is_some();
        result.filter(|_| assignment.is_valid() && !is_cut_off)
    }

    async fn has_to_stop(&self, assignment: &Assignment) {
        assignment.stopping.cancelled().await;
        self.clients.node.work.last_call.run_until_cancelled(tokio::time::sleep(self.finishes_within)).await;
    }

    fn tell(&self, event: Event) {
        // This fails only if the client is gone.
        _ = self.events.send(event);
    }
}

/// The body of the response to an offer.
struct EventStream {
    node: Swimring,
    events: mpsc::UnboundedReceiver<Event>,
    offer: Offer,
    _is_gone_on_drop: DropGuard,
}

impl EventStream {
    /// The next chunk. Each begins with the lease, so that no run starts without one. `None` once the offer has ended.
    async fn next(&mut self) -> Option<String> {
        let event = tokio::select! {
            biased;
            () = self.offer.withdrawn() => return None,
            event = self.events.recv() => Some(event?),
            () = tokio::time::sleep(LEASE_EVERY) => None,
        };
        let host = &self.node.host;
        let lease_ms = host.calls().lease_until().since(host.clock().now()).as_millis() as u64;
        Some([Event::Lease { lease_ms }].iter().chain(&event).map(Event::encode).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients that were written for 0.1.3 have to read these.
    #[test]
    fn the_text_of_each_event_stays_the_same() {
        let run = Run { run: 1, shard: 2, shards: 3, fence: 4, due_ms: Some(5) };
        for (event, name, data) in [
            (Event::Start(run), "start", r#"{"due_ms":5,"event":"start","fence":4,"run":1,"shard":2,"shards":3}"#),
            (Event::Stop { run: 1 }, "stop", r#"{"event":"stop","run":1}"#),
            (Event::Abort { run: 1 }, "abort", r#"{"event":"abort","run":1}"#),
            (Event::Lease { lease_ms: 6 }, "lease", r#"{"event":"lease","lease_ms":6}"#),
        ] {
            assert_eq!(event.encode(), format!("event: {name}\ndata: {data}\n\n"));
            assert_eq!(serde_json::from_str::<Event>(data).unwrap(), event);
        }
    }
}
