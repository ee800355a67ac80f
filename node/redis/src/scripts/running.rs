//! One run of a script: which commands it may call, and what they do. Nothing here changes the store or sends a message.

use bytes::Bytes;
use swimring_values::store::Store;

use super::workspace::{Transaction, Workspace};
use super::{Script, encode_answer};
use crate::channels::{Channels, Kind, Message};
use crate::commands::reply::Reply;
use crate::commands::run::{full, too_many_repetitions};
use crate::commands::split::{self, Command, split};
use crate::commands::table::{self, Keys, Spec, count_keys};
use crate::commands::{database_of, header, tag};
use crate::counts;
use crate::lua::{self, Allowance, Exceeded, Interpreter, Invocation, Limits};
use crate::service::unix_ms_of;

/// The reply and the effects of one run of a script.
pub(super) struct RunResult {
    /// The encoded answer.
    pub(super) answer: Bytes,
    pub(super) transaction: Transaction,
    pub(super) messages: Vec<Message>,
    /// Whether the script has ended at a limit.
    pub(super) is_cut_off: bool,
}

impl RunResult {
    /// A script that has an answer and no effects.
    pub(super) fn without_effects(answer: &Reply, reads: Transaction) -> Self {
        Self { answer: encode_answer(answer), transaction: reads, messages: Vec::new(), is_cut_off: false }
    }
}

/// A script while it runs.
pub(super) struct Running<'a> {
    script: &'a Script,
    store: &'a Store,
    channels: &'a Channels,
    limits: Limits,
    workspace: Workspace<'a>,
    /// Changes with `SELECT`.
    database: u8,
    /// The time of day by which absolute times are judged: that of the client's node, or this node's once the script has called
    /// `TIME`.
    unix_ms: i64,
    /// Whether the node has refused a command that Redis may have run.
    was_refused: bool,
    is_read_only: bool,
    messages: Vec<Message>,
    message_allowance: Allowance,
}

impl<'a> Running<'a> {
    pub(super) fn new(script: &'a Script, store: &'a Store, channels: &'a Channels, limits: Limits) -> Self {
        Self {
            script,
            store,
            channels,
            limits,
            workspace: Workspace::new(store, store.now().unwrap_or_default(), script.key_hash, limits),
            database: script.database,
            unix_ms: script.unix_ms,
            was_refused: false,
            is_read_only: false,
            messages: Vec::new(),
            message_allowance: Allowance::of(limits),
        }
    }

    pub(super) fn run(mut self, interpreter: Interpreter) -> RunResult {
        let Script { text, keys, arguments, .. } = self.script;
        let header = match header::parse(text) {
            Ok(header) => header,
            Err(error) => return RunResult::without_effects(&error, Transaction::default()),
        };
        self.is_read_only = header.is_read_only;
        let invocation = Invocation { source: header.script, keys, arguments, seed: self.script.seed };
        match lua::run(interpreter, invocation, self.limits, |command| self.call(command)) {
            Err(exceeded) => RunResult {
                is_cut_off: true,
                ..RunResult::without_effects(&Reply::error(exceeded), self.workspace.into_reads())
            },
            // Otherwise the refusal would leave half of the script's work behind.
            Ok(error @ Reply::Error(_)) if self.was_refused => {
                RunResult::without_effects(&error, self.workspace.into_reads())
            }
            Ok(answer) => self.finish(&answer),
        }
    }

    fn finish(self, answer: &Reply) -> RunResult {
        let answer = encode_answer(answer);
        if self.store.calls().is_some_and(|calls| answer.len() > calls.body_bytes_max) {
            return RunResult::without_effects(&Reply::error("the answer is too long"), self.workspace.into_reads());
        }
        RunResult { answer, transaction: self.workspace.into_changes(), messages: self.messages, is_cut_off: false }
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
        if definition.needs_collections && !self.store.has_collections() {
            return Ok(self.refuse(definition.not_yet()));
        }
        match spec.keys {
            Keys::None => self.call_without_keys(spec.name, &command[1..]),
            Keys::Nodes | Keys::Script => Ok(self.refuse(not_allowed())),
            _ if self.is_read_only && !spec.is_read => {
                Ok(Reply::error("Write commands are not allowed from read-only scripts."))
            }
            _ => self.call_on_keys(spec, command),
        }
    }

    fn call_on_keys(&mut self, spec: &'static Spec, command: Command) -> Result<Reply, Exceeded> {
        let (join, parts) = split(spec, command);
        let mut keys = parts.iter().flat_map(|part| part[1..].iter().take(count_keys(&part[0])));
        if let Err(error) = keys.try_for_each(|key| self.check_key(key)) {
            return Ok(self.refuse(error));
        }
        let mut allowance = Allowance::of(self.limits);
        let mut replies = Vec::with_capacity(parts.len());
        for part in &parts {
            let words: Vec<&[u8]> = part.iter().map(|word| &**word).collect();
            let reply = self.workspace.run(self.database, self.unix_ms, &words)?;
            allowance.take(memory_of(&reply))?;
            self.was_refused |= matches!(reply, Reply::Error(_)) && [full(), too_many_repetitions()].contains(&reply);
            replies.push(reply);
        }
        Ok(split::answer(spec, join, replies))
    }

    /// A script may use every key that lives with its declared ones.
    fn check_key(&self, key: &[u8]) -> Result<(), Reply> {
        crate::commands::check_key(key)?;
        if tag(key) != self.script.tag {
            return Err(Reply::error("Script attempted to access a non local key in a cluster node"));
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
            ("SELECT", [number]) => match database_of(number) {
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
