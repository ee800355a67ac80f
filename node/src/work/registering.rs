//! Registers shards and jobs with a node that has not started yet.

use std::time::Duration;

use super::{InvalidWork, RegisteredWork, Schedule, Shard, Shards, TaskResult, Tick};
use crate::Builder;

/// # Shards and jobs
impl Builder {
    /// Runs `task` for each shard at one member. The shards are spread evenly over the members that register this work.
    /// The function is cloned for each task, so it can capture state.
    ///
    /// When a shard moves, [`Shard::stopping`] is cancelled, and the next owner starts only after the task has ended. A task that ends
    /// by itself or panics starts again after 1 to 30 s. If this node is paused or loses its [majority](Self::majority), its tasks are
    /// dropped at their current `await`. In a partition without the majority rule, each side runs all shards.
    ///
    /// ```
    /// use swimring::{Builder, Shard, Shards};
    ///
    /// # async fn next_order(partition: u32) -> String { String::new() }
    /// # async fn ship(order: String) {}
    /// fn register(builder: Builder) -> Builder {
    ///     builder.shards(Shards::new("orders", 16), async |shard: Shard| {
    ///         while let Some(order) = shard.stopping().run_until_cancelled(next_order(shard.number())).await {
    ///             ship(order).await;
    ///         }
    ///     })
    /// }
    /// ```
    pub fn shards<F>(self, shards: Shards, task: impl FnOnce(Shard) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        self.work(shards, move |shard| task.clone()(shard))
    }

    /// The earlier form of [`shards`](Self::shards).
    #[doc(hidden)]
    pub fn work<F>(self, shards: Shards, task: impl Fn(Shard) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        self.add_work(Ok(RegisteredWork::of_shards(shards, task)))
    }

    /// Runs `job` at the times of a [`Schedule`], at one of the members that register it. `name` follows the rules of
    /// [`Shards::new`]. The function is cloned for each run, so it can capture state.
    ///
    /// Runs never overlap. A deploy neither repeats nor skips one, but a run that a crash has cut off begins again. A run that fails or
    /// panics is logged, and not repeated.
    ///
    /// ```
    /// use std::time::Duration;
    /// use swimring::{Builder, Schedule, Tick};
    ///
    /// fn register(builder: Builder, title: String) -> Builder {
    ///     let hourly = Schedule::every(Duration::from_secs(3_600));
    ///     builder.scheduled_job("report", hourly, async move |tick: Tick| println!("{title} of {:?}", tick.due()))
    /// }
    /// ```
    pub fn scheduled_job<F>(
        self,
        name: &str,
        schedule: Schedule,
        job: impl FnOnce(Tick) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        self.job(name, schedule, move |tick| job.clone()(tick))
    }

    /// The first form of [`scheduled_job`](Self::scheduled_job). It also gives the node a default store.
    #[doc(hidden)]
    pub fn every<F>(mut self, name: &str, period: Duration, job: impl Fn(Tick) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        self.values.store.get_or_insert_default();
        self.add_work(RegisteredWork::of_job(name, Schedule::every(period), job))
    }

    /// The earlier form of [`scheduled_job`](Self::scheduled_job).
    #[doc(hidden)]
    pub fn job<F>(self, name: &str, schedule: Schedule, job: impl Fn(Tick) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        self.add_work(RegisteredWork::of_job(name, schedule, job))
    }

    pub(crate) fn add_work(mut self, work: Result<RegisteredWork, InvalidWork>) -> Self {
        let earlier: Vec<_> = self.work.iter().flatten().map(|earlier| &earlier.settings).collect();
        let checked = work.and_then(|work| work.settings.check(earlier.into_iter()).map(|()| work));
        self.work.push(checked);
        self
    }
}
