//! `/events`: merges the journals of all members into one list, in which each event stands once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use serde::{Deserialize, Serialize};
use swimring_proto::report::Entry;
use swimring_runtime::host::{LoggedEntry, timestamp};
use swimring_runtime::telemetry::journal::unix_ms;

use super::{DescribedEvent, Overviews};

/// Most events in one answer.
const EVENTS_MAX: usize = 1_000;
/// Without a start, events of this time are shown.
const EVENTS_FOR: Duration = Duration::from_secs(86_400);
/// Members notice the same event within this time.
const NOTICED_WITHIN_MS: u64 = 15_000;

/// An event of some member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ClusterEvent {
    /// When, as text.
    pub at: String,
    /// The member that has noticed it first.
    pub node: String,
    /// What it is, as a word: `joined`, `ready`, `draining`, `left`, `down`, or `problem`.
    pub kind: String,
    /// The member or address that it is about.
    pub about: Option<String>,
    /// A line of text.
    pub text: String,
}

/// The answer to `/events`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Events {
    /// Where to continue.
    pub next: u64,
    /// The events, in order of time.
    pub events: Vec<ClusterEvent>,
}

/// [`Events`], with a sentence for each.
#[derive(Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct DescribedEvents {
    pub next: u64,
    pub events: Vec<DescribedEvent>,
}

#[derive(Deserialize)]
pub(super) struct After {
    after: Option<u64>,
}

pub(super) async fn serve(
    State(overviews): State<Overviews>,
    Query(After { after }): Query<After>,
) -> Json<DescribedEvents> {
    let after = after.unwrap_or_else(|| unix_ms().saturating_sub(EVENTS_FOR.as_millis() as u64));
    let _turn = overviews.turn.lock().await;
    // Fetches earlier entries too, to recognise new ones that only repeat them.
    let mut entries = overviews.node.host.entries(after.saturating_sub(NOTICED_WITHIN_MS)).await;
    entries.sort_by_key(|logged| logged.entry.at_ms);
    let next = entries.last().map_or(after, |logged| logged.entry.at_ms.max(after));
    for LoggedEntry { entry, .. } in entries.iter_mut().filter(|logged| logged.entry.event == "join_succeeded") {
        entry.event = "joined".into();
    }
    entries.retain(is_news);
    drop_repeated(&mut entries);
    entries.retain(|logged| logged.entry.at_ms > after);
    let events = entries.split_off(entries.len().saturating_sub(EVENTS_MAX));
    let events = events.into_iter().map(describe).collect();
    Json(DescribedEvents { next, events })
}

/// A member that another one has merely discovered reports its own join.
fn is_news(LoggedEntry { entry, parts, .. }: &LoggedEntry) -> bool {
    let is_discovery = entry.event == "joined" && parts.fields.iter().any(|(name, _)| name == "discovered");
    !is_discovery && (entry.is_problem || !HARMLESS.contains(&&*entry.event))
}

/// The members that have noted one occurrence of an event.
#[derive(Default)]
struct Witnesses {
    names: BTreeSet<String>,
    last_ms: u64,
}

/// Keeps only the first report of each event, because many members see the same death. If one member reports an event about a member
/// twice, it has happened again.
fn drop_repeated(entries: &mut Vec<LoggedEntry>) {
    // By event and subject.
    let mut seen: BTreeMap<(String, String), Witnesses> = BTreeMap::new();
    entries.retain(|LoggedEntry { node, entry, .. }| {
        let about = entry.about.as_ref().unwrap_or(node);
        let witnesses = seen.entry((entry.event.clone(), about.clone())).or_default();
        let is_new = witnesses.names.is_empty()
            || entry.at_ms - witnesses.last_ms > NOTICED_WITHIN_MS
            || witnesses.names.contains(node) && ABOUT_MEMBERS.contains(&&*entry.event);
        if is_new {
            witnesses.names.clear();
        }
        witnesses.names.insert(node.clone());
        witnesses.last_ms = entry.at_ms;
        entry.event.is_empty() || is_new
    });
}

/// The events that only say that a problem is over, or that a start, a stop or a command goes as planned. They would be listed as problems.
const HARMLESS: [&str; 9] = [
    "majority",
    "ordered",
    "state_stored",
    "identity_usable",
    "seed_known",
    "loaded",
    "app_well",
    "app_leaving",
    "app_drained",
];

/// The events that are about members. All others are problems.
const ABOUT_MEMBERS: [&str; 5] = ["joined", "ready", "draining", "left", "down"];

fn describe(LoggedEntry { node, entry, parts }: LoggedEntry) -> DescribedEvent {
    let Entry { at_ms, event, about, text, .. } = entry;
    let is_about_members = ABOUT_MEMBERS.contains(&&*event);
    let kind = if is_about_members { event } else { "problem".into() };
    let about = about.or_else(|| is_about_members.then(|| node.clone()));
    DescribedEvent::of(ClusterEvent { at: timestamp(at_ms / 1_000), node, kind, about, text }, &parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_death_that_many_see_is_one_event_and_each_flap_is_another() {
        let entry = |node: &str, event: &str, at_ms: u64| {
            let about = Some("c".into());
            let entry = Entry { at_ms, event: event.into(), about, ..Entry::default() };
            LoggedEntry { node: node.into(), entry, ..LoggedEntry::default() }
        };
        let mut entries = vec![
            entry("a", "down", 1_000),
            entry("b", "down", 1_400),
            entry("b", "joined", 3_000),
            entry("a", "joined", 3_100),
            entry("b", "down", 6_000),
            entry("a", "down", 6_200),
            entry("a", "joined", 8_000),
            entry("b", "joined", 8_001),
        ];
        drop_repeated(&mut entries);
        let left: Vec<(&str, u64)> =
            entries.iter().map(|LoggedEntry { entry, .. }| (&*entry.event, entry.at_ms)).collect();
        assert_eq!(left, [("down", 1_000), ("joined", 3_000), ("down", 6_000), ("joined", 8_000)]);
        // A problem that lasts is logged again and again.
        let mut entries: Vec<LoggedEntry> = (1..9).map(|at| entry("a", "join_failed", at * 3_000)).collect();
        drop_repeated(&mut entries);
        assert_eq!(entries.len(), 1);
    }
}
