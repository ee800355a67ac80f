//! The texts that a user has given for the options, which source wins, and how a text becomes a value.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::PathBuf;

use super::row::{Form, Row};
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
pub struct Given(Vec<Setting>);

/// The texts of one option, from its strongest source.
#[derive(Clone)]
pub struct Setting {
    pub row: &'static Row,
    pub source: Source,
    pub texts: Vec<OsString>,
}

pub struct InvalidValue {
    pub row: &'static Row,
    pub text: OsString,
    pub problem: String,
}

impl Given {
    pub fn defaults() -> Self {
        let texts = |row: &Row| row.default.iter().map(OsString::from).collect();
        Self(ROWS.iter().map(|row| Setting { row, source: Source::Default, texts: texts(row) }).collect())
    }

    /// Sets an option, unless a stronger source has set it.
    pub fn set(&mut self, id: &str, source: Source, texts: impl IntoIterator<Item: AsRef<OsStr>>) {
        let setting = self.0.iter_mut().find(|setting| setting.row.id == id).expect("the table has this option");
        let row = setting.row;
        let texts: Vec<OsString> = texts.into_iter().flat_map(|text| split(row, text.as_ref())).collect();
        if source >= setting.source && !texts.is_empty() {
            *setting = Setting { row, source, texts };
        }
    }

    /// Sets each option for which `read` finds a variable that is not blank.
    pub fn set_variables(&mut self, read: impl Fn(&Row) -> Option<OsString>) {
        for row in ROWS.iter() {
            let text = read(row).filter(|text| !is_blank(&text.to_string_lossy()));
            self.set(row.id, Source::Variable, text);
        }
    }

    pub fn setting(&self, id: &str) -> &Setting {
        self.0.iter().find(|setting| setting.row.id == id).expect("the table has this option")
    }
}

fn split(row: &Row, text: &OsStr) -> Vec<OsString> {
    match text.to_str() {
        Some(list) if row.form == Form::CommaSeparated => list.split(',').map(OsString::from).collect(),
        _ => vec![text.into()],
    }
}

impl Setting {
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
        InvalidValue { row: self.row, text: text.into(), problem: problem.to_string() }
    }
}
