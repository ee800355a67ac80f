//! When `swimring run` starts its command: the options of a schedule, and what the user is told about them.

use std::time::UNIX_EPOCH;

use clap::Args;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use swimring_runtime::options::numbers::seconds;
use swimring_work::times::{Times, exact_time};

use super::lost_schedule::{self, Variables};
use crate::command::value_parsers::word;

/// The longest period: a year.
const PERIOD_S_MAX: u64 = 366 * 86_400;
/// The values of `TZ` that agree with the default zone.
const NAMES_OF_UTC: [&str; 6] = ["", "UTC", "UTC0", "Etc/UTC", "GMT", "Etc/GMT"];

#[derive(Args)]
pub(super) struct Timing {
    /// Run the command once in each period, such as 30s, 5m or 1d, instead of keeping it running
    #[arg(long, env = "SWIMRING_EVERY", group = "schedule", value_name = "TIME", value_parser = seconds(1..=PERIOD_S_MAX))]
    every: Option<u64>,
    /// Run the command at the times of a crontab, such as "0 3 * * 1-5" or @daily
    #[arg(long, env = "SWIMRING_CRON", group = "schedule", value_name = "EXPRESSION", value_parser = word::<String>)]
    cron: Option<String>,
    /// Time zone of --cron, such as Europe/Berlin; by default UTC, whatever the machine has
    #[arg(long, env = "SWIMRING_TIME_ZONE", value_name = "ZONE", conflicts_with = "every", value_parser = word::<String>)]
    time_zone: Option<String>,
    /// End a run of a job after this time, with SIGTERM and 5s later SIGKILL; it then counts as failed
    #[arg(long, env = "SWIMRING_TIMEOUT", value_name = "TIME", value_parser = seconds(1..=PERIOD_S_MAX))]
    timeout: Option<u64>,
}

impl Timing {
    /// Checks the options, and returns the lines that tell the user when the work `name` runs.
    pub(super) fn explain(&self, name: &str) -> Result<Vec<String>, String> {
        let variables = variables();
        let (summary, warnings) = match self.times()? {
            Some(times) => {
                let mut warnings = times.warnings();
                warnings.extend(self.ignored_zone(&variables));
                (self.describe_job(name, &times), warnings)
            }
            None => {
                self.check_is_no_job(&variables)?;
                let summary = format!("{name} has no schedule: its command starts again whenever it ends");
                (summary, lost_schedule::warnings(&variables))
            }
        };
        let mut lines = vec![summary];
        lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
        Ok(lines)
    }

    /// The parameters of the offer, each after a `&`.
    pub(super) fn query(&self) -> String {
        let mut query = String::new();
        if let Some(seconds) = self.every {
            query += &format!("&every_ms={}", seconds * 1_000);
        }
        if let Some(cron) = &self.cron {
            let [cron, zone] = [cron, self.zone()].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
            query += &format!("&cron={cron}&time_zone={zone}");
        }
        if let Some(seconds) = self.timeout {
            query += &format!("&timeout_ms={}", seconds * 1_000);
        }
        query
    }

    fn zone(&self) -> &str {
        self.time_zone.as_deref().unwrap_or("UTC")
    }

    fn times(&self) -> Result<Option<Times>, String> {
        match &self.cron {
            Some(cron) => Times::cron(cron, self.zone()).map(Some),
            None => Ok(self.every.map(|seconds| Times::Every { period_ms: seconds * 1_000 })),
        }
    }

    fn check_is_no_job(&self, variables: &Variables) -> Result<(), String> {
        if let Some(problem) = lost_schedule::problem(variables) {
            return Err(problem);
        }
        if self.time_zone.is_some() {
            return Err("--time-zone (SWIMRING_TIME_ZONE) needs a schedule: add --cron (SWIMRING_CRON)".into());
        }
        if self.timeout.is_some() {
            return Err("--timeout (SWIMRING_TIMEOUT) needs a schedule: add --cron or --every".into());
        }
        Ok(())
    }

    fn describe_job(&self, name: &str, times: &Times) -> String {
        let mut line = format!("{name} has the schedule {times}");
        if let Some(seconds) = self.timeout {
            line += &format!(", timeout {}", exact_time(seconds * 1_000));
        }
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        if let Some(next) = times.describe_next(now_ms) {
            line += &format!("; its next run is due at {next}");
        }
        line
    }

    /// A job does not follow these variables, because they may differ between its machines.
    fn ignored_zone(&self, variables: &Variables) -> Option<String> {
        if self.cron.is_none() || self.time_zone.is_some() {
            return None;
        }
        let (name, zone) = ["CRON_TZ", "TZ"].into_iter().find_map(|name| variables.get_key_value(name))?;
        let zone = zone.trim().trim_matches([':', '"', '\'']);
        let differs = !NAMES_OF_UTC.contains(&zone);
        differs.then(|| {
            format!("the schedule is in UTC, and ignores {name}={zone}; set --time-zone or SWIMRING_TIME_ZONE")
        })
    }
}

fn variables() -> Variables {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into())).collect()
}
