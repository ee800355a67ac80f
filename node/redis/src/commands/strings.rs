//! Commands on strings, including those that hold a number and are stored as counters.

use std::borrow::Cow;

use swimring_membership::Instant;
use swimring_values::replica::Basis;
use swimring_values::replica::stored::counter::{COUNTER, Counter};
use swimring_values::replica::stored::entries::{Entry, KeyValue};

use super::expiry::{Expiry, TimeFormat};
use super::number::add;
use super::parser::number;
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, STRING, content_with_kind, integer, syntax_error, wrong_kind};
use super::{bit_fields, check_key, inline_key};

/// The key and the value as the store will keep them, if a command stores one of its arguments as it is. Needs no lock.
pub(crate) fn content_of(database: u8, command: &[&[u8]], allocate: fn(&[u8], &[u8]) -> KeyValue) -> Option<KeyValue> {
    let ([b"SET" | b"GETSET" | b"SETNX", key, value, ..] | [b"SETEX" | b"PSETEX", key, _, value]) = command else {
        return None;
    };
    check_key(key).ok()?;
    Some(content_with_kind(database, key, STRING, value, allocate))
}

/// A string that a command is about to store.
struct NewString<'a> {
    value: &'a [u8],
    /// See [`content_of`].
    content: Option<KeyValue>,
}

/// `content`: see [`content_of`].
pub(super) fn dispatch<W>(
    database: &mut Database<'_, W>,
    command: KeyCommand<'_>,
    content: Option<KeyValue>,
    basis: Basis,
) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    let new = |value| NewString { value, content };
    match (name, arguments) {
        ("GET", []) => database.get(key),
        ("SET", [value, options @ ..]) => database.set(key, new(value), options, basis),
        ("GETDEL", []) => {
            let held = database.get(key)?;
            database.remove(key);
            Ok(held)
        }
        ("GETEX", options) => database.get_and_expire(key, options),
        ("GETSET", [value]) => database.set(key, new(value), &[b"GET"], basis),
        ("SETNX", [value]) => {
            let is_set = database.set(key, new(value), &[b"NX"], basis)? != Reply::Null;
            Ok(Reply::Integer(is_set.into()))
        }
        ("SETEX" | "PSETEX", [time, value]) => {
            let format = if name == "SETEX" { TimeFormat::Seconds } else { TimeFormat::Milliseconds };
            let expiry = database.expiry_of_positive(format, time, name)?;
            database.set_until(key, new(value), expiry, basis)?;
            Ok(Reply::ok())
        }
        ("APPEND", [more]) => database.append(key, more),
        ("STRLEN", []) => Ok(Reply::Integer(database.borrowed_string(key)?.unwrap_or_default().len() as i64)),
        ("GETRANGE" | "SUBSTR", [first, last]) => {
            let value = database.borrowed_string(key)?.unwrap_or_default();
            let part = range(&value, integer(first)?, integer(last)?);
            database.work(part.len());
            Ok(Reply::text(part))
        }
        ("BITFIELD" | "BITFIELD_RO", _) => bit_fields::run(database, command),
        ("INCR", []) => database.add(key, 1),
        ("DECR", []) => database.add(key, -1),
        ("INCRBY", [by]) => database.add(key, integer(by)?),
        ("DECRBY", [by]) => {
            let by = integer(by)?.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))?;
            database.add(key, by)
        }
        ("INCRBYFLOAT", [by]) => database.add_float(key, by),
        _ => Err(syntax_error()),
    }
}

/// The options of `SET`.
#[derive(Default)]
struct SetOptions<'a> {
    /// `Some(true)` for `XX`, and `Some(false)` for `NX`.
    must_exist: Option<bool>,
    returns_old_value: bool,
    keeps_ttl: bool,
    time: Option<(TimeFormat, &'a [u8])>,
}

impl<'a> SetOptions<'a> {
    fn parse(words: &[&'a [u8]]) -> Result<Self, Reply> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            match &*word.to_ascii_uppercase() {
                b"NX" if options.must_exist != Some(true) => options.must_exist = Some(false),
                b"XX" if options.must_exist != Some(false) => options.must_exist = Some(true),
                b"GET" => options.returns_old_value = true,
                b"KEEPTTL" if options.time.is_none() => options.keeps_ttl = true,
                other => {
                    let format = TimeFormat::of_option(other).ok_or_else(syntax_error)?;
                    if options.keeps_ttl || options.time.is_some_and(|(earlier, _)| earlier != format) {
                        return Err(syntax_error());
                    }
                    options.time = Some((format, words.next().ok_or_else(syntax_error)?));
                }
            }
        }
        Ok(options)
    }
}

impl<W> Database<'_, W> {
    pub(super) fn string(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Reply> {
        let string = self.borrowed_string(key)?;
        self.work(string.as_deref().map_or(0, <[u8]>::len));
        Ok(string.map(Cow::into_owned))
    }

    /// For commands that need only a part of a string.
    pub(super) fn borrowed_string(&self, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>, Reply> {
        match self.entry(key).map(|entry| entry.content().value()) {
            None => Ok(None),
            Some([STRING, string @ ..]) => Ok(Some(string.into())),
            Some(_) => Ok(Some(self.counter(key).ok_or_else(wrong_kind)?.value().to_string().into_bytes().into())),
        }
    }

    fn counter(&self, key: &[u8]) -> Option<Counter> {
        Counter::decode(self.entry(key)?.content().value().strip_prefix(&[COUNTER])?)
    }

    /// The version of the value that a counter continues from. A tombstone counts as well: outdated copies of it must not be added.
    /// An expired value does not, because its copies have expired too, and not every node remembers it.
    fn origin(&self, key: &[u8]) -> u64 {
        let held = self.store.entries().find(self.place, &inline_key(self.number, key));
        held.filter(|held| held.is_live(self.now) || held.writes() == 0).map_or(0, Entry::version)
    }

    /// Stores a string. A number under a key without a value begins a counter, as rate limiters do.
    fn put_string(
        &mut self,
        key: &[u8],
        new: NewString<'_>,
        expires: Option<Instant>,
        basis: Basis,
    ) -> Result<(), Reply> {
        match (number(new.value), new.content) {
            (Some(start), _) if self.entry(key).is_none() => {
                self.write(key, COUNTER, &Counter::begin(self.origin(key), start).encode(), expires, basis)
            }
            (_, Some(content)) => self.write_content(content, expires, basis),
            (_, None) => self.write(key, STRING, new.value, expires, basis),
        }
    }

    fn get(&self, key: &[u8]) -> CommandResult {
        Ok(self.string(key)?.map_or(Reply::Null, Reply::text))
    }

    fn set(&mut self, key: &[u8], new: NewString<'_>, options: &[&[u8]], basis: Basis) -> CommandResult {
        let options = SetOptions::parse(options)?;
        let expiry = options.time.map(|(format, time)| self.expiry_of_positive(format, time, "SET")).transpose()?;
        let old_value = if options.returns_old_value { Some(self.get(key)?) } else { None };
        if options.must_exist.is_some_and(|must_exist| must_exist != self.entry(key).is_some()) {
            return Ok(old_value.unwrap_or(Reply::Null));
        }
        let basis = if options.must_exist.is_some() { Basis::EarlierValue } else { basis };
        match expiry {
            Some(expiry) => self.set_until(key, new, expiry, basis)?,
            None if options.keeps_ttl => self.put_string(key, new, self.expires(key), basis)?,
            None => self.put_string(key, new, None, basis)?,
        }
        Ok(old_value.unwrap_or_else(Reply::ok))
    }

    fn set_until(&mut self, key: &[u8], new: NewString<'_>, expiry: Expiry, basis: Basis) -> Result<(), Reply> {
        match expiry {
            Expiry::At(at) => self.put_string(key, new, Some(at), basis),
            Expiry::Past => {
                self.delete(key, basis);
                Ok(())
            }
        }
    }

    fn get_and_expire(&mut self, key: &[u8], options: &[&[u8]]) -> CommandResult {
        let held = self.string(key)?;
        match options {
            [format, _] if held.is_none() && format.len() > 1 => {}
            [] => {}
            [option] if option.eq_ignore_ascii_case(b"PERSIST") => self.expire_at(key, None)?,
            [format, time] => {
                let format = TimeFormat::of_option(&format.to_ascii_uppercase()).ok_or_else(syntax_error)?;
                let expiry = self.expiry_of_positive(format, time, "GETEX")?;
                self.apply_expiry(key, expiry)?;
            }
            _ => return Err(syntax_error()),
        }
        Ok(held.map_or(Reply::Null, Reply::text))
    }

    fn append(&mut self, key: &[u8], more: &[u8]) -> CommandResult {
        let value = [&self.borrowed_string(key)?.unwrap_or_default(), more].concat();
        self.put(key, STRING, &value, self.expires(key))?;
        Ok(Reply::Integer(value.len() as i64))
    }

    fn add(&mut self, key: &[u8], by: i64) -> CommandResult {
        let mut counter = match self.counter(key) {
            Some(counter) => counter,
            None => Counter::new(self.origin(key), self.value(key, STRING)?.map_or(Ok(0), integer)?),
        };
        let sum = counter.add(self.writer.unwrap_or(self.store.writer(self.now)), by);
        let sum = sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))?;
        self.put(key, COUNTER, &counter.encode(), self.expires(key))?;
        Ok(Reply::Integer(sum))
    }

    fn add_float(&mut self, key: &[u8], by: &[u8]) -> CommandResult {
        let invalid = || Reply::error("value is not a valid float");
        let float = |string: &str| string.parse::<f64>().ok().filter(|number| !number.is_nan()).ok_or_else(invalid);
        let held = self.string(key)?;
        let by = std::str::from_utf8(by).map_err(|_| invalid())?;
        let held = held.as_deref().map_or(Ok("0"), std::str::from_utf8).map_err(|_| invalid())?;
        let sum = float(held)? + float(by)?;
        if !sum.is_finite() {
            return Err(Reply::error("increment would produce NaN or Infinity"));
        }
        // Numbers with too many digits for an exact sum are added as floats.
        let string = add(held, by).unwrap_or_else(|| sum.to_string());
        self.put(key, STRING, string.as_bytes(), self.expires(key))?;
        Ok(Reply::text(string))
    }
}

/// The bytes from one position to another, both included. Negative positions count from the end.
fn range(value: &[u8], first: i64, last: i64) -> &[u8] {
    let length = value.len() as i64;
    let position = |at: i64| if at < 0 { at + length } else { at };
    if first < 0 && last < 0 && first > last {
        return &[];
    }
    // A last position before the first byte means the first byte.
    let first = position(first).max(0);
    let last = position(last).max(0).min(length - 1);
    if first > last { &[] } else { &value[first as usize..=last as usize] }
}
