//! Environment variables: empty ones count as unset, and the user hears about those that no option reads.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::{self, Display, Formatter};

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, Parser};
use swimring::is_seed;

use super::{config, run};

const PREFIX: &str = "SWIMRING_";
/// The variable of `--seed`.
pub(super) const SEED: &str = "SWIMRING_SEED";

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
pub(super) struct UnusedVariable {
    pub(super) name: String,
    /// The variable that the user probably meant.
    suggestion: Option<String>,
    /// Whether the value is a list of addresses.
    holds_seeds: bool,
}

impl UnusedVariable {
    /// Whether the user probably meant to set seeds.
    pub(super) fn looks_like_seeds(&self) -> bool {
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

/// Parses the command line and the environment. Also returns the variables that have no effect.
pub(super) fn parse<C: Parser>() -> Result<(C, Vec<UnusedVariable>), clap::Error> {
    let mut command = hide_values(C::command());
    if let Some(path) = config::requested_path() {
        let applied = config::apply(command.clone(), &path);
        command = applied.map_err(|problem| clap::Error::raw(ErrorKind::ValueValidation, problem + "\n"))?;
    }
    let matches = match ignore_empty(command.clone()).try_get_matches() {
        // Parse again, so that the help shows the variables of all options, even of those whose variable is empty.
        Err(help) if help.kind() == ErrorKind::DisplayHelp => command.clone().try_get_matches(),
        matches => matches,
    }?;
    let unused = unused(&command, &matches, &set_variables());
    let asked = C::from_arg_matches(&matches).map_err(|problem| problem.format(&mut command))?;
    Ok((asked, unused))
}

/// The environment, without blank values.
fn set_variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
        .filter(|(_, value)| !is_blank(value))
        .collect()
}

fn is_blank(value: &str) -> bool {
    value.trim().is_empty()
}

/// Hides the values of variables in the help: the user may have put a secret where a path belongs.
fn hide_values(command: Command) -> Command {
    command.mut_args(|option| option.hide_env_values(true)).mut_subcommands(hide_values)
}

/// Treats empty variables as unset: Compose files and manifests pass `SWIMRING_X=${X}` on even if X is not set.
fn ignore_empty(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var(name).is_ok_and(|value| is_blank(&value));
    let read = |option: Arg| {
        let reads_nothing = option.get_env().is_some_and(is_empty);
        if reads_nothing { option.env(None) } else { option }
    };
    command.mut_args(read).mut_subcommands(ignore_empty)
}

/// The variables that the options of `command` read.
fn variables(command: &Command) -> Vec<String> {
    let of_options = command.get_arguments().filter_map(|option| option.get_env()?.to_str().map(str::to_owned));
    of_options.collect()
}

fn all_variables(command: &Command) -> Vec<String> {
    let of_others = command.get_subcommands().flat_map(all_variables);
    variables(command).into_iter().chain(of_others).collect()
}

/// The variables in `set` that no option of the running subcommand reads. Variables of other subcommands are skipped,
/// unless a node starts and the value holds seeds.
fn unused(command: &Command, matches: &ArgMatches, set: &BTreeMap<String, String>) -> Vec<UnusedVariable> {
    let mut running = command;
    let mut chosen = matches.subcommand();
    while let Some((name, matches)) = chosen {
        running = running.find_subcommand(name).unwrap_or(running);
        chosen = matches.subcommand();
    }
    let own = variables(running);
    let mut all = all_variables(command);
    all.extend(run::VARIABLES.map(String::from));
    let takes_seeds = own.iter().any(|name| name == SEED);
    let ours = set.iter().filter(|(name, _)| name.to_uppercase().starts_with(PREFIX) && !own.contains(name));
    let ours = ours.filter(|(name, _)| !is_service_link(name, set)).map(|(name, value)| UnusedVariable {
        name: name.clone(),
        suggestion: suggestion(name, &own).or_else(|| suggestion(name, &all)),
        holds_seeds: seeds_in(value).next().is_some() && seeds_in(value).all(is_seed),
    });
    ours.filter(|unused| !all.contains(&unused.name) || takes_seeds && unused.holds_seeds).collect()
}

/// Whether Kubernetes has set this variable for a service. A service called `swimring` sets SWIMRING_SERVICE_HOST,
/// SWIMRING_PORT and more in every container.
fn is_service_link(name: &str, set: &BTreeMap<String, String>) -> bool {
    let services = set.keys().filter_map(|name| name.strip_suffix("_SERVICE_HOST"));
    let mut rests = services.filter_map(|service| name.strip_prefix(service));
    rests.any(|rest| rest.starts_with("_SERVICE_") || rest == "_PORT" || rest.starts_with("_PORT_"))
}

/// The variable in `known` that was probably meant by `name`.
fn suggestion(name: &str, known: &[String]) -> Option<String> {
    let name = name.to_uppercase();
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
pub(super) fn nearest<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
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

/// Splits a list of seeds at commas, spaces and line breaks.
pub(super) fn seeds_in(list: &str) -> impl Iterator<Item = &str> {
    list.split(|letter: char| letter == ',' || letter.is_whitespace()).filter(|seed| !seed.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command() -> Command {
        let option = |name: &'static str, variable: &'static str| Arg::new(name).long(name).env(variable);
        let node = ["SEED", "LISTEN", "LISTEN_CALLS", "NAME", "TAG", "LOG", "LOG_FORMAT", "PRESET", "HTTP", "TOKEN"];
        let node = node.map(|name| option(name, format!("{PREFIX}{name}").leak()));
        let admin = [option("ADMIN", "SWIMRING_ADMIN"), option("ADMIN_TOKEN", "SWIMRING_ADMIN_TOKEN")];
        let demo = Command::new("demo").arg(option("NODES", "SWIMRING_NODES"));
        let subcommands = [Command::new("node").args(node), Command::new("members").args(admin), demo];
        Command::new("swimring").subcommands(subcommands)
    }

    /// The warnings for these variables when this subcommand runs.
    fn warnings(subcommand: &str, set: &[(&str, &str)]) -> Vec<(String, Option<String>, bool)> {
        let matches = command().get_matches_from(["swimring", subcommand]);
        let set = set.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let unused = unused(&command(), &matches, &set).into_iter();
        unused.map(|unused| (unused.name.clone(), unused.suggestion.clone(), unused.looks_like_seeds())).collect()
    }

    #[test]
    fn a_warning_about_an_unused_variable_suggests_the_right_one() {
        for (name, suggestion) in [
            ("SWIMRING_SEEDS", "SWIMRING_SEED"),
            ("SWIMRING_SEED_NODES", "SWIMRING_SEED"),
            ("SWIMRING_CLUSTER_SEEDS", "SWIMRING_SEED"),
            ("SWIMRING_PEERS", "SWIMRING_SEED"),
            ("SWIMRING_JOIN", "SWIMRING_SEED"),
            ("swimring_seed", "SWIMRING_SEED"),
            ("SWIMRING_TAGS", "SWIMRING_TAG"),
            ("SWIMRING_LOG_LEVEL", "SWIMRING_LOG"),
            ("SWIMRING_NODE_NAME", "SWIMRING_NAME"),
            ("SWIMRING_LISTEN_CALL", "SWIMRING_LISTEN_CALLS"),
            ("SWIMRING_BIND_ADDR", "SWIMRING_LISTEN"),
            ("SWIMRING_JOIN_TOKEN", "SWIMRING_TOKEN"),
        ] {
            let expected = (name.to_owned(), Some(suggestion.to_owned()), suggestion == SEED);
            assert_eq!(warnings("node", &[(name, "x")]), [expected]);
        }
        assert_eq!(warnings("node", &[("SWIMRING_COLOUR", "x")]), [("SWIMRING_COLOUR".into(), None, false)]);
    }

    #[test]
    fn variables_of_other_subcommands_are_ignored_unless_a_node_misses_its_seeds() {
        assert_eq!(
            warnings("node", &[("SWIMRING_SEED", "a:1"), ("SWIMRING_ADMIN", "a.sock"), ("SWIMRING_NODES", "5")]),
            []
        );
        assert_eq!(warnings("members", &[("SWIMRING_SEED", "a:1"), ("PATH", "/bin")]), []);
        let seeds = warnings("node", &[("SWIMRING_NODES", "a:7946 b:7946")]);
        assert_eq!(seeds, [("SWIMRING_NODES".into(), Some("SWIMRING_SEED".into()), true)]);
    }

    #[test]
    fn variables_that_kubernetes_sets_for_a_service_are_ignored() {
        let links = [
            ("SWIMRING_SERVICE_HOST", "10.0.0.1"),
            ("SWIMRING_SERVICE_PORT", "7946"),
            ("SWIMRING_SERVICE_PORT_GOSSIP", "7946"),
            ("SWIMRING_PORT", "udp://10.0.0.1:7946"),
            ("SWIMRING_PORT_7946_UDP_ADDR", "10.0.0.1"),
        ];
        assert_eq!(warnings("node", &links), []);
        assert_eq!(warnings("node", &links[3..]).len(), 2, "without that service, they are reported");
    }
}
