//! `BITFIELD` and `BITFIELD_RO`: integers of any width within a string.

use super::parser::number;
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, STRING, integer, syntax_error};

/// A string can be read up to here, as in Redis.
const OFFSET_END: i64 = 1 << 32;
/// It can be written up to the length of the longest command.
const WRITTEN_BYTES_MAX: usize = 15 << 20;

#[derive(Copy, Clone)]
struct Field {
    is_signed: bool,
    bits: usize,
    offset: usize,
}

#[derive(Copy, Clone)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Copy, Clone)]
enum Action {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

fn bad_offset() -> Reply {
    Reply::error("bit offset is not an integer or out of range")
}

impl Field {
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, Reply> {
        let (is_signed, bits) = match kind.split_first().map(|(sign, bits)| (sign, number(bits))) {
            Some((b'i', Some(bits @ 1..=64))) => (true, bits),
            Some((b'u', Some(bits @ 1..=63))) => (false, bits),
            _ => {
                return Err(Reply::error(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset = match offset.strip_prefix(b"#") {
            Some(index) => number(index).and_then(|index| index.checked_mul(bits)),
            None => number(offset),
        };
        let offset = offset.filter(|offset| (0..OFFSET_END).contains(offset)).ok_or_else(bad_offset)?;
        Ok(Self { is_signed, bits: bits as usize, offset: offset as usize })
    }

    fn least(self) -> i128 {
        if self.is_signed { -(1 << (self.bits - 1)) } else { 0 }
    }

    fn wrap(self, value: i128) -> i128 {
        (value - self.least()).rem_euclid(1 << self.bits) + self.least()
    }

    fn fit(self, value: i128, overflow: Overflow) -> Option<i128> {
        match overflow {
            Overflow::Wrap => Some(self.wrap(value)),
            Overflow::Saturate => Some(value.clamp(self.least(), self.least() + (1 << self.bits) - 1)),
            Overflow::Fail => (self.wrap(value) == value).then_some(value),
        }
    }

    /// The byte and the mask of each bit, the highest first.
    fn places(self) -> impl DoubleEndedIterator<Item = (usize, u8)> {
        (self.offset..self.offset + self.bits).map(|bit| (bit / 8, 0x80 >> (bit % 8)))
    }

    fn read(self, string: &[u8]) -> i128 {
        let bits = self.places().map(|(at, mask)| string.get(at).is_some_and(|byte| byte & mask != 0));
        self.wrap(bits.fold(0, |value, bit| value << 1 | i128::from(bit)))
    }

    fn write(self, string: &mut [u8], value: i128) {
        for (shift, (at, mask)) in self.places().rev().enumerate() {
            string[at] = if value >> shift & 1 == 1 { string[at] | mask } else { string[at] & !mask };
        }
    }

    /// `None`: it would overflow.
    fn apply(self, action: Action, string: &mut [u8]) -> Option<i128> {
        let old = self.read(string);
        match action {
            Action::Get => Some(old),
            Action::Set(value, overflow) => {
                // For an unsigned field, Redis takes a negative number for a very high one.
                let value = if self.is_signed { i128::from(value) } else { i128::from(value as u64) };
                self.write(string, self.fit(value, overflow)?);
                Some(old)
            }
            Action::Add(by, overflow) => {
                self.fit(old + i128::from(by), overflow).inspect(|sum| self.write(string, *sum))
            }
        }
    }
}

fn parse(mut words: &[&[u8]]) -> Result<Vec<(Field, Action)>, Reply> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let [name, rest @ ..] = words {
        words = match (&*name.to_ascii_uppercase(), rest) {
            (b"GET", [kind, offset, rest @ ..]) => {
                steps.push((Field::parse(kind, offset)?, Action::Get));
                rest
            }
            (b"SET", [kind, offset, value, rest @ ..]) => {
                steps.push((Field::parse(kind, offset)?, Action::Set(integer(value)?, overflow)));
                rest
            }
            (b"INCRBY", [kind, offset, by, rest @ ..]) => {
                steps.push((Field::parse(kind, offset)?, Action::Add(integer(by)?, overflow)));
                rest
            }
            (b"OVERFLOW", [policy, rest @ ..]) => {
                overflow = match &*policy.to_ascii_uppercase() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err(Reply::error("Invalid OVERFLOW type specified")),
                };
                rest
            }
            _ => return Err(syntax_error()),
        };
    }
    Ok(steps)
}

pub(super) fn run<W>(
    database: &mut Database<'_, W>,
    KeyCommand { name, key, arguments }: KeyCommand<'_>,
) -> CommandResult {
    let steps = parse(arguments)?;
    let written = steps.iter().filter(|(_, action)| !matches!(action, Action::Get));
    let written_bytes = written.map(|(field, _)| (field.offset + field.bits).div_ceil(8)).max().unwrap_or(0);
    if written_bytes > 0 && name == "BITFIELD_RO" {
        return Err(Reply::error("BITFIELD_RO only supports the GET subcommand"));
    }
    if written_bytes > WRITTEN_BYTES_MAX {
        return Err(Reply::error("bit offset is out of range: a string has at most 15 MiB"));
    }
    let mut string = database.string(key)?.unwrap_or_default();
    string.resize(string.len().max(written_bytes), 0);
    let results = steps.into_iter().map(|(field, action)| field.apply(action, &mut string));
    let replies = results.map(|result| result.map_or(Reply::Null, |number| Reply::Integer(number as i64))).collect();
    if written_bytes > 0 {
        database.put(key, STRING, &string, database.expires(key))?;
    }
    Ok(Reply::Array(replies))
}
