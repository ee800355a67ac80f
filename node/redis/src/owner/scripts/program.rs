//! A *program*: the scripts and commands of one client at one key hash that run as one atomic step.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use swimring_membership::codec::Slice;
use swimring_runtime::calls::Calls;
use swimring_runtime::service::Request;
use swimring_values::store::Store;

use crate::commands::parser;
use crate::commands::refusal::Answer;
use crate::commands::split::Command;
use crate::commands::table::{self, Keys};
use crate::owner::known_scripts::KnownScripts;
use crate::owner::service::label;
use crate::wire::replies::BatchAnswers;
use crate::wire::{Batch, ReceivedBatch, Ticket};

pub(crate) struct Program {
    pub(super) database: u8,
    /// The time of day at the client's node.
    pub(super) unix_ms: i64,
    /// Its key is the routing key of all keys.
    pub(super) request: Request,
    pub(super) watched: Vec<(Bytes, u64)>,
    pub(super) ticket: Option<Ticket>,
    /// Whether it must not run if it turns out to be a [signal](crate::owner::signals).
    pub(super) is_early: bool,
    /// The client's node has memory for so many bytes of replies.
    pub(super) allowance: usize,
    pub(super) steps: Vec<ProgramStep>,
}

pub(super) enum ProgramStep {
    Script(Script),
    Command(Command),
}

pub(super) struct Script {
    pub(super) text: Bytes,
    pub(super) is_read_only: bool,
    pub(super) keys: Vec<Bytes>,
    pub(super) arguments: Vec<Bytes>,
}

impl Program {
    pub(crate) fn is_needed_for(batch: &Batch<'_>) -> bool {
        let mut specs = batch.commands.iter().filter_map(|command| table::find(command.first()?.0));
        specs.any(|spec| spec.keys == Keys::Script)
    }

    /// One for each key hash of a batch. `None` if this node does not know one of their scripts.
    pub(crate) fn all_of(
        received: &ReceivedBatch<'_>,
        unix_ms: i64,
        request: &Request,
        calls: &Calls,
        known: &KnownScripts,
    ) -> Option<Vec<Self>> {
        let mut programs = Vec::with_capacity(1 + received.further_programs.len());
        let mut next_request = request.clone();
        let mut start = 0;
        for (end, Slice(tag)) in &received.further_programs {
            programs.push(Self::of(received, start..*end, unix_ms, next_request, known)?);
            next_request = request.clone();
            next_request.key = request.body.slice_ref(tag);
            next_request.hash = calls.hash(tag);
            start = *end;
        }
        programs.push(Self::of(received, start..received.batch.commands.len(), unix_ms, next_request, known)?);
        Some(programs)
    }

    fn of(
        ReceivedBatch { batch, senders, .. }: &ReceivedBatch<'_>,
        positions: Range<usize>,
        unix_ms: i64,
        request: Request,
        known: &KnownScripts,
    ) -> Option<Self> {
        let ticket = senders.ticket_at(positions.start);
        let commands = batch.commands.get(positions)?;
        let share = |argument: &Slice<'_>| request.body.slice_ref(argument.0);
        // The node may forget its scripts at any time.
        let mut texts: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        let mut steps = Vec::with_capacity(commands.len());
        for command in commands {
            let text = match &**command {
                [Slice(b"EVAL" | b"EVAL_RO"), text, ..] => {
                    texts.insert(known.add(&share(text)).into(), share(text));
                    share(text)
                }
                [Slice(b"EVALSHA" | b"EVALSHA_RO"), digest, ..] => {
                    texts.get(digest.0).cloned().or_else(|| known.get(digest.0))?
                }
                _ => {
                    steps.push(ProgramStep::Command(command.iter().map(share).collect()));
                    continue;
                }
            };
            let count = usize::try_from(parser::number(command.get(2)?.0)?).ok()?;
            let (keys, arguments) = command[3..].split_at_checked(count)?;
            steps.push(ProgramStep::Script(Script {
                text,
                is_read_only: command[0].0.ends_with(b"_RO"),
                keys: keys.iter().map(share).collect(),
                arguments: arguments.iter().map(share).collect(),
            }));
        }
        let watched = batch.watched.iter().map(|(key, version)| (share(key), *version)).collect();
        let allowance = senders.allowance.unwrap_or(usize::MAX);
        let is_early = senders.is_early;
        Some(Self { database: batch.database, unix_ms, request, watched, ticket, is_early, allowance, steps })
    }

    /// The same answer for each step.
    pub(super) fn answer_all(&self, answer: impl Into<Answer>) -> BatchAnswers {
        Some(vec![Some(answer.into()); self.steps.len()])
    }

    pub(super) fn scripts(&self) -> impl Iterator<Item = &Script> {
        self.steps.iter().filter_map(|step| if let ProgramStep::Script(script) = step { Some(script) } else { None })
    }

    pub(super) fn count_in_load(&self, store: &Store) {
        let Some(calls) = store.calls() else { return };
        let mut served = calls.served_counter();
        for key in self.main_keys() {
            served.count(key, || label(self.database));
        }
    }

    /// For each step, the key that stands for it in the node's load: its first one, or else its tag.
    fn main_keys(&self) -> impl Iterator<Item = &Bytes> {
        let first_keys = self.steps.iter().map(|step| match step {
            ProgramStep::Script(script) => script.keys.iter().find(|key| !key.is_empty()),
            ProgramStep::Command(command) => {
                table::find(&command[0]).filter(|spec| spec.keys != Keys::Script).and(command.get(1))
            }
        });
        first_keys.map(|key| key.unwrap_or(&self.request.key))
    }
}
