//! Decides which of a client's commands go to their owners together, and runs those that block.

use bytes::Bytes;

use super::{Session, is_keyed};
use crate::clients::keyed::{Keyed, Step};
use crate::clients::list::Stage;
use crate::clients::{blocked, scripts, sets};
use crate::commands::blocking::{Blocking, Wait, streams_as_map};
use crate::commands::reply::Reply;
use crate::commands::run::CommandResult;
use crate::commands::split::Command;
use crate::commands::table::{Definition, Family, Keys};
use crate::commands::tag;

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
    Alone(Result<&'static Definition, Reply>, Command),
}

impl Routed {
    /// Whether it can run together with the commands before it. A full store refuses a program as a whole, so in a
    /// pipeline, scripts stay apart from other commands.
    pub(super) fn may_follow(&self, sequence: Sequence, last: Option<&Keyed>) -> bool {
        let Self::ToOwners(next) = self else { return false };
        sequence == Sequence::Transaction || last.is_none_or(|last| last.is_in_program() == next.is_in_program())
    }
}

impl Session {
    pub(super) async fn route(&self, sequence: Sequence, definition: &'static Definition, command: Command) -> Routed {
        let redis = &self.shared.redis;
        let routed = match (definition.family, definition.spec.keys) {
            (Family::Sets, Keys::Each)
                if sequence == Sequence::Pipeline && sets::are_apart(&definition.spec, &command) =>
            {
                Ok(Routed::Alone(Ok(definition), command))
            }
            (Family::Sets, Keys::Each) if redis.has_patches() && sets::are_together(&definition.spec, &command) => {
                Ok(Routed::ToOwners(Keyed::undivided(definition, command)))
            }
            _ if is_keyed(&definition.spec, &command) => Ok(Routed::ToOwners(Keyed::new(definition, command))),
            (Family::Blocking, _) => self.route_blocking(sequence, definition, command),
            (Family::Scripts, Keys::Script) if redis.has_queues() => {
                Box::pin(scripts::prepare(redis, definition, command)).await.map(Routed::ToOwners)
            }
            _ => Ok(Routed::Alone(Ok(definition), command)),
        };
        routed.unwrap_or_else(|error| Routed::Alone(Err(error), Command::new()))
    }

    fn route_blocking(
        &self,
        sequence: Sequence,
        definition: &'static Definition,
        command: Command,
    ) -> Result<Routed, Reply> {
        let blocking = Blocking::parse(definition.spec.name, &command[1..])?;
        if sequence == Sequence::Pipeline && blocking.wait != Wait::Never {
            return Ok(Routed::Blocks(Box::new(blocking)));
        }
        let first_tag = tag(&blocking.keys[0]);
        if blocking.keys.iter().any(|key| tag(key) != first_tag) {
            return Ok(Routed::Alone(Ok(definition), command));
        }
        let answers_with_map = self.is_resp3 && blocking.is_read();
        let step = Step { tag: Bytes::copy_from_slice(first_tag), text: None, answers_with_map };
        Ok(Routed::ToOwners(Keyed::in_program(definition, command, step)))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Runs the command at which [`run`](Self::run) has stopped.
    pub(crate) async fn run_blocked(&mut self) -> Option<Reply> {
        let command = self.blocked.take()?;
        let reply = self.run_blocking(*command).await.unwrap_or_else(|error| error);
        self.is_over |= self.client.has_gone();
        Some(reply)
    }

    pub(super) async fn run_without_waiting(&self, name: &str, command: &Command) -> CommandResult {
        let mut blocking = Blocking::parse(name, &command[1..])?;
        blocking.wait = Wait::Never;
        self.run_blocking(blocking).await
    }

    async fn run_blocking(&self, command: Blocking) -> CommandResult {
        let last_stage = if self.expects_notice() { Stage::Announces } else { Stage::ClosesAfterAnswers };
        let answers_with_map = self.is_resp3 && command.is_read();
        let answer =
            blocked::run(self.origin(), command, self.shared.clients.end_of_waiting(&self.client, last_stage)).await?;
        Ok(if answers_with_map { streams_as_map(answer) } else { answer })
    }
}
