//! `LPOS`.

use swimring_values::replica::stored::collection::Kind;

use super::{Side, matches};
use crate::commands::collections::count;
use crate::commands::reply::Reply;
use crate::commands::run::{CommandResult, Database, integer, syntax_error};

struct Search {
    /// The first match that counts. Negative: from the end.
    rank: i64,
    /// `None`: one position is wanted, and no array.
    matches_max: Option<usize>,
    compared_max: usize,
}

impl Search {
    fn parse(options: &[&[u8]]) -> Result<Self, Reply> {
        let mut search = Self { rank: 1, matches_max: None, compared_max: usize::MAX };
        for option in options.chunks(2) {
            let [name, number] = option else { return Err(syntax_error()) };
            match &*name.to_ascii_uppercase() {
                b"RANK" => search.rank = rank(number)?,
                b"COUNT" => search.matches_max = Some(limit(number, "COUNT")?),
                b"MAXLEN" => search.compared_max = limit(number, "MAXLEN")?,
                _ => return Err(syntax_error()),
            }
        }
        Ok(search)
    }
}

fn rank(text: &[u8]) -> Result<i64, Reply> {
    match integer(text)? {
        0 => Err(Reply::error(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the \
             end of the list",
        )),
        i64::MIN => Err(Reply::error(format_args!("value is out of range, value must between -{0} and {0}", i64::MAX))),
        rank => Ok(rank),
    }
}

/// 0 is no limit.
fn limit(text: &[u8], option: &str) -> Result<usize, Reply> {
    match integer(text) {
        Ok(0) => Ok(usize::MAX),
        Ok(limit @ 1..) => Ok(limit as usize),
        _ => Err(Reply::error(format_args!("{option} can't be negative"))),
    }
}

pub(super) fn positions_of<W>(
    database: &mut Database<'_, W>,
    key: &[u8],
    value: &[u8],
    options: &[&[u8]],
) -> CommandResult {
    let Search { rank, matches_max, compared_max } = Search::parse(options)?;
    let list = database.collection(key, Kind::List)?;
    let compared = list.len().min(compared_max);
    database.work_through(compared);
    let from = if rank < 0 { Side::Right } else { Side::Left };
    let mut matches = matches(&list, value, from, compared).skip(rank.unsigned_abs() as usize - 1).map(count);
    Ok(match matches_max {
        Some(most) => Reply::Array(matches.take(most).collect()),
        None => matches.next().unwrap_or_default(),
    })
}
