//! The side of a mailbox that its task holds, whether it is that of a key or of a shard.

use std::sync::Arc;

use swimring_work::handover::mailbox::{ActorId, Mailbox, Next, Subject};
use swimring_work::invocations::Invocation;
use swimring_work::keys::KeyInbox;
use swimring_work::mailboxes::ShardInbox;

use super::Declaration;

#[derive(Clone)]
pub(super) struct Inbox {
    pub(super) declared: Arc<Declaration>,
    pub(super) of: InboxOf,
}

#[derive(Clone)]
pub(super) enum InboxOf {
    Key(KeyInbox),
    Shard(Arc<ShardInbox>),
}

impl Inbox {
    pub(super) fn id(&self) -> ActorId {
        let subject = match &self.of {
            InboxOf::Key(inbox) => Subject::Key(inbox.key.to_vec()),
            InboxOf::Shard(inbox) => Subject::Shard(inbox.assignment.shard),
        };
        ActorId { name: self.declared.name.into(), subject }
    }

    pub(super) fn with_mailbox(&self, change: impl FnOnce(&mut Mailbox<Invocation>)) {
        match &self.of {
            InboxOf::Key(inbox) => inbox.with_mailbox(change),
            InboxOf::Shard(inbox) => inbox.with_mailbox(change),
        }
    }

    pub(super) async fn note_loaded(&self) {
        match &self.of {
            InboxOf::Key(inbox) => inbox.note_loaded().await,
            InboxOf::Shard(inbox) => inbox.note_loaded(),
        }
    }

    pub(super) async fn next(&self) -> Option<Next<Invocation>> {
        match &self.of {
            InboxOf::Key(inbox) => inbox.next().await,
            InboxOf::Shard(inbox) => inbox.next().await,
        }
    }
}
