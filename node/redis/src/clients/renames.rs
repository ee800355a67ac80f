//! `RENAME`, `RENAMENX` and `COPY` between keys with different key hashes.
//!
//! The owner of the old name reserves it, stores the value under the new name, and then deletes the old one. So of several clients only one
//! moves the value, and no write to the old name gets in between. No step is ever undone: after a crash both names may stay, but never none.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::Backoff;
use swimring_membership::codec::{self, Blob};
use swimring_runtime::calls::{CallOptions, Calls};
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::service::{Entry, HandlerError, Request};
use swimring_values::encode;
use swimring_values::store::{Step, Store};
use tokio::time::{sleep, timeout};

use super::calling::{Target, ask, other_release, result};
use crate::clients::context::Redis;
use crate::commands::refusal::{Answer, Answered, Refusal as Refused};
use crate::commands::renames::{DUMP, RESTORE, no_such_key};
use crate::commands::reply::Reply;
use crate::commands::run::{VERSION, syntax_error};
use crate::commands::split::Command;
use crate::commands::{any_database_of, live_together, routing_key};

/// The service that runs a [`Transfer`] at the owner of its source. Since 0.1.3.
pub(crate) const SERVICE: &str = "swimring.redis.rename";

/// The first pause is about the time of one attempt to rename a key. The deadline of the call ends the last one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::MAX);

/// A key of a database.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Key {
    database: u8,
    name: Blob,
}

/// Gives one key the value of another.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    source: Key,
    target: Key,
    /// Whether the target may have a value already.
    replaces: bool,
}

/// What has become of a copy.
enum Copying {
    NoSource,
    TargetExists,
    /// The target has the value that the source had in this version.
    Done(u64),
}

/// Whether the two keys may have different owners or databases, so that the command runs in steps.
pub(super) fn is_apart(database: u8, command: &Command) -> bool {
    let names_database = command[3..].iter().any(|option| option.eq_ignore_ascii_case(b"DB"));
    !live_together(database, &command[1..3]) || names_database
}

pub(super) async fn run(redis: &Redis, name: &str, database: u8, command: &Command) -> Answered {
    let calls = redis.calls();
    let transfer = Transfer::parse(name, database, command)?;
    redis.check_database(transfer.target.database)?;
    if name == "COPY" {
        let is_copied = matches!(transfer.copy(calls, transfer.replaces).await?, Copying::Done(_));
        return Ok(Reply::Integer(is_copied.into()));
    }
    let key = Bytes::copy_from_slice(routing_key(database, &command[1]));
    match calls.call_boxed(CallOptions::new(SERVICE, key, encode(&transfer), CALL_TIMEOUT)).await.outcome {
        // An owner with 0.1.2 or earlier cannot reserve the key.
        Outcome::NotExecuted(refusal) if refusal.why() == Why::Refused(Refusal::NoService) => {
            transfer.rename(calls).await
        }
        outcome => {
            codec::decode_long(&result(outcome)?).map(Answer::by_text).map_err(|_| other_release())?.into_result()
        }
    }
}

pub(crate) fn service(store: Store) -> Entry {
    let answer = move |request: Request| {
        let store = store.clone();
        async move {
            let transfer: Transfer = codec::decode_long(&request.body).map_err(|_| "this is not a rename")?;
            let reservation = store.reserve(&request).await;
            if matches!(reservation, Step::Elsewhere)
                && let Some(answer) = store.pass_on(SERVICE, &request, false).await?
            {
                return Ok(answer);
            }
            let calls = store.calls().ok_or("the node has ended")?;
            let reply = transfer.rename(&calls).await.unwrap_or_else(Answer::into_reply);
            Ok::<_, HandlerError>(encode(&reply))
        }
    };
    Entry::built_in(answer).uncounted()
}

impl Transfer {
    fn parse(name: &str, database: u8, command: &Command) -> Result<Self, Reply> {
        let key = |name: &Bytes| Key { database, name: Blob(name.to_vec()) };
        let mut transfer = Self { source: key(&command[1]), target: key(&command[2]), replaces: name == "RENAME" };
        let mut options = command[3..].iter();
        while let Some(option) = options.next() {
            match &*option.to_ascii_uppercase() {
                b"REPLACE" => transfer.replaces = true,
                b"DB" => transfer.target.database = any_database_of(options.next().ok_or_else(syntax_error)?)?,
                _ => return Err(syntax_error()),
            }
        }
        if transfer.source == transfer.target {
            return Err(Reply::error("source and destination objects are the same"));
        }
        Ok(transfer)
    }

    async fn rename(&self, calls: &Arc<Calls>) -> Answered {
        let version = match self.copy(calls, self.replaces).await? {
            Copying::NoSource => return Err(no_such_key().into()),
            Copying::TargetExists => return Ok(Reply::Integer(0)),
            Copying::Done(version) => version,
        };
        match timeout(CALL_TIMEOUT, self.remove_source(calls, version)).await {
            Ok(Ok(())) if self.replaces => Ok(Reply::ok()),
            Ok(Ok(())) => Ok(Reply::Integer(1)),
            Ok(Err(_)) | Err(_) => {
                Err(Refused::InDoubt("the new name has the value, and another name may have it too".into()).into())
            }
        }
    }

    /// Deletes the source once the target has its latest version. Despite the reservation, the source can change: by another rename, after
    /// it has moved to another owner, or at an owner with 0.1.2.
    async fn remove_source(&self, calls: &Arc<Calls>, mut version: u64) -> Result<(), Answer> {
        let mut pause = BACKOFF.pause(0);
        while !self.source.delete_unless_changed(calls, version).await? {
            // Two renames in opposite directions would change each other's source for ever. One lets the other finish.
            if self.source.name.0 > self.target.name.0 {
                sleep(pause).await;
                pause = BACKOFF.after(pause);
            }
            let replaces = true;
            let Copying::Done(later) = self.copy(calls, replaces).await? else { return Err(no_such_key().into()) };
            version = later;
        }
        Ok(())
    }

    async fn copy(&self, calls: &Arc<Calls>, replaces: bool) -> Result<Copying, Answer> {
        let dump = match self.source.run(calls, DUMP, Vec::new()).await? {
            Reply::Null => return Ok(Copying::NoSource),
            Reply::Array(parts) => <[Reply; 3]>::try_from(parts).ok(),
            _ => None,
        };
        let Some([Reply::Text(value), Reply::Integer(left_ms), Reply::Integer(version)]) = dump else {
            return Err(other_release());
        };
        let mut arguments: Vec<Bytes> = vec![value.0.into(), left_ms.to_string().into()];
        if !replaces {
            arguments.push("NX".into());
        }
        match self.target.run(calls, RESTORE, arguments).await? {
            Reply::Integer(0) => Ok(Copying::TargetExists),
            Reply::Integer(_) => Ok(Copying::Done(version as u64)),
            _ => Err(other_release()),
        }
    }
}

impl Key {
    fn target(&self) -> Target<'_> {
        Target { database: self.database, tag: routing_key(self.database, &self.name.0) }
    }

    fn command(&self, name: &'static str) -> Command {
        vec![name.into(), self.name.0.clone().into()]
    }

    /// Runs a command at the owner. The key is its first argument.
    async fn run(&self, calls: &Arc<Calls>, name: &'static str, arguments: Vec<Bytes>) -> Answered {
        let command = [self.command(name), arguments].concat();
        let answers = ask(calls, self.target(), &[], [&command].into_iter(), name == DUMP).await?;
        answers.into_iter().flatten().next().flatten().ok_or_else(other_release)?.into_result()
    }

    /// Returns whether the key had this version.
    async fn delete_unless_changed(&self, calls: &Arc<Calls>, version: u64) -> Result<bool, Answer> {
        let watched = (Bytes::from(self.name.0.clone()), version);
        // The first command lets both pass the reservation.
        let commands = [self.command(VERSION), self.command("DEL")];
        let answers = ask(calls, self.target(), from_ref(&watched), commands.iter(), false).await?;
        match answers.map(|mut answers| answers.pop().flatten()) {
            None => Ok(false),
            Some(Some(Answer::Given(Reply::Integer(_)))) => Ok(true),
            Some(error) => Err(error.unwrap_or_else(other_release)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_a_rename_stay_the_same() {
        let transfer = Transfer::parse("RENAME", 3, &["RENAME", "a", "b"].map(Bytes::from).into()).unwrap();
        let bytes = b"\x03\x01a\x03\x01b\x01";
        assert_eq!(SERVICE, "swimring.redis.rename");
        assert_eq!(&*encode(&transfer), bytes);
        assert_eq!(codec::decode(bytes), Ok(transfer));
    }
}
