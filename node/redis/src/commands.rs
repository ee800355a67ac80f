//! The Redis protocol: how commands are read and answered, and what they do at the owner of their keys.
//!
//! The client's node splits commands by key, and sends each part to the owner. There, [`run::Database`] runs it.

mod bit_fields;
pub(crate) mod blocking;
mod collections;
pub(crate) mod expiry;
pub(crate) mod gaps;
mod generic;
pub mod glob;
mod hashes;
pub mod header;
mod lists;
pub mod number;
pub mod outbox;
pub mod parser;
pub mod pattern;
pub(crate) mod refusal;
pub mod renames;
pub mod reply;
pub(crate) mod reply_size;
pub mod run;
mod sets;
mod sorted_sets;
pub mod split;
pub(crate) mod streams;
pub(crate) mod strings;
pub mod table;

use bytes::Bytes;
use smallvec::SmallVec;
use swimring_ring::KEY_BYTES_MAX;
use swimring_values::replica::stored::counter::{FIRST_UNSHARDED_DATABASE, KEYS_WITH_KINDS};

use self::reply::Reply;

/// The version of Redis whose commands these are, as a string and as a number. Clients look at it to decide what they may send.
pub const REDIS_VERSION: (&str, u32) = ("7.2.4", 0x0007_0204);

/// The number of sharded databases, whose keys spread over the cluster.
pub const DATABASES: u8 = FIRST_UNSHARDED_DATABASE;
/// The number of databases. Those after the sharded ones each have one key hash, whatever the tags of their keys.
pub const ALL_DATABASES: u8 = 32;

/// What is hashed for each unsharded database. Stored values depend on these.
const UNSHARDED: [&str; (ALL_DATABASES - DATABASES) as usize] = [
    "db16", "db17", "db18", "db19", "db20", "db21", "db22", "db23", "db24", "db25", "db26", "db27", "db28", "db29",
    "db30", "db31",
];

/// The sharded database with this number.
///
/// # Errors
/// The answer, if there is none with this number.
pub fn database_of(number: &[u8]) -> Result<u8, Reply> {
    database_below(DATABASES, number)
}

/// The database that `SELECT` names.
pub(crate) fn any_database_of(number: &[u8]) -> Result<u8, Reply> {
    database_below(ALL_DATABASES, number)
}

fn database_below(end: u8, number: &[u8]) -> Result<u8, Reply> {
    let number = run::integer(number)?;
    let database = u8::try_from(number).ok().filter(|database| *database < end);
    database.ok_or_else(|| Reply::error("DB index is out of range"))
}

/// Refuses a key that is empty or too long.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Reply> {
    if (1..=KEY_BYTES_MAX).contains(&key.len()) { Ok(()) } else { Err(Reply::error("a key has 1 to 1,024 bytes")) }
}

/// How errors about keys with different key hashes end.
pub(crate) const SAME_TAG_ADVICE: &str = "give the keys the same {tag}, for example with a key prefix such as {jobs}, \
     or use one of the databases 16 to 31, whose keys live together";

pub(crate) fn cross_slot() -> Reply {
    Reply::Error(format!("CROSSSLOT Keys in request don't hash to the same slot: {SAME_TAG_ADVICE}"))
}

/// The part of a key that decides where the key lives: between the first `{` and the next `}`, if there is something.
pub fn tag(key: &[u8]) -> &[u8] {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|byte| *byte == b'}').map(|close| &rest[..close])
    });
    tag.filter(|tag| !tag.is_empty()).unwrap_or(key)
}

/// The bytes whose hash is the key hash of all keys in a database. `None` if it is sharded.
pub(crate) fn common_routing_key(database: u8) -> Option<&'static [u8]> {
    Some(UNSHARDED.get(usize::from(database.checked_sub(DATABASES)?))?.as_bytes())
}

/// The bytes whose hash is the key hash of a key.
pub fn routing_key(database: u8, key: &[u8]) -> &[u8] {
    common_routing_key(database).unwrap_or_else(|| tag(key))
}

/// Whether all these keys have one key hash.
pub(crate) fn live_together<'a>(database: u8, keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
    let mut routing_keys = keys.into_iter().map(|key| routing_key(database, key));
    let first = routing_keys.next();
    routing_keys.all(|other| Some(other) == first)
}

/// The key under which a store keeps a key of a database. No map has a name of this form.
pub fn stored_key(database: u8, key: &[u8]) -> Vec<u8> {
    inline_key(database, key).into_vec()
}

/// Like [`stored_key`], without an allocation for usual keys.
pub(super) fn inline_key(database: u8, key: &[u8]) -> SmallVec<[u8; 64]> {
    let mut stored = SmallVec::from_slice(&[KEYS_WITH_KINDS, database]);
    stored.extend_from_slice(key);
    stored
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_the_same_tag_live_together() {
        for (key, expected) in [
            ("user:1", "user:1"),
            ("{user:1}:cart", "user:1"),
            ("a{b}{c}", "b"),
            ("{}x", "{}x"),
            ("{x", "{x"),
            ("a{{b}}", "{b"),
        ] {
            assert_eq!(tag(key.as_bytes()), expected.as_bytes(), "{key}");
        }
    }

    /// Data files have the key hashes.
    #[test]
    fn the_routing_keys_of_unsharded_databases_stay_the_same() {
        assert_eq!(routing_key(15, b"{a}b"), b"a");
        for database in 16..32 {
            assert_eq!(routing_key(database, b"{a}b"), format!("db{database}").as_bytes());
        }
    }
}
