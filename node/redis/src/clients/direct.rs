//! A client without a socket, for the simulator. Its commands are batched, repeated and woken like those of a connection.

use bytes::Bytes;

use super::blocked;
use super::keyed::{self, Keyed, Origin};
use crate::commands::blocking::Blocking;
use crate::commands::reply::Reply;
use crate::commands::split::Command;
use crate::node::Redis;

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

    /// Runs commands that do not block. Those of one tag take effect together.
    pub async fn pipeline(&self, commands: &[&[&str]]) -> Vec<Reply> {
        let commands = Vec::from_iter(commands.iter().map(|command| Keyed::of(words(command))));
        keyed::run(self.origin(), &commands).await
    }

    /// Runs a blocking command.
    pub async fn blocking(&self, name: &str, arguments: &[&str]) -> Reply {
        let result = match Blocking::parse(name, &words(arguments)) {
            Ok(command) => blocked::run(self.origin(), command, std::future::pending()).await,
            Err(error) => Err(error),
        };
        result.unwrap_or_else(|error| error)
    }
}
