//! The whole cluster as one node sees it: for `swimring status`, the dashboard, and scripts. Shows no keys and no values, except in
//! `/explain` and `/cluster/keys`, which only the admin endpoint serves.

mod compat;
mod events;
mod explain;
mod plan;
mod sentences;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use swimring_proto::member_report::MemberReport;
use swimring_proto::rebalancing::Rebalancing;
use swimring_proto::survey::{Survey, ViewGroup};
use swimring_ring::Arc as RingArc;
use swimring_runtime::host::timestamp;
use swimring_runtime::losses::LostMember;
use swimring_runtime::telemetry::journal::unix_ms;
use tokio::sync::Mutex;

pub use self::compat::{MemberOverview, Overview};
#[doc(hidden)]
pub use self::events::DescribedEvents;
pub use self::events::{ClusterEvent, Events};
pub use self::explain::Explanation;
pub use self::plan::{Plan, PlannedShare};
#[doc(hidden)]
pub use self::plan::{PlannedHolder, Preview};
#[doc(hidden)]
pub use self::sentences::DescribedEvent;
use super::admin::{MemberLine, RingLines, member_lines, ring_lines};
use crate::Swimring;
use crate::status::{Assessment, Problem};

/// How long an overview is cached, however many clients ask.
const CACHED_FOR: Duration = Duration::from_secs(1);
/// Most parts into which the ring is divided for a picture.
const SLICES_MAX: u32 = 4_096;

/// The answer to `/cluster`. Its fields are those of [`Overview`], with the whole report of each member and the progress of a rebalancing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Status {
    pub cluster: String,
    #[serde(rename = "self")]
    pub own: String,
    pub at: String,
    pub view: String,
    pub summary: String,
    pub problems: Vec<Problem>,
    pub restart_blockers: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalancing: Option<Rebalancing>,
    pub members: Vec<MemberStatus>,
    pub views: Vec<ViewGroup>,
    pub lost: Vec<LostMember>,
    pub admin: bool,
}

/// A member, with its own report.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct MemberStatus {
    /// What the answering node knows of it.
    #[serde(flatten)]
    pub line: MemberLine,
    /// Whether it has answered.
    pub answered: bool,
    #[serde(flatten)]
    pub report: MemberReport,
}

struct Cached {
    at: Instant,
    /// Of the view when the survey began. Otherwise `check` would pass right after a member has crashed.
    view_version: u64,
    /// With the hot keys.
    survey: Survey,
    /// With their hashes only.
    overview: Status,
}

/// Asks the members of a node's cluster, at most once a second while they stay the same.
#[derive(Clone)]
pub struct Overviews {
    node: Swimring,
    expected: usize,
    is_admin: bool,
    cache: Arc<Mutex<Option<Arc<Cached>>>>,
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
    async fn latest(&self) -> Option<Arc<Cached>> {
        let known_version = self.node.view().version();
        let mut cache = self.cache.lock().await;
        if let Some(cached) = &*cache
            && cached.at.elapsed() < CACHED_FOR
            && cached.view_version >= known_version
        {
            return Some(Arc::clone(cached));
        }
        let view_version = self.node.view().version();
        let survey = self.node.host.survey(self.expected).await;
        if self.node.host.is_stopping() {
            return None;
        }
        let mut public = survey.clone();
        public.hide_keys();
        let cached = Arc::new(Cached { at: Instant::now(), view_version, survey, overview: self.overview_of(public) });
        *cache = Some(Arc::clone(&cached));
        Some(cached)
    }

    fn overview_of(&self, survey: Survey) -> Status {
        let node = &self.node;
        let assessment = Assessment::from(survey);
        let problems = assessment.problems();
        let summary = assessment.summary(&problems);
        let restart_blockers = assessment.restart_blockers();
        let rebalancing = assessment.rebalancing();
        let survey = assessment.into_survey();
        let view = format!("{:032x}", node.view().digest());
        let views = survey.views;
        let mut reports: BTreeMap<String, _> =
            survey.members.into_iter().map(|member| (member.name, (member.answered, member.report))).collect();
        let members = member_lines(node).into_iter().map(|line| {
            let (answered, report) = reports.remove(&line.name).unwrap_or_default();
            MemberStatus { line, answered, report }
        });
        Status {
            cluster: node.cluster().to_string(),
            own: node.name().to_string(),
            at: timestamp(unix_ms() / 1_000),
            view,
            summary,
            problems,
            restart_blockers,
            rebalancing,
            members: members.collect(),
            views,
            lost: node.lost_members(),
            admin: self.is_admin,
        }
    }

    /// Serves `/cluster`, `/events`, `/ring` and `/ring/plan`, which only tell about members.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        Router::new()
            .route("/cluster", get(cluster))
            .route("/events", get(events::serve))
            .route("/ring", get(ring))
            .route("/ring/plan", get(plan::serve))
            .with_state(self)
    }

    /// Serves `/explain` and `/cluster/keys`, which reveal keys.
    pub(super) fn keys_router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        Router::new()
            .route("/explain", get(explain::serve))
            .route("/cluster/keys", get(cluster_with_keys))
            .with_state(self)
    }
}

async fn cluster(State(overviews): State<Overviews>) -> Response {
    let latest = overviews.latest().await;
    respond(latest.as_ref().map(|cached| &cached.overview))
}

async fn cluster_with_keys(State(overviews): State<Overviews>) -> Response {
    let latest = overviews.latest().await;
    respond(latest.map(|cached| overviews.overview_of(cached.survey.clone())).as_ref())
}

fn respond(overview: Option<&Status>) -> Response {
    // Scripts and browsers must not get an earlier answer.
    let headers = [(header::CACHE_CONTROL, "no-store")];
    match overview {
        Some(overview) => (headers, Json(overview)).into_response(),
        None => {
            let text = "this node is stopping: ask another member\n";
            (StatusCode::SERVICE_UNAVAILABLE, headers, text).into_response()
        }
    }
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
