//! Reads a file from its header to its checksum, one value at a time.

use std::io::BufRead;

use swimring_membership::codec::{self, Blob};

use super::input::{Input, Read};
use super::packed::{self, Element, Unpack};
use super::record::{Built, Collection, HASH, LIST, SET, SORTED_SET, STREAM, STRING};
use super::{
    FORMAT_FIELD, FORMAT_VERSION, Item, KEY_BYTES_MAX, KeyParts, OWN_VALUE_BYTES_MAX, ReadError, Reason, Record,
    Skipped, VALUE_BYTES_MAX, VALUE_FIELD, code, skipping, streams,
};
use crate::commands::streams::entry::{self, StreamId};
use crate::commands::{ALL_DATABASES, stored_key};
use swimring_values::replica::stored::collection;

/// The longest name that is read in order to report it, in bytes.
const NAME_BYTES_MAX: usize = 1 << 20;
/// The first version with a checksum.
const CHECKSUM_SINCE: u32 = 5;
/// The length of the random hexadecimal mark that `redis-cli --rdb -` leaves after the checksum.
const END_MARK_BYTES: usize = 40;

/// Reads an RDB file of Redis, Valkey or Swimring.
pub struct Reader<R> {
    input: Input<R>,
    version: u32,
    is_valkey: bool,
    database: u64,
    /// When the next key expires.
    expires_ms: Option<i64>,
    value_bytes_max: usize,
    has_ended: bool,
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If this is not an RDB file.
    pub fn new(source: R) -> Result<Self, ReadError> {
        let mut input = Input::new(source);
        let (version, is_valkey) = version_of(&input.up_to(9)?)?;
        Ok(Self {
            input,
            version,
            is_valkey,
            database: 0,
            expires_ms: None,
            value_bytes_max: VALUE_BYTES_MAX,
            has_ended: false,
        })
    }

    /// The next item. `None`: the file has ended, and its checksum is right. Until then, any item may be damaged.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read. Later calls return nothing useful.
    pub fn read(&mut self) -> Result<Option<Item>, ReadError> {
        while !self.has_ended {
            if let Some(item) = self.part()? {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    fn part(&mut self) -> Read<Option<Item>> {
        let input = &mut self.input;
        match input.byte()? {
            code::END => self.end()?,
            code::SELECT => self.database = input.length()?,
            code::EXPIRES_S => self.expires_ms = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1_000),
            code::EXPIRES_MS => self.expires_ms = Some(i64::from_le_bytes(input.array()?)),
            code::RESIZE => input.skip_lengths(2)?,
            code::SLOT_INFO => input.skip_lengths(3)?,
            code::IDLE => input.skip_lengths(1)?,
            code::FREQUENCY => input.skip(1)?,
            code::AUX => return self.auxiliary_field(),
            code::MODULE_AUX => return Ok(Some(skipped(None, skipping::module(input)?, Reason::ModuleData))),
            code::KEY_META if !self.is_valkey => {
                skipping::key_metadata(input)?;
                return Ok(Some(skipped(None, b"metadata of a key".into(), Reason::ModuleData)));
            }
            code::FUNCTION => {
                // The first line of a library has its name.
                let mut source = input.string(NAME_BYTES_MAX)?.unwrap_or_default();
                source.truncate(source.iter().position(|byte| *byte == b'\n').unwrap_or(source.len()));
                return Ok(Some(skipped(None, source, Reason::Functions)));
            }
            code => return self.key(code),
        }
        Ok(None)
    }

    fn end(&mut self) -> Read<()> {
        let expected = self.input.checksum();
        // With `rdbchecksum no`, Redis writes 0.
        if self.version >= CHECKSUM_SINCE && ![expected, 0].contains(&u64::from_le_bytes(self.input.array()?)) {
            return Err(self.input.damaged("the checksum is wrong"));
        }
        self.has_ended = true;
        match &*self.input.up_to(END_MARK_BYTES as u64 + 1)? {
            [] => Ok(()),
            mark if mark.len() == END_MARK_BYTES && mark.iter().all(u8::is_ascii_hexdigit) => Ok(()),
            // Redis 4 to 6 begin an append-only file with a snapshot.
            [b'*' | b'#', ..] => Err(ReadError::AppendOnly),
            _ => Err(self.input.damaged("there are bytes after its end")),
        }
    }

    fn auxiliary_field(&mut self) -> Read<Option<Item>> {
        let name = self.input.string(NAME_BYTES_MAX)?.unwrap_or_default();
        if name == FORMAT_FIELD {
            self.value_bytes_max = OWN_VALUE_BYTES_MAX;
            let is_known = self.input.string(NAME_BYTES_MAX)?.is_some_and(|format| format == FORMAT_VERSION);
            return if is_known { Ok(None) } else { Err(ReadError::LaterRelease) };
        }
        if name != VALUE_FIELD {
            return self.input.skip_string().map(|()| None);
        }
        let Some(encoded) = self.input.string(OWN_VALUE_BYTES_MAX)? else {
            return Ok(Some(skipped(None, name, Reason::ValueLength)));
        };
        // Decoding into `Blob` would allocate for a length before it sees that the bytes are missing.
        match codec::decode_long::<(codec::Slice<'_>, codec::Slice<'_>, _, _)>(&encoded) {
            Ok((key, value, expires_ms, copies)) if matches!(KeyParts::of(key.0), Some(KeyParts::Map(..))) => {
                Ok(Some(Item::Record(Record {
                    key: Blob(key.0.into()),
                    value: Blob(value.0.into()),
                    expires_ms,
                    copies,
                })))
            }
            _ => Err(self.input.damaged("a value of a map is not valid")),
        }
    }

    fn key(&mut self, code: u8) -> Read<Option<Item>> {
        let kind = kind_of(code, self.is_valkey);
        let reason = skipping::reason(code, self.is_valkey);
        if kind.is_none() && reason.is_none() {
            return Err(ReadError::UnknownType(self.input.offset() - 1, code));
        }
        let key = self.input.string(NAME_BYTES_MAX)?.unwrap_or_default();
        let expires_ms = self.expires_ms.take();
        let value = match kind {
            None => skipping::value(&mut self.input, code).map(|()| None)?,
            Some(STRING) => self.input.string(self.value_bytes_max)?.map(|text| [&[STRING], &*text].concat()),
            Some(kind) => match self.collection(code, kind)? {
                Built::Value(value) => Some(value),
                Built::TooLong => None,
                Built::HasConsumerGroups => return Ok(Some(skipped(Some(self.database), key, Reason::Stream))),
                // Earlier releases of Redis could save these. Redis ignores them too.
                Built::Empty => return Ok(None),
            },
        };
        let reason = match value {
            None => reason.unwrap_or(Reason::ValueLength),
            Some(_) if self.database >= ALL_DATABASES.into() => Reason::Database,
            Some(_) if !(1..=KEY_BYTES_MAX).contains(&key.len()) => Reason::KeyLength,
            Some(value) => {
                let key = Blob(stored_key(self.database as u8, &key));
                return Ok(Some(Item::Record(Record { key, value: Blob(value), expires_ms, copies: None })));
            }
        };
        Ok(Some(skipped(Some(self.database), key, reason)))
    }

    fn collection(&mut self, code: u8, kind: u8) -> Read<Built> {
        let collection = Collection::new(kind, collection::BYTES_MAX);
        let input = &mut self.input;
        let mut parts = Parts { collection, bytes_max: self.value_bytes_max };
        if kind == STREAM {
            return parts.stream(input, code);
        }
        match code {
            code::LIST | code::SET => input.repeat(|input| parts.string(input)),
            code::HASH => input.repeat(|input| parts.string(input).and_then(|()| parts.string(input))),
            code::ZSET => input.repeat(|input| parts.string(input).and_then(|()| parts.text_score(input))),
            code::ZSET_2 => input.repeat(|input| parts.string(input).and_then(|()| parts.binary_score(input))),
            code::SET_INTSET => parts.packed(input, packed::intset),
            code::LIST_ZIPLIST | code::ZSET_ZIPLIST | code::HASH_ZIPLIST => parts.packed(input, packed::ziplist),
            code::LIST_QUICKLIST => input.repeat(|input| parts.packed(input, packed::ziplist)),
            code::LIST_QUICKLIST_2 => input.repeat(|input| match input.length()? {
                1 => parts.string(input),
                2 => parts.packed(input, packed::listpack),
                _ => Err(input.damaged("a part of a list has an unknown type")),
            }),
            _ => parts.packed(input, packed::listpack),
        }?;
        parts.collection.finish().map_err(|what| input.damaged(what))
    }
}

/// Reads the parts of one collection.
struct Parts {
    collection: Collection,
    bytes_max: usize,
}

impl Parts {
    fn stream(mut self, input: &mut Input<impl BufRead>, code: u8) -> Read<Built> {
        let mut newest = StreamId::MIN;
        let mut is_valid = true;
        input.repeat(|input| {
            let node_id = input.string(size_of::<StreamId>())?.unwrap_or_default();
            let Some(node) = input.string(2 * self.bytes_max)? else {
                return self.collection.push(None).map_err(|what| input.damaged(what));
            };
            let unpacked = streams::unpack(&node_id, &node, |element| {
                is_valid &= std::mem::replace(&mut newest, StreamId::of(element)) < newest;
                self.collection.append(element);
                !self.collection.is_too_long()
            });
            is_valid &= unpacked.is_some();
            Ok(())
        })?;
        // The number of entries.
        input.skip_lengths(1)?;
        let last = StreamId::new(input.length()?, input.length()?);
        if skipping::rest_of_stream(input, code)? > 0 {
            return Ok(Built::HasConsumerGroups);
        }
        if !is_valid {
            return Err(input.damaged("the entries of a stream are not valid"));
        }
        self.collection.prepend(&entry::header(last.max(newest)));
        self.collection.finish().map_err(|what| input.damaged(what))
    }

    fn string(&mut self, input: &mut Input<impl BufRead>) -> Read<()> {
        let string = input.string(self.bytes_max)?;
        self.collection.push(string.as_deref()).map_err(|what| input.damaged(what))
    }

    fn text_score(&mut self, input: &mut Input<impl BufRead>) -> Read<()> {
        let pushed = match input.byte()? {
            253 => self.collection.push_score(f64::NAN),
            254 => self.collection.push_score(f64::INFINITY),
            255 => self.collection.push_score(f64::NEG_INFINITY),
            length => self.collection.push(Some(&input.bytes(length.into())?)),
        };
        pushed.map_err(|what| input.damaged(what))
    }

    fn binary_score(&mut self, input: &mut Input<impl BufRead>) -> Read<()> {
        self.collection.push_score(f64::from_le_bytes(input.array()?)).map_err(|what| input.damaged(what))
    }

    fn packed(&mut self, input: &mut Input<impl BufRead>, unpack: Unpack) -> Read<()> {
        // Packed elements take a little more room than stored ones.
        let Some(bytes) = input.string(2 * self.bytes_max)? else {
            return self.collection.push(None).map_err(|what| input.damaged(what));
        };
        let mut pushed = Ok(());
        let mut digits = itoa::Buffer::new();
        let unpacked = unpack(&bytes, &mut |element| {
            pushed = pushed.and(self.collection.push(Some(match element {
                Element::String(text) => text,
                Element::Integer(number) => digits.format(number).as_bytes(),
            })));
        });
        unpacked.ok_or("a packed collection is not valid").and(pushed).map_err(|what| input.damaged(what))
    }
}

fn skipped(database: Option<u64>, name: Vec<u8>, reason: Reason) -> Item {
    Item::Skipped(Skipped { database, name: Blob(name), reason })
}

/// The kind that Swimring has for a type of Redis.
fn kind_of(code: u8, is_valkey: bool) -> Option<u8> {
    match code {
        code::STRING => Some(STRING),
        code::LIST | code::LIST_ZIPLIST | code::LIST_QUICKLIST | code::LIST_QUICKLIST_2 => Some(LIST),
        code::SET | code::SET_INTSET | code::SET_LISTPACK => Some(SET),
        code::ZSET | code::ZSET_2 | code::ZSET_ZIPLIST | code::ZSET_LISTPACK => Some(SORTED_SET),
        code::HASH | code::HASH_ZIPLIST | code::HASH_LISTPACK => Some(HASH),
        code::STREAM | code::STREAM_2 | code::STREAM_3 => Some(STREAM),
        code::STREAM_4 | code::STREAM_5 if !is_valkey => Some(STREAM),
        _ => None,
    }
}

/// The version in a header, and whether it is one of Valkey's own. Any version is tried: later ones add types, and change none.
fn version_of(header: &[u8]) -> Read<(u32, bool)> {
    let (digits, is_valkey) = match header {
        [] => return Err(ReadError::Empty),
        [b'R', b'E', b'D', b'I', b'S', digits @ ..] => (digits, false),
        [b'V', b'A', b'L', b'K', b'E', b'Y', digits @ ..] => (digits, true),
        [0x1f, 0x8b, ..] => return Err(ReadError::Compressed("gzip")),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => return Err(ReadError::Compressed("zstd")),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => return Err(ReadError::Compressed("xz")),
        [b'B', b'Z', b'h', ..] => return Err(ReadError::Compressed("bzip2")),
        // A command, a timestamp, or the manifest of a directory of such files.
        [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', b':', ..] | [b'f', b'i', b'l', b'e', b' ', ..] => {
            return Err(ReadError::AppendOnly);
        }
        _ => return Err(ReadError::OtherFormat),
    };
    if header.len() < 9 {
        return Err(ReadError::Truncated(header.len() as u64));
    }
    let version = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    Ok((version.filter(|version| *version > 0).ok_or(ReadError::OtherFormat)?, is_valkey))
}
