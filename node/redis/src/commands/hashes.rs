//! Commands on hashes: values that have fields.

use swimring_membership::codec::Slice;
use swimring_values::replica::stored::collection::{Edit, Kind, encode_edits};

use super::collections::{count, name_of, value_of};
use super::number::{add, float};
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, integer, syntax_error, too_many_repetitions, wrong_number};

/// Most bytes of values in an answer that can repeat them. No hash is longer.
const REPEATED_BYTES_MAX: usize = 16 << 20;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    match (name, arguments) {
        ("HSET" | "HMSET", pairs) if pairs.is_empty() || pairs.len() % 2 == 1 => return Err(wrong_number(name)),
        ("HDEL", names) => return database.remove_names(key, Kind::Hash, names),
        ("HSCAN", _) => return database.scan(key, Kind::Hash, arguments, |field| [name_of(field), value_of(field)]),
        // Redis looks at the number before the key.
        ("HINCRBY", [_, by]) => _ = integer(by)?,
        ("HINCRBYFLOAT", [_, by]) => _ = increment(by)?,
        _ => {}
    }
    let hash = database.collection(key, Kind::Hash)?;
    let get = |field: &&[u8]| hash.get(field).map_or(Reply::Null, value_of);
    let value_bytes = |fields: &[&[u8]]| -> usize {
        fields.iter().filter_map(|field| hash.get(field)).map(|field| field.value().len()).sum()
    };
    let put =
        |pairs: &[&[u8]]| encode_edits(pairs.chunks_exact(2).map(|pair| Edit::Put(Slice(pair[0]), Slice(pair[1]))));
    Ok(match (name, arguments) {
        ("HGET", [field]) => get(field),
        ("HMGET", fields) if value_bytes(fields) > REPEATED_BYTES_MAX => {
            return Err(too_many_repetitions());
        }
        ("HMGET", fields) => Reply::Array(fields.iter().map(get).collect()),
        ("HEXISTS", [field]) => count(hash.get(field).is_some().into()),
        ("HSTRLEN", [field]) => count(hash.get(field).map_or(0, |field| field.value().len())),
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
        ("HINCRBYFLOAT", [field, by]) => {
            let sum = add_float(hash.get(field).map_or(&b"0"[..], |field| field.value()), by)?;
            database.edit(key, hash, &put(&[field, sum.as_bytes()]))?;
            Reply::text(sum)
        }
        _ => return Err(syntax_error()),
    })
}

fn increment(text: &[u8]) -> Result<f64, Reply> {
    let by = float(text).ok_or_else(|| Reply::error("value is not a valid float"))?;
    if by.is_finite() { Ok(by) } else { Err(Reply::error("value is NaN or Infinity")) }
}

fn add_float(held: &[u8], by: &[u8]) -> Result<String, Reply> {
    let sum = float(held).ok_or_else(|| Reply::error("hash value is not a float"))? + increment(by)?;
    if !sum.is_finite() {
        return Err(Reply::error("increment would produce NaN or Infinity"));
    }
    // Numbers with too many digits for an exact sum are added as floats.
    Ok(add(&String::from_utf8_lossy(held), &String::from_utf8_lossy(by)).unwrap_or_else(|| sum.to_string()))
}
