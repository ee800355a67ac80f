//! Commands on sorted sets.

use std::collections::BTreeMap;
use std::ops::Range;

use swimring_membership::codec::{Blob, Slice};
use swimring_values::replica::stored::collection::{Collection, Edit, Element, Kind, encode_edits};

use self::ranges::{Bounds, By};
use super::collections::{count, how_many, name_of};
use super::number::float;
use super::reply::Reply;
use super::run::{CommandResult, Database, KeyCommand, integer, syntax_error, wrong_number};

mod ranges;

pub(super) fn dispatch<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> CommandResult {
    let KeyCommand { name, key, arguments } = command;
    let score =
        |set: &Collection, member: &[u8]| set.get(member).map_or(Reply::Null, |held| Reply::Double(held.score()));
    match (name, arguments) {
        ("ZADD", _) => add(database, key, arguments, Conditions::default()),
        ("ZINCRBY", _) => add(database, key, arguments, Conditions { increments: true, ..Conditions::default() }),
        ("ZREM", members) => database.remove_names(key, Kind::SortedSet, members),
        ("ZCARD", []) => Ok(count(database.collection(key, Kind::SortedSet)?.len())),
        ("ZSCORE", [member]) => Ok(score(&database.collection(key, Kind::SortedSet)?, member)),
        ("ZMSCORE", members) => {
            let set = database.collection(key, Kind::SortedSet)?;
            Ok(Reply::Array(members.iter().map(|member| score(&set, member)).collect()))
        }
        ("ZRANK" | "ZREVRANK", [member, options @ ..]) => rank(database, name, key, member, options),
        ("ZSCAN", _) => {
            let show = |member: Element<'_>| [name_of(member), Reply::score_string(member.score())];
            database.scan(key, Kind::SortedSet, arguments, show)
        }
        ("ZPOPMIN" | "ZPOPMAX", _) => pop(database, key, arguments, name == "ZPOPMAX"),
        ("ZCOUNT" | "ZLEXCOUNT" | "ZREMRANGEBYSCORE" | "ZREMRANGEBYRANK" | "ZREMRANGEBYLEX", [min, max]) => {
            let by = match name {
                "ZREMRANGEBYRANK" => By::Rank,
                "ZLEXCOUNT" | "ZREMRANGEBYLEX" => By::Name,
                _ => By::Score,
            };
            let bounds = Bounds::parse(by, min, max)?;
            let set = database.collection(key, Kind::SortedSet)?;
            let found = bounds.positions(&set, false);
            if !matches!(name, "ZCOUNT" | "ZLEXCOUNT") {
                database.cut(key, set, found.clone())?;
            }
            Ok(count(found.len()))
        }
        _ => select(database, command).map(Selection::into_reply),
    }
}

/// The options of `ZADD`.
#[derive(Default)]
struct Conditions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl Conditions {
    /// Takes the options at the beginning, and returns the scores and members.
    fn take<'a, 'b>(&mut self, mut arguments: &'a [&'b [u8]]) -> Result<&'a [&'b [u8]], Reply> {
        while let [option, rest @ ..] = arguments {
            match &*option.get(..5).unwrap_or(option).to_ascii_uppercase() {
                b"NX" => self.only_new = true,
                b"XX" => self.only_existing = true,
                b"GT" => self.only_greater = true,
                b"LT" => self.only_less = true,
                b"CH" => self.counts_changes = true,
                b"INCR" => self.increments = true,
                _ => break,
            }
            arguments = rest;
        }
        let exclusive = [self.only_new, self.only_greater, self.only_less].iter().filter(|is_set| **is_set).count();
        Err(Reply::error(match arguments.len() {
            count if count == 0 || count % 2 == 1 => "syntax error",
            _ if self.only_new && self.only_existing => "XX and NX options at the same time are not compatible",
            _ if exclusive > 1 => "GT, LT, and/or NX options at the same time are not compatible",
            3.. if self.increments => "INCR option supports a single increment-element pair",
            _ => return Ok(arguments),
        }))
    }

    /// The new score of a member. `None` if the options forbid the change.
    fn score(&self, held: Option<f64>, given: f64) -> Result<Option<f64>, Reply> {
        let Some(held) = held else { return Ok((!self.only_existing).then_some(given)) };
        let new = if self.increments { held + given } else { given };
        if new.is_nan() && !self.only_new {
            return Err(Reply::error("resulting score is not a number (NaN)"));
        }
        let is_forbidden = self.only_new || self.only_greater && new <= held || self.only_less && new >= held;
        Ok((!is_forbidden).then_some(new))
    }
}

fn add<W>(
    database: &mut Database<'_, W>,
    key: &[u8],
    arguments: &[&[u8]],
    mut conditions: Conditions,
) -> CommandResult {
    let parse_score = |pair: &[&[u8]]| float(pair[0]).ok_or_else(|| Reply::error("value is not a valid float"));
    let pairs = conditions.take(arguments)?.chunks_exact(2);
    let scores = pairs.clone().map(parse_score).collect::<Result<Vec<f64>, Reply>>()?;
    let set = database.collection(key, Kind::SortedSet)?;
    // A member may be named twice.
    let mut changed = BTreeMap::<&[u8], [u8; 8]>::new();
    let mut counted = 0;
    let mut last = None;
    for (member, given) in pairs.map(|pair| pair[1]).zip(scores) {
        let held =
            changed.get(member).map(|score| f64::from_be_bytes(*score)).or_else(|| set.get(member).map(Element::score));
        last = conditions.score(held, given)?;
        if let Some(new) = last.filter(|new| held != Some(*new)) {
            counted += usize::from(held.is_none() || conditions.counts_changes);
            changed.insert(member, new.to_be_bytes());
        }
    }
    let edits = encode_edits(changed.iter().map(|(member, score)| Edit::Put(Slice(member), Slice(score))));
    database.edit(key, set, &edits)?;
    Ok(if conditions.increments { last.map_or(Reply::Null, Reply::Double) } else { count(counted) })
}

fn rank<W>(database: &mut Database<'_, W>, name: &str, key: &[u8], member: &[u8], options: &[&[u8]]) -> CommandResult {
    let with_score = match options {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"WITHSCORE") => true,
        [_] => return Err(syntax_error()),
        _ => return Err(wrong_number(name)),
    };
    let set = database.collection(key, Kind::SortedSet)?;
    let Some((position, held)) = set.find(member) else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = count(if name == "ZRANK" { position } else { set.len() - 1 - position });
    Ok(if with_score { Reply::Array(vec![rank, Reply::Double(held.score())]) } else { rank })
}

fn pop<W>(database: &mut Database<'_, W>, key: &[u8], arguments: &[&[u8]], is_highest: bool) -> CommandResult {
    let most = match arguments {
        [] => 1,
        [most] => how_many(most)?,
        _ => return Err(syntax_error()),
    };
    let set = database.collection(key, Kind::SortedSet)?;
    let taken = if is_highest { set.len().saturating_sub(most)..set.len() } else { 0..most.min(set.len()) };
    let scored = scored(&set, taken.clone(), is_highest);
    database.cut(key, set, taken)?;
    Ok(if arguments.is_empty() { Reply::flat(scored) } else { Reply::Scored(scored) })
}

fn scored(set: &Collection, positions: Range<usize>, is_reversed: bool) -> Vec<(Blob, f64)> {
    let mut found: Vec<_> = set.range(positions).map(|member| (Blob(member.name().to_vec()), member.score())).collect();
    if is_reversed {
        found.reverse();
    }
    found
}

/// The members that a command has asked for.
pub(super) struct Selection {
    set: Collection,
    pub(super) positions: Range<usize>,
    is_reversed: bool,
    with_scores: bool,
}

impl Selection {
    fn into_reply(self) -> Reply {
        let found = scored(&self.set, self.positions, self.is_reversed);
        if self.with_scores {
            Reply::Scored(found)
        } else {
            Reply::Array(found.into_iter().map(|(name, _)| Reply::Text(name)).collect())
        }
    }
}

/// `ZRANGE`, and the older commands that have some of its options in their names.
pub(super) fn select<W>(database: &mut Database<'_, W>, command: KeyCommand<'_>) -> Result<Selection, Reply> {
    let KeyCommand { name, key, arguments } = command;
    let (&ends, mut options) = arguments.split_first_chunk::<2>().ok_or_else(syntax_error)?;
    let (mut by, mut is_reversed) = match name {
        "ZRANGE" => (None, None),
        "ZREVRANGE" => (Some(By::Rank), Some(true)),
        "ZRANGEBYSCORE" => (Some(By::Score), Some(false)),
        "ZREVRANGEBYSCORE" => (Some(By::Score), Some(true)),
        "ZRANGEBYLEX" => (Some(By::Name), Some(false)),
        "ZREVRANGEBYLEX" => (Some(By::Name), Some(true)),
        _ => return Err(syntax_error()),
    };
    let mut with_scores = false;
    let mut offset = 0;
    let mut limit = -1;
    while let [option, rest @ ..] = options {
        options = rest;
        match (&*option.to_ascii_uppercase(), rest) {
            (b"WITHSCORES", _) => with_scores = true,
            (b"LIMIT", [from, most, rest @ ..]) => {
                offset = integer(from)?;
                limit = integer(most)?;
                options = rest;
            }
            (b"REV", _) if is_reversed.is_none() => is_reversed = Some(true),
            (b"BYLEX", _) if by.is_none() => by = Some(By::Name),
            (b"BYSCORE", _) if by.is_none() => by = Some(By::Score),
            _ => return Err(syntax_error()),
        }
    }
    let by = by.unwrap_or(By::Rank);
    let is_reversed = is_reversed == Some(true);
    if limit != -1 && by == By::Rank {
        return Err(Reply::error("syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"));
    }
    if with_scores && by == By::Name {
        return Err(Reply::error("syntax error, WITHSCORES not supported in combination with BYLEX"));
    }
    let [min, max] = if is_reversed && by != By::Rank { [ends[1], ends[0]] } else { ends };
    let bounds = Bounds::parse(by, min, max)?;
    let set = database.collection(key, Kind::SortedSet)?;
    let all = bounds.positions(&set, is_reversed);
    // A negative offset skips everything, and a negative limit is none.
    let skipped = if by == By::Rank { 0 } else { usize::try_from(offset).unwrap_or(usize::MAX).min(all.len()) };
    let taken = usize::try_from(limit).unwrap_or(usize::MAX).min(all.len() - skipped);
    let first = if is_reversed { all.end - skipped - taken } else { all.start + skipped };
    Ok(Selection { set, positions: first..first + taken, is_reversed, with_scores })
}
