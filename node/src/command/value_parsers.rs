//! Parsers with which the other commands read their flags and variables as `node` does.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{OsStringValueParser, TypedValueParser};
use swimring::server::admin::AdminAddress;
use swimring_runtime::options::meaning;
pub(super) use swimring_runtime::options::parsers::switch;
use swimring_runtime::options::quoting::bare;

pub(super) fn word<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    bare(text).parse().map_err(|problem: T::Err| problem.to_string())
}

pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(meaning::path)
}

pub(super) fn admin_address(text: &str) -> Result<AdminAddress, String> {
    meaning::path(text.into())?.to_string_lossy().parse()
}
