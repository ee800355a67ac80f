//! Commands for values of any type: deleting them, asking for their type, and their time to live.

use swimring_values::replica::Basis;

use super::expiry::TimeFormat;
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, MEMORY, VERSION, kind_of, syntax_error};

/// What `TTL` answers if the key does not exist, and if it never expires.
const NO_KEY: i64 = -2;
const NO_EXPIRY: i64 = -1;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>, basis: Basis) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    match (name, arguments) {
        ("DEL" | "UNLINK", []) => Ok(Reply::Integer(database.delete(key, basis).into())),
        ("EXISTS" | "TOUCH", []) => Ok(Reply::Integer(database.entry(key).is_some().into())),
        (VERSION, []) => Ok(Reply::Integer(database.version(key) as i64)),
        (MEMORY, []) => Ok(database.entry(key).map_or(Reply::Null, |entry| Reply::Integer(entry.memory() as i64))),
        ("TYPE", []) => Ok(Reply::Status(database.entry(key).map_or("none", kind_of).into())),
        ("PERSIST", []) => persist(database, key),
        ("TTL", []) => Ok(time_to_live(database, key, 1_000)),
        ("PTTL", []) => Ok(time_to_live(database, key, 1)),
        ("EXPIRE", [time, options @ ..]) => database.expire(name, key, TimeFormat::Seconds, time, options),
        ("PEXPIRE", [time, options @ ..]) => database.expire(name, key, TimeFormat::Milliseconds, time, options),
        ("EXPIREAT", [time, options @ ..]) => database.expire(name, key, TimeFormat::UnixSeconds, time, options),
        ("PEXPIREAT", [time, options @ ..]) => database.expire(name, key, TimeFormat::UnixMilliseconds, time, options),
        _ => Err(syntax_error()),
    }
}

fn persist<W>(database: &mut Database<'_, W>, key: &[u8]) -> CommandResult {
    let expires = database.expires(key).is_some();
    if expires {
        database.expire_at(key, None)?;
    }
    Ok(Reply::Integer(expires.into()))
}

/// The time until a key expires, rounded to the nearest unit.
fn time_to_live<W>(database: &Database<'_, W>, key: &[u8], unit_ms: i64) -> Reply {
    let Some(entry) = database.entry(key) else { return Reply::Integer(NO_KEY) };
    let Some(at) = entry.expires() else { return Reply::Integer(NO_EXPIRY) };
    let left_ms = at.since(database.now).as_millis() as i64;
    Reply::Integer((left_ms + unit_ms / 2) / unit_ms)
}
