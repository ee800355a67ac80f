//! The library `cjson`: JSON to values of Lua and back, in the forms that Redis has.

use mlua::{Error, Lua, Table, Value};

use super::meter::{Meter, Output};
use crate::commands::number::general;

/// How deep values may be nested: in Redis 1,000 levels, for which the stack is too small here.
pub(super) const DEPTH_MAX: usize = 128;
/// An array may have this length with any number of holes. A longer one has to be at least half full.
const SPARSE_MAX: usize = 10;

/// Why a value or a text cannot be converted.
#[derive(Debug)]
pub(super) enum Problem {
    Invalid(String),
    /// The script has to end.
    Stopped(Error),
}

impl From<Error> for Problem {
    fn from(problem: Error) -> Self {
        Self::Stopped(problem)
    }
}

fn invalid<T>(reason: impl Into<String>) -> Result<T, Problem> {
    Err(Problem::Invalid(reason.into()))
}

/// How a script wants values to be encoded.
pub(super) struct Encoding<'a> {
    pub(super) meter: &'a Meter,
    pub(super) depth_max: usize,
    /// What infinity and NaN become: an error (`false`), their names (`true`), or else `null`.
    pub(super) invalid_numbers: Value,
}

/// Appends a value.
pub(super) fn encode(how: &Encoding<'_>, value: &Value, depth: usize, out: &mut Output) -> Result<(), Problem> {
    how.meter.check()?;
    match value {
        Value::Nil | Value::LightUserData(_) => out.push(b"null")?,
        Value::Boolean(value) => out.push(if *value { b"true" } else { b"false" })?,
        Value::Integer(number) => out.push(general(*number as f64, 14).as_bytes())?,
        Value::Number(number) if !number.is_finite() => match how.invalid_numbers {
            Value::Boolean(false) => return invalid("Cannot serialise number: must not be NaN or Inf"),
            Value::Boolean(true) => out.push(number.to_string().to_ascii_lowercase().as_bytes())?,
            _ => out.push(b"null")?,
        },
        Value::Number(number) => out.push(general(*number, 14).as_bytes())?,
        Value::String(text) => encode_string(&text.as_bytes(), out)?,
        Value::Table(_) if depth >= how.depth_max.min(DEPTH_MAX) => {
            return invalid(format!("Cannot serialise, excessive nesting ({})", depth + 1));
        }
        Value::Table(table) => encode_table(how, table, depth + 1, out)?,
        other => return invalid(format!("Cannot serialise {}: type not supported", other.type_name())),
    }
    Ok(())
}

fn encode_table(how: &Encoding<'_>, table: &Table, depth: usize, out: &mut Output) -> Result<(), Problem> {
    if let Some(length) = list_length(how.meter, table)? {
        out.push(b"[")?;
        for at in 1..=length {
            if at > 1 {
                out.push(b",")?;
            }
            encode(how, &table.raw_get(at)?, depth, out)?;
        }
        out.push(b"]")?;
        return Ok(());
    }
    out.push(b"{")?;
    let mut is_first = true;
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        if !std::mem::take(&mut is_first) {
            out.push(b",")?;
        }
        match key {
            Value::String(text) => encode_string(&text.as_bytes(), out)?,
            Value::Integer(number) => encode_string(general(number as f64, 14).as_bytes(), out)?,
            Value::Number(number) => encode_string(general(number, 14).as_bytes(), out)?,
            _ => return invalid("Cannot serialise table: table key must be a number or string"),
        }
        out.push(b":")?;
        encode(how, &value, depth, out)?;
    }
    out.push(b"}")?;
    Ok(())
}

/// The highest position in a table that has nothing but positions, and at least one.
fn list_length(meter: &Meter, table: &Table) -> Result<Option<usize>, Problem> {
    let mut last = 0;
    let mut count = 0;
    for pair in table.pairs::<Value, Value>() {
        meter.check()?;
        match pair?.0 {
            Value::Integer(at) if at > 0 => last = last.max(at as usize),
            _ => return Ok(None),
        }
        count += 1;
    }
    if last > count * 2 && last > SPARSE_MAX {
        return invalid("Cannot serialise table: excessively sparse array");
    }
    Ok((count > 0).then_some(last))
}

fn encode_string(text: &[u8], out: &mut Output) -> mlua::Result<()> {
    let needs_escape = |byte: &u8| matches!(byte, b'"' | b'\\' | b'/' | 0..=0x1f | 0x7f);
    out.push(b"\"")?;
    for part in text.split_inclusive(needs_escape) {
        match part.split_last() {
            Some((last, plain)) if needs_escape(last) => {
                out.push(plain)?;
                escape(*last, out)?;
            }
            _ => out.push(part)?,
        }
    }
    out.push(b"\"")
}

fn escape(byte: u8, out: &mut Output) -> mlua::Result<()> {
    let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
    match byte {
        b'"' | b'\\' | b'/' => out.push(&[b'\\', byte]),
        b'\x08' => out.push(b"\\b"),
        b'\t' => out.push(b"\\t"),
        b'\n' => out.push(b"\\n"),
        b'\x0c' => out.push(b"\\f"),
        b'\r' => out.push(b"\\r"),
        _ => out.push(&[b'\\', b'u', b'0', b'0', digit(byte >> 4), digit(byte & 15)]),
    }
}

/// Parses JSON.
pub(super) fn decode(lua: &Lua, meter: &Meter, text: &[u8], depth_max: usize) -> Result<Value, Problem> {
    let mut reader = Reader { lua, meter, text, at: 0, depth_max: depth_max.min(DEPTH_MAX) };
    let value = reader.value(0)?;
    match reader.peek() {
        None => Ok(value),
        Some(_) => reader.unexpected("the end"),
    }
}

struct Reader<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    text: &'a [u8],
    at: usize,
    depth_max: usize,
}

impl Reader<'_> {
    /// The next byte that is no space.
    fn peek(&mut self) -> Option<u8> {
        while self.text.get(self.at).is_some_and(|byte| b" \t\r\n".contains(byte)) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    fn unexpected<T>(&self, expected: &str) -> Result<T, Problem> {
        let found = match self.text.get(self.at) {
            None => "T_END",
            Some(b'"') => "T_STRING",
            Some(b'{') => "T_OBJ_BEGIN",
            Some(b'}') => "T_OBJ_END",
            Some(b'[') => "T_ARR_BEGIN",
            Some(b']') => "T_ARR_END",
            Some(b',') => "T_COMMA",
            Some(b':') => "T_COLON",
            Some(b'0'..=b'9' | b'-') => "T_NUMBER",
            Some(_) => "invalid token",
        };
        invalid(format!("Expected {expected} but found {found} at character {}", self.at + 1))
    }

    fn value(&mut self, depth: usize) -> Result<Value, Problem> {
        self.meter.check()?;
        match self.peek() {
            Some(b'{' | b'[') if depth >= self.depth_max => {
                let at = self.at + 1;
                invalid(format!("Found too many nested data structures ({}) at character {at}", depth + 1))
            }
            Some(b'{') => self.object(depth + 1),
            Some(b'[') => self.list(depth + 1),
            Some(b'"') => Ok(Value::String(self.lua.create_string(self.string()?)?)),
            _ => self.word(),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value, Problem> {
        let table = self.lua.create_table()?;
        self.at += 1;
        if self.peek() == Some(b'}') {
            self.at += 1;
            return Ok(Value::Table(table));
        }
        loop {
            if self.peek() != Some(b'"') {
                return self.unexpected("object key string");
            }
            let key = self.lua.create_string(self.string()?)?;
            if self.peek() != Some(b':') {
                return self.unexpected("colon");
            }
            self.at += 1;
            table.raw_set(key, self.value(depth)?)?;
            if self.ends(b'}', "comma or object end")? {
                return Ok(Value::Table(table));
            }
        }
    }

    fn list(&mut self, depth: usize) -> Result<Value, Problem> {
        let table = self.lua.create_table()?;
        self.at += 1;
        if self.peek() == Some(b']') {
            self.at += 1;
            return Ok(Value::Table(table));
        }
        for at in 1.. {
            table.raw_set(at, self.value(depth)?)?;
            if self.ends(b']', "comma or array end")? {
                break;
            }
        }
        Ok(Value::Table(table))
    }

    /// Reads a comma or the end of a list. Returns whether it was the end.
    fn ends(&mut self, end: u8, expected: &str) -> Result<bool, Problem> {
        let next = self.peek();
        if next != Some(end) && next != Some(b',') {
            return self.unexpected(expected);
        }
        self.at += 1;
        Ok(next == Some(end))
    }

    fn string(&mut self) -> Result<Vec<u8>, Problem> {
        let mut out = Vec::new();
        self.at += 1;
        loop {
            let Some(byte) = self.text.get(self.at).copied() else {
                return invalid(format!(
                    "Expected value but found unexpected end of string at character {}",
                    self.at + 1
                ));
            };
            self.at += 1;
            match byte {
                b'"' => return Ok(out),
                b'\\' => self.escape(&mut out)?,
                byte => out.push(byte),
            }
        }
    }

    fn escape(&mut self, out: &mut Vec<u8>) -> Result<(), Problem> {
        let escaped = self.text.get(self.at).copied().unwrap_or_default();
        self.at += 1;
        out.push(match escaped {
            b'"' | b'\\' | b'/' => escaped,
            b'b' => b'\x08',
            b'f' => b'\x0c',
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'u' => {
                let Some(character) = self.character() else {
                    let at = self.at;
                    return invalid(format!("Expected value but found invalid unicode escape code at character {at}"));
                };
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                return Ok(());
            }
            _ => {
                return invalid(format!("Expected value but found invalid escape code at character {}", self.at));
            }
        });
        Ok(())
    }

    /// The character of an escape such as `\u00e4`, or of a surrogate pair.
    fn character(&mut self) -> Option<char> {
        let first = self.unit()?;
        if !(0xd800..0xdc00).contains(&first) {
            return char::from_u32(first);
        }
        if !self.text[self.at..].starts_with(b"\\u") {
            return None;
        }
        self.at += 2;
        let second = self.unit().filter(|second| (0xdc00..0xe000).contains(second))?;
        char::from_u32(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00))
    }

    fn unit(&mut self) -> Option<u32> {
        let digits = self.text.get(self.at..self.at + 4).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
        self.at += 4;
        u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    }

    /// A number, `true`, `false` or `null`.
    fn word(&mut self) -> Result<Value, Problem> {
        let rest = &self.text[self.at..];
        for (word, value) in [("true", Value::Boolean(true)), ("false", Value::Boolean(false)), ("null", Value::NULL)] {
            if rest.starts_with(word.as_bytes()) {
                self.at += word.len();
                return Ok(value);
            }
        }
        let length = rest.iter().position(|byte| !b"+-.0123456789eE".contains(byte)).unwrap_or(rest.len());
        let number = std::str::from_utf8(&rest[..length]).ok().filter(|text| !text.starts_with('+'));
        match number.and_then(|text| text.parse::<f64>().ok()) {
            Some(number) => {
                self.at += length;
                Ok(Value::Number(number))
            }
            None => self.unexpected("value"),
        }
    }
}
