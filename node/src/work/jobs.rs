//! Jobs: work whose task waits until a run is due, runs it, and notes that in the job's record.

use std::fmt::{self, Debug, Formatter};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use swimring_proto::jobs::{Calendar, FinishedRun, JobId, Record, Run};
use swimring_runtime::log_event;
use swimring_work::jobs::Jobs;
use swimring_work::times::{Times, exact_time};
use swimring_work::{Assignment, InvalidWork, Runner, WorkSettings};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::last_runs::LastRun;
use super::schedule::millis;
use super::{RegisteredWork, Schedule, TaskResult, outcome_of};
use crate::Swimring;

/// A run that has begun may finish, however long it takes: the next owner could only begin it again.
pub(crate) const STOP_WITHIN: Duration = Duration::MAX;
/// How often a job that waits reads its record and the time of day, which may jump.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How much of an error the record keeps.
const ERROR_CHARS_MAX: usize = 300;

/// One run of a job. See [`Builder::scheduled_job`](crate::Builder::scheduled_job).
#[derive(Clone)]
pub struct Tick {
    due: Duration,
    fence: u64,
    node: Swimring,
}

impl Tick {
    /// When the run was due, or when an operator has asked for it. A run that is repeated after a crash has the same time, so it can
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

/// What the code that carries out a run is told.
pub(crate) struct Due {
    pub(crate) time: Duration,
    /// Cancelled at the job's timeout.
    pub(crate) timed_out: CancellationToken,
}

/// How a run has ended. `None`: it was cut off.
pub(crate) type Ending = Option<Result<(), String>>;

impl RegisteredWork {
    pub(crate) fn of_job<F>(
        name: &str,
        schedule: Schedule,
        job: impl Fn(Tick) -> F + Send + Sync + 'static,
    ) -> Result<Self, InvalidWork>
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        let settings = WorkSettings {
            name: name.into(),
            shards: 1,
            stop_within: STOP_WITHIN,
            job_terms: Some(schedule.to_string()),
            is_external: false,
        };
        let periodic = Periodic::new(name, schedule)?;
        let job = Arc::new(job);
        let runner_at = move |node: Swimring| {
            periodic.runner(node.clone(), move |assignment, due| {
                let job = Arc::clone(&job);
                let tick = Tick { due: due.time, fence: assignment.fence, node: node.clone() };
                let running = AssertUnwindSafe(async move { outcome_of(job(tick).await) }).catch_unwind();
                let running = running
                    .map(|result| result.unwrap_or_else(|panic| Err(swimring_runtime::failures::of_panic(panic))));
                async move { due.timed_out.run_until_cancelled(assignment.enforce(running)).await? }
            })
        };
        Ok(Self { settings, runner_at: Box::new(runner_at) })
    }
}

/// The name and the schedule of a job.
pub(crate) struct Periodic {
    name: String,
    schedule: Arc<Schedule>,
}

impl Periodic {
    pub(crate) fn new(name: &str, schedule: Schedule) -> Result<Self, InvalidWork> {
        if matches!(schedule.times, Times::Every { period_ms: 0 }) {
            return Err(InvalidWork::Period(name.into()));
        }
        Ok(Self { name: name.into(), schedule: Arc::new(schedule) })
    }

    /// The task that calls `run` with each time that is due.
    pub(crate) fn runner<F>(self, node: Swimring, run: impl Fn(Assignment, Due) -> F + Send + Sync + 'static) -> Runner
    where
        F: Future<Output = Ending> + Send + 'static,
    {
        // Without an `event`, `status` stays healthy: the schedule may be just what the user wants.
        for problem in self.schedule.times.warnings() {
            log_event!(node.host.log(), WARN, job = self.name, problem, "a job may not run when you expect it to");
        }
        let run = Arc::new(run);
        Arc::new(move |assignment| {
            let id = JobId { name: self.name.clone(), shards: assignment.shards, shard: assignment.shard };
            let job = Job {
                last_run: LastRun::of(&node, &id),
                id,
                schedule: Arc::clone(&self.schedule),
                node: node.clone(),
                assignment,
            };
            let run = Arc::clone(&run);
            Box::pin(async move {
                job.run_when_due(&*run).await;
                Ok(())
            })
        })
    }
}

/// A job, for as long as this node runs it.
struct Job {
    id: JobId,
    schedule: Arc<Schedule>,
    last_run: LastRun,
    node: Swimring,
    assignment: Assignment,
}

impl Job {
    async fn run_when_due<F: Future<Output = Ending>>(&self, start: &impl Fn(Assignment, Due) -> F) -> Option<()> {
        self.unless_stopping(self.adopt()).await?;
        loop {
            let run = self.unless_stopping(self.wait_for_next()).await?;
            let process_id = self.node.view().me().life;
            // The run does not wait for the keepers: if this write is lost, the next owner finds it due anyway.
            drop(self.write(|record| {
                record.begin(run.clone(), process_id, self.schedule.timeout.map(millis), self.times())
            }));
            match self.run_in_time(&run, start).await {
                Some(result) => self.assignment.enforce(self.finish(run, result)).await?,
                None => {
                    self.assignment.enforce(async { self.write(Record::cut_off).await }).await?;
                    self.unless_stopping(sleep(CHECK_EVERY)).await?;
                }
            }
        }
    }

    fn jobs(&self) -> &Jobs {
        &self.node.work.jobs
    }

    fn times(&self) -> &Times {
        &self.schedule.times
    }

    fn now_ms(&self) -> u64 {
        self.jobs().now_ms(self.node.host.clock())
    }

    /// See [`Jobs::change`].
    fn write(&self, change: impl FnOnce(&mut Record)) -> impl Future<Output = ()> {
        self.jobs().change(|board| board.write(&self.id, change))
    }

    async fn unless_stopping<T>(&self, step: impl Future<Output = T>) -> Option<T> {
        let stopping = &self.assignment.stopping;
        stopping.run_until_cancelled(self.assignment.enforce(step)).await.flatten()
    }

    async fn adopt(&self) {
        let ((), last_run) = tokio::join!(self.jobs().fetch(&self.node.host), self.last_run.read());
        let now = self.now_ms();
        self.write(|record| {
            record.adopt(now, self.assignment.fence, &self.times().to_string(), self.times(), last_run)
        })
        .await;
        self.last_run.write(self.times().up_to(self.jobs().record(&self.id).done_ms)).await;
    }

    async fn wait_for_next(&self) -> Run {
        let log = self.node.host.log();
        let job = &self.id.name;
        loop {
            let now = self.now_ms();
            let record = self.jobs().record(&self.id);
            if !record.has_schedule(&self.times().to_string()) {
                // The other side of a partition has changed or forgotten the job.
                self.adopt().await;
                sleep(CHECK_EVERY).await;
                continue;
            }
            if record.is_in_the_future(now, self.times()) {
                log_event!(
                    log,
                    WARN,
                    event = "job_clock",
                    job,
                    "the last run of a job is in the future: check the clocks; the job continues from now"
                );
                self.write(|record| record.skip_to(now, self.times())).await;
                continue;
            }
            match record.due_run(now, self.times()) {
                Err(next_ms) => sleep(Duration::from_millis(next_ms - now).min(CHECK_EVERY)).await,
                Ok(run) => {
                    if record.skips_to(&run) {
                        log_event!(
                            log,
                            WARN,
                            event = "job_skipped",
                            job,
                            "a job skips runs that are overdue by more than a minute"
                        );
                    }
                    return Run { member: self.node.name().to_string(), began_ms: now, ..run };
                }
            }
        }
    }

    async fn run_in_time<F: Future<Output = Ending>>(
        &self,
        run: &Run,
        start: &impl Fn(Assignment, Due) -> F,
    ) -> Ending {
        let timed_out = CancellationToken::new();
        let mut running = pin!(start(
            self.assignment.clone(),
            Due { time: Duration::from_millis(run.due_ms), timed_out: timed_out.clone() }
        ));
        let Some(limit) = self.schedule.timeout else { return running.await };
        if let Ok(ending) = timeout(limit, &mut running).await {
            return ending;
        }
        timed_out.cancel();
        running.await;
        Some(Err(format!("it has reached its timeout of {}", exact_time(millis(limit)))))
    }

    /// Waits for the keepers. If the job went on without that, its next owner could repeat many runs.
    async fn finish(&self, run: Run, result: Result<(), String>) {
        if let Err(problem) = &result {
            log_event!(
                self.node.host.log(),
                WARN,
                event = "job_failed",
                job = self.id.name,
                shard = self.id.shard,
                problem,
                "a run of a job has failed"
            );
        }
        let shard = if self.id.shards == 1 { String::new() } else { format!("shard {}: ", self.id.shard) };
        let failure = result.err().map(|problem| (shard + &problem).chars().take(ERROR_CHARS_MAX).collect());
        let finished = FinishedRun { run, ended_ms: self.now_ms(), failure };
        self.write(|record| record.finish(finished, self.times())).await;
        self.last_run.write(self.jobs().record(&self.id).done_ms).await;
    }
}
