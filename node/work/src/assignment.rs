//! What the task of a shard is told, and how it is kept from running once other members may have started the shard.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use swimring_runtime::calls::Calls;
use swimring_runtime::lock::Lock;
use tokio_util::sync::CancellationToken;

use crate::handover::Progress;

/// One shard, for as long as this node holds it.
#[derive(Clone)]
#[non_exhaustive]
pub struct Assignment {
    pub shard: u32,
    pub shards: u32,
    pub fence: u64,
    /// Cancelled when the task has to stop, at the latest with `aborted`.
    pub stopping: CancellationToken,
    /// Cancelled when the task has no time left.
    pub aborted: CancellationToken,
    /// The term of the liveness lease in which the task has started.
    pub(super) term: Option<u64>,
    pub(super) calls: Arc<Calls>,
    pub(super) progress: Arc<Lock<Progress>>,
}

impl Assignment {
    pub(super) fn progress(&self) -> Progress {
        *self.progress.lock()
    }

    pub(super) fn advance_to(&self, progress: Progress) {
        *self.progress.lock() = progress;
    }

    /// Whether the task may still act. After a pause of the process, this is false before any other task has noticed the pause.
    pub fn is_valid(&self) -> bool {
        !self.aborted.is_cancelled() && self.term.is_some() && self.calls.lease_term() == self.term
    }

    /// Polls `task` only while the assignment is valid, and then drops it. `None` if it has not ended by then.
    pub async fn enforce<T>(&self, task: impl Future<Output = T>) -> Option<T> {
        let mut task = pin!(task);
        let mut aborted = pin!(self.aborted.cancelled());
        poll_fn(|context| {
            if aborted.as_mut().poll(context).is_ready() || !self.is_valid() {
                return Poll::Ready(None);
            }
            task.as_mut().poll(context).map(Some)
        })
        .await
    }
}
