//! Checks that docs/runbook.md has an entry for each kind of problem and for each alert, and for nothing else.
//!
//! `swimring status` takes its kinds from three places: the constants of the diagnosis, the table of the reasons why a
//! node does not serve, and the events of logged warnings. The type `Kind` of the diagnosis admits no other source.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::root;

/// Warnings that `status` reports under other kinds, namely `dead` and `joining`.
const RENAMED_EVENTS: [&str; 2] = ["down", "join_failed"];

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|problem| panic!("{}: {problem}", path.display()))
}

/// The texts of the Rust files below a folder, except for those of integration tests and examples.
fn sources(folder: &Path) -> Vec<String> {
    let mut texts = Vec::new();
    for path in std::fs::read_dir(folder).expect("the folder can be read").flatten().map(|entry| entry.path()) {
        let is_skipped = ["tests", "examples", "target"].iter().any(|name| path.ends_with(name));
        if path.is_dir() && !is_skipped {
            texts.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            texts.push(read(&path));
        }
    }
    texts
}

/// The string literal with which `code` begins. Anything else fails the test, because it would hide a kind.
fn literal(code: &str) -> String {
    match code.strip_prefix('"').and_then(|rest| rest.split_once('"')) {
        Some((name, _)) => name.to_owned(),
        None => panic!("write this kind as a string literal: {}", code.lines().next().unwrap_or_default()),
    }
}

/// The fields `event` of all log lines in `code` that are not plainly below the level of a warning.
fn warning_events(code: &str) -> Vec<String> {
    let mut events = Vec::new();
    for (at, field) in code.match_indices("event = ") {
        let Some((macro_name, arguments)) = code[..at].rsplit_once("!(") else { continue };
        let arguments = arguments.trim_end();
        let value = &code[at + field.len()..];
        // A branch of `select!` can look like a field, but it is not within parentheses and has no literal.
        let is_in_parentheses = arguments.matches('(').count() == arguments.matches(')').count();
        let starts_argument = arguments.is_empty() || arguments.ends_with(',');
        let is_field = starts_argument && (is_in_parentheses || value.starts_with('"'));
        let has_level = |level: &str| macro_name.ends_with(level) || arguments.contains(&level.to_uppercase());
        if is_field && !["info", "debug", "trace"].into_iter().any(has_level) {
            events.push(literal(value));
        }
    }
    events
}

fn kinds() -> BTreeSet<String> {
    let constants = read("node/src/status/kinds.rs");
    let mut kinds: BTreeSet<String> = constants.split("= Kind(").skip(1).map(literal).collect();
    for code in sources(&root().join("node")) {
        if code.contains("Wording {") {
            kinds.extend(code.lines().filter_map(|line| line.trim_start().strip_prefix("kind: ")).map(literal));
        }
        kinds.extend(warning_events(&code).into_iter().filter(|event| !RENAMED_EVENTS.contains(&event.as_str())));
    }
    kinds
}

/// The text of each alert, by its name.
fn alerts() -> BTreeMap<String, String> {
    let rules = read("docs/deploy/alerts.yml");
    let alerts = rules.split("- alert: ").skip(1).filter_map(|alert| alert.split_once('\n'));
    alerts.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

fn code_span_after<'a>(line: &'a str, prefix: &str) -> Option<&'a str> {
    line.strip_prefix(prefix)?.strip_prefix('`')?.split('`').next()
}

/// The kinds and alerts that the runbook covers, each with the anchor of its entry.
fn entries() -> BTreeMap<String, String> {
    let mut entries = BTreeMap::new();
    let mut anchor = String::new();
    for line in read("docs/runbook.md").lines() {
        if line.starts_with("### ") {
            anchor = code_span_after(line, "### ").expect("the heading of an entry is a code span").to_lowercase();
        }
        let prefixes = ["### ", "- Alert: ", "- Related kind: "];
        if let Some(name) = prefixes.into_iter().find_map(|prefix| code_span_after(line, prefix)) {
            let earlier = entries.insert(name.to_owned(), anchor.clone());
            assert!(earlier.is_none(), "{name} has two entries");
        }
    }
    entries
}

#[test]
fn the_runbook_covers_exactly_the_problems_and_alerts_that_exist() {
    let existing: BTreeSet<String> = kinds().into_iter().chain(alerts().into_keys()).collect();
    let covered: BTreeSet<String> = entries().into_keys().collect();
    let missing = Vec::from_iter(existing.difference(&covered));
    assert!(missing.is_empty(), "docs/runbook.md has no entry for {missing:?}");
    let unknown = Vec::from_iter(covered.difference(&existing));
    assert!(unknown.is_empty(), "docs/runbook.md names {unknown:?}, which nothing reports");
}

#[test]
fn each_alert_points_to_its_entry() {
    let entries = entries();
    for (name, text) in alerts() {
        let anchor = entries.get(&name).unwrap_or_else(|| panic!("docs/runbook.md has no entry for {name}"));
        let link = format!("docs/runbook.md#{anchor}");
        assert!(text.contains(&format!("{link}\"")), "the annotation `runbook` of {name} must end with {link}");
    }
}
