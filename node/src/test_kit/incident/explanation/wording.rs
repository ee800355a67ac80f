//! Words for times, shares and groups of nodes, which stay short in large clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use swimring_proto::eligibility::Reason;
use swimring_proto::wording::names;

use crate::test_kit::incident::history::{History, Nodes, Period};

pub(crate) fn time(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

pub(crate) fn period(period: &Period) -> String {
    let end = time(period.end);
    if time(period.start) == end { end } else { format!("{:.1} to {end}", period.start.as_secs_f64()) }
}

pub(crate) fn length(period: &Period) -> String {
    let length = period.end.saturating_sub(period.start);
    if length < Duration::from_secs(1) { format!("{} ms", length.as_millis()) } else { time(length) }
}

/// Rounds up to 1 %, so that a small share does not read as none.
pub(crate) fn percent(share: f64) -> String {
    let least = if share > 0.0 { 1.0 } else { 0.0 };
    format!("{:.0} %", (100.0 * share).max(least))
}

/// Why a node is not ready, without the advice after a semicolon. An unknown code stands for itself.
pub(crate) fn reason(code: &str) -> &str {
    let text = Reason::from_code(code).map_or(code, |reason| reason.text());
    text.split_once(';').map_or(text, |(fact, _advice)| fact)
}

/// Such as `n1, n2 and n5–n9`.
pub(crate) fn node_names(history: &History, nodes: &Nodes) -> String {
    let nodes = Vec::from_iter(nodes.iter().copied());
    let mut parts = Vec::new();
    for consecutive in nodes.chunk_by(|node, next| node + 1 == *next) {
        match *consecutive {
            [first, _, .., last] => parts.push(format!("{}–{}", history.name(first), history.name(last))),
            _ => parts.extend(consecutive.iter().map(|node| history.name(*node))),
        }
    }
    let is_shortened = parts.last().is_some_and(|last| !names(&parts).ends_with(last));
    if is_shortened { format!("{} nodes ({}, …)", nodes.len(), parts[..2].join(", ")) } else { names(&parts) }
}

/// The zones of the nodes if they fill these, and otherwise their own names.
pub(crate) fn short_name(history: &History, nodes: &Nodes) -> String {
    zone_names(history, nodes).unwrap_or_else(|| node_names(history, nodes))
}

/// Such as `east (n1 and n2)`.
pub(crate) fn full_name(history: &History, nodes: &Nodes) -> String {
    let node_names = node_names(history, nodes);
    match zone_names(history, nodes) {
        Some(zones) => format!("{zones} ({node_names})"),
        None => node_names,
    }
}

/// `None` unless the nodes are exactly those of some zones.
fn zone_names(history: &History, nodes: &Nodes) -> Option<String> {
    let zones = BTreeSet::from_iter(nodes.iter().filter_map(|node| history.zones[*node].as_ref()));
    let mut in_zones = history.all_nodes();
    in_zones.retain(|node| history.zones[*node].as_ref().is_some_and(|zone| zones.contains(zone)));
    (in_zones == *nodes).then(|| names(&Vec::from_iter(zones)))
}
