//! `RENAME`, `RENAMENX` and `COPY`: in one step if both keys have one key hash, and otherwise in parts, which nodes send.

use std::time::Duration;

use swimring_values::replica::Basis;
use swimring_values::replica::stored::collection::count_elements;
use swimring_values::replica::stored::entries::Entry;

use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, integer, syntax_error};

/// The command that reads all of a key: the value, the milliseconds until it expires or -1, and the version.
pub const DUMP: &str = "SWIMRING.DUMP";
/// The command that stores what [`DUMP`] has read under another key. With `NX` at the end, only if it has no value. The answer is its new version, or 0.
pub const RESTORE: &str = "SWIMRING.RESTORE";

/// Whether a command makes a copy of the whole value of its first key.
pub(crate) fn copies_whole_value(name: &[u8]) -> bool {
    ["RENAME", "RENAMENX", "COPY"].iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    if name == RESTORE {
        return restore(database, key, arguments);
    }
    let bytes = database.entry(key).map_or(0, Entry::whole_bytes);
    if !database.store.can_handle_whole(bytes) {
        return Err(database.refuse_as_full());
    }
    let Some(held) = database.entry(key) else {
        return match name {
            DUMP => Ok(Reply::Null),
            "COPY" if arguments.first() == Some(&key) => {
                Err(Reply::error("source and destination objects are the same"))
            }
            "COPY" => Ok(Reply::Integer(0)),
            _ => Err(no_such_key()),
        };
    };
    let value = held.whole().into_owned();
    let expires = held.expires();
    database.work(value.len());
    database.work_through(count_elements(&value));
    match (name, arguments) {
        (DUMP, []) => {
            let left = expires.map_or(-1, |at| at.since(database.now).as_millis() as i64);
            let version = database.version(key) as i64;
            Ok(Reply::Array(vec![Reply::text(value), Reply::Integer(left), Reply::Integer(version)]))
        }
        ("RENAME" | "RENAMENX" | "COPY", [new, options @ ..]) => {
            let replaces = match options {
                [] => name == "RENAME",
                [option] if name == "COPY" && option.eq_ignore_ascii_case(b"REPLACE") => true,
                _ => return Err(syntax_error()),
            };
            if name == "COPY" && *new == key {
                return Err(Reply::error("source and destination objects are the same"));
            }
            if !replaces && database.entry(new).is_some() {
                return Ok(Reply::Integer(0));
            }
            if *new != key {
                database.put_stored(new, &value, expires, basis(replaces))?;
                if name != "COPY" {
                    database.remove(key);
                }
            }
            Ok(if name == "RENAME" { Reply::ok() } else { Reply::Integer(1) })
        }
        _ => Err(syntax_error()),
    }
}

fn restore<W>(database: &mut Database<'_, W>, key: &[u8], arguments: &[&[u8]]) -> CommandResult {
    let [value, left, condition @ ..] = arguments else { return Err(syntax_error()) };
    if !condition.is_empty() && database.entry(key).is_some() {
        return Ok(Reply::Integer(0));
    }
    let left = u64::try_from(integer(left)?).ok().map(Duration::from_millis);
    database.put_stored(key, value, left.map(|left| database.now + left), basis(condition.is_empty()))?;
    Ok(Reply::Integer(database.version(key) as i64))
}

/// What the write of the new name depends on, if it `replaces` any value there, or needs the name to be free.
fn basis(replaces: bool) -> Basis {
    if replaces { Basis::Nothing } else { Basis::EarlierValue }
}

/// The answer if there is nothing to rename.
pub fn no_such_key() -> Reply {
    Reply::error("no such key")
}
