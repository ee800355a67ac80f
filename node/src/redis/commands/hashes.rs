//! Commands on hashes: values that have fields.
//!
//! A hash is stored as one value, so a change costs as much as the whole hash. Sessions have a few fields.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Slice};

use super::reply::Reply;
use super::run::{Answer, Database, HASH, integer, syntax_error, text};

/// The fields of a hash and their values, in the order in which they were set first.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Fields<'a>(#[serde(borrow)] Vec<(Slice<'a>, Slice<'a>)>);

/// Finds fields by name, so that a command takes no longer than it and the hash are long.
struct Index {
    hasher: FixedState,
    /// `None`: the command has few names.
    positions: Option<HashTable<u32>>,
}

impl Index {
    /// An index for a command that looks for, or adds, so many names.
    fn new(fields: &Fields<'_>, names: usize, seed: u64) -> Self {
        let positions = (names > FEW).then(|| HashTable::with_capacity(fields.0.len().max(names)));
        let mut index = Self { hasher: FixedState::with_seed(seed), positions };
        (0..fields.0.len()).for_each(|at| index.add(fields, at));
        index
    }

    fn add(&mut self, fields: &Fields<'_>, at: usize) {
        let Some(positions) = &mut self.positions else { return };
        let hash = |at: usize| self.hasher.hash_one(fields.name(at));
        positions.insert_unique(hash(at), at as u32, |at| hash(*at as usize));
    }

    fn find(&self, fields: &Fields<'_>, name: &[u8]) -> Option<usize> {
        let Some(positions) = &self.positions else { return fields.0.iter().position(|(held, _)| held.0 == name) };
        positions.find(self.hasher.hash_one(name), |at| fields.name(*at as usize) == name).map(|at| *at as usize)
    }
}

impl<'a> Fields<'a> {
    fn name(&self, at: usize) -> &[u8] {
        self.0[at].0.0
    }

    fn get(&self, field: &[u8]) -> Option<&Slice<'a>> {
        self.0.iter().find(|(name, _)| name.0 == field).map(|(_, value)| value)
    }

    /// Sets fields, and returns how many of them are new.
    fn set(&mut self, pairs: &[&'a [u8]], seed: u64) -> usize {
        let (before, mut index) = (self.0.len(), Index::new(self, pairs.len() / 2, seed));
        self.0.reserve((pairs.len() / 2).saturating_sub(before));
        for pair in pairs.chunks_exact(2) {
            if let Some(at) = index.find(self, pair[0]) {
                self.0[at].1 = Slice(pair[1]);
            } else {
                self.0.push((Slice(pair[0]), Slice(pair[1])));
                index.add(self, self.0.len() - 1);
            }
        }
        self.0.len() - before
    }

    /// The values of these fields.
    fn get_all(&self, names: &[&[u8]], seed: u64) -> Vec<Reply> {
        let index = Index::new(self, names.len(), seed);
        names.iter().map(|name| index.find(self, name).map_or(Reply::Null, |at| text(&self.0[at].1))).collect()
    }

    /// Removes fields, and returns how many of them were there.
    fn remove(&mut self, names: &[&[u8]], seed: u64) -> usize {
        let (before, index) = (self.0.len(), Index::new(self, names.len(), seed));
        let mut stays = vec![true; before];
        names.iter().filter_map(|name| index.find(self, name)).for_each(|at| stays[at] = false);
        let mut stays = stays.into_iter();
        self.0.retain(|_| stays.next() == Some(true));
        before - self.0.len()
    }
}

/// So many names are found faster one by one.
const FEW: usize = 8;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, name: &str, key: &[u8], arguments: &[&[u8]]) -> Answer {
    if let ("HINCRBY", [_, by]) = (name, arguments) {
        // Redis looks at the number first.
        integer(by)?;
    }
    // Clients do not know the nanosecond, so they cannot choose names that collide.
    let seed = database.now.as_nanos();
    let digits;
    let mut fields = match database.value(key, HASH)? {
        Some(value) => codec::decode_long(value).map_err(|_| Reply::error("a later release has written this hash"))?,
        None => Fields::default(),
    };
    let value_of = |field: &&[u8]| fields.get(field).map_or(Reply::Null, text);
    let count = |number: usize| Reply::Integer(number as i64);
    let answer = match (name, arguments) {
        ("HGET", [field]) => return Ok(value_of(field)),
        ("HMGET", names) => return Ok(Reply::Array(fields.get_all(names, seed))),
        ("HEXISTS", [field]) => return Ok(count(fields.get(field).is_some().into())),
        ("HLEN", []) => return Ok(count(fields.0.len())),
        ("HKEYS", []) => return Ok(Reply::Array(fields.0.iter().map(|(name, _)| text(name)).collect())),
        ("HVALS", []) => return Ok(Reply::Array(fields.0.iter().map(|(_, value)| text(value)).collect())),
        ("HGETALL", []) => {
            return Ok(Reply::Map(fields.0.iter().map(|(name, value)| (text(name), text(value))).collect()));
        }
        ("HSET" | "HMSET", pairs) if !pairs.is_empty() && pairs.len() % 2 == 0 => {
            let new = fields.set(pairs, seed);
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
            fields.set(&[field, value], seed);
            count(1)
        }
        ("HINCRBY", [field, by]) => {
            let is_number = |_| Reply::error("hash value is not an integer");
            let held = fields.get(field).map_or(Ok(0), |value| integer(value.0).map_err(is_number))?;
            let sum = held.checked_add(integer(by)?);
            let sum = sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))?;
            digits = sum.to_string();
            fields.set(&[field, digits.as_bytes()], seed);
            Reply::Integer(sum)
        }
        ("HDEL", names) => match fields.remove(names, seed) {
            0 => return Ok(count(0)),
            removed => count(removed),
        },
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
