//! The configuration file of a node: a TOML file whose fields are the options of `swimring node`. Variables and options override it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use swimring::certs::contains_token;
use swimring_runtime::options::text_file::read;
use swimring_runtime::options::variables::nearest;
use toml::de::{DeTable, DeValue};

use super::{Failure, WRONG_USAGE};

/// The subcommand that reads the file.
const NODE: &str = "node";
/// The option and the variable that name the file.
const OPTION: &str = "--config";
pub(super) const VARIABLE: &str = "SWIMRING_CONFIG";
/// The table of the file that holds tags, and the argument that takes them.
const TAG: &str = "tag";
const TAGS: &str = "environment_tags";
/// Options whose values are not shown.
const SECRETS: [&str; 2] = ["redis_password", "token"];

/// A field of the file.
#[derive(Debug, PartialEq, Eq)]
struct Field {
    name: String,
    line: usize,
    values: Vec<String>,
}

/// A mistake in the file.
#[derive(Debug)]
struct Mistake {
    line: usize,
    problem: String,
}

/// The file that the command line or the environment names, if a node is to be started.
pub(super) fn requested_path() -> Option<PathBuf> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    if arguments.first().is_none_or(|first| first != NODE) {
        return None;
    }
    let named = |(at, argument): (usize, &OsString)| {
        let text = argument.to_str()?;
        match text.strip_prefix(OPTION)? {
            "" => arguments.get(at + 1).cloned(),
            rest => rest.strip_prefix('=').map(OsString::from),
        }
    };
    let given = arguments.iter().enumerate().take_while(|(_, argument)| *argument != "--").find_map(named);
    let variable = || std::env::var_os(VARIABLE).filter(|path| !path.to_string_lossy().trim().is_empty());
    given.or_else(variable).map(PathBuf::from)
}

/// Makes the fields of a file the defaults of the node's options.
///
/// # Errors
/// Names the file, the line, and what is wrong there.
pub(super) fn apply(command: Command, path: &Path) -> Result<Command, String> {
    let file = path.display();
    let text = read(path).map_err(|problem| format!("{file}: {problem}"))?;
    let fields = parse(&text).map_err(|Mistake { line, problem }| format!("{file}, line {line}: {problem}"))?;
    let node = command.find_subcommand(NODE).expect("there is such a command").clone();
    for Field { name, line, values } in &fields {
        check(&node, name, values).map_err(|problem| format!("{file}, line {line}: {problem}"))?;
    }
    Ok(command.mut_subcommand(NODE, |mut node| {
        for field in fields {
            let id = argument_of(&field.name);
            // The help shows defaults.
            let is_hidden = is_secret(&id, &field.values);
            // The program runs with one file, so the leak is bounded.
            let values: Vec<&'static str> = field.values.into_iter().map(|value| &*value.leak()).collect();
            node = node.mut_arg(id, |argument| argument.default_values(values).hide_default_value(is_hidden));
        }
        node
    }))
}

/// Whether the values of an argument must not be shown. The user may have put a key or a token where its path belongs.
fn is_secret(id: &str, values: &[String]) -> bool {
    SECRETS.contains(&id) || values.iter().any(|value| value.contains("PRIVATE KEY") || contains_token(value))
}

/// The name that clap uses for an option.
fn argument_of(name: &str) -> String {
    match name {
        TAG => TAGS.into(),
        "seed" => "seeds".into(),
        _ => name.replace('-', "_"),
    }
}

fn check(node: &Command, name: &str, values: &[String]) -> Result<(), String> {
    let options = || node.get_arguments().filter(|option| !option.is_hide_set()).filter_map(|option| option.get_long());
    if !options().any(|option| option == name) || name == "config" {
        let known: Vec<String> = options().map(str::to_owned).collect();
        let nearest = nearest(name, &known).map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
        return Err(format!("there is no option {name:?}{nearest}"));
    }
    let is_flag =
        node.get_arguments().any(|option| option.get_long() == Some(name) && !option.get_action().takes_values());
    if is_flag {
        let is_valid = matches!(values, [value] if value == "true" || value == "false");
        return if is_valid { Ok(()) } else { Err(format!("{name:?} takes true or false")) };
    }
    let given = values.iter().map(|value| format!("--{name}={value}"));
    let arguments = [NODE.to_owned()].into_iter().chain(given);
    let node = node.clone().args_override_self(true).mut_args(|argument| argument.env(None));
    match node.try_get_matches_from(arguments) {
        Err(_) if values.iter().any(|value| contains_token(value)) => Err(format!("{name:?} does not take a token")),
        Err(problem) if problem.use_stderr() => {
            let text = problem.render().to_string();
            let first = text.lines().next().unwrap_or_default();
            Err(first.strip_prefix("error: ").unwrap_or(first).to_owned())
        }
        _ => Ok(()),
    }
}

/// The fields of a file, or its first mistake.
fn parse(text: &str) -> Result<Vec<Field>, Mistake> {
    let line_at = |position: usize| text[..position.min(text.len())].matches('\n').count() + 1;
    let table = DeTable::parse(text).map_err(|problem| Mistake {
        line: problem.span().map_or(1, |span| line_at(span.start)),
        problem: problem.message().to_owned(),
    })?;
    let fields = table.get_ref().iter().map(|(name, value)| {
        let line = line_at(name.span().start);
        let name = name.get_ref().replace('_', "-").to_lowercase();
        let values = values(&name, value.get_ref()).map_err(|problem| Mistake { line, problem })?;
        Ok(Field { name, line, values })
    });
    fields.collect()
}

fn values(name: &str, value: &DeValue<'_>) -> Result<Vec<String>, String> {
    if name == TAG
        && let Some(tags) = value.as_table()
    {
        return tags
            .iter()
            .map(|(key, value)| Ok(format!("{}={}", key.get_ref(), single(name, value.get_ref())?)))
            .collect();
    }
    match value.as_array() {
        Some(all) => all.iter().map(|value| single(name, value.get_ref())).collect(),
        None => Ok(vec![single(name, value)?]),
    }
}

fn single(name: &str, value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => Ok(number.to_string()),
        // Options that take whole numbers also take `2e6`.
        DeValue::Float(number) if number.as_str().contains(['e', 'E']) => Ok(number.as_str().into()),
        DeValue::Boolean(truth) => Ok(truth.to_string()),
        other => Err(format!("{name:?} takes a text or a whole number, not a {}", other.type_str())),
    }
}

/// Checks a file without starting a node.
pub(super) fn check_file(command: Command, path: &Path) -> Result<ExitCode, Failure> {
    apply(command, path).map_err(|problem| Failure(WRONG_USAGE, problem))?;
    let text = read(path).map_err(|problem| Failure(WRONG_USAGE, problem))?;
    for field in parse(&text).unwrap_or_default().iter().filter(|field| field.name == "token") {
        if let Err(problem) = field.values.concat().parse::<swimring::certs::Token>() {
            return Err(Failure(WRONG_USAGE, format!("{}, line {}: {problem}", path.display(), field.line)));
        }
    }
    outln!("{} can be used", path.display());
    Ok(ExitCode::SUCCESS)
}

/// Prints each option of a node, and where its value comes from.
pub(super) fn show(command: Command, path: Option<&Path>) -> Result<ExitCode, Failure> {
    let variable = std::env::var_os(VARIABLE).map(PathBuf::from);
    let path = path.map(Path::to_owned).or(variable);
    let (command, fields) = match &path {
        Some(path) => {
            let command = apply(command, path).map_err(|problem| Failure(WRONG_USAGE, problem))?;
            let text = read(path).map_err(|problem| Failure(WRONG_USAGE, problem))?;
            (command, parse(&text).unwrap_or_default())
        }
        None => (command, Vec::new()),
    };
    let matches = command.clone().try_get_matches_from(["swimring", NODE]);
    let matches = matches.map_err(|problem| Failure(WRONG_USAGE, problem.render().to_string()))?;
    let node = command.find_subcommand(NODE).expect("there is such a command");
    let matches = matches.subcommand_matches(NODE).expect("that command was parsed");
    for option in node.get_arguments() {
        let id = option.get_id().as_str();
        let name = if id == TAGS { TAG } else { option.get_long().unwrap_or(id) };
        let is_shown =
            (!option.is_hide_set() || id == TAGS) && id != "tags" && !["help", "version", "config"].contains(&id);
        if !is_shown {
            continue;
        }
        let Some(values) = raw_values(matches, id) else {
            if let Some(value) = default_without_memory_limit(id) {
                outln!("{name:<16} {value:<32} # default");
            }
            continue;
        };
        let value = if is_secret(id, &values) { "(not shown)".into() } else { values.join(", ") };
        let field = fields.iter().find(|field| argument_of(&field.name) == id);
        let source = match (matches.value_source(id), field, &path) {
            (Some(ValueSource::EnvVariable), ..) => {
                option.get_env().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
            }
            (_, Some(field), Some(path)) => format!("{}, line {}", path.display(), field.line),
            _ => "default".into(),
        };
        outln!("{name:<16} {value:<32} # {source}");
    }
    Ok(ExitCode::SUCCESS)
}

/// The defaults that a node computes when it starts. Under a memory limit they may be lower, which the node logs.
fn default_without_memory_limit(id: &str) -> Option<String> {
    let usual = swimring::StoreLimits::default();
    match id {
        "max_entries" => Some(usual.entries_max.to_string()),
        "max_memory" => Some(format!("{}GiB", usual.bytes_max >> 30)),
        _ => None,
    }
}

fn raw_values(matches: &ArgMatches, id: &str) -> Option<Vec<String>> {
    let values = matches.try_get_raw(id).ok()??;
    Some(values.map(|value| value.to_string_lossy().into_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(name: &str, line: usize, values: &[&str]) -> Field {
        Field { name: name.into(), line, values: values.iter().map(|value| (*value).to_owned()).collect() }
    }

    #[test]
    fn fields_are_options_and_know_their_line() {
        let text = "listen = \"10.0.0.7:7946\"\r\nseed = [\"a:1\", \"b:2\"]\r\n\r\nMax_Entries = 1_000\nexpect = 2e6\n[tag]\nrole = \"web\"\n";
        let mut fields = parse(text).unwrap();
        fields.sort_by_key(|field| field.line);
        let expected = [
            field("listen", 1, &["10.0.0.7:7946"]),
            field("seed", 2, &["a:1", "b:2"]),
            field("max-entries", 4, &["1000"]),
            field("expect", 5, &["2e6"]),
            field("tag", 6, &["role=web"]),
        ];
        assert_eq!(fields, expected);
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        for (text, line, problem) in [
            ("listen = \"a\"\nlisten = \"b\"\n", 2, "duplicate key"),
            ("\n\nlinger = 1.5\n", 3, "a whole number"),
            ("weight = \n", 1, ""),
        ] {
            let mistake = parse(text).unwrap_err();
            assert_eq!(mistake.line, line, "{text}");
            assert!(mistake.problem.contains(problem), "{text}: {mistake:?}");
        }
    }
}
