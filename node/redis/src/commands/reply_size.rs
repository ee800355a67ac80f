//! About how much memory the reply to a command will take, without building it. Elements count with their average length.

use swimring_values::replica::stored::collection::{Collection, count_elements};
use swimring_values::replica::stored::entries::Entry;

use super::collections::{how_many, positions};
use super::reply::Reply;
use super::run::{Database, KeyCommand, integer};
use super::{sorted_sets, streams, table};

/// The reply of a shorter value counts as that value, so that usual commands are not parsed twice.
const PARSED_FROM: usize = 4 << 10;
/// What an element takes in a reply besides its bytes: up to two parts, and the rounding of their allocations.
const ELEMENT_BYTES: usize = 2 * size_of::<Reply>() + 16;

/// `command` begins with its name. An error has no length.
pub(crate) fn reply_bytes<W>(database: &mut Database<'_, W>, command: &[&[u8]]) -> usize {
    let [name, key, arguments @ ..] = command else { return 0 };
    let Some(definition) = table::definition_at_owner(name) else { return 0 };
    let command = KeyCommand { name: definition.spec.name, key, arguments };
    let is_plain_set = command.name == "SET" && !arguments.iter().skip(1).any(|word| word.eq_ignore_ascii_case(b"GET"));
    if is_plain_set {
        return 0;
    }
    let Some(entry) = database.entry(key) else { return 0 };
    let bytes = entry.whole_bytes();
    if bytes < PARSED_FROM {
        return bytes;
    }
    match elements_in(entry) {
        0 => of_string(command, bytes),
        all => shown_elements(database, command, all).unwrap_or(0).min(all) * (bytes / all + ELEMENT_BYTES),
    }
}

fn elements_in(entry: &Entry) -> usize {
    entry.collection().map_or_else(|| count_elements(entry.content().value()), Collection::len)
}

fn of_string(KeyCommand { name, arguments, .. }: KeyCommand<'_>, bytes: usize) -> usize {
    match (name, arguments) {
        ("GET" | "GETDEL" | "GETEX" | "GETSET" | "SET", _) => bytes,
        ("GETRANGE" | "SUBSTR", [first, last]) => count_between(bytes, first, last).unwrap_or(0),
        _ => 0,
    }
}

fn shown_elements<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>, all: usize) -> Result<usize, Reply> {
    Ok(match (command.name, command.arguments) {
        ("HGETALL" | "HKEYS" | "HVALS" | "SMEMBERS" | "SDIFF", _) => all,
        ("SINTER", others) => {
            others.iter().map(|other| database.entry(other).map_or(0, elements_in)).fold(all, usize::min)
        }
        ("HGET" | "LINDEX" | "LMOVE" | "RPOPLPUSH", _) => 1,
        ("HMGET", fields) => fields.len(),
        ("LRANGE", [first, last]) => count_between(all, first, last)?,
        ("LPOP" | "RPOP" | "SPOP" | "ZPOPMIN" | "ZPOPMAX", most) => {
            most.first().map_or(Ok(1), |most| how_many(most))?
        }
        ("SRANDMEMBER", [most]) => integer(most)?.unsigned_abs() as usize,
        ("HSCAN" | "SSCAN" | "ZSCAN", [_, options @ ..]) => {
            let count = options.chunks_exact(2).rfind(|option| option[0].eq_ignore_ascii_case(b"COUNT"));
            count.map_or(Ok(10), |option| how_many(option[1]))?
        }
        ("XRANGE" | "XREVRANGE", _) => streams::select(database, command)?.positions.len(),
        ("ZRANGE" | "ZREVRANGE" | "ZRANGEBYSCORE" | "ZREVRANGEBYSCORE" | "ZRANGEBYLEX" | "ZREVRANGEBYLEX", _) => {
            sorted_sets::select(database, command)?.positions.len()
        }
        _ => 0,
    })
}

fn count_between(length: usize, first: &[u8], last: &[u8]) -> Result<usize, Reply> {
    Ok(positions(length, integer(first)?, integer(last)?).len())
}
