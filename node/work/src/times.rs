//! When a job is due: at the multiples of a period, or by an expression of crontab in a time zone.

use std::fmt::{self, Display, Formatter};

use croner::Cron;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use swimring_proto::jobs::Calendar;

mod advice;
mod expression;
mod pitfalls;

const EXPRESSION_BYTES_MAX: usize = 512;

#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Times {
    Every { period_ms: u64 },
    Cron { expression: Box<Cron>, zone: TimeZone },
}

impl Times {
    /// The error says what is wrong, and what to write instead.
    pub fn cron(text: &str, time_zone: &str) -> Result<Self, String> {
        let invalid = |why: &str| format!("the schedule {text:?} {why}");
        if text.len() > EXPRESSION_BYTES_MAX {
            return Err(invalid(&format!("has more than {EXPRESSION_BYTES_MAX} bytes")));
        }
        let expression = expression::parse(text).map_err(|why| invalid(&format!("{why}; {}", advice::about(text))))?;
        let zone = TimeZone::get(expression::unquoted(time_zone))
            .map_err(|_| format!("{time_zone:?} is not a time zone: use a name such as UTC or Europe/Berlin"))?;
        let times = Self::Cron { expression: Box::new(expression), zone };
        if times.after(0) == u64::MAX {
            return Err(invalid("is never due: its month has no such day of the month; write L for the last day"));
        }
        Ok(times)
    }

    /// One sentence for each way in which the expression means something else than it seems to.
    pub fn warnings(&self) -> Vec<String> {
        let Self::Cron { expression, .. } = self else { return Vec::new() };
        let warning = |pitfall| format!("the schedule {:?} {pitfall}", expression.as_str());
        pitfalls::of(expression).into_iter().map(warning).collect()
    }

    /// The first run after `now_ms`, as the clocks of the job's time zone show it: `2027-01-04 03:00:00 Europe/Berlin`.
    pub fn describe_next(&self, now_ms: u64) -> Option<String> {
        let zone = match self {
            Self::Every { .. } => TimeZone::UTC,
            Self::Cron { zone, .. } => zone.clone(),
        };
        let next = Timestamp::from_millisecond(self.after(now_ms).try_into().ok()?).ok()?;
        let local = ZonedDateTime::new(next, zone.clone());
        Some(format!("{} {} {}", local.date(), local.time(), zone.iana_name().unwrap_or("UTC")))
    }
}

/// Names the alternative to an expression, for users of the command and of the library.
fn period_advice(period: &str) -> String {
    format!("use --every {period} (in Rust, Schedule::every)")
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
pub fn exact_time(millis: u64) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The next three runs after a time in 2027, in UTC.
    fn runs(expression: &str, zone: &str, after: &str) -> [String; 3] {
        let times = Times::cron(expression, zone).unwrap();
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
            Times::cron("\"0\t3  * * Mon-FRI\"\r\n", " europe/berlin").unwrap().to_string(),
            "0 3 * * 1-5 Europe/Berlin"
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
            let error = Times::cron(expression, "UTC").unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
        assert!(Times::cron("@daily", "Berlin").is_err());
    }

    #[test]
    fn the_next_run_is_described_in_the_zone_of_the_job() {
        let nightly = Times::cron("0 3 * * *", "'Asia/Tokyo'\r").unwrap();
        assert_eq!(nightly.describe_next(0).unwrap(), "1970-01-02 03:00:00 Asia/Tokyo");
        assert_eq!(Times::Every { period_ms: 5_400_000 }.describe_next(1).unwrap(), "1970-01-01 01:30:00 UTC");
    }
}
