//! Finds the valid expressions that mean something else than they seem to.

use croner::Cron;

use super::expression::{DAY, FIELDS, Field, HOUR, MINUTE, MONTH, WEEKDAY};
use super::period_advice;

/// The days of each month, outside leap years.
const MONTH_LENGTHS: [u32; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

/// The texts of the fields, with numbers in place of names.
type Fields<'a> = [&'a str; 5];

/// Each pitfall is the end of a sentence that begins with the expression.
pub(super) fn of(cron: &Cron) -> Vec<String> {
    let words = Vec::from_iter(cron.as_str().split_whitespace());
    let Ok(fields) = Fields::try_from(words) else { return Vec::new() };
    let mut pitfalls = Vec::new();
    for (index, field) in fields.iter().enumerate() {
        pitfalls.extend(field.split(',').find_map(|item| uneven_step(index, item)));
    }
    pitfalls.extend(forgotten_star(fields));
    pitfalls.extend(both_day_fields(fields, cron));
    pitfalls.extend(missing_day(fields, cron));
    pitfalls
}

fn is_any(field: &str) -> bool {
    ["*", "?", "*/1"].contains(&field)
}

/// Whether a field picks single values, unlike the working hours `9-17`.
fn picks_points(field: &str) -> bool {
    !is_any(field) && (field.contains('/') || !field.contains('-'))
}

/// A step is no period: it starts again with each hour, day, week, month or year.
fn uneven_step(index: usize, item: &str) -> Option<String> {
    let Field { name, first, last, .. } = FIELDS[index];
    let (range, step) = item.split_once('/')?;
    let step: u32 = step.parse().ok()?;
    let (start, end) = match range.split_once('-') {
        Some((start, end)) => (start.parse().ok()?, end.parse().ok()?),
        None => (first, last),
    };
    // Months differ in length, so no step of days fits all of them.
    let divides_cycle = index != DAY && (last - first + 1).is_multiple_of(step);
    let spans_cycle = start < first + step && end >= last;
    let matches_once = start + step > end;
    let is_misleading = if spans_cycle { !divides_cycle } else { matches_once };
    if step == 1 || !is_misleading {
        return None;
    }
    let cycle = ["hour", "day", "month", "year", "week"][index];
    let values = Vec::from_iter((start..=end).step_by(step as usize).map(|value| value.to_string())).join(",");
    let advice = match index {
        MINUTE => period_advice(&format!("{step}m")),
        HOUR => period_advice(&format!("{step}h")),
        MONTH => "use a step that divides 12".into(),
        _ => period_advice(&format!("{step}d")),
    };
    Some(format!(
        "has a step that starts again each {cycle}, so the {name} {item} means {values}; for equal intervals, {advice}"
    ))
}

/// `* 3 * * *` runs 60 times a night.
fn forgotten_star(fields: Fields<'_>) -> Option<String> {
    let picked = fields.iter().position(|field| !is_any(field))?;
    let (unit, finer_fields) = if fields[MINUTE] == "*" && picks_points(fields[picked]) {
        ("minute", if picked == WEEKDAY { DAY } else { picked })
    } else if fields[HOUR] == "*" && picks_points(fields[DAY]) {
        ("hour", DAY)
    } else if is_any(fields[DAY]) && is_any(fields[WEEKDAY]) && fields[MONTH].contains('/') && !is_any(fields[MONTH]) {
        ("day", MONTH)
    } else {
        return None;
    };
    let mut once = fields.map(String::from);
    for index in (0..finer_fields).filter(|index| is_any(fields[*index])) {
        once[index] = FIELDS[index].first.to_string();
    }
    Some(format!("runs every {unit} while its other fields match; if that is too often, write {:?}", once.join(" ")))
}

fn both_day_fields(fields: Fields<'_>, cron: &Cron) -> Option<String> {
    let [minute, hour, day, month, weekday] = fields;
    if is_any(day) || is_any(weekday) || weekday.starts_with('+') {
        return None;
    }
    Some(if cron.pattern.matches_dom_and_dow() {
        "runs only if both the day of the month and the day of the week match, because one begins with *".into()
    } else {
        format!(
            "runs if either the day of the month or the day of the week matches; \
             to require both, write \"{minute} {hour} {day} {month} +{weekday}\""
        )
    })
}

fn missing_day(fields: Fields<'_>, cron: &Cron) -> Option<String> {
    if fields[WEEKDAY].contains("#5") {
        return Some("skips the months that have only four such weekdays; for the last one, write #L for #5".into());
    }
    let months = cron.pattern.months.values();
    let shortest = months.iter().map(|month| MONTH_LENGTHS[usize::from(month - 1)]).min()?;
    let start_of = |item: &str| item.split(['-', 'W']).next()?.parse::<u32>().ok();
    let day = fields[DAY].split(',').filter_map(start_of).find(|day| *day > shortest)?;
    Some(format!("skips a run in the months that have no day {day}; for the last day of each month, write L"))
}

#[cfg(test)]
mod tests {
    use super::super::Times;

    fn warnings(expression: &str) -> String {
        Times::cron(expression, "UTC").unwrap().warnings().join("\n")
    }

    #[test]
    fn a_misleading_expression_gets_its_meaning_and_an_alternative() {
        for (expression, meaning, alternative) in [
            ("*/90 * * * *", "means 0;", "--every 90m"),
            ("*/120 * * * *", "means 0;", "--every 120m"),
            ("*/45 * * * *", "means 0,45;", "--every 45m"),
            ("5-59/25 * * * *", "means 5,30,55;", "--every 25m"),
            ("0 */5 * * *", "means 0,5,10,15,20;", "--every 5h"),
            ("0 9-17/12 * * *", "means 9;", "--every 12h"),
            ("0 0 */14 * *", "means 1,15,29;", "--every 14d"),
            ("0 0 1 */5 *", "means 1,6,11;", "divides 12"),
            ("0 0 * * */2", "means 0,2,4,6;", "--every 2d"),
            ("* 3 * * *", "every minute", "0 3 * * *"),
            ("* */2 * * *", "every minute", "0 */2 * * *"),
            ("* * * * mon", "every minute", "0 0 * * 1"),
            ("0 * 1 * *", "every hour", "0 0 1 * *"),
            ("0 0 * */3 *", "every day", "0 0 1 */3 *"),
            ("0 3 1-7 * mon", "either", "0 3 1-7 * +1"),
            ("0 3 */2 * sun", "only if both", "--every 2d"),
            ("0 3 31 * *", "no day 31", "write L"),
            ("0 3 15,30 * *", "no day 30", "write L"),
            ("0 3 29 feb *", "no day 29", "write L"),
            ("0 3 * * fri#5", "only four", "#L"),
        ] {
            let warnings = warnings(expression);
            assert!(warnings.contains(meaning) && warnings.contains(alternative), "{expression}: {warnings}");
        }
    }

    #[test]
    fn an_expression_that_means_what_it_says_gets_no_warning() {
        for expression in [
            "@hourly",
            "@weekly",
            "@yearly",
            "* * * * *",
            "*/15 * * * *",
            "*/60 * * * *",
            "5-59/15 * * * *",
            "0,45 * * * *",
            "* 9-17 * * 1-5",
            "0-59 3 * * *",
            "0 8-18/5 * * *",
            "0 3 */1 * *",
            "0 0 1 */3 *",
            "0 3 ? * mon",
            "0 3 1-7 * +1",
            "0 3 31 12 *",
            "0 3 25-31 * *",
            "0 3 L * *",
            "0 3 * * 5#L",
        ] {
            assert_eq!(warnings(expression), "");
        }
    }
}
