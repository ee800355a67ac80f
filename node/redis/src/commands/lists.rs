//! Commands on lists.

use swimring_membership::codec::Slice;
use swimring_values::replica::stored::collection::{Collection, Edit, Element, Kind, encode_edits};

use super::collections::{count, how_many, positions, value_of};
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, integer, syntax_error, wrong_number};

mod search;

/// An end of a list.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum Side {
    Left,
    Right,
}

impl Side {
    pub(super) fn parse(word: &[u8]) -> Result<Self, Reply> {
        match &*word.to_ascii_uppercase() {
            b"LEFT" => Ok(Self::Left),
            b"RIGHT" => Ok(Self::Right),
            _ => Err(syntax_error()),
        }
    }
}

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    match (name, arguments) {
        ("LPOS", [value, options @ ..]) => return search::positions_of(database, key, value, options),
        ("RPOPLPUSH", [destination]) => return move_element(database, key, Side::Right, destination, Side::Left),
        ("LMOVE", [destination, from, to]) => {
            return move_element(database, key, Side::parse(from)?, destination, Side::parse(to)?);
        }
        // Redis looks at these arguments before the key.
        ("LRANGE" | "LTRIM", [first, last]) => {
            integer(first)?;
            integer(last)?;
        }
        ("LREM", [most, _]) => _ = integer(most)?,
        ("LPOP" | "RPOP", [most]) => _ = how_many(most)?,
        ("LINSERT", [side, _, _]) => _ = is_after(side)?,
        ("LPOP" | "RPOP", [_, _, ..]) => return Err(wrong_number(name)),
        _ => {}
    }
    let list = database.collection(key, Kind::List)?;
    let length = list.len();
    if matches!(name, "LINSERT" | "LREM") {
        database.work(list.whole_bytes());
        database.work_through(length);
    }
    let position =
        |at: i64| usize::try_from(if at < 0 { at + length as i64 } else { at }).ok().filter(|at| *at < length);
    Ok(match (name, arguments) {
        ("LLEN", []) => count(length),
        ("LINDEX", [_]) | ("LPOP" | "RPOP", []) if length == 0 => Reply::Null,
        ("LINDEX", [at]) => position(integer(at)?).and_then(|at| list.at(at)).map_or(Reply::Null, value_of),
        ("LRANGE", [first, last]) => {
            Reply::Array(list.range(positions(length, integer(first)?, integer(last)?)).map(value_of).collect())
        }
        ("LPUSHX" | "RPUSHX" | "LINSERT", _) if length == 0 => count(0),
        ("LINSERT", [side, pivot, value]) => {
            let Some(at) = find(&list, pivot, 1).pop() else { return Ok(Reply::Integer(-1)) };
            let edit = Edit::Insert(at + usize::from(is_after(side)?), Slice(value));
            count(database.edit(key, list, &encode_edits([edit]))?)
        }
        ("LPUSH" | "RPUSH" | "LPUSHX" | "RPUSHX", new) => {
            let at = |end: usize| if matches!(name, "LPUSH" | "LPUSHX") { 0 } else { end };
            let edits = new.iter().zip(length..).map(|(value, end)| Edit::Insert(at(end), Slice(value)));
            count(database.edit(key, list, &encode_edits(edits))?)
        }
        ("LTRIM", [first, last]) => {
            let kept = positions(length, integer(first)?, integer(last)?);
            if kept.is_empty() {
                database.remove(key);
            } else if kept.len() < length {
                database.edit(key, list, &encode_edits([Edit::Cut(kept.end, length), Edit::Cut(0, kept.start)]))?;
            }
            Reply::ok()
        }
        ("LPOP" | "RPOP", [_]) if length == 0 => Reply::NullArray,
        ("LPOP" | "RPOP", []) => pop(database, key, list, name == "LPOP", 1)?.pop().unwrap_or_default(),
        ("LPOP" | "RPOP", [most]) => Reply::Array(pop(database, key, list, name == "LPOP", how_many(most)?)?),
        ("LSET", [_, _]) if length == 0 => return Err(Reply::error("no such key")),
        ("LSET", [at, value]) => {
            let at = position(integer(at)?).ok_or_else(|| Reply::error("index out of range"))?;
            database.edit(key, list, &encode_edits([Edit::Insert(at, Slice(value)), Edit::Cut(at + 1, 1)]))?;
            Reply::ok()
        }
        ("LREM", [most, value]) => {
            let found = find(&list, value, integer(most)?);
            database.edit(key, list, &encode_edits(found.iter().rev().map(|at| Edit::Cut(*at, 1))))?;
            count(found.len())
        }
        _ => return Err(syntax_error()),
    })
}

/// Pushes before it pops, because only the push can be refused.
fn move_element<W>(
    database: &mut Database<'_, W>,
    source: &[u8],
    from: Side,
    destination: &[u8],
    to: Side,
) -> CommandResult {
    let last_on = |list: &Collection| if from == Side::Left { 0 } else { list.len().saturating_sub(1) };
    let list = database.collection(source, Kind::List)?;
    let Some(value) = list.at(last_on(&list)).map(|element| element.value().to_vec()) else { return Ok(Reply::Null) };
    drop(list);
    let target = database.collection(destination, Kind::List)?;
    let push = Edit::Insert(if to == Side::Left { 0 } else { target.len() }, Slice(&value));
    database.edit(destination, target, &encode_edits([push]))?;
    let list = database.collection(source, Kind::List)?;
    let at = last_on(&list);
    database.cut(source, list, at..at + 1)?;
    Ok(Reply::text(value))
}

fn is_after(side: &[u8]) -> Result<bool, Reply> {
    let is_after = side.eq_ignore_ascii_case(b"AFTER");
    if is_after || side.eq_ignore_ascii_case(b"BEFORE") { Ok(is_after) } else { Err(syntax_error()) }
}

fn pop<W>(
    database: &mut Database<'_, W>,
    key: &[u8],
    list: Collection,
    is_left: bool,
    most: usize,
) -> Result<Vec<Reply>, Reply> {
    let taken = if is_left { 0..most.min(list.len()) } else { list.len().saturating_sub(most)..list.len() };
    let mut values: Vec<Reply> = list.range(taken.clone()).map(value_of).collect();
    if !is_left {
        values.reverse();
    }
    database.cut(key, list, taken)?;
    Ok(values)
}

/// The positions of a value, in order: the first `most`, the last ones if that is negative, or all if it is 0.
fn find(list: &Collection, value: &[u8], most: i64) -> Vec<usize> {
    let wanted = if most == 0 { usize::MAX } else { most.unsigned_abs() as usize };
    let from = if most < 0 { Side::Right } else { Side::Left };
    let mut found: Vec<usize> = matches(list, value, from, list.len()).take(wanted).collect();
    if from == Side::Right {
        found.reverse();
    }
    found
}

/// The positions of a value among the `compared` elements that are nearest to one end, the nearest first.
fn matches<'a>(list: &'a Collection, value: &'a [u8], from: Side, compared: usize) -> impl Iterator<Item = usize> {
    let elements: Box<dyn Iterator<Item = (usize, Element<'a>)>> = match from {
        Side::Left => Box::new(list.all().enumerate()),
        Side::Right => Box::new((0..list.len()).rev().zip(list.backwards())),
    };
    elements.take(compared).filter(move |(_, held)| held.value() == value).map(|(position, _)| position)
}
