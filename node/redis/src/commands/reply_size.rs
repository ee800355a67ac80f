//! About how much memory the reply to a command will take, without building it. Elements count with their average length.

use swimring_values::replica::stored::collection::{Collection, count_elements};
use swimring_values::replica::stored::entries::Entry;

use super::collections::{how_many, positions};
use super::reply::Reply;
use super::run::{Database, KeyCommand, integer};
use super::{inline_key, sorted_sets, streams, table};

/// The replies about a shorter value count as nothing, so that most commands cost only one more lookup.
const COUNTED_FROM: usize = 512;
/// What an element takes in a reply besides its bytes: up to two parts, and the rounding of their allocations.
const ELEMENT_BYTES: usize = 2 * size_of::<Reply>() + 16;

/// What a command is about to handle.
#[derive(Copy, Clone, Default)]
pub(crate) struct Expected {
    pub(crate) reply_bytes: usize,
    /// Of the value of its first key, unless that is an open collection.
    pub(crate) value_bytes: usize,
}

/// `command` begins with its name. An error has no length.
pub(crate) fn expect<W>(database: &mut Database<'_, W>, command: &[&[u8]]) -> Expected {
    let [name, key, arguments @ ..] = command else { return Expected::default() };
    let entry = database.store.entries().find(database.place, &inline_key(database.number, key));
    let Some(entry) = entry.filter(|entry| entry.whole_bytes() >= COUNTED_FROM) else { return Expected::default() };
    let Some(definition) = table::definition_at_owner(name) else { return Expected::default() };
    let command = KeyCommand { name: definition.spec.name, key, arguments };
    let value_bytes = entry.content().bytes();
    let bytes = entry.whole_bytes();
    let reply_bytes = match elements_in(entry) {
        0 => of_string(command, bytes),
        all => shown_elements(database, command, all).unwrap_or(0).min(all) * (bytes / all + ELEMENT_BYTES),
    };
    Expected { reply_bytes, value_bytes }
}

fn elements_in(entry: &Entry) -> usize {
    entry.collection().map_or_else(|| count_elements(entry.content().value()), Collection::len)
}

fn of_string(KeyCommand { name, arguments, .. }: KeyCommand<'_>, bytes: usize) -> usize {
    match (name, arguments) {
        ("GET" | "GETDEL" | "GETEX" | "GETSET", _) => bytes,
        ("SET", [_, options @ ..]) if options.iter().any(|option| option.eq_ignore_ascii_case(b"GET")) => bytes,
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
