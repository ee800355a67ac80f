//! Shards and jobs: work that runs at one member, with failover. `docs/work.md` is the manual.
//!
//! Register them with [`Builder::shards`](crate::Builder::shards) and [`Builder::scheduled_job`](crate::Builder::scheduled_job).

use std::any::Any;
use std::borrow::Cow;
use std::error::Error;
use std::fmt::{self, Debug, Display, Formatter};
use std::sync::Arc;
use std::time::Duration;

use swimring_runtime::failures;
#[doc(inline)]
pub use swimring_work::InvalidWork;
use swimring_work::{Assignment, Runner, WorkSettings};
use tokio_util::sync::CancellationToken;

pub use self::jobs::Tick;
pub use self::schedule::{InvalidSchedule, Schedule};
use crate::Swimring;

pub(crate) mod jobs;
mod last_runs;
mod registering;
mod schedule;

/// Long enough to finish a batch and save a position, and well within the 30 s that orchestrators give a process to end.
pub(crate) const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Names one kind of work, and says into how many shards it is divided. See [`Builder::shards`](crate::Builder::shards).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shards {
    name: Cow<'static, str>,
    count: u32,
    stop_within: Duration,
}

impl Shards {
    /// Work with `count` shards, 1 to 4,096. Work with one shard is a singleton.
    ///
    /// The name has 1 to 64 ASCII letters, digits or characters of `-_.:`. All members that use it share the work.
    pub const fn new(name: &'static str, count: u32) -> Self {
        Self { name: Cow::Borrowed(name), count, stop_within: STOP_WITHIN }
    }

    /// Like [`new`](Self::new), for a name that is known only at runtime.
    pub fn named(name: impl Into<String>, count: u32) -> Self {
        Self { name: Cow::Owned(name.into()), count, stop_within: STOP_WITHIN }
    }

    /// How long a task may take to end once [`Shard::stopping`] is cancelled, at most a day. After that it is dropped. The next
    /// owner waits meanwhile. Default: 10 s.
    #[must_use]
    pub const fn stop_within(mut self, time: Duration) -> Self {
        self.stop_within = time;
        self
    }
}

/// One shard, for as long as this node runs it.
#[derive(Clone)]
pub struct Shard {
    pub(crate) assignment: Assignment,
    pub(crate) node: Swimring,
}

impl Shard {
    /// Its number, from 0 to one less than [`count`](Self::count).
    pub fn number(&self) -> u32 {
        self.assignment.shard
    }

    /// The number of shards. While members disagree about it, as in a deploy that changes it, the lowest counts.
    pub fn count(&self) -> u32 {
        self.assignment.shards
    }

    /// A fencing token that is higher than those of the shard's earlier owners. No other task of the shard has the same one.
    /// Compare it only with other fences of the same shard, not with those of calls.
    pub fn fence(&self) -> u64 {
        self.assignment.fence
    }

    /// Cancelled when the task has to end, because the shard moves or this node leaves. The node can still make calls then.
    pub fn stopping(&self) -> &CancellationToken {
        &self.assignment.stopping
    }

    /// The node that runs the shard.
    pub fn node(&self) -> &Swimring {
        &self.node
    }
}

impl Debug for Shard {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Shard({} of {}, fence {})", self.number(), self.count(), self.fence())
    }
}

/// What the task of a shard or a job may return: `()`, or a `Result` whose error the node logs.
///
/// The log also has the causes of a boxed error, an `io::Error`, and an error that prints them with `{:#}`, as those of anyhow do.
pub trait TaskResult {
    /// The text of the error, if there is one.
    ///
    /// # Errors
    /// If the task has failed.
    fn into_result(self) -> Result<(), String>;
}

impl TaskResult for () {
    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl<E: Display> TaskResult for Result<(), E> {
    fn into_result(self) -> Result<(), String> {
        self.map_err(|problem| format!("{problem:#}"))
    }
}

/// Like [`TaskResult::into_result`], with the causes of the usual errors. The trait itself asks an error only for its text.
pub(crate) fn outcome_of(result: impl TaskResult + 'static) -> Result<(), String> {
    fn error_in<E: 'static>(result: &dyn Any) -> Option<&E> {
        result.downcast_ref::<Result<(), E>>()?.as_ref().err()
    }
    if let Some(error) = error_in::<Box<dyn Error + Send + Sync>>(&result) {
        Err(failures::with_causes(&**error))
    } else if let Some(error) = error_in::<Box<dyn Error>>(&result) {
        Err(failures::with_causes(&**error))
    } else if let Some(error) = error_in::<std::io::Error>(&result) {
        Err(failures::with_causes(error))
    } else {
        result.into_result()
    }
}

/// Work of a node that has not started yet.
pub(crate) struct RegisteredWork {
    pub(crate) settings: WorkSettings,
    pub(crate) runner_at: Box<dyn FnOnce(Swimring) -> Runner + Send + Sync>,
}

impl RegisteredWork {
    pub(crate) fn of_shards<F>(shards: Shards, task: impl Fn(Shard) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: TaskResult> + Send + 'static,
    {
        let task = Arc::new(task);
        let runner_at = move |node: Swimring| -> Runner {
            Arc::new(move |assignment| {
                let task = Arc::clone(&task);
                let shard = Shard { assignment: assignment.clone(), node: node.clone() };
                let running = async move { outcome_of(task(shard).await) };
                Box::pin(async move { assignment.enforce(running).await.unwrap_or(Ok(())) })
            })
        };
        let settings = WorkSettings {
            name: shards.name.into(),
            shards: shards.count,
            stop_within: shards.stop_within,
            job_terms: None,
            is_external: false,
        };
        Self { settings, runner_at: Box::new(runner_at) }
    }
}
