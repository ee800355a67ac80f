//! Redis's file format RDB: turns a file into the keys and values that a store keeps, and back. Knows no clock, socket or node.
//!
//! Values of maps and of the key-value service are not Redis keys. They are written as auxiliary fields, which Redis ignores.

use std::io;

use crc::{CRC_64_REDIS, Crc, Table};
use serde::{Deserialize, Serialize};
use swimring_membership::codec::Blob;

pub use self::reader::Reader;
pub use self::record::{KeyParts, Record};
pub use self::writer::Writer;

mod input;
mod packed;
mod reader;
pub(crate) mod record;
mod skipping;
mod streams;
#[cfg(test)]
mod tests;
mod writer;

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 1_024;
/// The longest value from a file of Redis, in bytes: that of the longest command.
pub const VALUE_BYTES_MAX: usize = 15 << 20;
/// The longest value from a file of Swimring, in bytes. Values can grow beyond one command, so the nodes decide what fits.
pub const OWN_VALUE_BYTES_MAX: usize = 64 << 20;

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The auxiliary field that marks a file of Swimring. Its value is the version of [`VALUE_FIELD`].
const FORMAT_FIELD: &[u8] = b"swimring-format";
const FORMAT_VERSION: &[u8] = b"1";
/// The auxiliary field with one encoded [`Record`] of a map.
const VALUE_FIELD: &[u8] = b"swimring-value";

/// The first byte of each part of a file: the type of a value, or an opcode.
mod code {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const ZSET: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const ZSET_2: u8 = 5;
    pub(super) const MODULE_2: u8 = 7;
    pub(super) const HASH_ZIPMAP: u8 = 9;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const ZSET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const LIST_QUICKLIST: u8 = 14;
    pub(super) const STREAM: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const ZSET_LISTPACK: u8 = 17;
    pub(super) const LIST_QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    // From here to `KEY_META`, Valkey gives the codes other meanings than Redis.
    pub(super) const VALKEY_HASH_2: u8 = 22;
    pub(super) const HASH_METADATA: u8 = 24;
    pub(super) const HASH_LISTPACK_EX: u8 = 25;
    pub(super) const STREAM_4: u8 = 26;
    pub(super) const STREAM_5: u8 = 27;
    pub(super) const ARRAY: u8 = 28;
    pub(super) const KEY_META: u8 = 243;
    pub(super) const SLOT_INFO: u8 = 244;
    pub(super) const FUNCTION: u8 = 245;
    pub(super) const MODULE_AUX: u8 = 247;
    pub(super) const IDLE: u8 = 248;
    pub(super) const FREQUENCY: u8 = 249;
    pub(super) const AUX: u8 = 250;
    pub(super) const RESIZE: u8 = 251;
    pub(super) const EXPIRES_MS: u8 = 252;
    pub(super) const EXPIRES_S: u8 = 253;
    pub(super) const SELECT: u8 = 254;
    pub(super) const END: u8 = 255;
}

/// What a file has next.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Item {
    /// A key with its value.
    Record(Record),
    /// Something that Swimring cannot keep.
    Skipped(Skipped),
}

/// A part of a file that Swimring cannot keep.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Skipped {
    /// The database, if it is a key.
    pub database: Option<u64>,
    /// The key, or the name of a module or a library. Empty if it is too long to be read.
    pub name: Blob,
    /// Why.
    pub reason: Reason,
}

/// Why a part of a file is not imported. Nodes send these to each other, so variants are only added at the end.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Reason {
    /// It is a stream with consumer groups.
    Stream,
    /// It is an array.
    Array,
    /// It has a type that a module defines.
    ModuleValue,
    /// It is a hash whose fields expire.
    ExpiringFields,
    /// It is a hash in the encoding of Redis 2.4.
    Zipmap,
    /// It is a library of functions.
    Functions,
    /// A module has saved it beside the keys. Some do so even if they are not used.
    ModuleData,
    /// The key is empty or too long.
    KeyLength,
    /// The value is too long.
    ValueLength,
    /// Its database does not exist.
    Database,
    /// The owner of the key has no room.
    Full,
    /// A member would not understand the value.
    EarlierRelease,
}

impl Reason {
    /// A name for scripts, and a text for people.
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::Stream => ("stream", "streams cannot have consumer groups; use XGROUP DESTROY in Redis first"),
            Self::Array => ("array", "Swimring has no arrays"),
            Self::ModuleValue => ("module_value", "Swimring has no types of modules"),
            Self::ExpiringFields => ("expiring_fields", "fields of hashes cannot expire; use HPERSIST in Redis first"),
            Self::Zipmap => ("zipmap", "the encoding is that of Redis 2.4; save the file with a later Redis"),
            Self::Functions => ("functions", "Swimring has no libraries of functions"),
            Self::ModuleData => ("module_data", "settings and indexes of modules have no use in Swimring"),
            Self::KeyLength => ("key_length", "a key has 1 to 1,024 bytes"),
            Self::ValueLength => ("value_length", "a value has at most 15 MiB, and a collection under --majority 2 GB"),
            Self::Database => ("database", "the databases are 0 to 31"),
            Self::Full => ("full", "the owner has no room; add nodes or raise their limits, and import again"),
            Self::EarlierRelease => {
                ("earlier_release", "a member runs a release that cannot store it; upgrade it, and import again")
            }
        }
    }
}

/// Why a file cannot be read. Except for [`Io`](Self::Io), it is the file's fault.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ReadError {
    /// The source has failed.
    #[error(transparent)]
    Io(io::Error),
    /// There is not a single byte.
    #[error("it is empty; get a snapshot with `redis-cli --rdb FILE` or `swimring data export FILE`")]
    Empty,
    /// It begins like the output of this program.
    #[error("it is compressed with {0}; unpack it first, for example with `{0} -dc FILE | swimring data import -`")]
    Compressed(&'static str),
    /// It has commands, or lists files that have.
    #[error("it is an append-only file (AOF); load it into Redis, and get a snapshot with `redis-cli --rdb FILE`")]
    AppendOnly,
    /// It has another format.
    #[error("it is not an RDB file; get one with `redis-cli --rdb FILE` or `swimring data export FILE`")]
    OtherFormat,
    /// It ends before its checksum does.
    #[error("it is cut off after {0} bytes, or a length in it is damaged; copy or save it again")]
    Truncated(u64),
    /// Something before this offset is not valid.
    #[error("it is damaged before byte {0}: {1}; copy or save it again")]
    Damaged(u64, &'static str),
    /// The byte before this offset is a code of which not even the length is known, so it cannot be skipped.
    #[error(
        "the type {1} at byte {0} is unknown: the file is damaged, or uses a feature that Swimring cannot skip; \
         save it again without the keys that use recent features"
    )]
    UnknownType(u64, u8),
    /// A later release of Swimring has written it.
    #[error("a later release of Swimring has written it; import it with that release")]
    LaterRelease,
}
