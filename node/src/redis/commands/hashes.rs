//! Commands on hashes: values that have fields.

use swimring_membership::codec::Slice;

use super::collections::{count, name_of, value_of, wrong_number};
use super::reply::Reply;
use super::run::{Answer, Database, integer, syntax_error};
use crate::values::replica::collection::{Edit, Kind, encode_edits};

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, name: &str, key: &[u8], arguments: &[&[u8]]) -> Answer {
    match (name, arguments) {
        ("HSET" | "HMSET", pairs) if pairs.is_empty() || pairs.len() % 2 == 1 => return Err(wrong_number(name)),
        ("HDEL", names) => return database.remove_names(key, Kind::Hash, names),
        ("HSCAN", _) => return database.scan((key, Kind::Hash), arguments, |of| [name_of(of), value_of(of)]),
        // Redis looks at the number before the key.
        ("HINCRBY", [_, by]) => _ = integer(by)?,
        _ => {}
    }
    let hash = database.collection(key, Kind::Hash)?;
    let get = |field: &&[u8]| hash.get(field).map_or(Reply::Null, value_of);
    let put =
        |pairs: &[&[u8]]| encode_edits(pairs.chunks_exact(2).map(|pair| Edit::Put(Slice(pair[0]), Slice(pair[1]))));
    Ok(match (name, arguments) {
        ("HGET", [field]) => get(field),
        ("HMGET", fields) => Reply::Array(fields.iter().map(get).collect()),
        ("HEXISTS", [field]) => count(hash.get(field).is_some().into()),
        ("HLEN", []) => count(hash.len()),
        ("HKEYS", []) => Reply::Array(hash.all().map(name_of).collect()),
        ("HVALS", []) => Reply::Array(hash.all().map(value_of).collect()),
        ("HGETALL", []) => Reply::Map(hash.all().map(|field| (name_of(field), value_of(field))).collect()),
        ("HSETNX", [field, _]) if hash.get(field).is_some() => count(0),
        ("HSET" | "HMSET" | "HSETNX", pairs) => {
            let before = hash.len();
            let new = database.edit(key, hash, &put(pairs))? - before;
            if name == "HMSET" { Reply::ok() } else { count(new) }
        }
        ("HINCRBY", [field, by]) => {
            let held = hash.get(field).map_or(Ok(0), |field| integer(field.value()));
            let sum = held.map_err(|_| Reply::error("hash value is not an integer"))?.checked_add(integer(by)?);
            let sum = sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))?;
            database.edit(key, hash, &put(&[field, sum.to_string().as_bytes()]))?;
            Reply::Integer(sum)
        }
        _ => return Err(syntax_error()),
    })
}
