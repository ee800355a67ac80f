//! The ends of a range in a sorted set, and the positions between them.

use std::ops::Range;

use swimring_values::replica::stored::collection::Collection;

use crate::commands::collections::positions;
use crate::commands::reply::Reply;
use crate::commands::run::integer;

/// What the ends of a range are.
#[derive(Copy, Clone, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Name,
}

/// An end of a range of scores.
pub(super) struct ScoreEnd {
    score: f64,
    is_exclusive: bool,
}

/// An end of a range of names.
pub(super) enum NameEnd<'a> {
    Lowest,
    Highest,
    At { name: &'a [u8], is_exclusive: bool },
}

#[derive(Copy, Clone, PartialEq, Eq)]
enum Side {
    Lower,
    Upper,
}

impl Side {
    /// Whether the position of an end is after the elements that equal it.
    fn is_after_equals(self, is_exclusive: bool) -> bool {
        match self {
            Self::Lower => is_exclusive,
            Self::Upper => !is_exclusive,
        }
    }
}

impl ScoreEnd {
    fn parse(text: &[u8]) -> Result<Self, Reply> {
        let digits = text.strip_prefix(b"(").unwrap_or(text);
        // As `strtod` of C reads it.
        let read = || std::str::from_utf8(digits.trim_ascii_start()).ok()?.parse::<f64>().ok();
        let score = if digits.is_empty() { Some(0.0) } else { read().filter(|score| !score.is_nan()) };
        let score = score.ok_or_else(|| Reply::error("min or max is not a float"))?;
        Ok(Self { score, is_exclusive: text.starts_with(b"(") })
    }

    fn position(&self, set: &Collection, side: Side) -> usize {
        let is_after = side.is_after_equals(self.is_exclusive);
        set.partition_point(|held| held.score() < self.score || is_after && held.score() == self.score)
    }
}

impl<'a> NameEnd<'a> {
    fn parse(text: &'a [u8]) -> Result<Self, Reply> {
        match text {
            b"-" => Ok(Self::Lowest),
            b"+" => Ok(Self::Highest),
            [b'(', name @ ..] => Ok(Self::At { name, is_exclusive: true }),
            [b'[', name @ ..] => Ok(Self::At { name, is_exclusive: false }),
            _ => Err(Reply::error("min or max not valid string range item")),
        }
    }

    fn position(&self, set: &Collection, side: Side) -> usize {
        match *self {
            Self::Lowest => 0,
            Self::Highest => set.len(),
            Self::At { name, is_exclusive } => {
                let is_after = side.is_after_equals(is_exclusive);
                set.partition_point(|held| held.name() < name || is_after && held.name() == name)
            }
        }
    }
}

/// The lower and the upper end.
pub(super) enum Bounds<'a> {
    Ranks(i64, i64),
    Scores(ScoreEnd, ScoreEnd),
    Names(NameEnd<'a>, NameEnd<'a>),
}

impl<'a> Bounds<'a> {
    pub(super) fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, Reply> {
        Ok(match by {
            By::Rank => Self::Ranks(integer(min)?, integer(max)?),
            By::Score => Self::Scores(ScoreEnd::parse(min)?, ScoreEnd::parse(max)?),
            By::Name => Self::Names(NameEnd::parse(min)?, NameEnd::parse(max)?),
        })
    }

    /// The positions in the range. `is_reversed`: ranks count from the highest score.
    pub(super) fn positions(&self, set: &Collection, is_reversed: bool) -> Range<usize> {
        let Range { start, end } = match self {
            Self::Ranks(first, last) => {
                let ranks = positions(set.len(), *first, *last);
                if is_reversed { set.len() - ranks.end..set.len() - ranks.start } else { ranks }
            }
            Self::Scores(min, max) => min.position(set, Side::Lower)..max.position(set, Side::Upper),
            Self::Names(min, max) => min.position(set, Side::Lower)..max.position(set, Side::Upper),
        };
        start..end.max(start)
    }
}
