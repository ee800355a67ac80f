//! What the table says about an option, apart from its type.

use super::variables::PREFIX;

#[derive(Default)]
pub struct Row {
    /// The field of `NodeOptions`.
    pub id: &'static str,
    /// The name on the command line, without `--`.
    pub flag: &'static str,
    pub variable: Option<&'static str>,
    /// The name in the configuration file.
    pub field: Option<&'static str>,
    pub help: &'static str,
    /// The title of its group in the help and in the manual.
    pub heading: &'static str,
    /// What stands for the value in the help.
    pub value: &'static str,
    pub default: Option<&'static str>,
    pub choices: Vec<&'static str>,
    pub form: Form,
    pub kind: Kind,
    pub scope: Scope,
    /// No output shows the value.
    pub is_secret: bool,
    /// The help and the manual leave the flag out.
    pub is_hidden: bool,
}

/// Which values a flag takes.
#[derive(Default, PartialEq, Eq)]
pub enum Form {
    #[default]
    Single,
    /// One value that may begin with a hyphen. Otherwise an error would show PEM text as an unknown flag.
    AnyText,
    Repeated,
    /// Repeated, and split at commas.
    CommaSeparated,
    Switch,
}

/// What a value can contain, and so which mistakes in it can be corrected.
#[derive(Copy, Clone, Default, PartialEq, Eq)]
pub enum Kind {
    /// A word, a number or an address. Its parser refuses what is left after quotes and comments.
    #[default]
    Word,
    Text,
    Tag,
    Password,
    Path,
    SaveDirectory,
}

/// What an option configures.
#[derive(Default, PartialEq, Eq)]
pub enum Scope {
    AllNodes,
    Store,
    #[default]
    Standalone,
}

impl Row {
    /// Leaks the names that it derives, because the table is built once.
    pub(super) fn new(id: &'static str, help: &'static str) -> Self {
        let flag: &str = id.replace('_', "-").leak();
        let variable = format!("{PREFIX}{}", id.to_uppercase()).leak();
        Self { id, flag, variable: Some(variable), field: Some(flag), help: help.trim(), ..Self::default() }
    }

    pub fn takes_several(&self) -> bool {
        matches!(self.form, Form::Repeated | Form::CommaSeparated)
    }

    pub fn is_address_to_listen_on(&self) -> bool {
        self.value == "IP:PORT"
    }

    /// Whether `Builder::from_env` reads the option.
    pub fn is_embedded(&self) -> bool {
        matches!(self.scope, Scope::AllNodes | Scope::Store)
    }
}
