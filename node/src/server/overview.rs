//! The whole cluster as one node sees it: for `swimring status`, the dashboard, and scripts. Shows no keys and no values, except in
//! `/explain`, which only the admin endpoint serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Query, RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swimring_membership::{Name, NodeId};
use swimring_proto::diagnosis::{Problem, Survey, ViewGroup, names};
use swimring_proto::report::{Entry, KeyReport, Report};
use swimring_proto::supplement::Supplements;
use swimring_ring::{Arc as RingArc, Ring, RingMember};
use swimring_runtime::host::timestamp;
use swimring_runtime::losses::LostMember;
use swimring_runtime::telemetry::journal::unix_ms;
use tokio::sync::Mutex;

use super::admin::{MemberLine, RingLines, member_lines, ring_lines};
use super::http;
use crate::Swimring;

/// How long an overview is cached, however many clients ask.
const CACHED_FOR: Duration = Duration::from_secs(1);
/// Most parts into which the ring is divided for a picture.
const SLICES_MAX: u32 = 4_096;
/// Most members that a plan adds.
const ADDED_MAX: usize = 64;
/// Most events in one answer.
const EVENTS_MAX: usize = 1_000;
/// How far back events are shown if the request names no start.
const EVENTS_FOR: Duration = Duration::from_secs(86_400);
/// Members notice the same event within this time.
const NOTICED_WITHIN_MS: u64 = 15_000;

/// The answer to `/cluster`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Overview {
    /// The name of the cluster.
    pub cluster: String,
    /// The node that answers.
    #[serde(rename = "self")]
    pub own: String,
    /// When the overview was made.
    pub at: String,
    /// The digest of its view.
    pub view: String,
    /// One sentence: that the cluster is healthy, or its most important problem.
    pub summary: String,
    /// Everything that an operator should know, the most important first.
    pub problems: Vec<Problem>,
    /// Why no member should be restarted now. Empty: the next one may be.
    pub restart_blockers: Vec<String>,
    /// The members, sorted by name.
    pub members: Vec<MemberOverview>,
    /// The members, grouped by their views.
    pub views: Vec<ViewGroup>,
    /// The members that this node declared dead, the latest last.
    pub lost: Vec<LostMember>,
    /// Whether this is the admin endpoint, which can also look up keys and cordon the node.
    pub admin: bool,
}

/// A member, with its own report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct MemberOverview {
    /// What the answering node knows of it.
    #[serde(flatten)]
    pub line: MemberLine,
    /// Whether it has answered.
    pub answered: bool,
    /// Its report. `None` from members of 0.1.0, and from those that do not answer.
    pub report: Option<Report>,
}

struct Cached {
    at: Instant,
    overview: Arc<Value>,
}

/// Asks the members of a node's cluster, at most once a second.
#[derive(Clone)]
pub struct Overviews {
    node: Swimring,
    expected: usize,
    is_admin: bool,
    cache: Arc<Mutex<Option<Cached>>>,
    /// Held while this node plans a ring or asks for events, so that many clients do not keep the cluster busy.
    turn: Arc<Mutex<()>>,
}

impl Overviews {
    /// For `node`, which should see `expected` members.
    pub fn new(node: Swimring, expected: usize) -> Self {
        Self { node, expected, is_admin: false, cache: Arc::default(), turn: Arc::default() }
    }

    /// For the admin endpoint, which also serves what the page needs to look up keys.
    #[must_use]
    pub(super) fn of_admin(self) -> Self {
        Self { is_admin: true, ..self }
    }

    /// `None` once this node is stopping: it no longer reaches the others, and must not blame them for it.
    async fn latest(&self) -> Option<Arc<Value>> {
        let mut cache = self.cache.lock().await;
        if let Some(cached) = &*cache
            && cached.at.elapsed() < CACHED_FOR
        {
            return Some(Arc::clone(&cached.overview));
        }
        let overview = Arc::new(self.ask().await);
        if self.node.host.is_stopping() {
            return None;
        }
        *cache = Some(Cached { at: Instant::now(), overview: Arc::clone(&overview) });
        Some(overview)
    }

    async fn ask(&self) -> Value {
        let node = &self.node;
        let survey = node.host.survey(self.expected).await;
        let problems = survey.problems();
        let Survey { situation, supplements } = survey;
        let summary = situation.summary(&problems);
        let restart_blockers = situation.restart_blockers();
        let view = format!("{:032x}", node.view().digest());
        let views = situation.views;
        let mut reports: BTreeMap<String, _> =
            situation.members.into_iter().map(|member| (member.name, (member.answered, member.report))).collect();
        let members = member_lines(node).into_iter().map(|line| {
            let (answered, report) = reports.remove(&line.name).unwrap_or_default();
            MemberOverview { line, answered, report }
        });
        let overview = Overview {
            cluster: node.cluster().to_string(),
            own: node.name().to_string(),
            at: timestamp(unix_ms() / 1_000),
            view,
            summary,
            problems,
            restart_blockers,
            members: members.collect(),
            views,
            lost: node.lost_members(),
            admin: self.is_admin,
        };
        with_supplements(&overview, supplements)
    }

    /// Serves `/cluster`, `/events`, `/ring` and `/ring/plan`, which only tell about members.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        Router::new()
            .route("/cluster", get(cluster))
            .route("/events", get(events))
            .route("/ring", get(ring))
            .route("/ring/plan", get(plan))
            .with_state(self)
    }

    /// Serves `/explain`.
    pub(super) fn explain_router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        Router::new().route("/explain", get(explain)).with_state(self)
    }
}

/// The JSON of an overview, with the fields of each member's supplement in the object of that member.
fn with_supplements(overview: &Overview, mut supplements: Supplements) -> Value {
    let mut whole = json!(overview);
    for (index, member) in overview.members.iter().enumerate() {
        let supplement = supplements.remove(&member.line.name).unwrap_or_default();
        let Value::Object(fields) = json!(supplement) else { unreachable!("a struct becomes an object") };
        for (field, value) in fields {
            whole["members"][index][field] = value;
        }
    }
    whole
}

async fn cluster(State(overviews): State<Overviews>) -> Response {
    // Scripts and browsers must not get an earlier answer.
    let headers = [(header::CACHE_CONTROL, "no-store")];
    match overviews.latest().await {
        Some(overview) => (headers, Json(&*overview)).into_response(),
        None => {
            let text = "this node is stopping: ask another member\n";
            (StatusCode::SERVICE_UNAVAILABLE, headers, text).into_response()
        }
    }
}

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

#[derive(Deserialize)]
struct After {
    after: Option<u64>,
}

async fn events(State(overviews): State<Overviews>, Query(After { after }): Query<After>) -> Json<Events> {
    let after = after.unwrap_or_else(|| unix_ms().saturating_sub(EVENTS_FOR.as_millis() as u64));
    let _turn = overviews.turn.lock().await;
    // Fetches earlier entries too, to recognise new ones that only repeat them.
    let mut entries = overviews.node.host.entries(after.saturating_sub(NOTICED_WITHIN_MS)).await;
    entries.sort_by_key(|(_, entry)| entry.at_ms);
    let next = entries.last().map_or(after, |(_, entry)| entry.at_ms.max(after));
    entries.retain(|(_, entry)| entry.is_problem || !HARMLESS.contains(&&*entry.event));
    drop_repeated(&mut entries);
    entries.retain(|(_, entry)| entry.at_ms > after);
    let events = entries.split_off(entries.len().saturating_sub(EVENTS_MAX));
    Json(Events { next, events: events.into_iter().map(|(node, entry)| event_of(node, entry)).collect() })
}

/// The members that have noted one occurrence of an event.
#[derive(Default)]
struct Witnesses {
    names: BTreeSet<String>,
    last_ms: u64,
}

/// Keeps only the first report of each event, because many members see the same death. If one member reports an event about a member
/// twice, it has happened again.
fn drop_repeated(entries: &mut Vec<(String, Entry)>) {
    // By event and subject.
    let mut seen: BTreeMap<(String, String), Witnesses> = BTreeMap::new();
    entries.retain(|(node, entry)| {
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

/// The events that only say that a problem is over, or that a start or a stop goes as planned. They would be listed as problems.
const HARMLESS: [&str; 7] =
    ["state_stored", "identity_usable", "seed_known", "loaded", "app_well", "app_leaving", "app_drained"];

/// The events that are about members. All others are problems.
const ABOUT_MEMBERS: [&str; 5] = ["joined", "ready", "draining", "left", "down"];

fn event_of(node: String, entry: Entry) -> ClusterEvent {
    let Entry { at_ms, event, about, text, .. } = entry;
    let event = if event == "join_succeeded" { "joined".into() } else { event };
    let is_about_members = ABOUT_MEMBERS.contains(&&*event);
    let kind = if is_about_members { event } else { "problem".into() };
    let about = about.or_else(|| is_about_members.then(|| node.clone()));
    ClusterEvent { at: timestamp(at_ms / 1_000), node, kind, about, text }
}

#[derive(Deserialize)]
struct Slices {
    #[serde(default)]
    slices: u32,
}

/// The answer to `/ring`.
#[derive(Serialize)]
struct RingWithSlices {
    #[serde(flatten)]
    lines: RingLines,
    /// The owner of the first arc of each part of the ring.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    slices: Vec<String>,
}

async fn ring(State(overviews): State<Overviews>, Query(Slices { slices }): Query<Slices>) -> Json<RingWithSlices> {
    let view = overviews.node.view();
    let ring = view.ring();
    let count = slices.min(SLICES_MAX);
    let arc = |slice: u32| RingArc((u64::from(slice) * u64::from(ring.arcs()) / u64::from(count)) as u32);
    let owner = |slice| ring.owner_of_arc(arc(slice)).and_then(|owner| view.member(owner));
    let name = |slice| owner(slice).map_or(String::new(), |member| member.record.profile().name.to_string());
    Json(RingWithSlices { lines: ring_lines(&overviews.node), slices: (0..count).map(name).collect() })
}

/// The share of the keys of one member, before and after a planned change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct PlannedShare {
    /// The member.
    pub name: String,
    /// Its part of all keys now.
    pub before: f64,
    /// Its part after the change.
    pub after: f64,
}

/// The answer to `/ring/plan`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Plan {
    /// The part of all keys that would get another owner.
    pub moved: f64,
    /// The shares, sorted by name.
    pub owners: Vec<PlannedShare>,
}

/// Parses `NAME` or `NAME:WEIGHT`.
fn parse_added(text: &str) -> Option<(Name, u16)> {
    let (name, weight) = text.split_once(':').unwrap_or((text, "1"));
    let weight = weight.parse().ok().filter(|weight| *weight <= 1_024)?;
    Some((Name::new(name).ok()?, weight))
}

async fn plan(State(overviews): State<Overviews>, RawQuery(query): RawQuery) -> Response {
    let node = &overviews.node;
    let query = query.unwrap_or_default();
    let values = |field: &'static str| {
        let parts = query.split('&').filter_map(move |part| part.split_once('=').filter(|(name, _)| *name == field));
        parts.filter_map(|(_, value)| String::from_utf8(http::decoded(value)?).ok()).filter(|value| !value.is_empty())
    };
    let refuse = |text: String| (StatusCode::BAD_REQUEST, text + "\n").into_response();
    let view = node.view();
    let known: BTreeMap<String, NodeId> =
        view.members().map(|member| (member.record.profile().name.to_string(), member.record.id())).collect();
    let without: BTreeSet<String> = values("without").collect();
    if let Some(unknown) = without.iter().find(|name| !known.contains_key(*name)) {
        return refuse(format!("there is no member {unknown:?}"));
    }
    let mut members: BTreeMap<NodeId, RingMember> =
        view.ring().members().iter().map(|member| (member.id, member.clone())).collect();
    for name in &without {
        members.remove(&known[name]);
    }
    let mut names: BTreeMap<NodeId, String> = known.iter().map(|(name, id)| (*id, name.clone())).collect();
    for added in values("add").take(ADDED_MAX) {
        let Some((name, weight)) = parse_added(&added) else {
            return refuse(format!("{added:?} is not NAME or NAME:WEIGHT, with a weight from 0 to 1024"));
        };
        let id = NodeId::of(node.cluster(), &name);
        names.insert(id, name.to_string());
        if weight == 0 {
            // Such a member owns no keys.
            members.remove(&id);
        } else {
            members.insert(id, RingMember { id, weight, zone: None });
        }
    }
    let _turn = overviews.turn.lock().await;
    let before = Arc::clone(view.ring());
    let planned = tokio::task::spawn_blocking(move || {
        let after = before.change(members.into_values());
        let moved: u64 = Ring::diff(&before, &after).iter().map(|run| u64::from(run.count)).sum();
        (after, moved)
    });
    let Ok((after, moved)) = planned.await else { return refuse("this node is ending".into()) };
    let before = view.ring();
    let owners: BTreeSet<NodeId> = before.members().iter().chain(after.members()).map(|member| member.id).collect();
    let share = |ring: &Ring, id| f64::from(ring.owned_count(id)) / f64::from(ring.arcs());
    let shares = owners.into_iter().map(|id| PlannedShare {
        name: names.get(&id).cloned().unwrap_or_default(),
        before: share(before, id),
        after: share(&after, id),
    });
    let mut owners: Vec<PlannedShare> = shares.collect();
    owners.sort_by(|one, other| one.name.cmp(&other.name));
    Json(Plan { moved: moved as f64 / f64::from(before.arcs()), owners }).into_response()
}

/// The answer to `/explain`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Explanation {
    /// The key.
    pub key: String,
    /// The arc that contains it.
    pub arc: u32,
    /// Its owner, in the view of the answering node.
    pub owner: Option<String>,
    /// The member that owns it once the owner is gone.
    pub next_owner: Option<String>,
    /// The members other than the owner that have a copy of its value.
    pub copies: Vec<String>,
    /// Whether its owner has a value. `None` if the owner does not answer.
    pub present: Option<bool>,
    /// The bytes of the value. Maps, the key-value store and Redis databases may each have one under this key.
    pub bytes: usize,
    /// Whom each member believes to be the owner.
    pub believed: BTreeMap<String, Option<String>>,
    /// The same in sentences.
    pub text: Vec<String>,
}

async fn explain(State(overviews): State<Overviews>, RawQuery(query): RawQuery) -> Response {
    let key = query.as_deref().and_then(super::admin::key_in).and_then(|key| String::from_utf8(key).ok());
    let Some(key) = key else { return http::bad_key() };
    let node = &overviews.node;
    let reports = node.host.ask_about_key(&key).await;
    let view = node.view();
    let hash = node.hash(key.as_bytes());
    let name = |id| view.member(id).map(|member| member.record.profile().name.to_string());
    let owner = view.ring().owner(hash).ok().and_then(name);
    let next_owner = view.ring().explain(hash).get(1).and_then(|next| name(next.id));
    // `None`: the owner does not answer.
    let held = reports.iter().find(|(name, _)| Some(name) == owner.as_ref()).map(|(_, held)| held.clone());
    let copies = reports.iter().filter(|(name, held)| Some(name) != owner.as_ref() && held.values > 0);
    let copies: Vec<String> = copies.map(|(name, _)| name.clone()).collect();
    let mut text = sentences(&reports, owner.as_deref(), next_owner.as_deref(), held.as_ref(), &copies);
    let routes: BTreeSet<&String> = reports.iter().filter_map(|(_, held)| held.front.as_ref()).collect();
    text.splice(0..0, routes.into_iter().cloned());
    let awaited = node.values.store().map(|store| store.awaited_members(Some(hash))).unwrap_or_default();
    if !awaited.is_empty() {
        text.push(format!("it is in a gap: its value, if it had one, was only at some of {}", names(&awaited)));
    }
    let is_known = held.is_some();
    let held = held.unwrap_or_default();
    Json(Explanation {
        key,
        arc: view.ring().arc(hash).0,
        owner,
        next_owner,
        copies,
        present: is_known.then_some(held.values > 0),
        bytes: held.bytes,
        believed: reports.into_iter().map(|(name, held)| (name, held.owner)).collect(),
        text,
    })
    .into_response()
}

fn sentences(
    reports: &[(String, KeyReport)],
    owner: Option<&str>,
    next: Option<&str>,
    held: Option<&KeyReport>,
    copies: &[String],
) -> Vec<String> {
    let Some(owner) = owner else { return vec!["no member takes keys, so nobody owns it".into()] };
    let values = held.map_or(0, |held| held.values);
    let bytes = held.map_or(0, |held| held.bytes);
    let mut text = vec![match values {
        _ if held.is_none() => format!("{owner} owns it, and does not answer, so nobody knows whether it has a value"),
        0 => format!("{owner} owns it, and has no value"),
        1 => format!("{owner} owns it, and has a value of {bytes} bytes"),
        count => {
            format!("{owner} owns it, and has {count} values of {bytes} bytes in all, in different maps or databases")
        }
    }];
    match copies {
        [] if values > 0 => text.push("no other member has a copy, so it is lost if that node crashes".into()),
        [] => {}
        copies => text.push(format!("{} {} a copy", names(copies), if copies.len() == 1 { "has" } else { "have" })),
    }
    if let Some(next) = next {
        text.push(format!("{next} is the next owner if {owner} goes away"));
    }
    for (name, report) in reports {
        if report.owner.as_deref() != Some(owner) {
            text.push(format!(
                "{name} disagrees: it considers {} the owner",
                report.owner.as_deref().unwrap_or("nobody")
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_death_that_many_see_is_one_event_and_each_flap_is_another() {
        let entry = |node: &str, event: &str, at_ms: u64| {
            let about = Some("c".into());
            (node.to_owned(), Entry { at_ms, event: event.into(), about, ..Entry::default() })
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
        let left: Vec<(&str, u64)> = entries.iter().map(|(_, entry)| (&*entry.event, entry.at_ms)).collect();
        assert_eq!(left, [("down", 1_000), ("joined", 3_000), ("down", 6_000), ("joined", 8_000)]);
        // A problem that lasts is logged again and again.
        let mut entries: Vec<(String, Entry)> = (1..9).map(|at| entry("a", "join_failed", at * 3_000)).collect();
        drop_repeated(&mut entries);
        assert_eq!(entries.len(), 1);
    }
}
