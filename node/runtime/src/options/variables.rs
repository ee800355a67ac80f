//! Finds the `SWIMRING_…` variables that have no effect, and what the user probably meant.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use super::parsers::seeds_in;
use super::quoting::unquoted;
use super::table::ROWS;
use crate::host::is_seed;

pub const PREFIX: &str = "SWIMRING_";
/// The variable of `--seed`.
pub const SEED: &str = "SWIMRING_SEED";

/// Words that other programs use in their variables, and the Swimring variable that means the same.
const SYNONYMS: [(&str, &str); 16] = [
    ("PEER", SEED),
    ("PEERS", SEED),
    ("JOIN", SEED),
    ("BOOTSTRAP", SEED),
    ("INITIAL", SEED),
    ("CONTACT", SEED),
    ("CONTACTS", SEED),
    ("DISCOVERY", SEED),
    ("MEMBERS", SEED),
    ("NODES", SEED),
    ("NODE", "SWIMRING_NAME"),
    ("BIND", "SWIMRING_LISTEN"),
    ("ADDR", "SWIMRING_LISTEN"),
    ("ADDRESS", "SWIMRING_LISTEN"),
    ("PORT", "SWIMRING_LISTEN"),
    ("SIZE", "SWIMRING_EXPECT"),
];

/// A variable with Swimring's prefix that no option reads.
#[derive(Debug, PartialEq, Eq)]
pub struct UnusedVariable {
    pub name: String,
    /// The variable that the user probably meant.
    pub suggestion: Option<String>,
    /// Whether the value is a list of addresses.
    holds_seeds: bool,
}

impl UnusedVariable {
    /// Whether the user probably meant to set seeds.
    pub fn looks_like_seeds(&self) -> bool {
        self.holds_seeds || self.suggestion.as_deref() == Some(SEED)
    }
}

impl Display for UnusedVariable {
    /// Does not show the value, which may be a secret.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "the variable {} has no effect: no option reads it", self.name)?;
        if let Some(suggestion) = &self.suggestion {
            write!(f, "; did you mean {suggestion}?")?;
        }
        Ok(())
    }
}

/// The variables of `swimring node`.
pub fn of_nodes() -> Vec<String> {
    ROWS.iter().filter_map(|row| row.variable).map(String::from).collect()
}

/// The variables of other commands, and those that `swimring run` sets. A test of the command checks the list.
pub const OF_OTHER_COMMANDS: &[&str] = &[
    "SWIMRING_ADMIN_TOKEN",
    "SWIMRING_ALLOW_DEAD",
    "SWIMRING_CA",
    "SWIMRING_CLUSTER",
    "SWIMRING_CRON",
    "SWIMRING_DAYS",
    "SWIMRING_DUE_MS",
    "SWIMRING_EVERY",
    "SWIMRING_FENCE",
    "SWIMRING_FOLLOW",
    "SWIMRING_FORCE",
    "SWIMRING_HOST",
    "SWIMRING_JSON",
    "SWIMRING_NODES",
    "SWIMRING_OUT",
    "SWIMRING_RATE",
    "SWIMRING_REPLACE",
    "SWIMRING_ROLLING",
    "SWIMRING_RUN",
    "SWIMRING_SECONDS",
    "SWIMRING_SHARD",
    "SWIMRING_SHARDS",
    "SWIMRING_STOP_WITHIN",
    "SWIMRING_TIMEOUT",
    "SWIMRING_TIME_ZONE",
    "SWIMRING_TTL",
    "SWIMRING_WAIT",
    "SWIMRING_WAIT_SECONDS",
    "SWIMRING_WATCH",
    "SWIMRING_WORK",
];

/// The environment, without blank values.
pub fn set_variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .filter(|(_, value)| !is_blank(value))
        .collect()
}

/// Whether a variable has nothing but spaces, or empty quotes.
pub fn is_blank(value: &str) -> bool {
    unquoted(value).is_empty()
}

/// The variables in `set` that are not among `own`. Those among `all` belong to other commands and are skipped, unless a node starts and
/// the value holds seeds.
pub fn unused_variables(set: &BTreeMap<String, String>, own: &[String], all: &[String]) -> Vec<UnusedVariable> {
    let takes_seeds = own.iter().any(|name| name == SEED);
    let ours = set.iter().filter(|(name, _)| intended_name(name).starts_with(PREFIX) && !own.contains(name));
    let ours = ours.filter(|(name, _)| !is_service_link(name, set)).map(|(name, value)| UnusedVariable {
        name: name.clone(),
        suggestion: suggestion(name, own).or_else(|| suggestion(name, all)),
        holds_seeds: seeds_in(value).next().is_some() && seeds_in(value).all(is_seed),
    });
    ours.filter(|unused| !all.contains(&unused.name) || takes_seeds && unused.holds_seeds).collect()
}

/// In upper case, and without what a file of variables may have put before it.
pub fn intended_name(name: &str) -> String {
    name.trim_start_matches('\u{feff}').trim().trim_start_matches("export ").to_uppercase()
}

/// Whether Kubernetes has set this variable for a service. A service called `swimring` sets SWIMRING_SERVICE_HOST,
/// SWIMRING_PORT and more in every container.
pub fn is_service_link(name: &str, set: &BTreeMap<String, String>) -> bool {
    let services = set.keys().filter_map(|name| name.strip_suffix("_SERVICE_HOST"));
    let mut rests = services.filter_map(|service| name.strip_prefix(service));
    rests.any(|rest| rest.starts_with("_SERVICE_") || rest == "_PORT" || rest.starts_with("_PORT_"))
}

/// The variable in `known` that was probably meant by `name`.
fn suggestion(name: &str, known: &[String]) -> Option<String> {
    let name = intended_name(name);
    let words = name.strip_prefix(PREFIX)?;
    let key = |known: &String| known.strip_prefix(PREFIX).unwrap_or(known).to_owned();
    // At most one wrong letter in three, and two in all: NODES must not match PRESET.
    let is_near = |known: &&String| distance(words, &key(known)) <= (words.len() / 3).min(2);
    let misspelt = known.iter().filter(is_near).min_by_key(|known| distance(words, &key(known)));
    let plural = format!("_{words}_");
    let singular = format!("_{words}_").replace("S_", "_");
    let within =
        |known: &&String| [&plural, &singular].iter().any(|words| words.contains(&format!("_{}_", key(known))));
    let extended = || known.iter().filter(within).max_by_key(|known| known.len());
    let renamed = || {
        let of_word =
            |word: &str| SYNONYMS.iter().find(|(synonym, _)| *synonym == word).map(|(_, suggestion)| *suggestion);
        let suggestion = words.split('_').find_map(of_word)?;
        known.iter().find(|known| *known == suggestion)
    };
    misspelt.or_else(extended).or_else(renamed).cloned()
}

/// The name in `known` that was probably meant by `name`.
pub fn nearest<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
    let near = known.iter().min_by_key(|known| distance(name, known))?;
    (distance(name, near) <= (name.len() / 3).clamp(1, 3)).then_some(near)
}

/// The edit distance (Levenshtein) between two words.
fn distance(one: &str, other: &str) -> usize {
    let mut row: Vec<usize> = (0..=other.chars().count()).collect();
    for (at, letter) in one.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], at + 1);
        for (column, replaced) in other.chars().enumerate() {
            let dropped = row[column + 1] + 1;
            let added = row[column] + 1;
            let kept = diagonal + usize::from(letter != replaced);
            diagonal = std::mem::replace(&mut row[column + 1], kept.min(dropped).min(added));
        }
    }
    row.last().copied().unwrap_or_default()
}
