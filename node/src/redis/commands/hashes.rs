//! Commands on hashes: values that have fields.
//!
//! A hash is stored as one value, so a change costs as much as the whole hash. Sessions have a few fields.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob};

use super::reply::Reply;
use super::run::{Answer, Database, HASH, integer, syntax_error, text};

/// The fields of a hash and their values, in the order in which they were set first.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Fields(Vec<(Blob, Blob)>);

impl Fields {
    fn get(&self, field: &[u8]) -> Option<&Blob> {
        self.0.iter().find(|(name, _)| name.0 == field).map(|(_, value)| value)
    }

    /// Sets fields, and returns how many of them are new. Takes no longer than the fields and the pairs are long.
    fn set(&mut self, pairs: &[&[u8]]) -> usize {
        let places = || self.0.iter().zip(0..).map(|((name, _), at)| (name.0.clone(), at));
        let mut places: Option<BTreeMap<Vec<u8>, usize>> = (pairs.len() > FEW).then(|| places().collect());
        let before = self.0.len();
        for pair in pairs.chunks_exact(2) {
            let (name, value) = (pair[0], Blob(pair[1].to_vec()));
            let place = match &places {
                Some(places) => places.get(name).copied(),
                None => self.0.iter().position(|(held, _)| held.0 == name),
            };
            if let Some(at) = place {
                self.0[at].1 = value;
                continue;
            }
            places.iter_mut().for_each(|places| _ = places.insert(name.to_vec(), self.0.len()));
            self.0.push((Blob(name.to_vec()), value));
        }
        self.0.len() - before
    }

    /// The values of these fields.
    fn get_all(&self, names: &[&[u8]]) -> Vec<Reply> {
        if names.len() <= FEW {
            return names.iter().map(|name| self.get(name).map_or(Reply::Null, text)).collect();
        }
        let values: BTreeMap<&[u8], &Blob> = self.0.iter().map(|(name, value)| (&*name.0, value)).collect();
        names.iter().map(|name| values.get(name).map_or(Reply::Null, |value| text(value))).collect()
    }
}

/// So many names are found faster one by one.
const FEW: usize = 8;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, name: &str, key: &[u8], arguments: &[&[u8]]) -> Answer {
    if let ("HINCRBY", [_, by]) = (name, arguments) {
        // Redis looks at the number first.
        integer(by)?;
    }
    let mut fields = match database.value(key, HASH)? {
        Some(value) => codec::decode_long(value).map_err(|_| Reply::error("a later release has written this hash"))?,
        None => Fields::default(),
    };
    let value_of = |field: &&[u8]| fields.get(field).map_or(Reply::Null, text);
    let count = |number: usize| Reply::Integer(number as i64);
    let answer = match (name, arguments) {
        ("HGET", [field]) => return Ok(value_of(field)),
        ("HMGET", names) => return Ok(Reply::Array(fields.get_all(names))),
        ("HEXISTS", [field]) => return Ok(count(fields.get(field).is_some().into())),
        ("HLEN", []) => return Ok(count(fields.0.len())),
        ("HKEYS", []) => return Ok(Reply::Array(fields.0.iter().map(|(name, _)| text(name)).collect())),
        ("HVALS", []) => return Ok(Reply::Array(fields.0.iter().map(|(_, value)| text(value)).collect())),
        ("HGETALL", []) => {
            return Ok(Reply::Map(fields.0.iter().map(|(name, value)| (text(name), text(value))).collect()));
        }
        ("HSET" | "HMSET", pairs) if !pairs.is_empty() && pairs.len() % 2 == 0 => {
            let new = fields.set(pairs);
            if name == "HSET" { count(new) } else { Reply::ok() }
        }
        ("HSET" | "HMSET", _) => {
            let name = name.to_ascii_lowercase();
            return Err(Reply::error(format_args!("wrong number of arguments for '{name}' command")));
        }
        ("HSETNX", [field, value]) => {
            if fields.get(field).is_some() {
                return Ok(count(0));
            }
            fields.set(&[field, value]);
            count(1)
        }
        ("HINCRBY", [field, by]) => {
            let is_number = |_| Reply::error("hash value is not an integer");
            let held = fields.get(field).map_or(Ok(0), |value| integer(&value.0).map_err(is_number))?;
            let sum = held.checked_add(integer(by)?);
            let sum = sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))?;
            fields.set(&[field, sum.to_string().as_bytes()]);
            Reply::Integer(sum)
        }
        ("HDEL", names) => {
            let (before, names) = (fields.0.len(), names.iter().copied().collect::<BTreeSet<&[u8]>>());
            fields.0.retain(|(name, _)| !names.contains(&*name.0));
            if fields.0.len() == before {
                return Ok(count(0));
            }
            count(before - fields.0.len())
        }
        _ => return Err(syntax_error()),
    };
    if fields.0.is_empty() {
        database.remove(key);
        return Ok(answer);
    }
    let mut value = Vec::new();
    codec::encode(&fields, &mut value);
    database.put(key, HASH, &value, database.expires(key))?;
    Ok(answer)
}
