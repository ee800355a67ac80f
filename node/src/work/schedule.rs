//! When a job is due: at the multiples of a period, or by an expression of crontab in a time zone.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use swimring_proto::jobs::Calendar;

const FIELDS: [&str; 5] = [
    "minute (0-59)",
    "hour (0-23)",
    "day of the month (1-31)",
    "month (1-12 or jan-dec)",
    "day of the week (0-7 or sun-sat)",
];
const EXPRESSION_BYTES_MAX: usize = 512;

/// When a job runs, and for how long it may. See [`Builder::job`](crate::Builder::job).
///
/// ```
/// # use std::time::Duration;
/// let nightly = swimring::Schedule::cron("0 3 * * 1-5", "Europe/Berlin")?.timeout(Duration::from_secs(3_600));
/// # Ok::<(), swimring::InvalidSchedule>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Schedule {
    pub(super) times: Times,
    pub(super) timeout: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(super) enum Times {
    Every { period_ms: u64 },
    Cron { expression: Box<Cron>, zone: TimeZone },
}

/// Why [`Schedule::cron`] has refused an expression or a time zone.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchedule(String);

impl Schedule {
    /// At each multiple of `period` since 1970: an hourly job on the hour, and a daily one at midnight UTC.
    pub fn every(period: Duration) -> Self {
        Self { times: Times::Every { period_ms: millis(period) }, timeout: None }
    }

    /// By the five fields of a crontab, or a word such as `@daily`, in a time zone such as `UTC` or `America/New_York`.
    ///
    /// A job at a fixed time runs once in the nights when clocks change: the first time if its hour repeats, and right after the change
    /// if its hour is skipped.
    ///
    /// # Errors
    /// Names the field that is wrong. An expression that is never due is refused too.
    pub fn cron(expression: &str, time_zone: &str) -> Result<Self, InvalidSchedule> {
        let invalid = |why| InvalidSchedule(format!("the schedule {expression:?} {why}"));
        let unknown =
            |_| InvalidSchedule(format!("{time_zone:?} is not a time zone: use a name such as UTC or Europe/Berlin"));
        let times = Times::Cron {
            expression: Box::new(parse(expression).map_err(invalid)?),
            zone: TimeZone::get(time_zone.trim()).map_err(unknown)?,
        };
        if times.after(0) == u64::MAX {
            return Err(invalid("is never due: its month has no such day of the month".into()));
        }
        Ok(Self { times, timeout: None })
    }

    /// Ends a run that takes longer, which then counts as failed. By default, a run may take any time.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn parse(expression: &str) -> Result<Cron, String> {
    if expression.len() > EXPRESSION_BYTES_MAX {
        return Err(format!("has more than {EXPRESSION_BYTES_MAX} bytes"));
    }
    // Files of variables keep their quotes.
    let fields = Vec::from_iter(expression.trim().trim_matches(['\u{feff}', '"', '\'']).split_whitespace());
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
                .map_err(|problem| wrong_field(parser, &fields).unwrap_or(format!("is invalid: {problem}")))
        }
        _ => Err(format!(
            "needs five fields, not {}: minute, hour, day of the month, month and day of the week",
            fields.len()
        )),
    }
}

/// The parser's errors name no field, so each is tried alone.
fn wrong_field(parser: CronParser, fields: &[&str]) -> Option<String> {
    (0..FIELDS.len()).find_map(|index| {
        let mut alone = ["*"; 5];
        alone[index] = fields[index];
        parser.parse(&alone.join(" ")).is_err().then(|| format!("has a wrong {}: {:?}", FIELDS[index], fields[index]))
    })
}

/// Expressions count in whole seconds.
fn search(zone: &TimeZone, from_ms: u64, find: impl FnOnce(&ZonedDateTime) -> Option<ZonedDateTime>) -> Option<u64> {
    let from = ZonedDateTime::new(Timestamp::from_second((from_ms / 1_000) as i64).ok()?, zone.clone());
    find(&from)?.timestamp().as_millisecond().try_into().ok()
}

impl Calendar for Times {
    fn after(&self, time: u64) -> u64 {
        match self {
            Self::Every { period_ms } => self.up_to(time).saturating_add(*period_ms),
            Self::Cron { expression, zone } => {
                search(zone, time, |from| expression.find_next_occurrence(from, false).ok()).unwrap_or(u64::MAX)
            }
        }
    }

    fn up_to(&self, time: u64) -> u64 {
        match self {
            Self::Every { period_ms } => time - time % period_ms,
            Self::Cron { expression, zone } => {
                search(zone, time, |from| expression.find_previous_occurrence(from, true).ok()).unwrap_or(0)
            }
        }
    }
}

/// In the largest unit that loses nothing.
pub(super) fn exact_time(millis: u64) -> String {
    let mut units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")].into_iter();
    let (size, unit) = units.find(|(size, _)| millis.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", millis / size)
}

/// Records have this text, and another one counts as a changed schedule.
impl Display for Times {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Every { period_ms } => write!(f, "every {}", exact_time(*period_ms)),
            Self::Cron { expression, zone } => {
                write!(f, "{} {}", expression.as_str(), zone.iana_name().unwrap_or("UTC"))
            }
        }
    }
}

impl Display for Schedule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.times.fmt(f)?;
        self.timeout.map_or(Ok(()), |timeout| write!(f, ", timeout {}", exact_time(millis(timeout))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next three runs after a time in 2027, in UTC.
    fn runs(expression: &str, zone: &str, after: &str) -> [String; 3] {
        let times = Schedule::cron(expression, zone).unwrap().times;
        let mut time = format!("2027-{after}Z").parse::<Timestamp>().unwrap().as_millisecond() as u64;
        [(); 3].map(|()| {
            time = times.after(time);
            assert_eq!([time, times.after(time) - 1].map(|later| times.up_to(later)), [time; 2]);
            Timestamp::from_millisecond(time as i64).unwrap().to_string()[5..16].into()
        })
    }

    #[test]
    fn a_job_at_a_fixed_time_runs_once_when_clocks_change() {
        assert_eq!(runs("30 2 * * *", "Europe/Berlin", "03-27T00:00"), ["03-27T01:30", "03-28T01:00", "03-29T00:30"]);
        assert_eq!(
            runs("30 2,14 * * *", "Europe/Berlin", "10-31T00:00"),
            ["10-31T00:30", "10-31T13:30", "11-01T01:30"]
        );
        assert_eq!(runs("30 * * * *", "Europe/Berlin", "10-31T00:00"), ["10-31T00:30", "10-31T01:30", "10-31T02:30"]);
    }

    #[test]
    fn days_have_the_meaning_of_crontab() {
        let days = |expression| runs(expression, "UTC", "01-01T12:00").map(|time| time[..5].to_owned());
        assert_eq!(days("0 3 * * 1-5"), ["01-04", "01-05", "01-06"]);
        assert_eq!(days("0 3 5 * 7"), ["01-03", "01-05", "01-10"], "either day counts");
        assert_eq!(days("0 3 */2 * sun"), ["01-03", "01-17", "01-31"], "with a star, both have to match");
        assert_eq!(days("@weekly"), days("0 3 * * 0"));
    }

    #[test]
    fn spelling_does_not_change_a_schedule() {
        assert_eq!(
            Schedule::cron("\"0\t3  * * Mon-FRI\"\r\n", " europe/berlin").unwrap().to_string(),
            "0 3 * * 1-5 Europe/Berlin"
        );
        assert_eq!(
            Schedule::every(Duration::from_secs(300)).timeout(Duration::from_secs(90)).to_string(),
            "every 5m, timeout 90s"
        );
    }

    #[test]
    fn a_wrong_expression_is_refused_with_its_field() {
        for (expression, cause) in [
            ("60 3 * * *", "wrong minute"),
            ("*/0 3 * * *", "wrong minute"),
            ("0 24 * * *", "wrong hour"),
            ("0 3 0 * *", "wrong day of the month"),
            ("0 3 * foo *", "wrong month"),
            ("0 3 * * 8", "wrong day of the week"),
            ("0 0 3 * * *", "not 6"),
            ("", "not 0"),
            ("0 3 30 2 *", "never due"),
            ("@reboot", "@daily"),
        ] {
            let error = Schedule::cron(expression, "UTC").unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert!(Schedule::cron("@daily", "Berlin").is_err());
    }
}
