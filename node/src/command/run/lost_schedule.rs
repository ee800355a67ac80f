//! Finds the variable that was meant to be the schedule. Without one, `run` would repeat a nightly command within seconds.

use std::collections::BTreeMap;

use swimring_runtime::options::variables::{OF_OTHER_COMMANDS, intended_name, is_service_link, nearest, of_nodes};
use swimring_work::times::Times;

const CRON: &str = "SWIMRING_CRON";
const EVERY: &str = "SWIMRING_EVERY";

/// Words that mean a schedule wherever a name has them.
const CLEAR_WORDS: &[&str] = &["CRON", "CRONTAB", "CRONJOB", "SCHEDULE", "SCHED", "EVERY", "CALENDAR"];
/// Words that belong to a job only if a name has no other subject: `SWIMRING_PROBE_INTERVAL` is meant for a node.
const VAGUE_WORDS: &[&str] = &[
    "INTERVAL",
    "PERIOD",
    "FREQUENCY",
    "REPEAT",
    "EACH",
    "TIMER",
    "TIME",
    "AT",
    "WHEN",
    "HOURLY",
    "DAILY",
    "NIGHTLY",
    "WEEKLY",
    "MONTHLY",
    "TZ",
    "TIMEZONE",
    "TIMEOUT",
];
/// Words that are no subject.
const FILLERS: &[&str] = &["RUN", "JOB", "WORK", "MS", "S", "SEC", "SECS", "SECONDS", "MINUTES", "HOURS", "DAYS"];

/// All variables, even empty ones.
pub(super) type Variables = BTreeMap<String, String>;

/// For work without a schedule: why it looks like a job all the same.
pub(super) fn problem(variables: &Variables) -> Option<String> {
    let empty = [CRON, EVERY].into_iter().find(|name| variables.contains_key(*name));
    let misnamed = variables.iter().find(|(name, value)| is_misnamed(name, value) && !is_service_link(name, variables));
    let cause = match misnamed {
        Some((name, _)) => format!("no option reads the variable {name:?}"),
        None => format!("{} is empty", empty?),
    };
    Some(format!(
        "{cause}, so the command has no schedule and would run in a loop: for a job, set {CRON}=\"0 3 * * *\" or {EVERY}=5m, \
         for example; to keep the command running, remove the variable"
    ))
}

/// For work without a schedule: variables such as `SCHEDULE`. They are no error, because the command may be a scheduler that reads them.
pub(super) fn warnings(variables: &Variables) -> Vec<String> {
    let suspects =
        variables.iter().filter(|(name, value)| is_expression(value) || CLEAR_WORDS.contains(&name.as_str()));
    suspects
        .map(|(name, _)| format!("`run` does not read {name}; if it is the schedule, name it {CRON} or {EVERY}"))
        .collect()
}

fn is_misnamed(name: &str, value: &str) -> bool {
    let Some(words) = words_after_prefix(name) else { return false };
    if OF_OTHER_COMMANDS.contains(&name) || of_nodes().iter().any(|known| known == name) {
        return false;
    }
    let subject: String = words.iter().map(String::as_str).filter(|word| !FILLERS.contains(word)).collect();
    is_expression(value) || words.iter().any(|word| resembles(word, CLEAR_WORDS)) || resembles(&subject, VAGUE_WORDS)
}

/// In upper case. `None` if the name does not begin with Swimring's prefix, or with a typo of it.
fn words_after_prefix(name: &str) -> Option<Vec<String>> {
    let name = intended_name(name).replace("SWIM_RING", "SWIMRING").replace("SWIMRING", "SWIMRING_");
    let mut words = name.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
    resembles(words.next()?, &["SWIMRING"]).then(|| words.map(String::from).collect())
}

/// Whether `word` is among the `known` ones, apart from a typo.
fn resembles(word: &str, known: &[&str]) -> bool {
    // Any two words of two letters are close.
    let long = Vec::from_iter(known.iter().filter(|known| known.len() > 2).map(ToString::to_string));
    let has_swapped_letters = long.iter().any(|known| sorted(known) == sorted(word));
    known.contains(&word) || has_swapped_letters || nearest(word, &long).is_some()
}

fn sorted(word: &str) -> Vec<char> {
    let mut letters = Vec::from_iter(word.chars());
    letters.sort_unstable();
    letters
}

fn is_expression(value: &str) -> bool {
    value.contains(['*', '@']) && Times::cron(value, "UTC").is_ok()
}
