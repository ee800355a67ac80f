//! Writes version 9 of the format, which Redis loads since 5.0, without compression. Only streams are packed.

use std::io::{self, Write};

use crc::{Digest, Table};
use swimring_membership::codec;
use swimring_values::replica::stored::counter::{COUNTER, Counter};

use super::record::{HASH, LIST, SET, SORTED_SET, STREAM, STRING, strings};
use super::{CHECKSUM, FORMAT_FIELD, FORMAT_VERSION, KeyParts, Record, VALUE_FIELD, code, streams};
use crate::commands::streams::entry::StreamId;

/// About how many bytes of a stream's entries share a node, as in Redis.
const NODE_BYTES: usize = 4_096;

/// Writes an RDB file. Without [`finish`](Self::finish) the file has no end, and every reader refuses it.
pub struct Writer<W> {
    sink: W,
    digest: Digest<'static, u64, Table<16>>,
    /// The database of the last key.
    database: Option<u8>,
    /// The bytes of one record.
    buffer: Vec<u8>,
}

impl<W: Write> Writer<W> {
    /// Writes the header. `unix_s` is the time of day, which Redis shows when it loads the file.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn new(sink: W, unix_s: u64) -> io::Result<Self> {
        let mut writer = Self { sink, digest: CHECKSUM.digest(), database: None, buffer: b"REDIS0009".into() };
        writer.auxiliary_field(FORMAT_FIELD, FORMAT_VERSION);
        writer.auxiliary_field(b"ctime", unix_s.to_string().as_bytes());
        writer.emit()?;
        Ok(writer)
    }

    /// Writes a record. Records may come in any order, but each key only once.
    ///
    /// # Errors
    /// If the sink fails, or with [`InvalidData`](io::ErrorKind::InvalidData) if this release does not know the kind of the value.
    /// The file cannot be continued then.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        let written = KeyParts::of_any_length(&record.key.0).and_then(|parts| match parts {
            KeyParts::Redis(database, key) => self.key(database, key, record),
            KeyParts::Map(..) => {
                let mut encoded = Vec::new();
                codec::encode(record, &mut encoded);
                self.auxiliary_field(VALUE_FIELD, &encoded);
                Some(())
            }
        });
        let unknown = "a later release has written one of the values; export with that release";
        written.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, unknown))?;
        self.emit()
    }

    /// Writes the end and the checksum, and flushes the sink.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.buffer.push(code::END);
        self.emit()?;
        self.sink.write_all(&self.digest.finalize().to_le_bytes())?;
        self.sink.flush()?;
        Ok(self.sink)
    }

    fn emit(&mut self) -> io::Result<()> {
        self.digest.update(&self.buffer);
        let written = self.sink.write_all(&self.buffer);
        self.buffer.clear();
        written
    }

    fn key(&mut self, database: u8, key: &[u8], record: &Record) -> Option<()> {
        if self.database.replace(database) != Some(database) {
            self.buffer.extend([code::SELECT, database]);
        }
        if let Some(expires_ms) = record.expires_ms {
            self.buffer.push(code::EXPIRES_MS);
            self.buffer.extend(expires_ms.to_le_bytes());
        }
        let (&kind, value) = record.value.0.split_first()?;
        self.buffer.push(match kind {
            STRING | COUNTER => code::STRING,
            HASH => code::HASH,
            LIST => code::LIST,
            SET => code::SET,
            SORTED_SET => code::ZSET_2,
            STREAM => code::STREAM,
            _ => return None,
        });
        self.string(key);
        match kind {
            STRING => self.string(value),
            COUNTER => self.string(Counter::decode(value)?.value().to_string().as_bytes()),
            STREAM => self.stream(value)?,
            _ => self.collection(kind, value)?,
        }
        Some(())
    }

    fn collection(&mut self, kind: u8, value: &[u8]) -> Option<()> {
        let (count, encoded) = codec::decode_long_prefix::<u64>(value).ok()?;
        let mut strings = strings(encoded);
        self.length(count);
        for _ in 0..count {
            self.string(strings.next()?);
            match kind {
                HASH => self.string(strings.next()?),
                SET => _ = strings.next()?,
                SORTED_SET => self.buffer.extend(f64::from_be_bytes(strings.next()?.try_into().ok()?).to_le_bytes()),
                _ => {}
            }
        }
        Some(())
    }

    fn stream(&mut self, value: &[u8]) -> Option<()> {
        let (_, encoded) = codec::decode_long_prefix::<u64>(value).ok()?;
        let elements: Vec<&[u8]> = strings(encoded).collect();
        let (header, entries) = elements.split_first()?;
        let mut bytes = 0;
        let fills_node = |entry: &&[u8]| {
            bytes = if bytes < NODE_BYTES { bytes + entry.len() } else { entry.len() };
            bytes >= NODE_BYTES
        };
        let nodes: Vec<&[&[u8]]> = entries.split_inclusive(fills_node).collect();
        self.length(nodes.len() as u64);
        for node in nodes {
            self.string(&StreamId::of(node[0]).0.to_be_bytes());
            self.string(&streams::pack(node));
        }
        let last = StreamId::of(header).max(StreamId::of(elements.last()?));
        let consumer_groups = 0;
        for number in [entries.len() as u64, last.ms(), last.sequence(), consumer_groups] {
            self.length(number);
        }
        Some(())
    }

    fn auxiliary_field(&mut self, name: &[u8], value: &[u8]) {
        self.buffer.push(code::AUX);
        self.string(name);
        self.string(value);
    }

    fn string(&mut self, string: &[u8]) {
        self.length(string.len() as u64);
        self.buffer.extend_from_slice(string);
    }

    fn length(&mut self, length: u64) {
        match length {
            ..0x40 => self.buffer.push(length as u8),
            0x40..0x4000 => self.buffer.extend((length as u16 | 0x4000).to_be_bytes()),
            0x4000..=0xffff_ffff => self.buffer.extend([0x80].into_iter().chain((length as u32).to_be_bytes())),
            _ => self.buffer.extend([0x81].into_iter().chain(length.to_be_bytes())),
        }
    }
}
