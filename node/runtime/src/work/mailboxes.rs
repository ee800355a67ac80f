//! The mailboxes of the shards of one work.

use std::collections::BTreeMap;

use tokio::sync::mpsc::{self, error::TrySendError};

use super::Assignment;
use super::letters::{Letter, Verdict};
use super::shards::ShardId;
use crate::lock::Lock;

#[derive(Default)]
pub struct ShardMailboxes(Lock<BTreeMap<ShardId, mpsc::Sender<Letter>>>);

/// The letters of one shard's task.
pub struct ShardInbox {
    /// `None` once the shard has to stop.
    letters: Option<mpsc::Receiver<Letter>>,
    pub assignment: Assignment,
}

impl ShardMailboxes {
    pub fn open(&self, assignment: Assignment, capacity: usize) -> ShardInbox {
        let (sender, letters) = mpsc::channel(capacity.min(u32::MAX as usize));
        self.0.lock().insert(assignment.id(), sender);
        ShardInbox { letters: Some(letters), assignment }
    }

    pub fn deliver(&self, shard: ShardId, letter: Letter) -> Result<(), Verdict> {
        match self.0.lock().get(&shard).map(|mailbox| mailbox.try_send(letter)) {
            Some(Ok(())) => Ok(()),
            Some(Err(TrySendError::Full(_))) => Err(Verdict::MailboxFull),
            Some(Err(TrySendError::Closed(_))) | None => Err(Verdict::Moved),
        }
    }
}

impl ShardInbox {
    /// `None`: the task has to save and end.
    pub async fn next(&mut self) -> Option<Letter> {
        let letters = self.letters.as_mut()?;
        tokio::select! {
            biased;
            () = self.assignment.stopping.cancelled() => {}
            letter = letters.recv() => return letter,
        }
        self.letters = None;
        None
    }
}
