//! One run of a program: which commands its scripts may call, and what they do. Nothing here changes the store or sends a message.

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;
use swimring_membership::{Rng, codec};
use swimring_values::store::Store;

use super::program::{Program, ProgramStep, Script};
use super::workspace::{Found, Transaction, Workspace};
use super::{Runner, Tier};
use crate::channels::{Channels, Kind, Message};
use crate::commands::blocking::Blocking;
use crate::commands::refusal::OwnerRefusal;
use crate::commands::reply::Reply;
use crate::commands::run::{full, too_many_repetitions};
use crate::commands::split::{self, Command, split};
use crate::commands::table::{self, Family, Keys, Spec, count_keys};
use crate::commands::{SAME_TAG_ADVICE, any_database_of, header, routing_key};
use crate::counts;
use crate::lua::{self, Allowance, Exceeded, Interpreter, Invocation, Limits};
use crate::owner::service::{TOGETHER_ANSWER_BYTES_MAX, common_commands, unix_ms_of};
use crate::owner::signals::{self, Consumers};
use crate::wire::replies::Refusals;

/// What the earlier runs of a program have found out.
#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) tier: Tier,
    /// Under a small budget, a script has less memory than its tier allows.
    pub(super) memory_bytes_max: usize,
    /// Where `math.random` begins.
    pub(super) seed: u64,
    /// The steps that do not run, by position, with their errors. So a script that the node refuses changes nothing.
    pub(super) refused: BTreeMap<usize, Reply>,
}

impl Attempt {
    /// For each script.
    pub(super) fn limits(&self) -> Limits {
        let limits = self.tier.limits();
        Limits { memory_bytes: limits.memory_bytes.min(self.memory_bytes_max), ..limits }
    }
}

pub(super) struct RunResult {
    /// Without an answer, it has only the keys that were read.
    pub(super) transaction: Transaction,
    pub(super) ending: Ending,
    pub(super) has_pushed: bool,
    /// The memory that its replies will take at the client's node.
    pub(super) reply_bytes: usize,
}

pub(super) enum Ending {
    Answer(Completion),
    /// `is_cut_off`: the step has ended at a limit.
    Refused {
        step: usize,
        error: Reply,
        is_cut_off: bool,
    },
}

/// A run in which all steps have got their replies.
pub(super) struct Completion {
    /// The encoded replies.
    pub(super) answer: Bytes,
    pub(super) refusals: Refusals,
    /// What the scripts publish.
    pub(super) messages: Vec<Message>,
}

/// A program while it runs.
pub(super) struct Running<'a> {
    program: &'a Program,
    attempt: &'a Attempt,
    store: &'a Store,
    channels: &'a Channels,
    consumers: &'a Consumers,
    limits: Limits,
    workspace: Workspace,
    /// The position of the running step.
    step: usize,
    answer: Vec<u8>,
    reply_bytes: usize,
    refused_steps: Refusals,
    refusal: Option<Ending>,
    /// Changes with `SELECT`.
    database: u8,
    /// The time of day by which absolute times are judged: that of the client's node, or this node's once the script has called
    /// `TIME`.
    unix_ms: i64,
    /// Whether the node has refused a command that Redis may have run.
    was_refused: bool,
    is_read_only: bool,
    has_pushed: bool,
    messages: Vec<Message>,
    message_allowance: Allowance,
}

impl<'a> Running<'a> {
    pub(super) fn new(program: &'a Program, attempt: &'a Attempt, runner: &'a Runner) -> Self {
        let Runner { store, channels, consumers, .. } = runner;
        let limits = attempt.limits();
        let memory_bytes = limits.memory_bytes.saturating_mul(program.steps.len()).min(attempt.memory_bytes_max);
        let of_all_steps = Limits { memory_bytes, ..limits };
        let mut answer = Vec::new();
        codec::encode(&Some(program.steps.len()), &mut answer);
        Self {
            program,
            attempt,
            store,
            channels,
            consumers,
            limits,
            workspace: Workspace::new(store, store.now().unwrap_or_default(), program.request.hash, of_all_steps),
            step: 0,
            answer,
            reply_bytes: 0,
            refused_steps: Refusals::new(),
            refusal: None,
            database: program.database,
            unix_ms: program.unix_ms,
            was_refused: false,
            is_read_only: false,
            has_pushed: false,
            messages: Vec::new(),
            message_allowance: Allowance::of(of_all_steps),
        }
    }

    /// Runs up to so many steps. Returns whether others are left.
    pub(super) fn advance(&mut self, steps: usize) -> bool {
        for step in self.program.steps[self.step..].iter().take(steps) {
            if let Err(refusal) = self.answer_step(step) {
                self.refusal = Some(refusal);
                return false;
            }
            self.step += 1;
        }
        self.step < self.program.steps.len()
    }

    pub(super) fn finish(self) -> RunResult {
        match self.refusal {
            Some(ending) => {
                RunResult { transaction: self.workspace.into_reads(), ending, has_pushed: false, reply_bytes: 0 }
            }
            None => RunResult {
                transaction: self.workspace.into_changes(),
                ending: Ending::Answer(Completion {
                    answer: self.answer.into(),
                    refusals: self.refused_steps,
                    messages: self.messages,
                }),
                has_pushed: self.has_pushed,
                reply_bytes: self.reply_bytes,
            },
        }
    }

    fn answer_step(&mut self, step: &ProgramStep) -> Result<(), Ending> {
        let position = self.step;
        if let Some(error) = self.attempt.refused.get(&position) {
            codec::encode(&Some(error), &mut self.answer);
            return Ok(());
        }
        let answer_bytes = self.answer.len();
        if answer_bytes > TOGETHER_ANSWER_BYTES_MAX {
            codec::encode(&Some(OwnerRefusal::TooMuch.reply()), &mut self.answer);
            self.refused_steps.push((position, OwnerRefusal::TooMuch));
            return Ok(());
        }
        let refused = |error, is_cut_off| Ending::Refused { step: position, error, is_cut_off };
        let reply = self.run_step(step).map_err(|exceeded| refused(Reply::error(exceeded), true))?;
        // Otherwise the refusal would leave half of the script's work behind.
        if self.was_refused && matches!(reply, Reply::Error(_)) {
            return Err(refused(reply, false));
        }
        let reply_bytes = reply.memory();
        self.reply_bytes += reply_bytes;
        self.answer.reserve(reply_bytes);
        codec::encode(&Some(reply), &mut self.answer);
        // 0.1.4 cannot fetch an answer that is longer than a call.
        let counted_bytes = self.answer.len() - if self.store.has_queues() { answer_bytes } else { 0 };
        if self.store.calls().is_some_and(|calls| counted_bytes > calls.body_bytes_max) {
            return Err(refused(Reply::error("the answer is too long"), false));
        }
        Ok(())
    }

    fn run_step(&mut self, step: &ProgramStep) -> Result<Reply, Exceeded> {
        // Nothing else stops a thread in the background.
        if self.store.now() > Some(self.program.request.deadline) {
            return Err(Exceeded::Time);
        }
        self.database = self.program.database;
        self.unix_ms = self.program.unix_ms;
        self.was_refused = false;
        self.is_read_only = false;
        match step {
            ProgramStep::Script(script) => self.run_script(script),
            ProgramStep::Command(command) => self.call(command.clone()),
        }
    }

    fn run_script(&mut self, Script { text, is_read_only, keys, arguments }: &Script) -> Result<Reply, Exceeded> {
        let header = match header::parse(text) {
            Ok(header) => header,
            Err(error) => return Ok(error),
        };
        if *is_read_only && text.starts_with(b"#!") && !header.is_read_only {
            return Ok(Reply::error("Can not execute a script with write flag using *_ro command."));
        }
        self.is_read_only = *is_read_only || header.is_read_only;
        // Only the last tier can fail at a limit, so it gets an interpreter that no earlier script has used.
        let interpreter = if self.attempt.tier == Tier::Longest { Interpreter::Fresh } else { Interpreter::Shared };
        let seed = Rng::new(self.attempt.seed).fork(self.step as u64).next_u64();
        lua::run(interpreter, Invocation { source: header.script, keys, arguments, seed }, self.limits, |command| {
            self.call(command)
        })
    }

    fn refuse(&mut self, error: Reply) -> Reply {
        self.was_refused = true;
        error
    }

    /// Runs a command of the script.
    fn call(&mut self, command: Command) -> Result<Reply, Exceeded> {
        let Some(definition) = table::definition(&command[0]) else {
            counts::unknown_command(&String::from_utf8_lossy(&command[0]).to_ascii_uppercase());
            return Ok(self.refuse(Reply::error("Unknown Redis command called from script")));
        };
        let spec = &definition.spec;
        if !spec.takes(command.len()) {
            return Ok(Reply::error("Wrong number of args calling Redis command from script"));
        }
        if let Err(error) = definition.check_release(common_commands(self.store)) {
            return Ok(self.refuse(error));
        }
        match spec.keys {
            Keys::None => self.call_without_keys(spec.name, &command[1..]),
            Keys::Script if definition.family == Family::Blocking => {
                self.call_without_waiting(spec.name, &command[1..])
            }
            Keys::Nodes | Keys::Script => Ok(self.refuse(not_allowed())),
            _ if self.is_read_only && !spec.is_read => {
                Ok(Reply::error("Write commands are not allowed from read-only scripts."))
            }
            _ => self.call_on_keys(spec, command),
        }
    }

    fn call_without_waiting(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Exceeded> {
        let mut command = match Blocking::parse(self.database, name, arguments) {
            Ok(command) => command,
            Err(error) => return Ok(error),
        };
        let mut allowance = Allowance::of(self.limits);
        let mut findings = Vec::new();
        for at in 0..command.keys.len() {
            let reply = self.call(command.attempt(at))?;
            allowance.take(reply.memory())?;
            match command.finding(at, reply) {
                Ok(Some(taken)) if !command.is_read() => return Ok(taken),
                Ok(found) => findings.extend(found),
                Err(error) => return Ok(error),
            }
        }
        Ok(command.answer(findings).unwrap_or(command.nothing_at_once()))
    }

    fn call_on_keys(&mut self, spec: &'static Spec, command: Command) -> Result<Reply, Exceeded> {
        let (join, parts) = if split::probes_sets(spec.name) {
            (split::Join::Only, vec![split::undivided(spec, command)])
        } else {
            split(spec, command)
        };
        let mut keys = parts.iter().flat_map(|part| part[1..].iter().take(count_keys(&part[0])));
        if let Err(error) = keys.try_for_each(|key| self.check_key(key)) {
            return Ok(self.refuse(error));
        }
        self.has_pushed |= signals::is_push(spec.name);
        if signals::is_pop(spec.name.as_bytes()) {
            self.consumers.note(self.program.request.received, self.program.request.hash);
        }
        let mut allowance = Allowance::of(self.limits);
        let mut replies = Vec::with_capacity(parts.len());
        let now = self.workspace.now();
        let read = |name: &[u8]| self.store.change(|replica| Found::at(replica, now, self.program.request.hash, name));
        for part in &parts {
            let words: SmallVec<[&[u8]; 16]> = part.iter().map(|word| &**word).collect();
            let reply = self.workspace.run(self.database, self.store.unix_ms_at(now, self.unix_ms), &words, read)?;
            allowance.take(memory_of(&reply))?;
            self.was_refused |= matches!(reply, Reply::Error(_)) && [full(), too_many_repetitions()].contains(&reply);
            replies.push(reply);
        }
        Ok(split::answer(spec, join, replies))
    }

    /// A script may use every key that lives with its declared ones.
    fn check_key(&self, key: &[u8]) -> Result<(), Reply> {
        crate::commands::check_key(key)?;
        if routing_key(self.database, key) != self.program.request.key {
            return Err(Reply::error(format_args!(
                "Script attempted to access a non local key in a cluster node: {SAME_TAG_ADVICE}"
            )));
        }
        Ok(())
    }

    fn call_without_keys(&mut self, name: &str, arguments: &[Bytes]) -> Result<Reply, Exceeded> {
        Ok(match (name, arguments) {
            ("TIME", _) => {
                self.unix_ms = unix_ms_of(self.store).unwrap_or(self.unix_ms);
                let parts = [(self.unix_ms / 1_000).to_string(), (self.unix_ms % 1_000 * 1_000).to_string()];
                Reply::Array(parts.map(Reply::text).into())
            }
            ("PING", []) => Reply::Status("PONG".into()),
            ("PING" | "ECHO", [text]) => Reply::text(&**text),
            ("SELECT", [number]) => match any_database_of(number) {
                Ok(database) => {
                    self.database = database;
                    Reply::ok()
                }
                Err(error) => error,
            },
            ("PUBLISH" | "SPUBLISH", [channel, text]) => {
                self.message_allowance.take(size_of::<Message>() + channel.len() + text.len())?;
                let kind = if name == "SPUBLISH" { Kind::Shard } else { Kind::Channel };
                self.messages.push(Message { kind, name: channel.to_vec(), text: text.to_vec() });
                // The script does not wait for the other nodes.
                Reply::Integer(self.channels.receivers(kind, channel) as i64)
            }
            _ => self.refuse(not_allowed()),
        })
    }
}

/// About how much memory the answer for one key takes. Commands on several keys collect strings and sets.
fn memory_of(reply: &Reply) -> usize {
    let members = if let Reply::Set(members) = reply { members.len() } else { 0 };
    reply.bytes() + members * size_of::<Reply>()
}

fn not_allowed() -> Reply {
    Reply::error("This Redis command is not allowed from script")
}
