//! `MULTI`, `WATCH` and `EXEC`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::super::calling::final_reply;
use super::super::keyed::{self, Keyed, Origin};
use super::super::pipeline::{Pipeline, Queued};
use super::super::quota::{LIMITS_IN_WORDS, Quota};
use super::routing::{Next, Routed, Sequence};
use super::{Session, no_handler, pacing};
use crate::commands::refusal::{Answer, Answered, Refusal};
use crate::commands::reply::Reply;
use crate::commands::split::Command;
use crate::commands::table::{Definition, Keys, Spec};
use crate::commands::{any_database_of, cross_slot, routing_key};

/// The commands since `MULTI`.
#[derive(Default)]
pub(super) struct Transaction {
    pub(super) commands: VecDeque<Command>,
    /// The commands before those, once `EXEC` has arrived.
    routed: Vec<Queued>,
    /// The commands for one owner have to fit into one call.
    quota: Quota,
    /// See [`pacing::weight`].
    pub(super) weight: usize,
    /// Whether a command was refused, so that `EXEC` fails.
    pub(super) is_invalid: bool,
}

impl Transaction {
    pub(super) fn bytes(&self) -> usize {
        self.quota.memory()
    }
}

/// The keys since `WATCH`.
#[derive(Default)]
pub(super) struct Watched {
    /// The version that each key of a database had when it was first watched.
    pub(super) versions: Versions,
    quota: Quota,
}

type Versions = BTreeMap<(u8, Bytes), u64>;

impl Session {
    /// Whether a command waits for `EXEC`.
    pub(super) fn queues(&self, spec: &Spec) -> bool {
        let runs_at_once = matches!(spec.name, "EXEC" | "DISCARD" | "MULTI" | "WATCH" | "QUIT" | "RESET");
        self.transaction.is_some() && !runs_at_once
    }

    pub(super) fn queue(&mut self, command: Command) -> Reply {
        let Some(transaction) = &mut self.transaction else { return Reply::Null };
        if !transaction.quota.take(&command) {
            transaction.is_invalid = true;
            return Reply::error(format_args!("a transaction has {LIMITS_IN_WORDS}"));
        }
        transaction.weight += pacing::weight([&command]);
        // Copied, because each argument would keep a whole buffer of the connection alive.
        transaction.commands.push_back(command.iter().map(|argument| Bytes::copy_from_slice(argument)).collect());
        Reply::Status("QUEUED".into())
    }

    pub(super) async fn run_transaction_command(&mut self, name: &str, arguments: &[Bytes]) -> Answered {
        match name {
            "MULTI" if self.transaction.is_some() => Err(Reply::error("MULTI calls can not be nested").into()),
            "MULTI" => {
                self.transaction = Some(Transaction::default());
                Ok(Reply::ok())
            }
            "DISCARD" => self.discard(),
            "EXEC" => Box::pin(self.execute()).await,
            "WATCH" if self.transaction.is_some() => Err(Reply::error("WATCH inside MULTI is not allowed").into()),
            "WATCH" => self.watch(arguments).await,
            "UNWATCH" => {
                self.watched = Watched::default();
                Ok(Reply::ok())
            }
            _ => Err(no_handler(name).into()),
        }
    }

    fn discard(&mut self) -> Answered {
        self.transaction.take().ok_or_else(|| Reply::error("DISCARD without MULTI"))?;
        self.watched = Watched::default();
        Ok(Reply::ok())
    }

    async fn watch(&mut self, keys: &[Bytes]) -> Answered {
        let ask: Vec<Keyed> = keys.iter().map(Keyed::version_of).collect();
        let versions = keyed::run(self.origin(), &ask).await;
        for (key, version) in keys.iter().zip(versions) {
            let Answer::Given(Reply::Integer(version)) = version else { return Err(version) };
            let Entry::Vacant(new) = self.watched.versions.entry((self.database, Bytes::copy_from_slice(key))) else {
                continue;
            };
            if !self.watched.quota.take(&[key]) {
                return Err(Reply::error(format_args!("the watched keys of a client have {LIMITS_IN_WORDS}")).into());
            }
            new.insert(version as u64);
        }
        Ok(Reply::ok())
    }

    /// Ends the transaction, and returns its commands, if it can run in the pipeline like other commands.
    pub(super) async fn take_ordinary_transaction(&mut self) -> Option<Vec<Queued>> {
        let mut transaction = self.transaction.take_if(|open| !open.is_invalid && self.watched.versions.is_empty())?;
        self.route_ordinary(&mut transaction).await;
        if transaction.commands.is_empty() {
            return Some(transaction.routed);
        }
        self.transaction = Some(transaction);
        None
    }

    /// Routes the commands of a transaction up to the first one that has to run by itself.
    async fn route_ordinary(&mut self, transaction: &mut Transaction) {
        while let Some(command) = transaction.commands.pop_front() {
            let definition = self.check(&command);
            match self.next(Sequence::Transaction, definition, command).await {
                Next::Queued(queued) => transaction.routed.push(queued),
                Next::Alone(_, command) => return transaction.commands.push_front(command),
                Next::Transaction(_) | Next::Blocks(_) => unreachable!("a transaction neither nests nor blocks"),
            }
            self.count_commands(1);
        }
    }

    /// Runs a transaction with commands such as `SELECT` or `KEYS`. Those between two of them run together.
    async fn execute_in_steps(&mut self, mut transaction: Transaction) -> Vec<Reply> {
        let mut replies = Vec::new();
        let mut reply_bytes = 0;
        loop {
            let counted = replies.len();
            self.route_ordinary(&mut transaction).await;
            let mut pipeline = Pipeline::default();
            pipeline.push_transaction(self.origin(), std::mem::take(&mut transaction.routed));
            if let Some(Answer::Given(Reply::Array(together))) = pipeline.advance(self.origin()).await.pop() {
                replies.extend(together);
            }
            let Some(command) = transaction.commands.pop_front() else { return replies };
            let definition = self.check(&command);
            replies.extend(Box::pin(self.answer_one(definition, command)).await.map(final_reply));
            self.count_commands(1);
            reply_bytes += replies[counted..].iter().map(Reply::memory).sum::<usize>();
            if reply_bytes > keyed::ANSWER_BYTES_MAX {
                replies.extend(transaction.commands.iter().map(|_| Refusal::TooLong.reply()));
                return replies;
            }
        }
    }

    /// Runs the transaction. The commands on each key run together; without `WATCH`, keys of several owners may be in it.
    async fn execute(&mut self) -> Answered {
        let transaction = self.transaction.take().ok_or_else(|| Reply::error("EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.watched).versions;
        if transaction.is_invalid {
            return Err(Reply::Error("EXECABORT Transaction discarded because of previous errors.".into()).into());
        }
        let Some((database, key)) = watched.keys().next() else {
            return Ok(Reply::Array(self.execute_in_steps(transaction).await));
        };
        self.execute_watched(transaction.commands, *database, routing_key(*database, key), &watched).await
    }

    /// Runs the commands on keys in one step, unless a watched key has changed, and the others after it.
    async fn execute_watched(
        &mut self,
        commands: VecDeque<Command>,
        database: u8,
        tag: &[u8],
        watched: &Versions,
    ) -> Answered {
        let mut keyed = Vec::new();
        let mut others = Vec::new();
        let mut selected = self.database;
        let mut are_together = watched.keys().all(|(of, key)| *of == database && routing_key(database, key) == tag);
        for command in commands {
            let definition = self.check(&command)?;
            let spec = &definition.spec;
            let command = match self.route(Sequence::Transaction, definition, command).await {
                Routed::ToOwners(command) => {
                    keyed.push(command);
                    others.push(None);
                    are_together &= selected == database;
                    continue;
                }
                Routed::Alone(checked, command) => checked.map(|_| command)?,
                Routed::Blocks(_) => unreachable!("no command of a transaction blocks"),
            };
            if spec.keys != Keys::None {
                let name = spec.name;
                return Err(Reply::error(format_args!("{name} cannot be in a transaction with WATCH")).into());
            }
            if spec.name == "SELECT" {
                selected = any_database_of(&command[1]).unwrap_or(selected);
            }
            others.push(Some((definition, command)));
        }
        if keyed.is_empty() {
            // The keys may live anywhere: nothing depends on them but whether the others run.
            for ((database, key), version) in watched {
                let now =
                    keyed::run_one(Origin { database: *database, ..self.origin() }, Keyed::version_of(key)).await?;
                if now != Reply::Integer(*version as i64) {
                    return Ok(Reply::NullArray);
                }
            }
            return Ok(Reply::Array(self.run_others(others, Vec::new()).await));
        }
        if !are_together || !keyed.iter().all(|command| command.is_at(database, tag)) {
            return Err(cross_slot().into());
        }
        let versions: Vec<(Bytes, u64)> = watched.iter().map(|((_, key), version)| (key.clone(), *version)).collect();
        let answers = keyed::run_watched(Origin { database, ..self.origin() }, &versions, &keyed).await?;
        Ok(Reply::Array(self.run_others(others, answers).await))
    }

    /// Runs the commands of a transaction that have no keys. The answers to the others are there already.
    async fn run_others(&mut self, commands: Vec<Option<(&Definition, Command)>>, answers: Vec<Reply>) -> Vec<Reply> {
        let mut answers = answers.into_iter();
        let mut all = Vec::new();
        let mut reply_bytes = 0;
        for command in commands {
            let reply = match command {
                None => answers.next().unwrap_or_default(),
                Some(_) if reply_bytes > keyed::ANSWER_BYTES_MAX => Refusal::TooLong.reply(),
                Some((definition, command)) => {
                    Box::pin(self.run_here(definition, command)).await.unwrap_or_else(final_reply)
                }
            };
            reply_bytes += reply.memory();
            all.push(reply);
        }
        all
    }
}
