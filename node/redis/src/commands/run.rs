//! What commands do at the owner of their keys.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;
use swimring_values::replica::collection::Kind;
use swimring_values::replica::counter::{COUNTER, Counter, Writer};
use swimring_values::replica::entries::Entry;
use swimring_values::replica::{Basis, Replica, Terms};

use super::number::add;
use super::parser::number;
use super::reply::Reply;
use super::table::count_keys;
use super::{check_key, hashes, inline_key, lists, renames, sets, sorted_sets};

/// The first byte of a stored value: what kind of value it is. The rest is the value.
pub(super) const TEXT: u8 = 0;
// A counter looks like a text to clients. See `counter::COUNTER`, and `collection::Kind` for the others.

/// The command for the version of a key. Only servers send it, for `WATCH`.
pub const VERSION: &str = "SWIMRING.VERSION";

/// Whether only servers send a command: for `WATCH`, or as a step of a rename. It does not wait for a reserved key, and neither do the
/// commands that run together with it.
pub(crate) fn is_internal(name: &[u8]) -> bool {
    name.starts_with(b"SWIMRING.")
}

/// The answer, or the error that ends the command early.
pub(super) type Answer = Result<Reply, Reply>;

/// The keys of one database that this node owns at one place of the ring.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Database<'a, W> {
    /// Where the values are.
    pub store: &'a mut Replica<W>,
    /// The time of the node's clock.
    pub now: Instant,
    /// The time of day at the node that the client has asked, in milliseconds since 1970.
    pub unix_ms: i64,
    /// The place of all keys.
    pub place: KeyHash,
    /// The number of the database.
    pub number: u8,
    /// How many other nodes keep a copy of each value.
    pub copies: u8,
    /// Who adds to counters. Default: the store.
    pub writer: Option<Writer>,
}

impl<W> Database<'_, W> {
    /// Runs a command. `arguments` begins with its name.
    pub fn run(&mut self, arguments: &[&[u8]]) -> Reply {
        self.run_on(Basis::Nothing, arguments)
    }

    /// Like [`run`](Self::run). `basis`: whether the client has read the key before, so that even `SET` and `DEL` depend on its value.
    pub(crate) fn run_on(&mut self, basis: Basis, arguments: &[&[u8]]) -> Reply {
        let Some((name, arguments)) = arguments.split_first() else { return syntax_error() };
        let upper = name.iter().any(u8::is_ascii_lowercase).then(|| name.to_ascii_uppercase());
        let name = std::str::from_utf8(upper.as_deref().unwrap_or(name)).unwrap_or_default();
        let answer = self.check_keys(name, arguments).and_then(|()| self.dispatch(name, arguments, basis));
        answer.unwrap_or_else(|error| error)
    }

    /// Every route to the store passes here. Longer keys that 0.1.2 has stored can still be deleted.
    fn check_keys(&self, name: &str, arguments: &[&[u8]]) -> Result<(), Reply> {
        let mut keys = arguments.iter().take(count_keys(name.as_bytes()));
        keys.try_for_each(|key| check_key(key).or_else(|error| self.entry(key).map(|_| ()).ok_or(error)))
    }

    fn dispatch(&mut self, name: &str, arguments: &[&[u8]], basis: Basis) -> Answer {
        let Some((key, rest)) = arguments.split_first() else { return Err(syntax_error()) };
        match (name, rest) {
            ("GET", []) => Ok(self.text(key)?.map_or(Reply::Null, Reply::text)),
            ("GETDEL", []) => {
                let held = self.text(key)?.map_or(Reply::Null, Reply::text);
                self.remove(key);
                Ok(held)
            }
            ("GETEX", options) => self.get_and_expire(key, options),
            ("GETSET", [value]) => self.set(key, value, &[b"GET"], basis),
            ("SET", [value, options @ ..]) => self.set(key, value, options, basis),
            ("SETNX", [value]) => Ok(Reply::Integer(i64::from(self.set(key, value, &[b"NX"], basis)? != Reply::Null))),
            ("SETEX" | "PSETEX", [time, value]) => {
                let unit = if name == "SETEX" { &b"EX"[..] } else { b"PX" };
                let left = self.time_left(unit, time, &name.to_ascii_lowercase())?;
                self.set_for(key, value, left, basis).map(|()| Reply::ok())
            }
            ("APPEND", [more]) => {
                let value = self.text(key)?.unwrap_or_default();
                let expires = self.expires(key);
                let value = [&*value, more].concat();
                self.put(key, TEXT, &value, expires)?;
                Ok(Reply::Integer(value.len() as i64))
            }
            ("STRLEN", []) => Ok(Reply::Integer(self.text(key)?.unwrap_or_default().len() as i64)),
            ("GETRANGE" | "SUBSTR", [first, last]) => {
                let value = self.text(key)?.unwrap_or_default();
                Ok(Reply::text(range(&value, integer(first)?, integer(last)?)))
            }
            ("INCR", []) => self.add(key, 1),
            ("DECR", []) => self.add(key, -1),
            ("INCRBY", [by]) => self.add(key, integer(by)?),
            ("DECRBY", [by]) => {
                let by = integer(by)?.checked_neg().ok_or_else(|| Reply::error("decrement would overflow"))?;
                self.add(key, by)
            }
            ("INCRBYFLOAT", [by]) => self.add_float(key, by),
            ("DEL" | "UNLINK", []) => Ok(Reply::Integer(self.delete(key, basis).into())),
            ("EXISTS" | "TOUCH", []) => Ok(Reply::Integer(self.entry(key).is_some().into())),
            (VERSION, []) => Ok(Reply::Integer(self.version(key) as i64)),
            ("TYPE", []) => Ok(Reply::Status(self.entry(key).map_or("none", kind_of).into())),
            ("PERSIST", []) => {
                let expires = self.expires(key).is_some();
                if expires {
                    self.expire_at(key, None)?;
                }
                Ok(Reply::Integer(expires.into()))
            }
            ("TTL" | "PTTL", []) => Ok(Reply::Integer(match self.entry(key).map(Entry::expires) {
                None => -2,
                Some(None) => -1,
                Some(Some(at)) => {
                    let left = at.since(self.now).as_millis() as i64;
                    if name == "TTL" { (left + 500) / 1_000 } else { left }
                }
            })),
            ("EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT", [time, options @ ..]) => {
                self.expire(key, (name, time), options)
            }
            ("RENAME" | "RENAMENX" | "COPY" | renames::DUMP | renames::RESTORE, _) => {
                renames::dispatch(self, name, key, rest)
            }
            (_, rest) if name.starts_with('H') => hashes::dispatch(self, name, key, rest),
            (_, rest) if name.starts_with('S') => sets::dispatch(self, name, key, rest),
            (_, rest) if name.starts_with('Z') => sorted_sets::dispatch(self, name, key, rest),
            (_, rest) => lists::dispatch(self, name, key, rest),
        }
    }

    pub(super) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        self.store.get(self.now, self.place, &inline_key(self.number, key))
    }

    /// The version of a key, which changes with each write. 0: it has no value.
    pub fn version(&self, key: &[u8]) -> u64 {
        self.entry(key).map_or(0, Entry::version)
    }

    /// A value of one kind.
    pub(super) fn value(&self, key: &[u8], kind: u8) -> Result<Option<&[u8]>, Reply> {
        let held = self.entry(key).map(|entry| entry.content().value());
        self.work(held.map_or(0, <[u8]>::len));
        match held.map(<[u8]>::split_first) {
            None => Ok(None),
            Some(Some((held, value))) if *held == kind => Ok(Some(value)),
            _ => Err(wrong_kind()),
        }
    }

    pub(super) fn work(&self, bytes: usize) {
        self.store.note_work(bytes);
    }

    fn text(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Reply> {
        match self.entry(key).map(|entry| entry.content().value()) {
            None => Ok(None),
            Some([TEXT, text @ ..]) => {
                self.work(text.len());
                Ok(Some(text.to_vec()))
            }
            Some(_) => Ok(Some(self.counter(key).ok_or_else(wrong_kind)?.value().to_string().into_bytes())),
        }
    }

    fn counter(&self, key: &[u8]) -> Option<Counter> {
        Counter::decode(self.entry(key)?.content().value().strip_prefix(&[COUNTER])?)
    }

    pub(super) fn expires(&self, key: &[u8]) -> Option<Instant> {
        self.entry(key).and_then(Entry::expires)
    }

    /// The version of the value that a counter continues from. A deleted one counts as well: outdated copies of it must not be added.
    /// An expired one does not, because its copies have expired too, and not every node remembers it.
    fn origin(&self, key: &[u8]) -> u64 {
        let held = self.store.entries().find(self.place, &inline_key(self.number, key));
        held.filter(|held| held.is_live(self.now) || held.writes() == 0).map_or(0, Entry::version)
    }

    pub(super) fn terms(&self, expires: Option<Instant>) -> Terms {
        Terms { expires, copies: self.copies, awaits_copies: true }
    }

    /// Stores a value that builds on the earlier one.
    pub(super) fn put(&mut self, key: &[u8], kind: u8, value: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        self.write(key, kind, value, expires, Basis::EarlierValue)
    }

    fn write(
        &mut self,
        key: &[u8],
        kind: u8,
        value: &[u8],
        expires: Option<Instant>,
        basis: Basis,
    ) -> Result<(), Reply> {
        self.work(value.len());
        let mut head = inline_key(self.number, key);
        head.push(kind);
        // The kind is allocated as the end of the key, so that the value is copied once.
        let content = self.store.allocate(&head, value).with_key_of(head.len() - 1);
        let stored = self.store.write(self.now, self.place, content, self.terms(expires), basis);
        stored.map(|_| ()).map_err(|_| full())
    }

    /// Stores a value that begins with its kind.
    pub(super) fn put_stored(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires: Option<Instant>,
        basis: Basis,
    ) -> Result<(), Reply> {
        let (kind, value) = value.split_first().ok_or_else(syntax_error)?;
        self.write(key, *kind, value, expires, basis)
    }

    /// Stores a text. A number under a key without a value begins a counter, as rate limiters do.
    fn put_text(&mut self, key: &[u8], value: &[u8], expires: Option<Instant>, basis: Basis) -> Result<(), Reply> {
        match number(value).filter(|_| self.entry(key).is_none()) {
            Some(start) => self.write(key, COUNTER, &Counter::begin(self.origin(key), start).encode(), expires, basis),
            None => self.write(key, TEXT, value, expires, basis),
        }
    }

    /// Removes the value that a command has found.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.delete(key, Basis::EarlierValue)
    }

    fn delete(&mut self, key: &[u8], basis: Basis) -> bool {
        self.store.remove(self.now, self.place, &inline_key(self.number, key), self.terms(None), basis)
    }

    /// Stores the value of a key again, with another time of expiry.
    fn expire_at(&mut self, key: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        if self.entry(key).and_then(Entry::collection).is_some() {
            let stored = inline_key(self.number, key);
            return self.store.edit(self.now, (self.place, &stored), &[], self.terms(expires)).map_err(|_| full());
        }
        let held = self.entry(key).and_then(|entry| entry.content().value().split_first());
        let Some((kind, value)) = held.map(|(kind, value)| (*kind, value.to_vec())) else { return Ok(()) };
        self.put(key, kind, &value, expires)
    }

    fn set(&mut self, key: &[u8], value: &[u8], options: &[&[u8]], basis: Basis) -> Answer {
        let mut time = None;
        let mut condition = None;
        let mut keeps = false;
        let mut gets = false;
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let option = option.to_ascii_uppercase();
            match &*option {
                b"NX" if condition != Some(true) => condition = Some(false),
                b"XX" if condition != Some(false) => condition = Some(true),
                b"GET" => gets = true,
                b"KEEPTTL" if time.is_none() => keeps = true,
                b"EX" | b"PX" | b"EXAT" | b"PXAT"
                    if !keeps && time.as_ref().is_none_or(|(unit, _)| *unit == option) =>
                {
                    time = Some((option, options.next().ok_or_else(syntax_error)?));
                }
                _ => return Err(syntax_error()),
            }
        }
        let time = time.map(|(unit, time)| self.time_left(&unit, time, "set")).transpose()?;
        let held = if gets { self.text(key)?.map_or(Reply::Null, Reply::text) } else { Reply::ok() };
        if condition.is_some_and(|exists| exists != self.entry(key).is_some()) {
            return Ok(if gets { held } else { Reply::Null });
        }
        let expires = keeps.then(|| self.expires(key)).flatten();
        let basis = if condition.is_some() { Basis::EarlierValue } else { basis };
        match time {
            Some(left) => self.set_for(key, value, left, basis)?,
            None => self.put_text(key, value, expires, basis)?,
        }
        Ok(held)
    }

    /// Stores a value for a time. `None`: the time is over.
    fn set_for(&mut self, key: &[u8], value: &[u8], left: Option<Duration>, basis: Basis) -> Result<(), Reply> {
        match left {
            Some(left) => self.put_text(key, value, Some(self.now + left), basis),
            None => {
                self.delete(key, basis);
                Ok(())
            }
        }
    }

    /// How long a key lives that expires at or after `time`. `None`: that moment is over.
    fn time_left(&self, unit: &[u8], time: &[u8], command: &str) -> Result<Option<Duration>, Reply> {
        let invalid = || Reply::error(format_args!("invalid expire time in '{command}' command"));
        let time = integer(time)?;
        let factor = if unit.starts_with(b"E") { 1_000 } else { 1 };
        let is_absolute = unit.ends_with(b"AT");
        // Only the commands that change nothing but the time take one that is over.
        let is_valid = |time: &i64| command.contains("expire") || *time > 0;
        let time = time.checked_mul(factor).filter(is_valid).ok_or_else(invalid)?;
        let at = if is_absolute { time } else { time.checked_add(self.unix_ms).ok_or_else(invalid)? };
        let left = u64::try_from(at.saturating_sub(self.unix_ms)).unwrap_or(0);
        // A time of day is a whole millisecond of the node's clock, so that `GT` and `LT` can compare it with an earlier one.
        let past_ms = Duration::from_nanos(if is_absolute { self.now.as_nanos() % 1_000_000 } else { 0 });
        // Longer than any clock runs.
        Ok((left > 0).then(|| Duration::from_millis(left.min(1 << 43)) - past_ms))
    }

    fn get_and_expire(&mut self, key: &[u8], options: &[&[u8]]) -> Answer {
        let held = self.text(key)?;
        match options {
            [unit, _] if held.is_none() && unit.len() > 1 => {}
            [] => {}
            [option] if option.eq_ignore_ascii_case(b"PERSIST") => self.expire_at(key, None)?,
            [unit, time] => {
                let unit = unit.to_ascii_uppercase();
                if ![&b"EX"[..], b"PX", b"EXAT", b"PXAT"].contains(&&*unit) {
                    return Err(syntax_error());
                }
                match self.time_left(&unit, time, "getex")? {
                    Some(left) => self.expire_at(key, Some(self.now + left))?,
                    None => _ = self.remove(key),
                }
            }
            _ => return Err(syntax_error()),
        }
        Ok(held.map_or(Reply::Null, Reply::text))
    }

    fn expire(&mut self, key: &[u8], (name, time): (&str, &[u8]), options: &[&[u8]]) -> Answer {
        let is_known =
            |option: &[u8]| [b"NX", b"XX", b"GT", b"LT"].iter().any(|known| option.eq_ignore_ascii_case(*known));
        if let Some(option) = options.iter().find(|option| !is_known(option)) {
            return Err(Reply::error(format_args!("Unsupported option {}", String::from_utf8_lossy(option))));
        }
        let options: Vec<Vec<u8>> = options.iter().map(|option| option.to_ascii_uppercase()).collect();
        let has = |wanted: &[u8]| options.iter().any(|option| option == wanted);
        let has_other = has(b"XX") || has(b"GT") || has(b"LT");
        let has_both = has(b"GT") && has(b"LT");
        if has(b"NX") && has_other {
            return Err(Reply::error("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if has_both {
            return Err(Reply::error("GT and LT options at the same time are not compatible"));
        }
        let unit = match name {
            "EXPIRE" => &b"EX"[..],
            "PEXPIRE" => b"PX",
            "EXPIREAT" => b"EXAT",
            _ => b"PXAT",
        };
        let left = self.time_left(unit, time, &name.to_ascii_lowercase())?;
        let Some(held) = self.entry(key).map(Entry::expires) else { return Ok(Reply::Integer(0)) };
        let new = left.map_or(self.now, |left| self.now + left);
        for option in &options {
            let is_met = match &**option {
                b"NX" => held.is_none(),
                b"XX" => held.is_some(),
                // Without a time, a key lives for ever.
                b"GT" => held.is_some_and(|held| new > held),
                _ => held.is_none_or(|held| new < held),
            };
            if !is_met {
                return Ok(Reply::Integer(0));
            }
        }
        match left {
            Some(_) => self.expire_at(key, Some(new))?,
            None => _ = self.remove(key),
        }
        Ok(Reply::Integer(1))
    }

    fn add(&mut self, key: &[u8], by: i64) -> Answer {
        let mut counter = match self.counter(key) {
            Some(counter) => counter,
            None => Counter::new(self.origin(key), self.value(key, TEXT)?.map_or(Ok(0), integer)?),
        };
        let sum = counter.add(self.writer.unwrap_or(self.store.writer(self.now)), by);
        let sum = sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))?;
        self.put(key, COUNTER, &counter.encode(), self.expires(key))?;
        Ok(Reply::Integer(sum))
    }

    fn add_float(&mut self, key: &[u8], by: &[u8]) -> Answer {
        let invalid = || Reply::error("value is not a valid float");
        let float = |text: &str| text.parse::<f64>().ok().filter(|number| !number.is_nan()).ok_or_else(invalid);
        let held = self.text(key)?;
        let by = std::str::from_utf8(by).map_err(|_| invalid())?;
        let held = held.as_deref().map_or(Ok("0"), std::str::from_utf8).map_err(|_| invalid())?;
        let sum = float(held)? + float(by)?;
        if !sum.is_finite() {
            return Err(Reply::error("increment would produce NaN or Infinity"));
        }
        // Numbers with more digits than that are binary ones.
        let text = add(held, by).unwrap_or_else(|| sum.to_string());
        self.put(key, TEXT, text.as_bytes(), self.expires(key))?;
        Ok(Reply::text(text))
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

pub(super) fn integer(text: &[u8]) -> Result<i64, Reply> {
    number(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// The answer of a full store.
pub(crate) fn full() -> Reply {
    Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".into())
}

/// The answer to a command that names a long value again and again.
pub(crate) fn too_many_repetitions() -> Reply {
    Reply::error("the answer would have more than 16 MiB: name each field once")
}

pub(super) fn wrong_kind() -> Reply {
    Reply::Error("WRONGTYPE Operation against a key holding the wrong kind of value".into())
}

pub(super) fn syntax_error() -> Reply {
    Reply::error("syntax error")
}

/// The name of the kind of a value.
pub fn kind_of(entry: &Entry) -> &'static str {
    match Kind::of(entry.content().value()) {
        Some(Kind::Hash) => "hash",
        Some(Kind::List) => "list",
        Some(Kind::Set) => "set",
        Some(Kind::SortedSet) => "zset",
        None => "string",
    }
}

#[cfg(test)]
mod tests;
