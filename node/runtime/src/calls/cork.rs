//! Lets responses share a packet with calls that another task is about to queue.
//!
//! A store answers reads at once, and sends the copies of its writes from a task of its own. A packet costs both ends more than a call does,
//! so the store corks the links from the first write until it has queued the copies, as `TCP_CORK` does for a socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

/// Announces calls. Drop it as soon as they are queued, because responses wait for that.
#[derive(Debug)]
#[must_use]
pub struct Cork(Arc<Corks>);

/// The corks of one node.
#[derive(Debug, Default)]
pub(super) struct Corks {
    count: AtomicUsize,
    removed: Notify,
}

impl Corks {
    pub(super) fn insert(self: &Arc<Self>) -> Cork {
        self.count.fetch_add(1, Ordering::SeqCst);
        Cork(Arc::clone(self))
    }

    /// Waits until the next cork is removed, if there is any. Under load a new one follows at once, so there may never be none.
    pub(super) async fn next_removed(&self) {
        // Created before the check, so that no removal is missed in between.
        let removed = self.removed.notified();
        if self.count.load(Ordering::SeqCst) > 0 {
            removed.await;
        }
    }
}

impl Drop for Cork {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::SeqCst);
        self.0.removed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_writer_waits_for_one_cork_and_not_for_those_that_follow() {
        let corks = Arc::<Corks>::default();
        assert!(corks.next_removed().now_or_never().is_some());

        let first = corks.insert();
        let mut writer = Box::pin(corks.next_removed());
        assert!(writer.as_mut().now_or_never().is_none());
        let _second = corks.insert();
        drop(first);
        assert!(writer.now_or_never().is_some());
    }
}
