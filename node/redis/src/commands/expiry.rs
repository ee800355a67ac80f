//! Times of expiry: the four formats in which commands give them, and `EXPIRE` with its variants.

use std::time::Duration;

use swimring_membership::Instant;
use swimring_values::replica::Basis;
use swimring_values::replica::stored::collection::{Kind, is_large};

use super::inline_key;
use super::reply::Reply;
use super::run::{CommandResult, Database, integer};

/// The longest time to live, in milliseconds: longer than any clock runs.
pub(crate) const TTL_MS_MAX: i64 = 1 << 43;

/// What the time in a command means.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum TimeFormat {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl TimeFormat {
    /// The format that an option of `SET` or `GETEX` names, in upper case.
    pub(super) fn of_option(option: &[u8]) -> Option<Self> {
        match option {
            b"EX" => Some(Self::Seconds),
            b"PX" => Some(Self::Milliseconds),
            b"EXAT" => Some(Self::UnixSeconds),
            b"PXAT" => Some(Self::UnixMilliseconds),
            _ => None,
        }
    }

    fn milliseconds_per_unit(self) -> i64 {
        match self {
            Self::Seconds | Self::UnixSeconds => 1_000,
            Self::Milliseconds | Self::UnixMilliseconds => 1,
        }
    }

    fn is_absolute(self) -> bool {
        matches!(self, Self::UnixSeconds | Self::UnixMilliseconds)
    }
}

/// When a command wants a key to expire.
#[derive(Copy, Clone)]
pub(super) enum Expiry {
    At(Instant),
    /// The key is deleted at once.
    Past,
}

/// The options of `EXPIRE`.
#[derive(Default)]
struct Conditions {
    only_without_ttl: bool,
    only_with_ttl: bool,
    only_later: bool,
    only_earlier: bool,
}

impl Conditions {
    fn parse(options: &[&[u8]]) -> Result<Self, Reply> {
        let mut conditions = Self::default();
        for option in options {
            match &*option.to_ascii_uppercase() {
                b"NX" => conditions.only_without_ttl = true,
                b"XX" => conditions.only_with_ttl = true,
                b"GT" => conditions.only_later = true,
                b"LT" => conditions.only_earlier = true,
                _ => return Err(Reply::error(format_args!("Unsupported option {}", String::from_utf8_lossy(option)))),
            }
        }
        let Self { only_without_ttl, only_with_ttl, only_later, only_earlier } = conditions;
        if only_without_ttl && (only_with_ttl || only_later || only_earlier) {
            return Err(Reply::error("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if only_later && only_earlier {
            return Err(Reply::error("GT and LT options at the same time are not compatible"));
        }
        Ok(conditions)
    }

    fn forbid(&self, held: Option<Instant>, new: Instant) -> bool {
        match held {
            // The key lives forever, and no time is later than that.
            None => self.only_with_ttl || self.only_later,
            Some(held) => self.only_without_ttl || self.only_later && new <= held || self.only_earlier && new >= held,
        }
    }
}

impl<W> Database<'_, W> {
    /// Runs `EXPIRE`, `PEXPIRE`, `EXPIREAT` or `PEXPIREAT`.
    pub(super) fn expire(
        &mut self,
        name: &str,
        key: &[u8],
        format: TimeFormat,
        time: &[u8],
        options: &[&[u8]],
    ) -> CommandResult {
        let conditions = Conditions::parse(options)?;
        let expiry = self.expiry_of(format, integer(time)?).ok_or_else(|| invalid_time(name))?;
        let new = match expiry {
            Expiry::At(at) => at,
            Expiry::Past => self.now,
        };
        if self.entry(key).is_none_or(|entry| conditions.forbid(entry.expires(), new)) {
            return Ok(Reply::Integer(0));
        }
        self.apply_expiry(key, expiry)?;
        Ok(Reply::Integer(1))
    }

    /// Reads the time in `SET` and similar commands. Unlike `EXPIRE`, they refuse zero and negative numbers.
    pub(super) fn expiry_of_positive(&self, format: TimeFormat, time: &[u8], command: &str) -> Result<Expiry, Reply> {
        let time = integer(time)?;
        if time <= 0 {
            return Err(invalid_time(command));
        }
        self.expiry_of(format, time).ok_or_else(|| invalid_time(command))
    }

    /// Converts a time to the node's clock. `None`: it overflows.
    fn expiry_of(&self, format: TimeFormat, time: i64) -> Option<Expiry> {
        let time_ms = time.checked_mul(format.milliseconds_per_unit())?;
        let at_unix_ms = if format.is_absolute() { time_ms } else { time_ms.checked_add(self.unix_ms)? };
        let left_ms = at_unix_ms.saturating_sub(self.unix_ms).min(TTL_MS_MAX);
        if left_ms <= 0 {
            return Some(Expiry::Past);
        }
        let mut left = Duration::from_millis(left_ms as u64);
        if format.is_absolute() {
            // Rounded down to a whole millisecond of the node's clock, so that `GT` and `LT` find equal times equal.
            left -= Duration::from_nanos(self.now.as_nanos() % 1_000_000);
        }
        Some(Expiry::At(self.now + left))
    }

    pub(super) fn apply_expiry(&mut self, key: &[u8], expiry: Expiry) -> Result<(), Reply> {
        match expiry {
            Expiry::At(at) => self.expire_at(key, Some(at)),
            Expiry::Past => {
                self.remove(key);
                Ok(())
            }
        }
    }

    /// Gives a key another time of expiry.
    pub(super) fn expire_at(&mut self, key: &[u8], expires: Option<Instant>) -> Result<(), Reply> {
        let is_stream = self.entry(key).is_some_and(|entry| Kind::of(entry.content().value()) == Some(Kind::Stream));
        if is_stream && !self.store.has_queues() {
            return Err(Reply::error("a stream cannot change until all nodes of the cluster are upgraded"));
        }
        let stored = inline_key(self.number, key);
        if self.entry(key).is_some_and(|entry| is_large(entry.content().value())) {
            self.store.open(self.place, &stored);
        }
        let Some(entry) = self.entry(key) else { return Ok(()) };
        if entry.collection().is_some() {
            return self
                .store
                .edit(self.now, self.place, &stored, &[], self.terms(expires))
                .map_err(|_| self.refuse_as_full());
        }
        // The clone of a long value shares its memory, and replicas get an empty patch.
        let content = entry.content().clone();
        let written = self.store.write(self.now, self.place, content, self.terms(expires), Basis::EarlierValue);
        written.map(drop).map_err(|_| self.refuse_as_full())
    }
}

fn invalid_time(command: &str) -> Reply {
    Reply::error(format_args!("invalid expire time in '{}' command", command.to_ascii_lowercase()))
}
