//! Commands that try several keys, and may wait until one has something: the blocking pops, `LMPOP`, `ZMPOP` and `XREAD`.
//!
//! Each is made of an ordinary command for each key, its *attempt*. This module knows no time and no node.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::lists::Side;
use super::number::{float, shortest};
use super::reply::Reply;
use super::run::{integer, syntax_error};
use super::split::Command;
use super::streams::entry::StreamId;
use super::{check_key, cross_slot, live_together};

/// What a client needs at a key. Nodes send these to each other, so new forms come at the end.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Need {
    List,
    SortedSet,
    /// An entry of a stream after this id.
    EntryAfter(u128),
}

/// For how long a command waits.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Wait {
    Never,
    For(Duration),
    Forever,
}

#[derive(Debug)]
enum Action {
    /// One of `LPOP`, `RPOP`, `ZPOPMIN` and `ZPOPMAX`.
    Pop { name: &'static str, count: Option<Bytes> },
    /// `LMOVE` with these arguments.
    Move { destination: Bytes, sides: [Bytes; 2] },
    /// For each key, the id after which it is read. `None`: only entries that are added from now on.
    Read { after: Vec<Option<StreamId>>, count: i64 },
    /// `XREAD` with a wrong id for the last key. Redis checks the types of the keys first.
    Fail(Reply),
}

#[derive(Debug)]
pub(crate) struct Blocking {
    pub(crate) keys: Vec<Bytes>,
    pub(crate) wait: Wait,
    action: Action,
}

impl Blocking {
    /// `arguments` follow the name, and have the number that the table requires.
    pub(crate) fn parse(database: u8, name: &str, arguments: &[Bytes]) -> Result<Self, Reply> {
        let pop = |name, keys: &[Bytes], timeout| {
            Ok(Self { keys: keys.into(), wait: seconds(timeout)?, action: Action::Pop { name, count: None } })
        };
        let parsed = match (name, arguments) {
            ("BLPOP", [keys @ .., timeout]) => pop("LPOP", keys, timeout),
            ("BRPOP", [keys @ .., timeout]) => pop("RPOP", keys, timeout),
            ("BZPOPMIN", [keys @ .., timeout]) => pop("ZPOPMIN", keys, timeout),
            ("BZPOPMAX", [keys @ .., timeout]) => pop("ZPOPMAX", keys, timeout),
            ("BLMOVE", [source, destination, from, to, timeout]) => {
                Self::parse_move(source, destination, [from.clone(), to.clone()], timeout)
            }
            ("BRPOPLPUSH", [source, destination, timeout]) => {
                Self::parse_move(source, destination, ["RIGHT".into(), "LEFT".into()], timeout)
            }
            ("LMPOP" | "ZMPOP", _) => Self::parse_multi_pop(name, arguments),
            ("BLMPOP" | "BZMPOP", [timeout, rest @ ..]) => {
                Self::parse_multi_pop(&name[1..], rest).and_then(|pop| Ok(Self { wait: seconds(timeout)?, ..pop }))
            }
            ("XREAD", _) => Self::parse_read(arguments),
            _ => Err(syntax_error()),
        }?;
        if let Action::Move { destination, .. } = &parsed.action
            && !live_together(database, [&parsed.keys[0], destination])
        {
            return Err(cross_slot());
        }
        parsed.keys.iter().try_for_each(|key| check_key(key))?;
        Ok(parsed)
    }

    fn parse_move(source: &Bytes, destination: &Bytes, sides: [Bytes; 2], timeout: &[u8]) -> Result<Self, Reply> {
        sides.iter().try_for_each(|side| Side::parse(side).map(drop))?;
        let wait = seconds(timeout)?;
        Ok(Self { keys: vec![source.clone()], wait, action: Action::Move { destination: destination.clone(), sides } })
    }

    fn parse_multi_pop(name: &str, arguments: &[Bytes]) -> Result<Self, Reply> {
        let (number, rest) = arguments.split_first().ok_or_else(syntax_error)?;
        let Some((keys, [end, options @ ..])) = rest.split_at_checked(positive(number, "numkeys")?) else {
            return Err(syntax_error());
        };
        let name = match (name, &*end.to_ascii_uppercase()) {
            ("LMPOP", b"LEFT") => "LPOP",
            ("LMPOP", b"RIGHT") => "RPOP",
            ("ZMPOP", b"MIN") => "ZPOPMIN",
            ("ZMPOP", b"MAX") => "ZPOPMAX",
            _ => return Err(syntax_error()),
        };
        let mut count = None;
        for option in options.chunks(2) {
            match option {
                [word, number] if word.eq_ignore_ascii_case(b"COUNT") && count.is_none() => {
                    count = Some(positive(number, "count")?);
                }
                _ => return Err(syntax_error()),
            }
        }
        let count = Some(count.unwrap_or(1).to_string().into());
        Ok(Self { keys: keys.into(), wait: Wait::Never, action: Action::Pop { name, count } })
    }

    fn parse_read(mut words: &[Bytes]) -> Result<Self, Reply> {
        let mut wait = Wait::Never;
        let mut count = i64::MAX;
        let streams = loop {
            let [option, value, rest @ ..] = words else { return Err(syntax_error()) };
            match &*option.to_ascii_uppercase() {
                b"BLOCK" => {
                    wait = milliseconds(
                        integer(value).map_err(|_| Reply::error("timeout is not an integer or out of range"))?,
                    )?;
                }
                b"COUNT" => count = Some(integer(value)?).filter(|count| *count > 0).unwrap_or(i64::MAX),
                b"STREAMS" => break &words[1..],
                _ => return Err(syntax_error()),
            }
            words = rest;
        };
        if streams.len() % 2 == 1 {
            return Err(Reply::error(
                "Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.",
            ));
        }
        let (keys, ids) = streams.split_at(streams.len() / 2);
        let parse = |id: &Bytes| (id != "$").then(|| StreamId::parse(id, 0)).transpose();
        let mut after = Vec::new();
        for id in ids {
            match parse(id) {
                Ok(id) => after.push(id),
                Err(error) => return Ok(Self { keys: keys[..=after.len()].into(), wait, action: Action::Fail(error) }),
            }
        }
        Ok(Self { keys: keys.into(), wait, action: Action::Read { after, count } })
    }

    /// Whether it reads all its keys, instead of taking from the first one that has something.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.action, Action::Read { .. } | Action::Fail(_))
    }

    /// Whether it takes elements that only its reply has.
    pub(crate) fn is_pop(&self) -> bool {
        matches!(self.action, Action::Pop { .. })
    }

    /// The command that tries the key at this position.
    pub(crate) fn attempt(&self, at: usize) -> Command {
        let key = self.keys[at].clone();
        match &self.action {
            Action::Pop { name, count } => [Bytes::from(*name), key].into_iter().chain(count.clone()).collect(),
            Action::Move { destination, sides } => [&["LMOVE".into(), key, destination.clone()], &sides[..]].concat(),
            Action::Fail(_) => vec!["XLEN".into(), key],
            Action::Read { after, count } => match after[at].and_then(StreamId::next) {
                Some(first) => {
                    vec![
                        "XRANGE".into(),
                        key,
                        first.to_string().into(),
                        "+".into(),
                        "COUNT".into(),
                        count.to_string().into(),
                    ]
                }
                None => vec!["XREVRANGE".into(), key, "+".into(), "-".into(), "COUNT".into(), "1".into()],
            },
        }
    }

    /// What the reply to an attempt adds to the answer. `None`: that key has nothing.
    pub(crate) fn finding(&mut self, at: usize, reply: Reply) -> Result<Option<Reply>, Reply> {
        let key = Reply::text(&*self.keys[at]);
        Ok(match (&mut self.action, reply) {
            (_, error @ Reply::Error(_)) => return Err(error),
            (Action::Fail(error), _) if at + 1 == self.keys.len() => return Err(error.clone()),
            (Action::Read { after, .. }, newest) if after[at].and_then(StreamId::next).is_none() => {
                after[at].get_or_insert(first_id_in(&newest));
                None
            }
            (_, Reply::Null | Reply::NullArray) => None,
            (_, Reply::Array(none)) if none.is_empty() => None,
            (_, Reply::Scored(none)) if none.is_empty() => None,
            (Action::Move { .. }, element) => Some(element),
            (Action::Pop { count: None, .. }, Reply::Array(scored)) => Some(Reply::Array([vec![key], scored].concat())),
            (_, Reply::Scored(scored)) => {
                let pairs = scored.into_iter().map(|pair| Reply::flat(vec![pair]));
                Some(Reply::Array(vec![key, Reply::Array(pairs.collect())]))
            }
            (_, found) => Some(Reply::Array(vec![key, found])),
        })
    }

    /// Joins the [findings](Self::finding), in the form of RESP2. `None` if there are none.
    pub(crate) fn answer(&self, mut findings: Vec<Reply>) -> Option<Reply> {
        if self.is_read() && !findings.is_empty() { Some(Reply::Array(findings)) } else { findings.pop() }
    }

    /// The answer if nothing was found in a transaction or a script, where no command waits.
    pub(crate) fn nothing_at_once(&self) -> Reply {
        if matches!(self.action, Action::Move { .. }) { Reply::Null } else { Reply::NullArray }
    }

    /// What to wait for after an attempt has found nothing.
    pub(crate) fn need(&self, at: usize) -> Need {
        match &self.action {
            Action::Pop { name: "ZPOPMIN" | "ZPOPMAX", .. } => Need::SortedSet,
            Action::Pop { .. } | Action::Move { .. } | Action::Fail(_) => Need::List,
            Action::Read { after, .. } => Need::EntryAfter(after[at].unwrap_or_default().0),
        }
    }

    /// The command that puts back what an attempt has popped.
    pub(crate) fn undo(&self, at: usize, reply: &Reply) -> Option<Command> {
        let Action::Pop { name, .. } = self.action else { return None };
        let push = match name {
            "LPOP" => "LPUSH",
            "RPOP" => "RPUSH",
            _ => "ZADD",
        };
        let popped = words_of(reply);
        // Backwards, the elements get their order again, and each score precedes its member.
        (!popped.is_empty())
            .then(|| [push.into(), self.keys[at].clone()].into_iter().chain(popped.into_iter().rev()).collect())
    }
}

fn words_of(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Text(text) => vec![text.0.clone().into()],
        Reply::Double(score) => vec![shortest(*score).into()],
        Reply::Array(parts) => parts.iter().flat_map(words_of).collect(),
        Reply::Scored(scored) => words_of(&Reply::flat(scored.clone())),
        _ => Vec::new(),
    }
}

fn first_id_in(entries: &Reply) -> StreamId {
    words_of(entries).first().and_then(|id| StreamId::parse(id, 0).ok()).unwrap_or_default()
}

/// In RESP3, the answer to `XREAD` is a map.
pub(crate) fn streams_as_map(answer: Reply) -> Reply {
    let Reply::Array(streams) = answer else { return answer };
    let pair = |stream| match stream {
        Reply::Array(parts) => <[Reply; 2]>::try_from(parts).ok().map(Into::into),
        _ => None,
    };
    Reply::Map(streams.into_iter().filter_map(pair).collect())
}

fn positive(text: &[u8], what: &str) -> Result<usize, Reply> {
    let number = integer(text).ok().filter(|number| *number > 0);
    number.map(|number| number as usize).ok_or_else(|| Reply::error(format_args!("{what} should be greater than 0")))
}

fn seconds(text: &[u8]) -> Result<Wait, Reply> {
    let seconds = float(text).ok_or_else(|| Reply::error("timeout is not a float or out of range"))?;
    milliseconds((seconds * 1_000.0).ceil() as i64)
}

fn milliseconds(timeout: i64) -> Result<Wait, Reply> {
    match timeout {
        ..0 => Err(Reply::error("timeout is negative")),
        0 => Ok(Wait::Forever),
        i64::MAX => Err(Reply::error("timeout is out of range")),
        _ => Ok(Wait::For(Duration::from_millis(timeout as u64))),
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Blob;

    use super::*;

    fn words(line: &'static str) -> Command {
        line.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn popped_elements_go_back_as_they_were() {
        let undo = |name, arguments, reply| Blocking::parse(0, name, &words(arguments)).unwrap().undo(0, &reply);
        let elements = Reply::Array(vec![Reply::text("a"), Reply::text("b")]);
        assert_eq!(undo("BLMPOP", "0 1 k LEFT COUNT 2", elements), Some(words("LPUSH k b a")));
        assert_eq!(undo("BZPOPMIN", "k 0", Reply::flat(vec![(Blob(b"a".into()), 1.5)])), Some(words("ZADD k 1.5 a")));
        assert_eq!(undo("BRPOP", "k 0", Reply::Null), None);
    }

    #[test]
    fn a_read_of_new_entries_continues_after_the_newest_one() {
        let mut read = Blocking::parse(0, "XREAD", &words("BLOCK 0 COUNT 9 STREAMS k $")).unwrap();
        let newest = Reply::Array(vec![Reply::Array(vec![Reply::text("5-1"), Reply::Array(Vec::new())])]);
        assert_eq!(read.finding(0, newest), Ok(None));
        assert_eq!(read.attempt(0), words("XRANGE k 5-2 + COUNT 9"));
    }
}
