//! Makes the flags of `swimring node` from the table of options, and parses the types that the table cannot name.

use clap::builder::{FalseyValueParser, OsStringValueParser, PossibleValuesParser};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueHint};
use swimring::Eviction;
use swimring::certs::InvalidToken;
use swimring::front::FrontSettings;
use swimring::server::admin::AdminAddress;
use swimring_runtime::options::given::{Given, InvalidValue, Source};
use swimring_runtime::options::row::{Form, Row, Scope};
use swimring_runtime::options::table::{NodeOptions, ROWS};
use swimring_runtime::transport::identity_source::IdentitySource;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

use super::addresses::default_of;
use super::front;
use crate::command::config;

/// All options, parsed.
pub(in crate::command) struct NodeArgs {
    pub(super) options: NodeOptions,
    /// Only `swimring config` does without one. An invalid token fails later, with the exit code of other identities.
    pub(super) identity: Option<Result<IdentitySource, InvalidToken>>,
    pub(super) eviction: Eviction,
    pub(super) admin: Option<AdminAddress>,
    pub(super) log: Targets,
    pub(super) front: FrontSettings,
}

impl NodeArgs {
    pub(in crate::command) fn parse(given: &Given) -> Result<Self, InvalidValue> {
        let options = NodeOptions::parse(given)?;
        Ok(Self {
            identity: options.identity_source(given),
            eviction: options.eviction.choice(Eviction::ALL)?,
            admin: options.admin.optional(str::parse)?,
            log: options.log.one(log)?,
            front: front::settings(&options)?,
            options,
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
pub(in crate::command) fn explain(InvalidValue { row, text, problem }: InvalidValue) -> String {
    // `redact` finds misplaced secrets only in UTF-8.
    let text = match text.to_str() {
        Some(text) if !row.is_secret => format!(" '{text}'"),
        _ => String::new(),
    };
    format!("invalid value{text} for '--{} <{}>': {problem}", row.field.unwrap_or(row.flag), row.value)
}

impl FromArgMatches for NodeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = given_by_environment();
        for row in ROWS.iter().filter(|row| matches.value_source(row.id) == Some(ValueSource::CommandLine)) {
            given.set(row.id, Source::CommandLine, matches.get_raw(row.id).unwrap_or_default());
        }
        let error = |problem: String| clap::Error::raw(ErrorKind::ValueValidation, problem + "\n");
        config::apply(&mut given).map_err(error)?;
        let hint = "\n\nFor more information, try '--help'.";
        let args = Self::parse(&given).map_err(|invalid| error(explain(invalid) + hint))?;
        if args.identity.is_none() {
            let missing = "a node needs SWIMRING_TOKEN, --token-file or --identity: see `swimring certs --help`";
            return Err(clap::Error::raw(ErrorKind::MissingRequiredArgument, missing));
        }
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for NodeArgs {
    fn augment_args(command: Command) -> Command {
        command.args(ROWS.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn flag(row: &'static Row) -> Arg {
    let heading = (row.scope == Scope::FrontDoor).then_some("Front door");
    let flag = Arg::new(row.id).long(row.flag).help(row.help).help_heading(heading).hide(row.is_hidden);
    let flag = flag.env(row.variable).hide_env_values(row.is_secret);
    let flag = match row.form {
        Form::Switch => return flag.action(ArgAction::SetTrue).value_parser(FalseyValueParser::new()),
        Form::Single => flag,
        Form::AnyText => flag.allow_hyphen_values(true),
        Form::Repeated | Form::CommaSeparated => flag.action(ArgAction::Append),
    };
    let flag = flag.value_name(row.value).default_value(default_of(row));
    if !row.choices.is_empty() {
        return flag.value_parser(PossibleValuesParser::new(&row.choices)).ignore_case(true);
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
