//! The lengths and strings of a file, and the checksum of what has been read. Allocates only for bytes that are really there.

use std::io::{self, BufRead};

use crc::{Digest, Table};

use super::{CHECKSUM, ReadError, packed};

pub(super) type Read<T> = Result<T, ReadError>;

pub(super) struct Input<R> {
    source: R,
    offset: u64,
    digest: Digest<'static, u64, Table<16>>,
}

/// A length, or the marker that can take its position before a string.
enum Length {
    Plain(u64),
    /// A string follows that has this special encoding.
    Encoding(u8),
}

impl<R: BufRead> Input<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, offset: 0, digest: CHECKSUM.digest() }
    }

    pub(super) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }

    pub(super) fn damaged(&self, what: &'static str) -> ReadError {
        ReadError::Damaged(self.offset, what)
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Passes the next `count` bytes to `take`, piece by piece.
    fn consume(&mut self, mut count: u64, mut take: impl FnMut(&[u8])) -> Read<()> {
        while count > 0 {
            let buffer = match self.source.fill_buf() {
                Ok([]) => return Err(ReadError::Truncated(self.offset)),
                Ok(buffer) => buffer,
                Err(problem) if problem.kind() == io::ErrorKind::Interrupted => continue,
                Err(problem) => return Err(ReadError::Io(problem)),
            };
            let length = count.min(buffer.len() as u64) as usize;
            self.digest.update(&buffer[..length]);
            take(&buffer[..length]);
            self.source.consume(length);
            self.offset += length as u64;
            count -= length as u64;
        }
        Ok(())
    }

    pub(super) fn skip(&mut self, count: u64) -> Read<()> {
        self.consume(count, |_| {})
    }

    pub(super) fn bytes(&mut self, count: u64) -> Read<Vec<u8>> {
        let mut bytes = Vec::new();
        self.consume(count, |piece| bytes.extend_from_slice(piece))?;
        Ok(bytes)
    }

    /// The next `count` bytes, or fewer at the end.
    pub(super) fn up_to(&mut self, count: u64) -> Read<Vec<u8>> {
        let mut bytes = Vec::new();
        match self.consume(count, |piece| bytes.extend_from_slice(piece)) {
            Ok(()) | Err(ReadError::Truncated(_)) => Ok(bytes),
            Err(problem) => Err(problem),
        }
    }

    pub(super) fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let mut array = [0; N];
        let mut at = 0;
        self.consume(N as u64, |piece| {
            array[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
        })?;
        Ok(array)
    }

    pub(super) fn byte(&mut self) -> Read<u8> {
        self.array().map(|[byte]| byte)
    }

    fn length_or_encoding(&mut self) -> Read<Length> {
        Ok(match self.byte()? {
            first @ ..0x40 => Length::Plain(first.into()),
            first @ 0x40..0x80 => Length::Plain(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Length::Plain(u32::from_be_bytes(self.array()?).into()),
            0x81 => Length::Plain(u64::from_be_bytes(self.array()?)),
            first @ 0xc0.. => Length::Encoding(first & 0x3f),
            _ => return Err(self.damaged("a length is not valid")),
        })
    }

    pub(super) fn length(&mut self) -> Read<u64> {
        match self.length_or_encoding()? {
            Length::Plain(length) => Ok(length),
            Length::Encoding(_) => Err(self.damaged("a length is not valid")),
        }
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Read<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    /// Reads a count, and then that many parts with `part`.
    pub(super) fn repeat(&mut self, mut part: impl FnMut(&mut Self) -> Read<()>) -> Read<()> {
        (0..self.length()?).try_for_each(|_| part(self))
    }

    /// The next string. `None`: it is longer than `bytes_max`, and was skipped.
    pub(super) fn string(&mut self, bytes_max: usize) -> Read<Option<Vec<u8>>> {
        let number: i32 = match self.length_or_encoding()? {
            Length::Plain(length) if length > bytes_max as u64 => return self.skip(length).map(|()| None),
            Length::Plain(length) => return self.bytes(length).map(Some),
            Length::Encoding(0) => i8::from_le_bytes(self.array()?).into(),
            Length::Encoding(1) => i16::from_le_bytes(self.array()?).into(),
            Length::Encoding(2) => i32::from_le_bytes(self.array()?),
            Length::Encoding(3) => return self.compressed(bytes_max),
            Length::Encoding(_) => return Err(self.damaged("a string has an unknown encoding")),
        };
        Ok(Some(itoa::Buffer::new().format(number).into()))
    }

    fn compressed(&mut self, bytes_max: usize) -> Read<Option<Vec<u8>>> {
        let compressed = self.length()?;
        let length = self.length()?;
        if compressed.max(length) > bytes_max as u64 {
            return self.skip(compressed).map(|()| None);
        }
        let string = packed::lzf(&self.bytes(compressed)?, length as usize);
        string.map(Some).ok_or_else(|| self.damaged("a compressed string is not valid"))
    }

    pub(super) fn skip_string(&mut self) -> Read<()> {
        self.string(0).map(drop)
    }
}
