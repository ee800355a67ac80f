//! A client without a connection, which the test kit has offered since 0.1.5. Its commands are batched, repeated and woken like
//! those of a connection. The simulator uses [connections in memory](super::in_memory), which also run the code of sessions.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{BoxStream, unfold};

use super::awaiting_keys;
use super::keyed::{Keyed, Origin};
use super::pipeline::{Pipeline, Queued};
use super::pubsub::{self, Subscriptions};
use crate::clients::context::Redis;
use crate::commands::blocking::Blocking;
use crate::commands::refusal::Answer;
use crate::commands::reply::Reply;
use crate::commands::split::Command;
use crate::rdb::Record;
use crate::transfer::import::{self, Verdict};

/// Takes valid commands on keys of database 0.
pub struct DirectClient(Redis);

fn words(command: &[&str]) -> Command {
    command.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl DirectClient {
    /// A client of this node.
    pub fn new(redis: Redis) -> Self {
        Self(redis)
    }

    fn origin(&self) -> Origin<'_> {
        Origin { redis: &self.0, database: 0, client: None }
    }

    /// Runs commands that do not block, as one transaction. Those of one tag take effect together.
    pub async fn pipeline(&self, commands: &[&[&str]]) -> Vec<Reply> {
        let commands = commands.iter().map(|command| Queued::ToOwners(Keyed::of(words(command))));
        let mut pipeline = Pipeline::default();
        pipeline.push_transaction(self.origin(), commands.collect());
        match pipeline.advance(self.origin()).await.pop() {
            Some(Answer::Given(Reply::Array(replies))) => replies,
            _ => unreachable!("a single transaction runs to its end"),
        }
    }

    /// Runs a blocking command.
    pub async fn blocking(&self, name: &str, arguments: &[&str]) -> Reply {
        let result = match Blocking::parse(0, name, &words(arguments)) {
            Ok(command) => awaiting_keys::run(self.origin(), command, std::future::pending()).await,
            Err(error) => Err(error.into()),
        };
        result.unwrap_or_else(Answer::into_reply)
    }

    /// Runs `PUBLISH`.
    pub async fn publish(&self, channel: &str, text: &str) -> Reply {
        pubsub::run(&self.0, "PUBLISH", &words(&[channel, text])).await.unwrap_or_else(Answer::into_reply)
    }

    /// Runs `SUBSCRIBE`, and returns the messages. Each subscriber of a node needs its own `id`.
    ///
    /// # Errors
    /// If the node has not joined its cluster.
    pub async fn subscribe(&self, id: u64, channel: &str) -> Result<BoxStream<'static, Arc<Reply>>, Reply> {
        let mut subscriptions = Subscriptions::new(self.0.clone(), id);
        subscriptions.change("SUBSCRIBE", &words(&[channel])).await.map_err(Answer::into_reply)?;
        let next = async |mut subscriptions: Subscriptions| {
            let message = subscriptions.next().await?;
            Some((Arc::new(message.into_reply()), subscriptions))
        };
        Ok(Box::pin(unfold(subscriptions, next)))
    }

    /// Stores the records of an export, as `swimring import --replace` does.
    ///
    /// # Errors
    /// If their owners do not answer.
    pub async fn import(&self, records: &[Record]) -> Result<Vec<Verdict>, String> {
        import::batch(&self.0, records, true).await
    }
}
