//! Environment variables: empty ones count as unset, and the user hears about those that no option reads.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, Parser};
use swimring_runtime::options::variables::{UnusedVariable, is_blank, set_variables, unused_variables};

use super::run;

/// Parses the command line and the environment. Also returns the variables that have no effect.
pub(super) fn parse<C: Parser>(definition: Command) -> Result<(C, Vec<UnusedVariable>), clap::Error> {
    let mut command = hide_values(definition);
    let matches = match ignore_empty(command.clone()).try_get_matches() {
        // Parse again, so that the help shows the variables of all options, even of those whose variable is empty.
        Err(help) if help.kind() == ErrorKind::DisplayHelp => command.clone().try_get_matches(),
        matches => matches,
    }?;
    let unused = unused(&command, &matches, &set_variables());
    let asked = C::from_arg_matches(&matches).map_err(|problem| match problem.kind() {
        ErrorKind::ValueValidation => problem,
        // Adds the usage.
        _ => problem.format(&mut command),
    })?;
    Ok((asked, unused))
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
    unused_variables(set, &own, &all)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;
    use swimring_runtime::options::variables::{OF_OTHER_COMMANDS, PREFIX, SEED, of_nodes};

    use super::*;

    #[test]
    fn the_library_knows_all_variables_of_the_command() {
        let command = crate::command::Cli::command();
        assert_eq!(of_nodes(), variables(command.find_subcommand("node").unwrap()));
        let known = of_nodes().into_iter().chain(OF_OTHER_COMMANDS.iter().map(ToString::to_string));
        let all = all_variables(&command).into_iter().chain(run::VARIABLES.map(String::from));
        assert_eq!(known.collect::<BTreeSet<_>>(), all.collect());
    }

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
            ("\u{feff}SWIMRING_SEED", "SWIMRING_SEED"),
            ("export SWIMRING_SEED", "SWIMRING_SEED"),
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
