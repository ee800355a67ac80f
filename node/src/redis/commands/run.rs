//! What commands do at the owner of their keys.

use std::cell::Cell;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_ring::KeyHash;

use super::number::add;
use super::parser::number;
use super::reply::Reply;
use super::{hashes, inline_key, lists, renames, sets, sorted_sets};
use crate::values::replica::collection::Kind;
use crate::values::replica::counter::{COUNTER, Counter, Writer};
use crate::values::replica::entries::Entry;
use crate::values::replica::{Replica, Terms};

/// The first byte of a stored value: what kind of value it is. The rest is the value.
pub(super) const TEXT: u8 = 0;
// A counter looks like a text to clients. See `counter::COUNTER`, and `collection::Kind` for the others.

/// The command for the version of a key. Only servers send it, for `WATCH`.
pub const VERSION: &str = "SWIMRING.VERSION";

/// The answer, or the error that ends the command early.
pub(super) type Answer = Result<Reply, Reply>;

/// The keys of one database that this node owns at one place of the ring.
#[derive(Debug)]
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
    /// How many bytes of values the commands so far have read and written.
    pub worked: Cell<usize>,
}

impl<W> Database<'_, W> {
    /// Runs a command. `arguments` begins with its name.
    pub fn run(&mut self, arguments: &[&[u8]]) -> Reply {
        let Some((name, arguments)) = arguments.split_first() else { return syntax_error() };
        let upper = name.iter().any(u8::is_ascii_lowercase).then(|| name.to_ascii_uppercase());
        let name = std::str::from_utf8(upper.as_deref().unwrap_or(name)).unwrap_or_default();
        self.dispatch(name, arguments).unwrap_or_else(|error| error)
    }

    fn dispatch(&mut self, name: &str, arguments: &[&[u8]]) -> Answer {
        let Some((key, rest)) = arguments.split_first() else { return Err(syntax_error()) };
        match (name, rest) {
            ("GET", []) => Ok(self.text(key)?.map_or(Reply::Null, Reply::text)),
            ("GETDEL", []) => {
                let held = self.text(key)?.map_or(Reply::Null, Reply::text);
                self.remove(key);
                Ok(held)
            }
            ("GETEX", options) => self.get_and_expire(key, options),
            ("GETSET", [value]) => self.set(key, value, &[b"GET"]),
            ("SET", [value, options @ ..]) => self.set(key, value, options),
            ("SETNX", [value]) => Ok(Reply::Integer(i64::from(self.set(key, value, &[b"NX"])? != Reply::Null))),
            ("SETEX" | "PSETEX", [time, value]) => {
                let unit = if name == "SETEX" { &b"EX"[..] } else { b"PX" };
                let left = self.time_left(unit, time, &name.to_ascii_lowercase())?;
                self.set_for(key, value, left).map(|()| Reply::ok())
            }
            ("APPEND", [more]) => {
                let (value, expires) = (self.text(key)?.unwrap_or_default(), self.expires(key));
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
            ("DEL" | "UNLINK", []) => Ok(Reply::Integer(self.remove(key).into())),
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
        self.worked.set(self.worked.get() + bytes);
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

    pub(super) fn put(&mut self, key: &[u8], kind: u8, value: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        self.work(value.len());
        let mut head = inline_key(self.number, key);
        head.push(kind);
        // The kind is allocated as the end of the key, so that the value is copied once.
        let content = self.store.allocate(&head, value).with_key_of(head.len() - 1);
        let stored = self.store.put(self.now, self.place, content, self.terms(expires));
        stored.map(|_| ()).map_err(|_| full())
    }

    /// Like [`put`](Self::put), with a value that begins with its kind.
    pub(super) fn put_stored(&mut self, key: &[u8], value: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        let (kind, value) = value.split_first().ok_or_else(syntax_error)?;
        self.put(key, *kind, value, expires)
    }

    /// Stores a text. A number under a key without a value begins a counter, as rate limiters do.
    fn put_text(&mut self, key: &[u8], value: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        match number(value).filter(|_| self.entry(key).is_none()) {
            Some(start) => self.put(key, COUNTER, &Counter::begin(self.origin(key), start).encode(), expires),
            None => self.put(key, TEXT, value, expires),
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.store.delete(self.now, self.place, &inline_key(self.number, key), self.terms(None))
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

    fn set(&mut self, key: &[u8], value: &[u8], options: &[&[u8]]) -> Answer {
        let (mut time, mut condition, mut keeps, mut gets) = (None, None, false, false);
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
        match time {
            Some(left) => self.set_for(key, value, left)?,
            None => self.put_text(key, value, expires)?,
        }
        Ok(held)
    }

    /// Stores a value for a time. `None`: the time is over.
    fn set_for(&mut self, key: &[u8], value: &[u8], left: Option<Duration>) -> Result<(), Reply> {
        match left {
            Some(left) => self.put_text(key, value, Some(self.now + left)),
            None => {
                self.remove(key);
                Ok(())
            }
        }
    }

    /// How long a key lives that expires at or after `time`. `None`: that moment is over.
    fn time_left(&self, unit: &[u8], time: &[u8], command: &str) -> Result<Option<Duration>, Reply> {
        let invalid = || Reply::error(format_args!("invalid expire time in '{command}' command"));
        let time = integer(time)?;
        let (factor, is_absolute) = (if unit.starts_with(b"E") { 1_000 } else { 1 }, unit.ends_with(b"AT"));
        // Only the commands that change nothing but the time take one that is over.
        let is_valid = |time: &i64| command.contains("expire") || *time > 0;
        let time = time.checked_mul(factor).filter(is_valid).ok_or_else(invalid)?;
        let at = if is_absolute { time } else { time.checked_add(self.unix_ms).ok_or_else(invalid)? };
        let left = u64::try_from(at.saturating_sub(self.unix_ms)).unwrap_or(0);
        // Longer than any clock runs.
        Ok(Some(left).filter(|left| *left > 0).map(|left| Duration::from_millis(left.min(1 << 43))))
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
        let (has_other, has_both) = (has(b"XX") || has(b"GT") || has(b"LT"), has(b"GT") && has(b"LT"));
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
        let (held, by) = (self.text(key)?, std::str::from_utf8(by).map_err(|_| invalid())?);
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
    let (first, last) = (position(first).max(0), position(last).max(0).min(length - 1));
    if first > last { &[] } else { &value[first as usize..=last as usize] }
}

pub(super) fn integer(text: &[u8]) -> Result<i64, Reply> {
    number(text).ok_or_else(|| Reply::error("value is not an integer or out of range"))
}

/// The answer of a full store.
pub(crate) fn full() -> Reply {
    Reply::Error("OOM command not allowed when used memory > 'maxmemory'.".into())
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
mod tests {
    use std::sync::Arc;

    use swimring_membership::NodeId;
    use swimring_ring::{Placement, Ring, RingMember};

    use super::*;
    use crate::values::replica::cells::{Cells, Layout};
    use crate::values::replica::counter::join;
    use crate::values::replica::entries::{KeyValue, StoreLimits};
    use crate::values::replica::{StoreConfig, Surroundings};

    /// The only node of a cluster, which serves all keys.
    fn store(now: Instant) -> Replica<()> {
        let (me, layout) = (NodeId::from_u128(1), Layout::new(4, 8));
        let limits = StoreLimits { entries_max: 20, bytes_max: 10_000 };
        let message_bytes_max = 1 << 20;
        let mut store = Replica::new(StoreConfig {
            me,
            process_id: 1,
            layout,
            limits,
            message_bytes_max,
            seed: 1,
            allocate: KeyValue::new,
        });
        let ring = Arc::new(Ring::build(Placement { arcs_log2: 8 }, [RingMember { id: me, weight: 1, zone: None }]));
        let owned = Arc::new(Cells::owned(layout, &ring, me));
        store.observe(now, Surroundings { ring, owned, others: Vec::new(), down: Vec::new(), retaken: false });
        store
    }

    /// Runs commands, one a line: seconds since the start, the command, and the answer after `=>`.
    fn play(script: &str) {
        let start = Instant::from_millis(1_000);
        let mut store = store(start);
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (left, expected) = line.split_once("=>").expect(line);
            let mut words = left.split_whitespace();
            let seconds: u64 = words.next().and_then(|word| word.parse().ok()).expect(line);
            let words: Vec<&[u8]> = words.map(|word| if word == "''" { b"" } else { word.as_bytes() }).collect();
            let now = start + Duration::from_secs(seconds);
            let unix_ms = 1_000_000 + seconds as i64 * 1_000;
            let (place, number, copies) = (KeyHash(5), 0, 1);
            let reply = Database {
                store: &mut store,
                now,
                unix_ms,
                place,
                number,
                copies,
                writer: None,
                worked: Cell::default(),
            }
            .run(&words);
            let mut out = Vec::new();
            reply.write(false, &mut out);
            let shown = String::from_utf8(out).unwrap().replace("\r\n", " ");
            assert_eq!(shown.trim(), expected.trim(), "{line}");
        }
    }

    #[test]
    fn texts_are_set_read_and_deleted_as_in_redis() {
        play(
            "0 GET k => $-1
            0 SET k v => +OK
            0 get k => $1 v
            0 EXPIRE k 5 soon => -ERR Unsupported option soon
            0 SET k w NX => $-1
            0 SET k w XX GET => $1 v
            0 SET n w XX => $-1
            0 SET k w nx xx => -ERR syntax error
            0 SETNX k x => :0
            0 SETNX n x => :1
            0 GETSET n y => $1 x
            0 APPEND n z => :2
            0 STRLEN n => :2
            0 GETRANGE n -1 9 => $1 z
            0 GETRANGE n 1 0 => $0
            0 EXISTS n => :1
            0 TYPE n => +string
            0 GETDEL n => $2 yz
            0 DEL n => :0
            0 SET e '' => +OK
            0 GET e => $0",
        );
    }

    #[test]
    fn keys_expire_as_in_redis() {
        play(
            "0 TTL k => :-2
            0 SET k v EX 10 => +OK
            1 TTL k => :9
            1 PTTL k => :9000
            9 GET k => $1 v
            10 GET k => $-1
            10 SET k v EX 0 => -ERR invalid expire time in 'set' command
            10 SET k v EX a => -ERR value is not an integer or out of range
            10 SET k v EX 10 KEEPTTL => -ERR syntax error
            10 SET k v PXAT 1020000 => +OK
            10 TTL k => :10
            10 SET k w KEEPTTL => +OK
            10 TTL k => :10
            10 SET k w => +OK
            10 TTL k => :-1
            10 EXPIRE k 5 GT => :0
            10 EXPIRE k 5 LT => :1
            10 EXPIRE k 9 NX => :0
            10 EXPIRE k 9 XX => :1
            10 EXPIRE k 9 nx XX => -ERR NX and XX, GT or LT options at the same time are not compatible
            10 EXPIRE k 9 LT NX => -ERR NX and XX, GT or LT options at the same time are not compatible
            10 EXPIRE k 9 LT GT => -ERR GT and LT options at the same time are not compatible
            10 EXPIRE k 9 YY => -ERR Unsupported option YY
            10 EXPIRE k 9223372036854775 => -ERR invalid expire time in 'expire' command
            10 PEXPIRE k 9223372036854775807 => -ERR invalid expire time in 'pexpire' command
            10 EXPIREAT k 1030 => :1
            10 INCRBY k 1 => -ERR value is not an integer or out of range
            10 TTL k => :20
            10 PERSIST k => :1
            10 PERSIST k => :0
            10 GETEX k PX 1500 => $1 w
            11 PTTL k => :500
            11 EXPIRE k -1 => :1
            11 EXISTS k => :0
            11 SET k v => +OK
            11 PEXPIREAT k -9223372036854775808 => :1
            11 EXISTS k => :0
            11 SET k v EXAT 5 => +OK
            11 EXISTS k => :0",
        );
    }

    #[test]
    fn numbers_are_counted_as_in_redis() {
        play(
            "0 INCR n => :1
            0 DECRBY n 5 => :-4
            0 INCRBY n 9223372036854775807 => :9223372036854775803
            0 INCRBY n 5 => -ERR increment or decrement would overflow
            0 DECRBY n -9223372036854775808 => -ERR decrement would overflow
            0 SET f 10.5 EX 5 => +OK
            0 INCRBYFLOAT f 0.1 => $4 10.6
            0 INCRBYFLOAT f 5e3 => $6 5010.6
            0 INCRBYFLOAT f inf => -ERR increment would produce NaN or Infinity
            0 INCRBYFLOAT f x => -ERR value is not a valid float
            0 INCRBYFLOAT third 0.1 => $3 0.1
            0 INCRBYFLOAT third 0.2 => $3 0.3
            0 INCRBYFLOAT third 1e30 => $31 1000000000000000000000000000000
            0 TTL f => :5
            0 INCR f => -ERR value is not an integer or out of range
            0 SET z 007 => +OK
            0 INCR z => -ERR value is not an integer or out of range",
        );
    }

    #[test]
    fn sets_and_sorted_sets_work_as_in_redis() {
        play(
            "0 SADD s a b a => :2
            0 SMISMEMBER s a x => *2 :1 :0
            0 SREM s a x => :1
            0 SPOP s 5 => *1 $1 b
            0 TYPE s => +none
            0 ZADD z 2 b 1 a 3 c 1.5 b => :3
            0 ZADD z GT CH 0 a 4 c -inf d => :2
            0 ZADD z NX XX 1 a => -ERR XX and NX options at the same time are not compatible
            0 ZADD z 1e999 a => -ERR value is not a valid float
            0 ZINCRBY z inf d => -ERR resulting score is not a number (NaN)
            0 ZRANGE z 0 -1 WITHSCORES => *8 $1 d $4 -inf $1 a $1 1 $1 b $3 1.5 $1 c $1 4
            0 ZRANGE z (4 -inf BYSCORE REV LIMIT 1 1 => *1 $1 a
            0 ZRANGE z 0 1 REV => *2 $1 c $1 b
            0 ZREVRANK z a => :2
            0 ZCOUNT z (1 4 => :2
            0 ZREMRANGEBYSCORE z -inf 1 => :2
            0 ZPOPMIN z => *2 $1 b $3 1.5
            0 ZINCRBY z 1e30 c => $5 1e+30
            0 SADD z a => -WRONGTYPE Operation against a key holding the wrong kind of value
            0 RPUSH l a b a c a => :5
            0 LREM l -2 a => :2
            0 LSET l -1 z => +OK
            0 RPOP l 2 => *2 $1 z $1 b
            0 LPOP l => $1 a
            0 LPOP l 1 => *-1
            0 LPUSHX l a => :0
            0 RPUSH l a => :1
            0 RPUSHX l c => :2
            0 LINSERT l AFTER a b => :3
            0 LINSERT l BEFORE x b => :-1
            0 LRANGE l 0 -1 => *3 $1 a $1 b $1 c
            0 HINCRBYFLOAT h f 0.1 => $3 0.1
            0 HINCRBYFLOAT h f 0.2 => $3 0.3
            0 HSTRLEN h f => :3
            0 ZADD n 0 a 0 b 0 c => :3
            0 ZRANGEBYLEX n (a + => *2 $1 b $1 c
            0 ZREVRANGEBYLEX n + - LIMIT 0 1 => *1 $1 c
            0 ZREMRANGEBYLEX n - [a => :1
            0 ZLEXCOUNT n - + => :2",
        );
    }

    #[test]
    fn a_large_collection_keeps_its_expiry_and_ends_with_its_last_element() {
        let members: Vec<String> = (0..40).map(|number| number.to_string()).collect();
        let all = members.join(" ");
        play(&format!(
            "0 SADD s {all} => :40
            0 SCARD s => :40
            0 EXPIRE s 10 => :1
            1 SADD s x => :1
            1 TTL s => :9
            1 SADD s {} => -OOM command not allowed when used memory > 'maxmemory'.
            1 RENAME s t => +OK
            1 SREM t {all} => :40
            1 SREM t x => :1
            1 EXISTS t => :0",
            "y".repeat(7_000)
        ));
    }

    /// What a key holds after two sides of a partition have run these commands, each at its own time, and met again.
    fn met(one: &str, other: &str) -> Option<i64> {
        let start = Instant::from_millis(1_000);
        let held = [one, other].map(|commands| {
            let mut store = store(start);
            for line in commands.split(", ") {
                let (seconds, command) = line.split_once(' ').expect(line);
                let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
                let now = start + Duration::from_secs(seconds.parse().expect(line));
                let writer = Some(Writer { id: now.as_nanos(), ..store.writer(now) });
                let place = KeyHash(5);
                Database {
                    store: &mut store,
                    now,
                    unix_ms: 0,
                    place,
                    number: 0,
                    copies: 1,
                    writer,
                    worked: Cell::default(),
                }
                .run(&words);
            }
            let key = inline_key(0, b"k");
            store.entries().find(KeyHash(5), &key).expect("there is a value").content().value().to_vec()
        });
        let joined = join(&inline_key(0, b"k"), &held[0], &held[1])?;
        Some(Counter::decode(&joined[1..]).expect("it is a counter").value())
    }

    #[test]
    fn counters_that_begin_on_both_sides_of_a_partition_count_everything() {
        for (one, other, expected) in [
            ("0 INCR k, 0 EXPIRE k 9", "1 INCRBY k 2", Some(3)),
            ("0 SET k 0 NX EX 9, 0 INCR k", "1 SET k 0 NX EX 9, 1 INCRBY k 2", Some(3)),
            ("0 SETEX k 9 0, 0 INCR k", "1 INCRBY k 2", Some(3)),
            ("0 SET k 5 NX, 0 INCR k", "1 SETNX k 5, 1 INCRBY k 2", Some(8)),
            ("0 INCR k, 0 EXPIRE k 1, 2 INCR k", "3 INCRBY k 2", Some(3)),
            ("0 SET k 5", "1 SET k 6", None),
            ("0 SET k 5, 0 SET k 0, 0 INCR k", "1 SET k 0, 1 INCR k", None),
            ("0 INCR k, 0 DEL k, 0 INCR k", "1 INCR k", None),
        ] {
            assert_eq!(met(one, other), expected, "{one} and {other}");
        }
    }

    #[test]
    fn hashes_have_fields() {
        play(
            "0 HSET h a 1 b 2 => :2
            0 HSET h a 3 c 4 => :1
            0 HGET h a => $1 3
            0 HMGET h a x => *2 $1 3 $-1
            0 HGETALL h => *6 $1 a $1 3 $1 b $1 2 $1 c $1 4
            0 HINCRBY h b 5 => :7
            0 HLEN h => :3
            0 HDEL h a x => :1
            0 HEXISTS h a => :0
            0 HSETNX h b 1 => :0
            0 HSET h a => -ERR wrong number of arguments for 'hset' command
            0 TYPE h => +hash
            0 GET h => -WRONGTYPE Operation against a key holding the wrong kind of value
            0 SET h v => +OK
            0 HGET h a => -WRONGTYPE Operation against a key holding the wrong kind of value
            0 DEL h => :1
            0 HMSET h a 1 => +OK
            0 HDEL h a => :1
            0 EXISTS h => :0
            0 HGETALL h => *0",
        );
    }

    #[test]
    fn keys_are_renamed_with_everything_that_they_have() {
        play(
            "0 RENAME k n => -ERR no such key
            0 SET k v EX 10 => +OK
            0 RENAME k k => +OK
            0 RENAME k n => +OK
            0 EXISTS k => :0
            0 GET n => $1 v
            0 TTL n => :10
            0 HSET h a 1 => :1
            0 RENAMENX h n => :0
            0 RENAME h n => +OK
            0 HGET n a => $1 1
            0 TTL n => :-1
            0 RENAMENX n m => :1
            0 COPY missing missing => -ERR source and destination objects are the same
            0 COPY m m => -ERR source and destination objects are the same
            0 COPY m n => :1
            0 COPY m n => :0
            0 COPY m n REPLACE => :1
            0 COPY x n => :0
            0 COPY m n DB 5 => -ERR syntax error
            0 SWIMRING.DUMP x => $-1
            0 SWIMRING.RESTORE m abc -1 NX => :0",
        );
    }

    #[test]
    fn lists_have_two_ends() {
        play(
            "0 LPUSH l a b => :2
            0 RPUSH l c => :3
            0 LRANGE l 0 -1 => *3 $1 b $1 a $1 c
            0 LINDEX l -1 => $1 c
            0 LINDEX l 3 => $-1
            0 LTRIM l 1 9 => +OK
            0 LLEN l => :2
            0 TYPE l => +list
            0 LTRIM l 5 9 => +OK
            0 EXISTS l => :0",
        );
    }

    #[test]
    fn a_full_store_says_so_in_the_words_of_redis() {
        let long = "x".repeat(9_000);
        play(&format!(
            "0 SET a {long} => +OK
            0 SET b {long} => -OOM command not allowed when used memory > 'maxmemory'.
            0 GET b => $-1"
        ));
    }
}
