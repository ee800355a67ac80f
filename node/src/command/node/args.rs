//! Makes the flags of `swimring node` from the table of options, and parses the types that the table cannot name.

use std::ffi::{OsStr, OsString};

use clap::builder::{FalseyValueParser, OsStringValueParser, PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueHint};
use swimring::Eviction;
use swimring::certs::InvalidToken;
use swimring::front::FrontSettings;
use swimring::server::admin::AdminAddress;
use swimring_runtime::credentials::identity_source::IdentitySource;
use swimring_runtime::options::given::{Given, InvalidValue, Source};
use swimring_runtime::options::meaning::Machine;
use swimring_runtime::options::row::{Form, Row};
use swimring_runtime::options::table::{NodeOptions, ROWS};
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

use super::addresses::default_of;
use super::front;
use crate::command::config;

const NO_CREDENTIALS: &str = "a node needs SWIMRING_TOKEN, --token-file or --identity

To try Swimring on this machine, run one of these:
  swimring dev
  swimring node --dev

For production, create the token of a cluster:
  swimring certs ca --cluster NAME --out ca
  swimring certs token --ca ca > token
  swimring node --token-file token";

/// The texts of all options, from the flags, the variables and the file.
pub(in crate::command) struct NodeFlags(pub(in crate::command) Given);

/// All options, parsed.
pub(in crate::command) struct NodeArgs {
    pub(in crate::command) options: NodeOptions,
    /// Only `swimring config` does without one. An invalid token fails later, with the exit code of other identities.
    pub(super) identity: Option<Result<IdentitySource, InvalidToken>>,
    pub(super) eviction: Eviction,
    pub(super) admin: Option<AdminAddress>,
    pub(super) log: Targets,
    pub(super) front: FrontSettings,
    /// The texts of the options, as they were understood.
    pub(in crate::command) given: Given,
    /// About settings that are valid, and probably a mistake.
    pub(in crate::command) warnings: Vec<String>,
}

impl NodeArgs {
    /// The options of a node that is about to start.
    pub(super) fn of(NodeFlags(given): NodeFlags) -> Result<Self, String> {
        let args = Self::parse(given).map_err(explain)?;
        if args.identity.is_none() { Err(NO_CREDENTIALS.into()) } else { Ok(args) }
    }

    pub(in crate::command) fn parse(mut given: Given) -> Result<Self, InvalidValue> {
        let mut warnings = given.interpret(&Machine::this())?;
        let options = NodeOptions::parse(&given)?;
        warnings.extend(options.warnings());
        Ok(Self {
            identity: options.identity_source(&given),
            eviction: options.eviction.choice(Eviction::ALL)?,
            admin: options.admin.optional(str::parse)?,
            log: options.log.one(log)?,
            front: front::settings(&options)?,
            options,
            given,
            warnings,
        })
    }
}

/// The defaults, and the variables of this process.
pub(in crate::command) fn given_by_environment() -> Given {
    let mut given = Given::defaults();
    for row in ROWS.iter() {
        given.set(row.id, Source::Default, default_of(row));
    }
    given.set_variables(|row| std::env::var_os(row.variable?));
    given
}

/// Words an error as clap does for the other commands.
pub(in crate::command) fn explain(InvalidValue { row, source, text, problem }: InvalidValue) -> String {
    // `redact` finds misplaced secrets only in UTF-8.
    let text = match text.to_str() {
        Some(text) if !row.is_secret => format!(" '{text}'"),
        _ => String::new(),
    };
    let flag = row.field.unwrap_or(row.flag);
    let usage = if row.form == Form::Switch { format!("--{flag}") } else { format!("--{flag} <{}>", row.value) };
    let origin = match row.variable {
        Some(variable) if source == Source::Variable => format!(" (set by {variable})"),
        _ => String::new(),
    };
    format!("invalid value{text} for '{usage}': {problem}{origin}")
}

impl FromArgMatches for NodeFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = given_by_environment();
        for row in ROWS.iter().filter(|row| matches.value_source(row.id) == Some(ValueSource::CommandLine)) {
            given.set(row.id, Source::CommandLine, matches.get_raw(row.id).unwrap_or_default());
        }
        let error = |problem: String| clap::Error::raw(ErrorKind::ValueValidation, problem + "\n");
        config::apply(&mut given).map_err(error)?;
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for NodeFlags {
    fn augment_args(command: Command) -> Command {
        command.args(ROWS.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Shows choices in the help and in completions, and accepts any text.
#[derive(Clone)]
struct Choices(&'static [&'static str]);

impl TypedValueParser for Choices {
    type Value = OsString;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, text: &OsStr) -> Result<OsString, clap::Error> {
        Ok(text.into())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().map(PossibleValue::new)))
    }
}

/// Clap accepts any value for the flag, because the table parses it, like that of the variable and the field.
fn flag(row: &'static Row) -> Arg {
    let flag = Arg::new(row.id).long(row.flag).help(row.help).help_heading(row.heading).hide(row.is_hidden);
    let flag = flag.env(row.variable).hide_env_values(row.is_secret);
    let flag = match row.form {
        Form::Switch => return flag.action(ArgAction::SetTrue).value_parser(FalseyValueParser::new()),
        Form::Single => flag,
        Form::AnyText => flag.allow_hyphen_values(true),
        Form::Repeated | Form::CommaSeparated => flag.action(ArgAction::Append),
    };
    let flag = flag.value_name(row.value).default_value(default_of(row));
    if !row.choices.is_empty() {
        return flag.value_parser(Choices(&row.choices));
    }
    let hint = if matches!(row.value, "FILE" | "DIR") { ValueHint::AnyPath } else { ValueHint::Unknown };
    flag.value_parser(OsStringValueParser::new()).value_hint(hint)
}

/// Parses a log filter. `Targets` would take an unknown level for the name of a module, and log nothing else.
pub(super) fn log(text: &str) -> Result<Targets, String> {
    // An empty word would count as the level `error`.
    let words: Vec<&str> = text.split(',').map(str::trim).filter(|word| !word.is_empty()).collect();
    let stray = words.iter().find(|word| {
        let names_a_module = word.contains('=') || word.starts_with("swimring");
        !names_a_module && word.parse::<LevelFilter>().is_err()
    });
    match stray {
        Some(word) => Err(format!("{word:?} is neither off, error, warn, info, debug, trace nor MODULE=LEVEL")),
        None => words.join(",").parse().map_err(|problem: ParseError| problem.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_filter_may_have_spaces_and_a_comma_too_many() {
        for text in ["info", " INFO ", "info,", ",info", "swimring=debug , info,"] {
            assert_eq!(log(text).unwrap().default_level(), Some(LevelFilter::INFO), "{text}");
        }
        assert!(log("verbose").is_err());
        assert!(log("swimring=loud").is_err());
    }
}
