//! Decides which of a client's commands go to their owners together, and runs those that block.

use bytes::Bytes;

use super::{ReplyMode, Session, is_keyed};
use crate::clients::calling::final_reply;
use crate::clients::keyed::{Keyed, Step};
use crate::clients::list::Stage;
use crate::clients::pipeline::Queued;
use crate::clients::pubsub::message_of;
use crate::clients::{awaiting_keys, scripts, sets};
use crate::commands::blocking::{Blocking, Wait, streams_as_map};
use crate::commands::refusal::{Answer, Answered};
use crate::commands::reply::Reply;
use crate::commands::split::Command;
use crate::commands::table::{Definition, Family, Keys};
use crate::commands::{live_together, routing_key};

/// How commands have come together.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Sequence {
    Pipeline,
    Transaction,
}

pub(super) enum Routed {
    ToOwners(Keyed),
    Blocks(Box<Blocking>),
    /// It runs by itself, or has this error.
    Alone(Result<&'static Definition, Answer>, Command),
}

/// What a command has to wait for.
pub(super) enum Next {
    /// Only for its turn in the pipeline.
    Queued(Queued),
    /// The same for the commands of a transaction.
    Transaction(Vec<Queued>),
    Blocks(Box<Blocking>),
    /// For the end of all earlier commands. The later ones wait for it.
    Alone(Result<&'static Definition, Answer>, Command),
}

impl Session {
    /// Runs a command at once if neither its effect nor its reply depends on the earlier ones.
    pub(super) async fn next(
        &mut self,
        sequence: Sequence,
        definition: Result<&'static Definition, Answer>,
        command: Command,
    ) -> Next {
        if self.reply_mode != ReplyMode::All {
            return Next::Alone(definition, command);
        }
        let routed = match definition {
            Ok(definition) if self.transaction.is_none() => self.route(sequence, definition, command).await,
            definition => Routed::Alone(definition, command),
        };
        let (definition, command) = match routed {
            Routed::ToOwners(command) => return Next::Queued(Queued::ToOwners(command)),
            Routed::Blocks(command) => return Next::Blocks(command),
            Routed::Alone(definition, command) => (definition, command),
        };
        let waiting = definition.as_ref().ok().map(|definition| &definition.spec).filter(|spec| !self.queues(spec));
        match waiting.map(|spec| spec.name) {
            None | Some("MULTI" | "DISCARD" | "PING" | "ECHO") => {
                Next::Queued(Queued::Answered(Box::pin(self.run_one(definition, command)).await))
            }
            Some(name @ ("PUBLISH" | "SPUBLISH")) => Next::Queued(Queued::Publish(message_of(name, &command[1..]))),
            Some("EXEC") => match Box::pin(self.take_ordinary_transaction()).await {
                Some(commands) => Next::Transaction(commands),
                None => Next::Alone(definition, command),
            },
            Some(_) => Next::Alone(definition, command),
        }
    }

    pub(super) async fn route(&self, sequence: Sequence, definition: &'static Definition, command: Command) -> Routed {
        let redis = &self.shared.redis;
        let database = self.database;
        let routed = match (definition.family, definition.spec.keys) {
            (Family::Sets, Keys::Each)
                if sequence == Sequence::Pipeline && sets::are_apart(database, &definition.spec, &command) =>
            {
                Ok(Routed::Alone(Ok(definition), command))
            }
            (Family::Sets, Keys::Each)
                if redis.has_patches() && sets::are_together(database, &definition.spec, &command) =>
            {
                Ok(Routed::ToOwners(Keyed::undivided(definition, command)))
            }
            _ if is_keyed(database, &definition.spec, &command) => {
                Ok(Routed::ToOwners(Keyed::new(definition, command)))
            }
            (Family::Blocking, _) => self.route_blocking(sequence, definition, command),
            (Family::Scripts, Keys::Script) if redis.has_queues() => {
                Box::pin(scripts::prepare(redis, database, definition, command)).await.map(Routed::ToOwners)
            }
            _ => Ok(Routed::Alone(Ok(definition), command)),
        };
        routed.unwrap_or_else(|error| Routed::Alone(Err(error.into()), Command::new()))
    }

    fn route_blocking(
        &self,
        sequence: Sequence,
        definition: &'static Definition,
        command: Command,
    ) -> Result<Routed, Reply> {
        let blocking = Blocking::parse(self.database, definition.spec.name, &command[1..])?;
        if sequence == Sequence::Pipeline && blocking.wait != Wait::Never {
            return Ok(Routed::Blocks(Box::new(blocking)));
        }
        let first_tag = routing_key(self.database, &blocking.keys[0]);
        if !live_together(self.database, &blocking.keys) {
            return Ok(Routed::Alone(Ok(definition), command));
        }
        let answers_with_map = self.is_resp3 && blocking.is_read();
        let step = Step { tag: Bytes::copy_from_slice(first_tag), text: None, answers_with_map };
        Ok(Routed::ToOwners(Keyed::in_program(definition, command, step)))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.is_some() && self.pipeline.is_empty()
    }

    /// Runs the command at which [`run`](Self::run) has stopped. `None`: the connection ends without a reply.
    pub(crate) async fn run_blocked(&mut self) -> Option<Reply> {
        let command = self.blocked.take()?;
        let is_endless = command.wait == Wait::Forever;
        let reply = Answer::from(self.run_blocking(*command).await);
        // Waiting is what it is for, so that time does not count.
        self.record_queued(self.now(), std::slice::from_ref(&reply));
        // Applications expect no timeout where they have set none.
        let is_unanswered = is_endless && reply == Reply::NullArray.into();
        self.is_over |= self.client.has_gone() || is_unanswered;
        (!is_unanswered).then(|| final_reply(reply))
    }

    pub(super) async fn run_without_waiting(&self, name: &str, command: &Command) -> Answered {
        let mut blocking = Blocking::parse(self.database, name, &command[1..])?;
        blocking.wait = Wait::Never;
        self.run_blocking(blocking).await
    }

    async fn run_blocking(&self, command: Blocking) -> Answered {
        let last_stage = if self.expects_notice() { Stage::Announces } else { Stage::ClosesAfterAnswers };
        let answers_with_map = self.is_resp3 && command.is_read();
        let answer =
            awaiting_keys::run(self.origin(), command, self.shared.clients.end_of_waiting(&self.client, last_stage))
                .await?;
        Ok(if answers_with_map { streams_as_map(answer) } else { answer })
    }
}
