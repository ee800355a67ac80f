//! The mailboxes of the shards of one work.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Weak};

use swimring_membership::Instant;
use swimring_runtime::lock::Lock;
use tokio::task::coop::cooperative;
use tokio_util::sync::CancellationToken;

use super::Assignment;
use super::invocations::{Invocation, Verdict};
use super::shards::ShardId;
use crate::handover::Progress;
use crate::handover::keys::TaskLimits;
use crate::handover::mailbox::{Mailbox, Next};

#[derive(Default)]
pub struct ShardMailboxes(Lock<BTreeMap<ShardId, Weak<ShardInbox>>>);

/// The invocations of one shard's task.
pub struct ShardInbox {
    mailbox: Lock<Mailbox<Invocation>>,
    pub assignment: Assignment,
    /// Cancelled when the task has to be dropped, because it keeps other commands waiting.
    pub hung: CancellationToken,
}

impl ShardMailboxes {
    pub fn open(&self, assignment: Assignment) -> Arc<ShardInbox> {
        assignment.advance_to(Progress::Loading);
        let inbox = Arc::new(ShardInbox { mailbox: Lock::default(), assignment, hung: CancellationToken::new() });
        self.0.lock().insert(inbox.assignment.id(), Arc::downgrade(&inbox));
        inbox
    }

    /// `None` unless the shard's task takes commands here.
    pub fn find(&self, shard: ShardId) -> Option<Arc<ShardInbox>> {
        self.0.lock().get(&shard)?.upgrade().filter(|inbox| !inbox.assignment.stopping.is_cancelled())
    }
}

impl ShardInbox {
    pub fn has_loaded(&self) -> bool {
        self.assignment.progress() >= Progress::Loaded
    }

    pub fn with_mailbox<T>(&self, change: impl FnOnce(&mut Mailbox<Invocation>) -> T) -> T {
        change(&mut self.mailbox.lock())
    }

    pub fn deliver(&self, now: Instant, invocation: Invocation, limits: &TaskLimits) -> Result<(), Verdict> {
        let mut mailbox = self.mailbox.lock();
        if self.has_loaded() && mailbox.is_hung(now, limits.command_within) {
            self.hung.cancel();
            return Err(Verdict::Moved);
        }
        mailbox.push(now, invocation, limits.mailbox)?;
        if let Some(waker) = mailbox.take_waker() {
            waker.wake();
        }
        Ok(())
    }

    /// The task asks for its first invocation.
    pub fn note_loaded(&self) {
        self.mailbox.lock().forget_activity();
        self.assignment.advance_to(Progress::Loaded);
    }

    /// `None`: the task has to save and end.
    pub async fn next(&self) -> Option<Next<Invocation>> {
        let clock = &self.assignment.calls.clock;
        let next = cooperative(poll_fn(|context| self.mailbox.lock().poll(clock.now(), context.waker())));
        tokio::select! {
            biased;
            () = self.assignment.stopping.cancelled() => {
                drop(self.mailbox.lock().take_invocations());
                None
            }
            next = next => {
                self.assignment.advance_to(Progress::Serving);
                Some(next)
            }
        }
    }
}
