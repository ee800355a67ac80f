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

/// How far a [`Writer`] is with a collection.
#[doc(hidden)]
pub struct CollectionProgress {
    kind: u8,
    elements: usize,
    written: usize,
    /// Of a stream: how many entries each node has, those of the open node, and the highest id.
    node_entries: usize,
    open_node: Vec<Vec<u8>>,
    last_id: StreamId,
}

impl CollectionProgress {
    /// The position of the first element that is missing.
    pub fn next_element(&self) -> Option<usize> {
        (self.written < self.elements).then_some(self.written)
    }
}

fn unknown_kind() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "a later release has written one of the values; export with that release",
    )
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
        written.ok_or_else(unknown_kind)?;
        self.emit()
    }

    /// Begins a record whose value has only its kind. Its elements follow by [`write_piece`](Self::write_piece).
    #[doc(hidden)]
    pub fn begin_collection(
        &mut self,
        record: &Record,
        elements: usize,
        bytes: usize,
    ) -> io::Result<CollectionProgress> {
        let Some(KeyParts::Redis(database, key)) = KeyParts::of_any_length(&record.key.0) else {
            return Err(unknown_kind());
        };
        let kind = self.head(database, key, record).ok_or_else(unknown_kind)?;
        Ok(self.count(kind, elements, bytes))
    }

    /// `piece` has the next elements, in the form of a whole value.
    #[doc(hidden)]
    pub fn write_piece(&mut self, progress: &mut CollectionProgress, piece: &[u8]) -> io::Result<()> {
        piece
            .strip_prefix(&[progress.kind])
            .and_then(|value| self.elements(progress, value))
            .ok_or_else(unknown_kind)?;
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
        let kind = self.head(database, key, record)?;
        let value = &record.value.0[1..];
        match kind {
            STRING => self.string(value),
            COUNTER => self.string(Counter::decode(value)?.value().to_string().as_bytes()),
            _ => {
                let (elements, _) = codec::decode_long_prefix(value).ok()?;
                let mut progress = self.count(kind, elements, value.len());
                self.elements(&mut progress, value)?;
            }
        }
        Some(())
    }

    /// Writes what precedes the value of a key. Returns its kind.
    fn head(&mut self, database: u8, key: &[u8], record: &Record) -> Option<u8> {
        if self.database.replace(database) != Some(database) {
            self.buffer.extend([code::SELECT, database]);
        }
        if let Some(expires_ms) = record.expires_ms {
            self.buffer.push(code::EXPIRES_MS);
            self.buffer.extend(expires_ms.to_le_bytes());
        }
        let kind = *record.value.0.first()?;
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
        Some(kind)
    }

    /// Writes the number of elements, or that of a stream's nodes. The first element of a stream is its header.
    fn count(&mut self, kind: u8, elements: usize, bytes: usize) -> CollectionProgress {
        let node_entries = (NODE_BYTES / (bytes / elements.max(1)).max(1)).max(1);
        let count = if kind == STREAM { elements.saturating_sub(1).div_ceil(node_entries) } else { elements };
        self.length(count as u64);
        CollectionProgress { kind, elements, written: 0, node_entries, open_node: Vec::new(), last_id: StreamId::MIN }
    }

    /// `value` begins with the number of its elements.
    fn elements(&mut self, progress: &mut CollectionProgress, value: &[u8]) -> Option<()> {
        let (count, encoded) = codec::decode_long_prefix::<usize>(value).ok()?;
        // Only a stream can be empty, and that has its header.
        if count == 0 && progress.kind == STREAM || count > progress.elements - progress.written {
            return None;
        }
        let mut strings = strings(encoded);
        for _ in 0..count {
            progress.written += 1;
            if progress.kind == STREAM {
                self.stream_element(progress, strings.next()?);
                continue;
            }
            self.string(strings.next()?);
            match progress.kind {
                HASH => self.string(strings.next()?),
                SET => _ = strings.next()?,
                SORTED_SET => self.buffer.extend(f64::from_be_bytes(strings.next()?.try_into().ok()?).to_le_bytes()),
                _ => {}
            }
        }
        Some(())
    }

    fn stream_element(&mut self, progress: &mut CollectionProgress, element: &[u8]) {
        progress.last_id = progress.last_id.max(StreamId::of(element));
        let is_header = progress.written == 1;
        let is_last = progress.written == progress.elements;
        if !is_header {
            progress.open_node.push(element.into());
        }
        if progress.open_node.len() == progress.node_entries || is_last && !is_header {
            let node = Vec::from_iter(progress.open_node.iter().map(Vec::as_slice));
            self.string(&StreamId::of(node[0]).0.to_be_bytes());
            self.string(&streams::pack(&node));
            progress.open_node.clear();
        }
        if is_last {
            let entries = progress.elements as u64 - 1;
            let consumer_groups = 0;
            for number in [entries, progress.last_id.ms(), progress.last_id.sequence(), consumer_groups] {
                self.length(number);
            }
        }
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
