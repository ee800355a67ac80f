//! The ends of a range in a sorted set, and the positions between them.

use std::ops::Range;

use swimring_values::replica::collection::Collection;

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

/// An end of a range of names.
pub(super) enum NameEnd<'a> {
    Lowest,
    Highest,
    /// A name, and whether the range leaves it out.
    At(&'a [u8], bool),
}

/// The lower and the upper end.
pub(super) enum Bounds<'a> {
    Ranks(i64, i64),
    /// Each with whether the range leaves it out.
    Scores([(f64, bool); 2]),
    Names([NameEnd<'a>; 2]),
}

impl<'a> Bounds<'a> {
    pub(super) fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, Reply> {
        let score = |text: &[u8]| {
            let digits = text.strip_prefix(b"(").unwrap_or(text);
            // As `strtod` of C reads it.
            let read = || std::str::from_utf8(digits.trim_ascii_start()).ok()?.parse::<f64>().ok();
            let score = if digits.is_empty() { Some(0.0) } else { read().filter(|score| !score.is_nan()) };
            Ok::<_, Reply>((score.ok_or_else(|| Reply::error("min or max is not a float"))?, digits.len() < text.len()))
        };
        let name = |text: &'a [u8]| match text {
            b"-" => Ok(NameEnd::Lowest),
            b"+" => Ok(NameEnd::Highest),
            [mark @ (b'(' | b'['), name @ ..] => Ok(NameEnd::At(name, *mark == b'(')),
            _ => Err(Reply::error("min or max not valid string range item")),
        };
        Ok(match by {
            By::Rank => Self::Ranks(integer(min)?, integer(max)?),
            By::Score => Self::Scores([score(min)?, score(max)?]),
            By::Name => Self::Names([name(min)?, name(max)?]),
        })
    }

    /// The positions in the range. `is_reversed`: ranks count from the highest score.
    pub(super) fn positions(&self, set: &Collection, is_reversed: bool) -> Range<usize> {
        let [start, end] = match self {
            Self::Ranks(first, last) => match positions(set.len(), *first, *last) {
                ranks if is_reversed => [set.len() - ranks.end, set.len() - ranks.start],
                ranks => [ranks.start, ranks.end],
            },
            Self::Scores(ends) => [0, 1].map(|side| {
                let (score, is_left_out) = ends[side];
                let is_after = is_left_out == (side == 0);
                set.partition_point(|held| held.score() < score || is_after && held.score() == score)
            }),
            Self::Names(ends) => [0, 1].map(|side| match ends[side] {
                NameEnd::Lowest => 0,
                NameEnd::Highest => set.len(),
                NameEnd::At(name, is_left_out) => {
                    let is_after = is_left_out == (side == 0);
                    set.partition_point(|held| held.name() < name || is_after && held.name() == name)
                }
            }),
        };
        start..end.max(start)
    }
}
