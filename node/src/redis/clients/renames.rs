//! `RENAME`, `RENAMENX` and `COPY` between keys that do not live together. Meanwhile, others may see the value under both names, and
//! after a crash it may stay there, but it is never missing.

use std::slice::from_ref;

use bytes::Bytes;

use super::keyed::{ask, other_release};
use crate::api::node::Swimring;
use crate::redis::commands::renames::{DUMP, RESTORE, no_such_key};
use crate::redis::commands::reply::Reply;
use crate::redis::commands::split::Command;
use crate::redis::commands::{database_of, tag};

/// A key of a database.
type Place<'a> = (u8, &'a Bytes);

/// Whether the command has to run in parts.
pub(super) fn is_apart(command: &Command) -> bool {
    let names_database = command[3..].iter().any(|option| option.eq_ignore_ascii_case(b"DB"));
    tag(&command[1]) != tag(&command[2]) || names_database
}

pub(super) async fn run(node: &Swimring, name: &str, database: u8, command: &Command) -> Result<Reply, Reply> {
    let (mut replaces, mut target) = (name == "RENAME", (database, &command[2]));
    let mut options = command[3..].iter();
    while let Some(option) = options.next() {
        match &*option.to_ascii_uppercase() {
            b"REPLACE" => replaces = true,
            b"DB" => target.0 = database_of(options.next().ok_or_else(|| Reply::error("syntax error"))?)?,
            _ => return Err(Reply::error("syntax error")),
        }
    }
    let source = (database, &command[1]);
    if source == target {
        return Err(Reply::error("source and destination objects are the same"));
    }
    loop {
        let (value, left, version) = match one(node, source, &[], &[DUMP.into()], true).await? {
            Some(Reply::Null) if name == "COPY" => return Ok(Reply::Integer(0)),
            Some(Reply::Null) => return Err(no_such_key()),
            Some(Reply::Array(parts)) => match <[Reply; 3]>::try_from(parts) {
                Ok([Reply::Text(value), Reply::Integer(left), Reply::Integer(version)]) => {
                    (value, left, version as u64)
                }
                _ => return Err(other_release()),
            },
            Some(error @ Reply::Error(_)) => return Err(error),
            _ => return Err(other_release()),
        };
        let mut restore = vec![RESTORE.into(), value.0.into(), left.to_string().into()];
        restore.extend((!replaces).then_some(Bytes::from_static(b"NX")));
        let new = match one(node, target, &[], &restore, false).await? {
            Some(Reply::Integer(0)) => return Ok(Reply::Integer(0)),
            Some(Reply::Integer(new)) => new as u64,
            Some(error @ Reply::Error(_)) => return Err(error),
            _ => return Err(other_release()),
        };
        if name == "COPY" || delete(node, source, version).await? {
            return Ok(if name == "RENAME" { Reply::ok() } else { Reply::Integer(1) });
        }
        // The value has changed meanwhile, so this one is outdated. If somebody has changed that as well, it is not ours any more.
        delete(node, target, new).await?;
    }
}

/// Deletes a key, unless it has changed since this version.
async fn delete(node: &Swimring, key: Place<'_>, version: u64) -> Result<bool, Reply> {
    let watched = (key.1.clone(), version);
    Ok(one(node, key, from_ref(&watched), &["DEL".into()], false).await?.is_some())
}

/// Runs a command, given without the key, which is its first argument. `None`: a watched key has changed.
async fn one(
    node: &Swimring,
    (database, key): Place<'_>,
    watched: &[(Bytes, u64)],
    command: &[Bytes],
    is_read: bool,
) -> Result<Option<Reply>, Reply> {
    let command: Command = [&command[..1], from_ref(key), &command[1..]].concat();
    let answers = ask(node, (database, tag(key)), watched, std::iter::once(&command), is_read).await?;
    Ok(answers.map(|answers| answers.into_iter().next().flatten().unwrap_or_default()))
}
