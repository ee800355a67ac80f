//! `MULTI`, `WATCH` and `EXEC`.

use bytes::Bytes;

use super::super::keyed::{self, Keyed};
use super::{Session, TRANSACTION_BYTES_MAX, VERSION_SPEC, is_keyed, pacing};
use crate::redis::commands::reply::Reply;
use crate::redis::commands::run::VERSION;
use crate::redis::commands::split::Command;
use crate::redis::commands::table::{Keys, Spec};
use crate::redis::commands::{database_of, tag};

impl Session {
    /// Whether a command waits for `EXEC`.
    pub(super) fn queues(&self, spec: &Spec) -> bool {
        let ends = ["EXEC", "DISCARD", "MULTI", "WATCH", "QUIT", "RESET"];
        self.transaction.is_some() && !ends.contains(&spec.name)
    }

    pub(super) fn queue(&mut self, command: Command) -> Reply {
        let Some(transaction) = &mut self.transaction else { return Reply::Null };
        transaction.bytes += command.iter().map(Bytes::len).sum::<usize>();
        if transaction.bytes > TRANSACTION_BYTES_MAX {
            transaction.is_invalid = true;
            transaction.commands.clear();
            return Reply::error("a transaction has at most 15 MiB");
        }
        transaction.weight += pacing::weight([&command]);
        transaction.commands.push(command);
        Reply::Status("QUEUED".into())
    }

    pub(super) fn discard(&mut self) -> Result<Reply, Reply> {
        self.transaction.take().ok_or_else(|| Reply::error("DISCARD without MULTI"))?;
        self.watched.clear();
        Ok(Reply::ok())
    }

    pub(super) async fn watch(&mut self, keys: &[Bytes]) -> Result<Reply, Reply> {
        let ask: Vec<Keyed> = keys.iter().map(version_of).collect();
        let versions = keyed::run(&self.shared.node, self.database, &ask).await;
        for (key, version) in keys.iter().zip(versions) {
            let Reply::Integer(version) = version else { return Err(version) };
            self.watched.push((self.database, key.clone(), version as u64));
        }
        Ok(Reply::ok())
    }

    /// Runs the transaction. The commands on each key run together; without `WATCH`, keys of several owners may be in it.
    pub(super) async fn execute(&mut self) -> Result<Reply, Reply> {
        let transaction = self.transaction.take().ok_or_else(|| Reply::error("EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.watched);
        if transaction.is_invalid {
            return Err(Reply::Error("EXECABORT Transaction discarded because of previous errors.".into()));
        }
        if watched.is_empty() {
            return Ok(Reply::Array(self.run(transaction.commands).await));
        }
        self.execute_watched(transaction.commands, &watched).await
    }

    /// Runs the commands on keys in one step, unless a watched key has changed, and the others after it.
    async fn execute_watched(&mut self, commands: Vec<Command>, watched: &[(u8, Bytes, u64)]) -> Result<Reply, Reply> {
        let (database, tag) = (watched[0].0, tag(&watched[0].1));
        let (mut keyed, mut others, mut selected) = (Vec::new(), Vec::new(), self.database);
        let mut are_together = watched.iter().all(|(of, key, _)| *of == database && self::tag(key) == tag);
        for command in commands {
            let spec = self.check(&command)?;
            if is_keyed(spec, &command) {
                keyed.push(Keyed::new(spec, command));
                others.push(None);
                are_together &= selected == database;
                continue;
            }
            if spec.keys != Keys::None {
                let name = spec.name;
                return Err(Reply::error(format_args!("{name} cannot be in a transaction with WATCH")));
            }
            if spec.name == "SELECT" {
                selected = database_of(&command[1]).unwrap_or(selected);
            }
            others.push(Some((spec.name, command)));
        }
        if keyed.is_empty() {
            // The keys may live anywhere: nothing depends on them but whether the others run.
            for (database, key, version) in watched {
                let now = keyed::run(&self.shared.node, *database, &[version_of(key)]).await;
                match now.first() {
                    Some(Reply::Integer(now)) if *now as u64 == *version => {}
                    Some(Reply::Error(_)) => return Err(now.into_iter().next().unwrap_or_default()),
                    _ => return Ok(Reply::NullArray),
                }
            }
            return Ok(Reply::Array(self.run_others(others, Vec::new()).await));
        }
        if !are_together || !keyed.iter().flat_map(Keyed::tags).all(|other| other == tag) {
            return Err(Reply::Error("CROSSSLOT Keys in request don't hash to the same slot".into()));
        }
        let versions: Vec<(Bytes, u64)> = watched.iter().map(|(_, key, version)| (key.clone(), *version)).collect();
        let answers = match keyed::run_watched(&self.shared.node, (database, tag), &versions, &keyed).await {
            Reply::Array(answers) => answers,
            changed => return Ok(changed),
        };
        Ok(Reply::Array(self.run_others(others, answers).await))
    }

    /// Runs the commands of a transaction that have no keys. The answers to the others are there already.
    async fn run_others(&mut self, commands: Vec<Option<(&'static str, Command)>>, answers: Vec<Reply>) -> Vec<Reply> {
        let (mut answers, mut all) = (answers.into_iter(), Vec::new());
        for command in commands {
            all.push(match command {
                None => answers.next().unwrap_or_default(),
                Some((name, command)) => Box::pin(self.run_here(name, command)).await.unwrap_or_else(|error| error),
            });
        }
        all
    }
}

/// The command for the version of a key.
fn version_of(key: &Bytes) -> Keyed {
    Keyed::new(&VERSION_SPEC, vec![Bytes::from_static(VERSION.as_bytes()), key.clone()])
}
