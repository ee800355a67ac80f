//! Periodic jobs: work whose task waits until a run is due, runs it, and remembers it in a map.

use std::fmt::{self, Debug, Formatter};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swimring_proto::work::Schedule;
use swimring_runtime::log_event;
use swimring_runtime::work::{Assignment, InvalidWork, Runner, WorkSettings};

use super::{RegisteredWork, TaskResult};
use crate::{Map, MapError, Swimring};

/// When the last run of each job was due, in milliseconds since 1970.
const LAST_RUNS: &str = "swimring.jobs";
/// A run that has begun may finish, however long it takes: the next owner could only begin it again.
pub(crate) const STOP_WITHIN: Duration = Duration::MAX;
/// How often a job that waits reads the time of day, which may jump.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause before a run is stored again after a failure.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// One run of a job. See [`Builder::every`](crate::Builder::every).
#[derive(Clone)]
pub struct Tick {
    due: Duration,
    fence: u64,
    node: Swimring,
}

impl Tick {
    /// When the run was due, which is a multiple of the period. A run that is repeated after a crash has the same time, so it can
    /// serve as an idempotency key.
    pub fn due(&self) -> SystemTime {
        UNIX_EPOCH + self.due
    }

    /// A fencing token that is higher than those of the members that have run the job before this one.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// The node that runs the job.
    pub fn node(&self) -> &Swimring {
        &self.node
    }
}

impl Debug for Tick {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Tick(due {:?}, fence {})", self.due, self.fence)
    }
}

impl RegisteredWork {
    pub(crate) fn of_job<F>(
        name: &str,
        period: Duration,
        job: impl Fn(Tick) -> F + Send + Sync + 'static,
    ) -> Result<Self, InvalidWork>
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        let periodic = Periodic::new(name, period)?;
        let job = Arc::new(job);
        let runner_at = move |node: Swimring| {
            periodic.runner(node.clone(), move |assignment, due| {
                let job = Arc::clone(&job);
                let tick = Tick { due, fence: assignment.fence, node: node.clone() };
                let running = catching_panics(async move { job(tick).await.into_result() });
                async move { assignment.enforce(running).await }
            })
        };
        let settings = WorkSettings { name: name.into(), shards: 1, stop_within: STOP_WITHIN };
        Ok(Self { settings, runner_at: Box::new(runner_at) })
    }
}

async fn catching_panics(run: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let mut run = pin!(run);
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| run.as_mut().poll(context)));
        polled.unwrap_or_else(|_| Poll::Ready(Err("it has panicked".into())))
    })
    .await
}

/// The name and the period of a job.
pub(crate) struct Periodic {
    name: String,
    schedule: Schedule,
}

impl Periodic {
    pub(crate) fn new(name: &str, period: Duration) -> Result<Self, InvalidWork> {
        if period.as_millis() == 0 {
            return Err(InvalidWork::Period(name.into()));
        }
        Ok(Self { name: name.into(), schedule: Schedule::new(period) })
    }

    /// The task that calls `run` with each time that is due. `run` returns `None` if it was cut off, so that it has to be repeated.
    pub(crate) fn runner<F>(
        self,
        node: Swimring,
        run: impl Fn(Assignment, Duration) -> F + Send + Sync + 'static,
    ) -> Runner
    where
        F: Future<Output = Option<Result<(), String>>> + Send + 'static,
    {
        let run = Arc::new(run);
        Arc::new(move |assignment| {
            let key = match assignment.shards {
                1 => self.name.clone(),
                shards => format!("{} {}/{shards}", self.name, assignment.shard),
            };
            let job =
                Job { key, schedule: self.schedule, last_runs: node.map(LAST_RUNS), node: node.clone(), assignment };
            let run = Arc::clone(&run);
            Box::pin(async move { job.run_each_period(&*run).await })
        })
    }
}

/// A job, for as long as this node runs it.
struct Job {
    key: String,
    schedule: Schedule,
    last_runs: Map<str, u64>,
    node: Swimring,
    assignment: Assignment,
}

impl Job {
    async fn run_each_period<F>(&self, run: &impl Fn(Assignment, Duration) -> F) -> Result<(), String>
    where
        F: Future<Output = Option<Result<(), String>>>,
    {
        let Some(recalled) = self.unless_stopping(self.recall()).await else { return Ok(()) };
        let mut last = recalled.map_err(|problem| {
            format!("the job cannot find its last run, for which the ring needs members, each with a store: {problem}")
        })?;
        while let Some(due) = self.unless_stopping(self.wait_for_next(last)).await {
            match run(self.assignment.clone(), due).await {
                Some(Ok(())) => {}
                Some(Err(problem)) => {
                    log_event!(
                        self.node.host.log(),
                        WARN,
                        event = "job_failed",
                        job = self.key,
                        problem,
                        "a run of a job has failed"
                    )
                }
                None => break,
            }
            self.assignment.enforce(self.remember(due)).await;
            last = due;
        }
        Ok(())
    }

    async fn unless_stopping<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        let stopping = &self.assignment.stopping;
        stopping.run_until_cancelled(self.assignment.enforce(step)).await.flatten()
    }

    /// When the last run was due. If none is known, the present period counts as done: that may skip a run, but never repeats one.
    async fn recall(&self) -> Result<Duration, MapError> {
        match self.last_runs.get(&self.key).await {
            Ok(Some(due_ms)) => return Ok(Duration::from_millis(due_ms)),
            Ok(None) | Err(MapError::MayBeMissing) => {}
            Err(problem) => return Err(problem),
        }
        let last = self.schedule.last_due(self.node.host.clock().time_of_day());
        self.store(last).await?;
        Ok(last)
    }

    /// Waits until the run after `last` is due, and returns that time.
    async fn wait_for_next(&self, mut last: Duration) -> Duration {
        let clock = self.node.host.clock();
        loop {
            let now = clock.time_of_day();
            if self.schedule.is_in_the_future(now, last) {
                log_event!(
                    self.node.host.log(),
                    WARN,
                    event = "job_clock",
                    job = self.key,
                    "the last run of a job is in the future: check the clocks; the job goes on by this node's"
                );
                last = self.schedule.last_due(now);
            }
            let next = self.schedule.next(now, last);
            if next.due > now {
                clock.wait_until(clock.now() + (next.due - now).min(CHECK_EVERY)).await;
                continue;
            }
            if next.skipped > 0 {
                log_event!(
                    self.node.host.log(),
                    WARN,
                    event = "job_skipped",
                    job = self.key,
                    runs = next.skipped,
                    "a job skips runs that are overdue by more than a minute"
                );
            }
            return next.due;
        }
    }

    /// Stores the run, however long that takes. If the job went on without that, its next owner would repeat runs.
    async fn remember(&self, due: Duration) {
        let mut has_warned = false;
        while let Err(problem) = self.store(due).await {
            if !std::mem::replace(&mut has_warned, true) {
                log_event!(self.node.host.log(), WARN, event = "job_unsaved", job = self.key, %problem, "a job waits until it can store its last run");
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn store(&self, due: Duration) -> Result<(), MapError> {
        self.last_runs.put(&self.key, &(due.as_millis() as u64)).await.map(drop)
    }
}
