//! What to write in place of a refused expression, which usually comes from another scheduler.
//!
//! These forms are not accepted, because many are ambiguous, and nodes of 0.1.4 refuse all of them.

use jiff::tz::TimeZone;
use swimring_runtime::options::numbers::seconds;

use super::expression::{FIELDS, Field, WEEKDAY, is_valid, parse, unquoted};
use super::period_advice;

const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

pub(super) fn about(text: &str) -> String {
    let text = unquoted(text).replace(", ", ",").replace(['–', '—'], "-").replace('\\', "");
    // AWS writes `cron(…)` and `rate(…)`.
    let text = text.trim_start_matches("cron(").trim_start_matches("rate(").trim_end_matches(')');
    let words = Vec::from_iter(text.split_whitespace().map(unquoted));
    let rules = [of_reboot, of_period, of_spelling, of_time_zone, of_seconds_or_year, of_command];
    let advice = rules.iter().find_map(|rule| rule(&words));
    advice.unwrap_or_else(|| "for example, write \"30 3 * * 1-5\" for 03:30 from Monday to Friday".into())
}

fn of_reboot(words: &[&str]) -> Option<String> {
    let advice = "a cluster has no reboot: to keep a command running on one machine, use --work without a schedule";
    words.first()?.eq_ignore_ascii_case("@reboot").then(|| advice.into())
}

fn of_period(words: &[&str]) -> Option<String> {
    let mut period = match words {
        ["@every" | "every", rest @ ..] => rest.concat(),
        ["*", "*", "*", "*" | "?", "*", "*" | "?"] => "1s".into(),
        [second, "*", "*", "*" | "?", "*", "*" | "?"] => format!("{}s", second.split_once('/')?.1),
        [_] | [_, _] => words.concat(),
        _ => return None,
    };
    for unit in ["seconds", "second", "minutes", "minute", "hours", "hour", "days", "day"] {
        period = period.replace(unit, &unit[..1]);
    }
    let is_period = period.ends_with(char::is_alphabetic) && seconds(1..=u64::MAX)(&period).is_ok();
    is_period.then(|| format!("for a period, {}", period_advice(&period)))
}

fn of_spelling(words: &[&str]) -> Option<String> {
    Some(format!("write {:?}", repaired(words)?))
}

fn of_time_zone(words: &[&str]) -> Option<String> {
    let (zone, fields) = match words.first()?.split_once('=') {
        Some(("CRON_TZ" | "TZ", zone)) => (unquoted(zone), &words[1..]),
        _ => {
            words.split_last().map(|(zone, fields)| (*zone, fields)).filter(|(zone, _)| TimeZone::get(zone).is_ok())?
        }
    };
    Some(format!("write {:?}, and give the zone separately: --time-zone {zone}", repaired(fields)?))
}

/// Quartz and Spring begin with the second. Quartz and AWS end with the year.
fn of_seconds_or_year(words: &[&str]) -> Option<String> {
    let is_year = |word: &str| word == "*" || word.len() >= 4 && word.starts_with("20");
    let has_year = is_year(words.last()?);
    let without_second = || five_of_quartz(&words[1..6]);
    let without_year = || five_of_quartz(&words[..5]).filter(|_| has_year);
    match words.len() {
        7 if has_year => Some(format!("without the second and the year, write {}", without_second()?)),
        6 => match (without_second(), without_year()) {
            (Some(late), Some(early)) => {
                Some(format!("write {late} if the first field is the second, or else {early}"))
            }
            (Some(late), None) => Some(format!("without the second, write {late}")),
            (None, early) => Some(format!("without the year, write {}", early?)),
        },
        _ => None,
    }
}

/// In quotes. Quartz and AWS, which need a `?`, count weekdays from 1 for Sunday. Spring allows a `?`, but counts as crontab does.
fn five_of_quartz(fields: &[&str]) -> Option<String> {
    let expression = repaired(fields)?.replace('?', "*");
    let is_ambiguous = fields.contains(&"?") && fields[WEEKDAY].starts_with(|first: char| first.is_ascii_digit());
    if !is_ambiguous {
        return Some(format!("{expression:?}"));
    }
    let (rest, weekdays) = expression.rsplit_once(' ')?;
    let named = Vec::from_iter(weekdays.split(',').map(with_quartz_names)).join(",");
    Some(format!("\"{rest} {named}\" if 1 is Sunday, as in Quartz and AWS, or {expression:?} if 1 is Monday"))
}

fn with_quartz_names(item: &str) -> String {
    let (days, modifier) = item.split_at(item.find(['#', '/']).unwrap_or(item.len()));
    let mut days = days.to_owned();
    for (number, name) in ('1'..).zip(WEEKDAYS) {
        days = days.replace(number, name);
    }
    days + modifier
}

/// A whole line of a crontab.
fn of_command(words: &[&str]) -> Option<String> {
    let count = if words.first()?.starts_with('@') { 1 } else { FIELDS.len() };
    let (fields, rest) = words.split_at_checked(count)?;
    let place = if rest.first()?.starts_with('#') { "without the comment" } else { "and put the command after --" };
    Some(format!("write only {:?}, {place}", repaired(fields)?))
}

/// The valid expression that these words stand for.
fn repaired(words: &[&str]) -> Option<String> {
    let expression = match words {
        [time] | ["*-*-*", time] if time.contains(':') => daily_at(time)?,
        [word] => format!("@{}", word.trim_start_matches('@')),
        [_, _, _, _, _] => {
            let fields = words.iter().enumerate().map(|(index, field)| repaired_field(index, field));
            fields.collect::<Option<Vec<_>>>()?.join(" ")
        }
        _ => return None,
    };
    parse(&expression).is_ok().then_some(expression)
}

fn daily_at(time: &str) -> Option<String> {
    let mut numbers = time.split(':').map(str::parse::<u8>);
    let hour = numbers.next()?.ok()?;
    let minute = numbers.next()?.ok()?;
    Some(format!("{minute} {hour} * * *"))
}

fn repaired_field(index: usize, field: &str) -> Option<String> {
    let items = field.split(',').map(|item| repaired_item(index, item));
    Some(items.collect::<Option<Vec<_>>>()?.join(","))
}

fn repaired_item(index: usize, item: &str) -> Option<String> {
    let Field { first, last, .. } = FIELDS[index];
    let item = Vec::from_iter(item.split('-').map(abbreviated)).join("-");
    if is_valid(index, &item) {
        return Some(item);
    }
    // Jenkins picks a value for `H`.
    if item == "H" {
        return Some(first.to_string());
    }
    if let Some((start, step)) = item.split_once('/') {
        let is_from_first = ["", "H"].contains(&start) || start.parse() == Ok(first);
        return Some(if is_from_first { format!("*/{step}") } else { format!("{start}-{last}/{step}") });
    }
    // A range cannot wrap around.
    let (start, end) = item.split_once('-')?;
    Some(format!("{start}-{last},{first}-{end}"))
}

/// `mon` for `monday`. Other words stay, because `monitor` may be the command of a crontab's line.
fn abbreviated(word: &str) -> &str {
    let names = "sunday monday tuesday wednesday thursday friday saturday \
                 january february march april june july august september october november december";
    let is_name = names.split(' ').any(|name| name.starts_with(&word.to_ascii_lowercase()));
    word.get(..3).filter(|_| is_name).unwrap_or(word)
}

#[cfg(test)]
mod tests {
    use super::super::Times;

    #[test]
    fn a_refused_expression_gets_the_form_to_write() {
        for (expression, advice) in [
            ("0 0 3 * * *", r#""0 3 * * *" if the first field is the second, or else "0 0 3 * *""#),
            ("0 0/15 9-17 ? * MON-FRI", r#"write "*/15 9-17 * * MON-FRI""#),
            ("0 15 10 ? * 6#3 2027", r#"write "15 10 * * fri#3" if 1 is Sunday"#),
            ("cron(0 18 ? * 2-6 *)", r#"write "0 18 * * mon-fri" if 1 is Sunday"#),
            ("0 12 * * ? *", r#"year, write "0 12 * * *""#),
            ("*/10 * * * * *", "--every 10s"),
            ("0 3 * * * root /bin/backup -v", r#"only "0 3 * * *", and put the command"#),
            ("0 3 * * * monitor", r#"only "0 3 * * *", and put the command"#),
            ("@daily /bin/backup", r#"only "@daily""#),
            ("\"0 3 * * *\" # nightly", r#"only "0 3 * * *", without the comment"#),
            ("CRON_TZ=Asia/Tokyo 0 3 * * *", "--time-zone Asia/Tokyo"),
            ("0 3 * * * Asia/Tokyo", "--time-zone Asia/Tokyo"),
            ("@every 1h30m", "--every 1h30m"),
            ("rate(5 minutes)", "--every 5m"),
            ("5m", "--every 5m"),
            ("@reboot", "--work"),
            ("daily", r#"write "@daily""#),
            ("*-*-* 04:15:00", r#"write "15 4 * * *""#),
            ("5/20 22-2 * * *", r#"write "5-59/20 22-23,0-2 * * *""#),
            ("0, 30 3 * * Monday–Friday", r#"write "0,30 3 * * Mon-Fri""#),
            ("H H/2 * * *", r#"write "0 */2 * * *""#),
            ("0 3 * *", "for example"),
            ("é ü - / ,", "for example"),
        ] {
            let error = Times::cron(expression, "UTC").unwrap_err();
            assert!(error.contains(advice), "{error}");
        }
    }
}
