//! The texts that a user has given for the options, which source wins, and how a text becomes a value.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::PathBuf;

use super::meaning::{Machine, Meaning, meaning_of};
use super::quoting::{bare, unquoted};
use super::row::{Form, Kind, Row};
use super::table::ROWS;
use super::variables::is_blank;

/// Each source overrides those before it.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Default,
    File,
    Variable,
    CommandLine,
}

/// The setting of each option, in the order of the table.
#[derive(Clone)]
pub struct Given(Vec<Setting>);

/// The texts of one option, from its strongest source.
#[derive(Clone)]
pub struct Setting {
    pub row: &'static Row,
    pub source: Source,
    pub texts: Vec<OsString>,
    /// Whether the user has set the option anywhere, even if to nothing.
    pub(super) is_mentioned: bool,
}

pub struct InvalidValue {
    pub row: &'static Row,
    pub source: Source,
    pub text: OsString,
    pub problem: String,
}

impl Given {
    pub fn defaults() -> Self {
        let texts = |row: &Row| row.default.iter().map(OsString::from).collect();
        Self(
            ROWS.iter()
                .map(|row| Setting { row, source: Source::Default, texts: texts(row), is_mentioned: false })
                .collect(),
        )
    }

    /// Sets an option, unless a stronger source has set it.
    pub fn set(&mut self, id: &str, source: Source, texts: impl IntoIterator<Item: AsRef<OsStr>>) {
        let setting = self.0.iter_mut().find(|setting| setting.row.id == id).expect("the table has this option");
        let row = setting.row;
        let texts: Vec<OsString> = texts.into_iter().flat_map(|text| split(row, text.as_ref())).collect();
        setting.is_mentioned |= source != Source::Default;
        if source >= setting.source && !texts.is_empty() {
            setting.source = source;
            setting.texts = texts;
        }
    }

    /// Removes the value of an option that has no default.
    pub fn clear(&mut self, id: &str) {
        let setting = self.0.iter_mut().find(|setting| setting.row.id == id).expect("the table has this option");
        setting.source = Source::Default;
        setting.texts.clear();
    }

    /// Sets each option for which `read` finds a variable that is not blank.
    pub fn set_variables(&mut self, read: impl Fn(&Row) -> Option<OsString>) {
        for row in ROWS.iter() {
            let Some(text) = read(row) else { continue };
            let is_set = !counts_as_unset(row, &text.to_string_lossy());
            self.set(row.id, Source::Variable, is_set.then_some(text));
        }
    }

    /// Replaces each text with what it means, so that it can be parsed. Returns warnings about doubtful ones.
    pub fn interpret(&mut self, machine: &Machine) -> Result<Vec<String>, InvalidValue> {
        let mut warnings = Vec::new();
        for setting in &mut self.0 {
            warnings.extend(setting.interpret(machine)?);
        }
        Ok(warnings)
    }

    pub fn setting(&self, id: &str) -> &Setting {
        self.0.iter().find(|setting| setting.row.id == id).expect("the table has this option")
    }
}

/// Empty quotes count as a value only for a secret, and if a release up to 0.1.4 has filled a directory of that name.
fn counts_as_unset(row: &Row, text: &str) -> bool {
    let meaning = || meaning_of(text, row.kind, Source::Variable, &Machine::this());
    let quotes_count = || row.is_secret || matches!(meaning(), Meaning::Doubtful { .. });
    text.trim().is_empty() || is_blank(text) && !quotes_count()
}

fn split(row: &Row, text: &OsStr) -> Vec<OsString> {
    let Some(list) = text.to_str().filter(|_| row.form == Form::CommaSeparated) else { return vec![text.into()] };
    let list = if row.kind == Kind::Word { bare(list) } else { unquoted(list) };
    list.trim_end_matches(',').split(',').map(OsString::from).collect()
}

impl Setting {
    /// See [`Given::interpret`].
    pub fn interpret(&mut self, machine: &Machine) -> Result<Vec<String>, InvalidValue> {
        let mut warnings = Vec::new();
        if self.texts.len() > 1 && !self.row.takes_several() {
            warnings.push(format!("{} takes one value, so only the first of the list counts", self.spelling()));
            self.texts.truncate(1);
        }
        for text in std::mem::take(&mut self.texts) {
            let Some(unicode) = text.to_str() else {
                self.texts.push(text);
                continue;
            };
            match meaning_of(unicode, self.row.kind, self.source, machine) {
                Meaning::Value(value) => self.texts.push(value),
                Meaning::Off => {}
                Meaning::Doubtful { value, doubt } => {
                    warnings.push(format!("{} {doubt}", self.spelling()));
                    self.texts.push(value);
                }
                Meaning::Unclear(problem) => return Err(self.invalid(&text, problem)),
            }
        }
        Ok(warnings)
    }

    pub fn is_given(&self) -> bool {
        self.source != Source::Default
    }

    /// The name of the option as the user has written it.
    pub fn spelling(&self) -> String {
        match self.source {
            Source::Variable => self.row.variable.unwrap_or_default().into(),
            Source::File => format!("the field {:?}", self.row.field.unwrap_or_default()),
            Source::Default | Source::CommandLine => format!("--{}", self.row.flag),
        }
    }

    pub fn list<T, E: Display>(&self, parser: impl Fn(&str) -> Result<T, E>) -> Result<Vec<T>, InvalidValue> {
        let parse = |text: &OsString| {
            let unicode = text.to_str().ok_or_else(|| self.invalid(text, "it is not UTF-8"))?;
            parser(unicode).map_err(|problem| self.invalid(text, problem))
        };
        self.texts.iter().map(parse).collect()
    }

    pub fn optional<T, E: Display>(&self, parser: impl Fn(&str) -> Result<T, E>) -> Result<Option<T>, InvalidValue> {
        Ok(self.list(parser)?.into_iter().next())
    }

    pub fn one<T, E: Display>(&self, parser: impl Fn(&str) -> Result<T, E>) -> Result<T, InvalidValue> {
        Ok(self.optional(parser)?.expect("the row has a default"))
    }

    /// `values` are in the order of the row's choices.
    pub fn choice<T: Copy>(&self, values: &[T]) -> Result<T, InvalidValue> {
        let names = &self.row.choices;
        self.one(|text| match names.iter().position(|name| name.eq_ignore_ascii_case(text)) {
            Some(index) => Ok(values[index]),
            None => Err(format!("possible values: {}", names.join(", "))),
        })
    }

    pub(super) fn path(&self) -> Result<Option<PathBuf>, InvalidValue> {
        match self.texts.first() {
            Some(text) if text.is_empty() => Err(self.invalid(text, "the path is empty")),
            text => Ok(text.map(PathBuf::from)),
        }
    }

    /// For a type of a higher package. The user of the option parses it.
    pub(super) fn unparsed(&self) -> Result<Self, InvalidValue> {
        Ok(self.clone())
    }

    fn invalid(&self, text: &OsStr, problem: impl Display) -> InvalidValue {
        InvalidValue { row: self.row, source: self.source, text: text.into(), problem: problem.to_string() }
    }
}
