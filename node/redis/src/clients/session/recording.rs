//! Records each command of a client once, when its reply is ready: its name, its duration and its kind of error.
//!
//! The commands of a pipeline are answered together, so each has the duration of all. If that is slow, only one is logged.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::Instant;
use swimring_proto::load::printable;
use swimring_proto::requests::{Cause, SLOW_FROM};

use super::Session;
use crate::clients::slow_log::SlowCommand;
use crate::commands::refusal::Answer;
use crate::commands::reply::Reply;
use crate::commands::split::Command;
use crate::commands::table::{Definition, Family, Keys};
use crate::owner::known_scripts::name_of;

/// The name, and up to the first key of a script.
const WORDS_KEPT: usize = 4;
/// For so many commands, a connection keeps its memory.
const IDLE_CAPACITY: usize = 64;

/// The commands that have begun, and are not recorded yet.
#[derive(Default)]
pub(super) struct Unrecorded {
    /// `None` stands for an unknown command.
    commands: VecDeque<Option<&'static Definition>>,
    suspect: Option<Suspect>,
}

/// Of several commands, the one that is most likely to take long.
pub(super) struct Suspect {
    definition: &'static Definition,
    first_words: Command,
    /// Whether a later script may just as well be the slow one.
    has_rival: bool,
}

impl Suspect {
    pub(super) fn new(definition: &'static Definition, command: &Command) -> Self {
        Self { definition, first_words: command.iter().take(WORDS_KEPT).cloned().collect(), has_rival: false }
    }

    fn key(&self) -> Option<&Bytes> {
        match self.definition.spec.keys {
            Keys::One | Keys::Each | Keys::Pairs => self.first_words.get(1),
            Keys::Script if self.is_script() => self.first_words.get(3).filter(|_| self.first_words[2] != "0"),
            Keys::Script | Keys::None | Keys::Nodes => None,
        }
    }

    fn is_script(&self) -> bool {
        self.definition.family == Family::Scripts && self.definition.spec.keys == Keys::Script
    }

    /// The SHA-1 by which clients know its script.
    fn script(&self) -> Option<String> {
        let script = self.first_words.get(1).filter(|_| self.is_script())?;
        Some(if self.definition.spec.name.starts_with("EVALSHA") { printable(script) } else { name_of(script) })
    }
}

fn suspicion(definition: &Definition) -> u8 {
    match definition.spec.keys {
        Keys::None => 0,
        Keys::Script | Keys::Nodes => 3,
        _ if definition.spec.is_read => 1,
        _ => 2,
    }
}

impl Unrecorded {
    /// `None` unless the command is a likelier cause of a delay than those before it.
    pub(super) fn better_suspect(&self, definition: Option<&'static Definition>, command: &Command) -> Option<Suspect> {
        let definition = definition?;
        let is_better = self.suspect.as_ref().is_none_or(|known| suspicion(definition) > suspicion(known.definition));
        is_better.then(|| Suspect::new(definition, command))
    }

    pub(super) fn push(&mut self, definition: Option<&'static Definition>, suspect: Option<Suspect>) {
        self.commands.push_back(definition);
        if suspect.is_some() {
            self.suspect = suspect;
        } else if let Some(known) = &mut self.suspect {
            known.has_rival |= definition.is_some_and(|definition| definition.spec.keys == Keys::Script);
        }
    }
}

impl Session {
    pub(super) fn now(&self) -> Instant {
        self.shared.redis.calls().clock.now()
    }

    /// Records the oldest unrecorded commands, which have begun at `began`.
    pub(super) fn record_queued(&mut self, began: Instant, replies: &[Answer]) {
        if replies.is_empty() {
            return;
        }
        let took = self.now().since(began);
        let mut rest = replies;
        while !rest.is_empty()
            && let Some(&definition) = self.unrecorded.commands.front()
        {
            let is_same =
                |other: &&Option<&Definition>| other.map(std::ptr::from_ref) == definition.map(std::ptr::from_ref);
            let count = self.unrecorded.commands.iter().take(rest.len()).take_while(is_same).count();
            self.unrecorded.commands.drain(..count);
            self.count_replies(definition, began, took, &rest[..count]);
            rest = &rest[count..];
        }
        self.unrecorded.commands.shrink_to(IDLE_CAPACITY);
        if let Some(suspect) = self.unrecorded.suspect.take().filter(|_| took >= SLOW_FROM) {
            self.log_slow(&suspect, began, took, replies.len() - 1);
        }
    }

    /// Records a command that has run by itself. `first_words`: at least those that a [`Suspect`] keeps.
    pub(super) fn record_one(
        &self,
        definition: Option<&'static Definition>,
        first_words: &Command,
        began: Instant,
        reply: &Answer,
    ) {
        let took = self.now().since(began);
        self.count_replies(definition, began, took, std::slice::from_ref(reply));
        if let Some(definition) = definition.filter(|_| took >= SLOW_FROM) {
            self.log_slow(&Suspect::new(definition, first_words), began, took, 0);
        }
    }

    /// Runs a command by itself, and records it. `None`: the client wants no answer.
    pub(super) async fn answer_and_record(
        &mut self,
        checked: Result<&'static Definition, Answer>,
        command: Command,
    ) -> Option<Answer> {
        let definition = checked.as_ref().ok().copied();
        let first_words = command.iter().take(WORDS_KEPT).cloned().collect();
        let began = self.now();
        let reply = self.answer_one(checked, command).await;
        self.record_one(definition, &first_words, began, reply.as_ref().unwrap_or(&Answer::Given(Reply::Null)));
        reply
    }

    fn count_replies(
        &self,
        definition: Option<&'static Definition>,
        began: Instant,
        took: Duration,
        replies: &[Answer],
    ) {
        let redis = &self.shared.redis;
        redis.common.statistics.record(redis.calls(), definition, began, took, replies);
    }

    #[cold]
    fn log_slow(&self, suspect: &Suspect, began: Instant, took: Duration, others: usize) {
        let redis = &self.shared.redis;
        let calls = redis.calls();
        let has_new_ring = redis.store().is_some_and(|store| store.ring_changed_at() > began);
        let cause = match calls.requests.delay_since(began) {
            None | Some(Cause::Peer) if has_new_ring => Cause::Move,
            None if matches!(suspect.definition.spec.keys, Keys::None | Keys::Nodes) => Cause::Peer,
            found => found.unwrap_or(Cause::Handler),
        };
        let key = suspect.key().map(|key| &**key);
        let statistics = &redis.common.statistics;
        statistics.meter_of(calls, suspect.definition).note_slow(
            began + took,
            took,
            cause,
            key.filter(|_| !suspect.has_rival),
        );

        let mut words = vec![suspect.definition.spec.name.to_owned()];
        words.extend(suspect.script());
        words.extend(key.map(printable));
        if suspect.has_rival {
            words.push(format!("(or a later script, in a pipeline of {})", others + 1));
        } else if others > 0 {
            words.push(format!("(in a pipeline of {})", others + 1));
        }
        words.push(format!("(waited for {})", cause.words()));
        statistics.slow_log.add(SlowCommand {
            time_of_day: calls.clock.time_of_day(),
            took,
            words,
            client_address: self.client.address().into(),
            client_name: self.name.clone(),
        });
    }
}
