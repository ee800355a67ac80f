//! The tasks of the data plane: the runtime that runs them, and the two steps in which they end.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::context::TokioContext;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};
use tokio_util::task::TaskTracker;

use super::Calls;
use crate::os::system::CLOSE_GRACE;

/// Runs a node's tasks, and ends them with the node.
pub(super) struct Tasks {
    /// The runtime on which the node was started. A caller's own runtime may end sooner, and a caller may have none.
    runtime: Handle,
    tracker: TaskTracker,
    /// The first step: the node refuses new calls. Cheaper to read than `ending`.
    is_leaving: AtomicBool,
    /// The second step: the tasks stop.
    ending: CancellationToken,
}

impl Tasks {
    pub(super) fn on_current_runtime() -> Self {
        Self {
            runtime: Handle::current(),
            tracker: TaskTracker::new(),
            is_leaving: AtomicBool::new(false),
            ending: CancellationToken::new(),
        }
    }

    /// Spawns a task that is not cancelled when the node ends. [`join`](Self::join) waits for it.
    pub(super) fn spawn_to_end<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.tracker.spawn_on(task, &self.runtime)
    }

    pub(super) fn begin_leaving(&self) {
        self.is_leaving.store(true, Ordering::Release);
    }

    /// Whether this node makes no more calls, because it leaves or has ended.
    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Acquire)
    }

    /// Cancels the tasks of [`Calls::spawn`], and wakes the callers that wait in [`ended`](Self::ended).
    pub(super) fn end(&self) {
        self.ending.cancel();
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ending.is_cancelled()
    }

    pub(super) fn ended(&self) -> WaitForCancellationFuture<'_> {
        self.ending.cancelled()
    }

    /// Waits for all tasks, but no longer than [`CLOSE_GRACE`].
    pub(super) async fn join(&self) {
        self.tracker.close();
        _ = tokio::time::timeout(CLOSE_GRACE, self.tracker.wait()).await;
    }
}

impl Calls {
    /// Spawns a task that ends with the node.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let ending = self.ending();
        self.tasks.spawn_to_end(async move {
            tokio::select! {
                biased;
                () = task => {}
                () = ending.cancelled() => {}
            }
        });
    }

    /// Polls `task` with the timers of this node's runtime, whatever runtime the caller uses.
    pub fn within<F: Future>(&self, task: F) -> Pin<Box<TokioContext<F>>> {
        Box::pin(TokioContext::new(task, self.tasks.runtime.clone()))
    }

    /// The runtime of this node's tasks.
    pub fn runtime(&self) -> &Handle {
        &self.tasks.runtime
    }

    /// Cancelled when the node ends.
    pub fn ending(&self) -> CancellationToken {
        self.tasks.ending.clone()
    }
}
