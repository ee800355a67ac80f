//! The table of what each side saw.

use super::escape;
use crate::test_kit::incident::explanation::{Account, Entry, Explanation};

/// Nothing if nothing happened.
pub(super) fn section(explanation: &Explanation) -> String {
    let has_content = |side: &&Account| !side.events.is_empty() || side.operations.is_some();
    let mut rows = String::from_iter(explanation.sides.iter().filter(has_content).map(row));
    if !explanation.keys.is_empty() {
        rows += &format!("<tr><td><b>key ownership</b></td><td colspan=\"2\">{}</td></tr>\n", list(&explanation.keys));
    }
    if rows.is_empty() {
        return rows;
    }
    let head = "<tr><th>side</th><th>what its nodes did</th><th>what its callers got in the whole run</th></tr>";
    format!("<h2>What each side saw</h2>\n<table class=\"sides\">{head}\n{rows}</table>")
}

fn row(side: &Account) -> String {
    let name = escape(&side.name);
    let events = if side.events.is_empty() { "nothing changed".into() } else { list(&side.events) };
    let operations = escape(side.operations.as_deref().unwrap_or_default());
    let setbacks = String::from_iter(side.setbacks.iter().map(|setback| format!("<li>{}</li>", escape(setback))));
    format!("<tr><td><b>{name}</b></td><td>{events}</td><td>{operations}<ul>{setbacks}</ul></td></tr>\n")
}

fn list(entries: &[Entry]) -> String {
    let item = |entry: &Entry| format!("<dt>{}</dt><dd>{}</dd>", escape(&entry.when), escape(&entry.what));
    format!("<dl>{}</dl>", String::from_iter(entries.iter().map(item)))
}
