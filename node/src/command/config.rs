//! The configuration file of a node: a TOML file whose fields are the options of `swimring node`. Variables and options override it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use swimring::StoreLimits;
use swimring::system::{OperatingSystem, System};
use swimring_runtime::credentials::certs::contains_token;
use swimring_runtime::options::given::{Given, Setting, Source};
use swimring_runtime::options::meaning::Machine;
use swimring_runtime::options::parsers::switch;
use swimring_runtime::options::row::{Form, Row};
use swimring_runtime::options::table::ROWS;
use swimring_runtime::options::text_file::read;
use swimring_runtime::options::variables::nearest;
use swimring_values::store::options::standalone_limits;
use toml::de::{DeTable, DeValue};

use super::node::{NodeArgs, dry_run, explain, given_by_environment};
use super::{Failure, WRONG_USAGE};

/// The table of the file that holds tags.
const TAG: &str = "tag";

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

/// Adds the file that the option `config` names, if any. Returns the file and line of each option in it, by its id.
///
/// # Errors
/// Names the file, the line, and what is wrong there.
pub(super) fn apply(given: &mut Given) -> Result<BTreeMap<&'static str, String>, String> {
    let mut places = BTreeMap::new();
    let mut config = given.setting("config").clone();
    config.interpret(&Machine::this()).map_err(explain)?;
    let Some(path) = config.texts.first().map(PathBuf::from) else { return Ok(places) };
    let file = path.display();
    let text = read(&path).map_err(|problem| format!("{file}: {problem}"))?;
    let fields = parse(&text).map_err(|Mistake { line, problem }| format!("{file}, line {line}: {problem}"))?;
    for Field { name, line, values } in fields {
        let place = format!("{file}, line {line}");
        let row = check(&name, &values).map_err(|problem| format!("{place}: {problem}"))?;
        given.set(row.id, Source::File, values);
        places.insert(row.id, place);
    }
    Ok(places)
}

/// Checks a field by itself, so that a mistake shows even while a stronger source overrides it.
fn check(name: &str, values: &[String]) -> Result<&'static Row, String> {
    let Some(row) = ROWS.iter().find(|row| row.field == Some(name)) else {
        let known: Vec<String> = ROWS.iter().filter_map(|row| row.field).map(str::to_owned).collect();
        let nearest = nearest(name, &known).map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
        return Err(format!("there is no option {name:?}{nearest}"));
    };
    if row.form == Form::Switch && !matches!(values, [value] if switch(value).is_ok()) {
        return Err(format!("{name:?} takes true or false"));
    }
    let mut alone = Given::defaults();
    alone.set(row.id, Source::File, values);
    match NodeArgs::parse(alone) {
        Ok(_) => Ok(row),
        Err(_) if values.iter().any(|value| contains_token(value)) => Err(format!("{name:?} does not take a token")),
        // Further lines could be those of a private key.
        Err(invalid) => Err(explain(invalid).lines().next().unwrap_or_default().into()),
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

/// The options that `swimring node --config FILE` would have in this environment.
struct Configuration {
    args: NodeArgs,
    /// See [`apply`].
    places: BTreeMap<&'static str, String>,
}

impl Configuration {
    /// Prints the warnings that the node would log.
    fn read(path: Option<&Path>) -> Result<Self, Failure> {
        let mut given = given_by_environment();
        given.set("config", Source::CommandLine, path);
        let places = apply(&mut given).map_err(Failure::with(WRONG_USAGE))?;
        let args = NodeArgs::parse(given).map_err(|invalid| Failure(WRONG_USAGE, explain(invalid)))?;
        for warning in &args.warnings {
            errln!("swimring: {warning}");
        }
        Ok(Self { args, places })
    }
}

/// Checks a file without starting a node.
pub(super) fn check_file(path: &Path) -> Result<ExitCode, Failure> {
    let Configuration { args, places } = Configuration::read(Some(path))?;
    if let Err(invalid) = args.given.setting("token").optional(str::parse::<swimring::certs::Token>)
        && invalid.source == Source::File
    {
        return Err(Failure(WRONG_USAGE, format!("{}: {}", places["token"], invalid.problem)));
    }
    let file = path.display();
    if args.options.has_empty_seed() {
        errln!("swimring: the seed is set but empty, and --expect is above 1: the node would wait for another one");
    }
    let seed_file = args.options.seed_file.clone();
    dry_run(args).map_err(|Failure(code, problem)| Failure(code, format!("a node would refuse {file}: {problem}")))?;
    // A node waits for this file, so it is no error.
    if let Some(Err(problem)) = seed_file.as_deref().map(read) {
        errln!("swimring: the seed file cannot be read now: {problem}");
    }
    outln!("{file} can be used");
    Ok(ExitCode::SUCCESS)
}

/// Prints each option of a node, and where its value comes from.
pub(super) fn show(path: Option<&Path>) -> Result<ExitCode, Failure> {
    let Configuration { args, places } = Configuration::read(path)?;
    let limits = standalone_limits(&args.options, OperatingSystem.memory_limit());
    for row in ROWS.iter() {
        let setting = args.given.setting(row.id);
        let Some(name) = row.field else { continue };
        let Some(value) = shown_value(setting, limits) else { continue };
        let source = match setting.source {
            Source::Default => "default",
            Source::File => &places[row.id],
            Source::Variable => row.variable.unwrap_or_default(),
            Source::CommandLine => row.flag,
        };
        outln!("{name:<16} {value:<32} # {source}");
    }
    Ok(ExitCode::SUCCESS)
}

fn shown_value(Setting { row, texts, .. }: &Setting, limits: StoreLimits) -> Option<String> {
    if texts.is_empty() {
        return computed_default(row.id, limits);
    }
    let texts: Vec<_> = texts.iter().map(|text| text.to_string_lossy()).collect();
    // The user may have put a key or a token where its path belongs.
    let is_secret = row.is_secret || texts.iter().any(|text| text.contains("PRIVATE KEY") || contains_token(text));
    Some(if is_secret { "(not shown)".into() } else { texts.join(", ") })
}

/// The defaults that a node computes from its budget.
fn computed_default(id: &str, StoreLimits { entries_max, bytes_max }: StoreLimits) -> Option<String> {
    match id {
        "max_entries" => Some(entries_max.to_string()),
        "max_memory" if bytes_max.is_multiple_of(1 << 30) => Some(format!("{}GiB", bytes_max >> 30)),
        "max_memory" => Some(format!("{}MiB", bytes_max >> 20)),
        _ => None,
    }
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
