//! `swimring published`: shows the state that the members' applications publish.

use std::process::ExitCode;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hyper::Method;
use serde::{Deserialize, Serialize};

use super::cluster::table::Column::{self, Left};
use super::cluster::table::lines;
use super::maps::{encoded, request};
use super::{AdminArgs, Failure, PROBLEM_FOUND};

const COLUMNS: [Column; 4] = [Left("MEMBER"), Left("NAME"), Left("KEY"), Left("VALUE")];
const VALUE_CHARS_MAX: usize = 200;

#[derive(Args)]
pub(super) struct PublishedArgs {
    /// Name of the state, as in `Published::new`; by default, all state
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Show only the keys that begin with this text; needs a name
    #[arg(long, value_name = "TEXT", requires = "name")]
    prefix: Option<String>,
    /// Show only the state of this member
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    member: Option<String>,
    #[command(flatten)]
    options: AdminArgs,
}

impl PublishedArgs {
    fn path(&self) -> String {
        let member = self.member.as_deref().map(str::trim);
        let parameters = [("name", self.name.as_deref()), ("prefix", self.prefix.as_deref()), ("member", member)];
        let given =
            parameters.iter().filter_map(|(name, value)| Some(format!("{name}={}", encoded((*value)?.as_bytes()))));
        format!("/published?{}", Vec::from_iter(given).join("&"))
    }
}

#[derive(Serialize, Deserialize)]
struct Listing {
    entries: Vec<ListedEntry>,
    silent: Vec<String>,
    omitted: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct ListedEntry {
    member: String,
    name: String,
    key: String,
    value: serde_json::Value,
}

pub(super) fn run(args: &PublishedArgs) -> Result<ExitCode, Failure> {
    let token = args.options.token()?;
    let address = args.options.address()?;
    let path = args.path();
    let listing: Listing =
        super::client_runtime()?.block_on(request(&address, token.as_deref(), Method::GET, &path))?;
    let is_complete = listing.silent.is_empty() && listing.omitted.is_empty();
    if args.options.json {
        outln!("{}", serde_json::json!(listing));
    } else if !listing.entries.is_empty() {
        outln!("{}", lines(COLUMNS, &Vec::from_iter(listing.entries.iter().map(row))).join("\n"));
    } else if is_complete {
        errln!("swimring: no member publishes such state");
    }
    if !listing.silent.is_empty() {
        errln!("swimring: the state of {} has not arrived in time; see `swimring status`", listing.silent.join(", "));
    }
    if !listing.omitted.is_empty() {
        let members = listing.omitted.join(", ");
        errln!(
            "swimring: the state of {members} does not fit into one listing; select less with NAME, --prefix or --member"
        );
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM_FOUND) })
}

fn row(entry: &ListedEntry) -> [String; 4] {
    let mut value = entry.value.to_string();
    if let Some((end, _)) = value.char_indices().nth(VALUE_CHARS_MAX) {
        value.replace_range(end.., "… (--json shows all)");
    }
    [entry.member.clone(), entry.name.clone(), entry.key.clone(), value]
}
