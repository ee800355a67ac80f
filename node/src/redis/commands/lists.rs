//! Commands on lists.
//!
//! A list is stored as one value, so a change costs as much as the whole list. Rate limiters keep a few entries.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};

use super::reply::Reply;
use super::run::{Answer, Database, LIST, integer, syntax_error, text};

/// The elements, the first one in front.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Elements<'a>(#[serde(borrow)] Vec<Slice<'a>>);

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, name: &str, key: &[u8], arguments: &[&[u8]]) -> Answer {
    let mut elements = match database.value(key, LIST)? {
        Some(value) => codec::decode_long(value).map_err(|_| Reply::error("a later release has written this list"))?,
        None => Elements::default(),
    };
    let length = elements.0.len() as i64;
    let position = |at: i64| if at < 0 { at + length } else { at };
    let range = |first: &[u8], last: &[u8]| -> Result<std::ops::Range<usize>, Reply> {
        let (first, last) = (position(integer(first)?).max(0), position(integer(last)?).min(length - 1));
        Ok(if first > last { 0..0 } else { first as usize..last as usize + 1 })
    };
    match (name, arguments) {
        ("LLEN", []) => return Ok(Reply::Integer(length)),
        ("LINDEX", [at]) => {
            let at = usize::try_from(position(integer(at)?)).ok();
            return Ok(at.and_then(|at| elements.0.get(at)).map_or(Reply::Null, text));
        }
        ("LRANGE", [first, last]) => {
            return Ok(Reply::Array(elements.0[range(first, last)?].iter().map(text).collect()));
        }
        ("LPUSH", new) if !new.is_empty() => {
            let new = new.iter().rev().map(|element| Slice(element));
            elements.0.splice(0..0, new);
        }
        ("RPUSH", new) if !new.is_empty() => elements.0.extend(new.iter().map(|element| Slice(element))),
        ("LTRIM", [first, last]) => elements.0 = elements.0.drain(range(first, last)?).collect(),
        _ => return Err(syntax_error()),
    }
    let answer = if name == "LTRIM" { Reply::ok() } else { Reply::Integer(elements.0.len() as i64) };
    if elements.0.is_empty() {
        database.remove(key);
        return Ok(answer);
    }
    let mut value = Vec::new();
    codec::encode(&elements, &mut value);
    database.put(key, LIST, &value, database.expires(key))?;
    Ok(answer)
}
