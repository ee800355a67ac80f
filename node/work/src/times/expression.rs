//! Parses the five fields of a crontab, or a word such as `@daily`.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};

pub(super) struct Field {
    pub(super) name: &'static str,
    /// The values that a user may write, for errors.
    allowed: &'static str,
    pub(super) first: u32,
    pub(super) last: u32,
}

pub(super) const FIELDS: [Field; 5] = [
    Field { name: "minute", allowed: "0-59", first: 0, last: 59 },
    Field { name: "hour", allowed: "0-23", first: 0, last: 23 },
    Field { name: "day of the month", allowed: "1-31", first: 1, last: 31 },
    Field { name: "month", allowed: "1-12 or jan-dec", first: 1, last: 12 },
    Field { name: "day of the week", allowed: "0-7 or sun-sat", first: 0, last: 6 },
];
pub(super) const MINUTE: usize = 0;
pub(super) const HOUR: usize = 1;
pub(super) const DAY: usize = 2;
pub(super) const MONTH: usize = 3;
pub(super) const WEEKDAY: usize = 4;

/// Files of variables keep their quotes, and text from web pages has typographic ones.
pub(super) fn unquoted(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || "\u{feff}\"'`“”‘’".contains(letter))
}

pub(super) fn parse(text: &str) -> Result<Cron, String> {
    let fields = Vec::from_iter(unquoted(text).split_whitespace());
    match fields[..] {
        [word] if word.starts_with('@') => CronParser::new()
            .parse(word)
            .map_err(|_| "is none of @hourly, @daily, @weekly, @monthly and @yearly".into()),
        [minute, hour, day, _, weekday] => {
            // crontab looks only at the first character of a field.
            let has_star = |pair: [&str; 2]| pair.iter().any(|field| field.starts_with('*'));
            let rule = if has_star([minute, hour]) { FixedTimeRule::NoWildcard } else { FixedTimeRule::All };
            let parser = CronParser::builder().dom_and_dow(has_star([day, weekday])).fixed_time_rule(rule).build();
            parser
                .parse(&fields.join(" "))
                .map_err(|problem| wrong_field(&fields).unwrap_or(format!("is invalid: {problem}")))
        }
        _ => Err(format!(
            "needs five fields, not {}: minute, hour, day of the month, month and day of the week",
            fields.len()
        )),
    }
}

/// The parser's errors name no field, so each is tried alone.
fn wrong_field(fields: &[&str]) -> Option<String> {
    let index = (0..FIELDS.len()).find(|index| !is_valid(*index, fields[*index]))?;
    let Field { name, allowed, .. } = FIELDS[index];
    Some(format!("has a wrong {name} ({allowed}): {:?}", fields[index]))
}

/// Whether the field with this index may have this text.
pub(super) fn is_valid(index: usize, text: &str) -> bool {
    let mut alone = ["*"; 5];
    alone[index] = text;
    CronParser::new().parse(&alone.join(" ")).is_ok()
}
