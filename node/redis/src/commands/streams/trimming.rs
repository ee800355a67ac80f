//! The options `MAXLEN`, `MINID` and `LIMIT` of `XADD` and `XTRIM`.

use super::entry::StreamId;
use crate::commands::reply::Reply;
use crate::commands::run::integer;

/// With `~`, entries are removed in steps of so many, as Redis removes whole nodes.
const STEP: usize = 100;
const DEFAULT_LIMIT: usize = 100 * STEP;

#[derive(Copy, Clone)]
pub(super) enum Threshold {
    MaxLength(usize),
    MinId(StreamId),
}

#[derive(Default)]
pub(super) struct Trimming {
    pub(super) threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
}

impl Trimming {
    /// Takes one option from the beginning of `words`. Returns whether there was one.
    pub(super) fn take_option(&mut self, words: &mut &[&[u8]]) -> Result<bool, Reply> {
        let [name, first, rest @ ..] = *words else { return Ok(false) };
        let name = name.to_ascii_uppercase();
        match &*name {
            b"LIMIT" => {
                self.limit = Some(not_negative(first, "LIMIT")?);
                *words = rest;
            }
            b"MAXLEN" | b"MINID" if self.threshold.is_some() => {
                return Err(Reply::error("syntax error, MAXLEN and MINID options at the same time are not compatible"));
            }
            b"MAXLEN" | b"MINID" => {
                let (value, rest) = match (*first, rest) {
                    (b"~" | b"=", [value, rest @ ..]) => (value, rest),
                    _ => (first, rest),
                };
                self.is_approximate = *first == b"~";
                self.threshold = Some(match &*name {
                    b"MAXLEN" => Threshold::MaxLength(not_negative(value, "MAXLEN")?),
                    _ => Threshold::MinId(StreamId::parse(value, 0)?),
                });
                *words = rest;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn check(&self, needs_threshold: bool) -> Result<(), Reply> {
        let mistake = match (self.threshold, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if needs_threshold => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => "LIMIT cannot be used without the special ~ option",
            _ => return Ok(()),
        };
        Err(Reply::error(format_args!("syntax error, {mistake}")))
    }

    /// How many entries go, if `surplus` of `length` are beyond the threshold.
    pub(super) fn removed(&self, surplus: usize, length: usize) -> usize {
        if !self.is_approximate {
            return surplus;
        }
        let allowed = match self.limit.unwrap_or(DEFAULT_LIMIT) {
            0 => surplus,
            limit => surplus.min(limit),
        };
        if allowed == length { length } else { allowed - allowed % STEP }
    }
}

fn not_negative(text: &[u8], option: &str) -> Result<usize, Reply> {
    usize::try_from(integer(text)?).map_err(|_| Reply::error(format_args!("The {option} argument must be >= 0.")))
}
