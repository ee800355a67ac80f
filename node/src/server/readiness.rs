//! Whether a node is ready, and what is missing: for operators, load balancers and orchestrators.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use swimring_membership::Member;
use swimring_runtime::losses::LostMember;
use swimring_values::store::Store;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::admin::state_name;
use crate::Swimring;

/// Coordinates the shutdown of a node with the servers that use it.
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Departure {
    /// Cancelled when an operator asks the node to leave.
    pub wanted: CancellationToken,
    /// Cancelled when the node begins to leave. It still serves, but load balancers should stop sending requests.
    pub begun: CancellationToken,
    /// Cancelled when the node has left.
    pub over: CancellationToken,
    /// The tasks that serve clients. They end after the node has left, once their responses are complete.
    pub servers: TaskTracker,
}

/// The state of a node, as `health` shows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Health {
    /// Whether nothing is missing: the node is in its cluster, takes keys, and sees the expected number of members.
    pub ready: bool,
    /// The reasons why the node is not ready, as text.
    pub missing: Vec<String>,
    /// The number of members in each state.
    pub members: BTreeMap<String, usize>,
    /// How often the view has changed, including suspicions.
    pub views: u64,
}

/// The response to `health`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HealthReport {
    /// The state of the node.
    #[serde(flatten)]
    pub health: Health,
    /// What `/readyz` responds. `None` from nodes of 0.1.0.
    #[serde(default)]
    pub readyz: Option<Readyz>,
    /// The last hundred members that this node declared dead, the latest last.
    #[serde(default)]
    pub lost: Vec<LostMember>,
}

/// What `/readyz` tells load balancers and orchestrators.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Readyz {
    /// Whether `/readyz` responds with 200. Otherwise it responds with 503.
    pub ready: bool,
    /// The entries of [`Health::missing`] that make `/readyz` respond with 503.
    pub missing: Vec<String>,
}

impl HealthReport {
    /// Reports on `node`, which should see `expect` members.
    pub fn of(node: &Swimring, expect: usize, departure: &Departure) -> Self {
        let not_ready = problem(node, departure);
        let missing: Vec<String> = not_ready.map(str::to_owned).into_iter().collect();
        let readyz = Readyz { ready: missing.is_empty(), missing };
        Self { health: Health::with(node, expect, not_ready), readyz: Some(readyz), lost: node.lost_members() }
    }
}

impl Health {
    /// Reports on `node`, which should see `expect` members.
    pub fn of(node: &Swimring, expect: usize, departure: &Departure) -> Self {
        Self::with(node, expect, problem(node, departure))
    }

    /// `not_ready` is the reason why `/readyz` responds with 503, if it does.
    fn with(node: &Swimring, expect: usize, not_ready: Option<&'static str>) -> Self {
        let view = node.view();
        let mut members: BTreeMap<String, usize> =
            ["alive", "suspect", "down", "left"].map(|name| (name.into(), 0)).into();
        for member in view.members() {
            *members.entry(state_name(member.state).into()).or_insert(0) += 1;
        }
        let mut missing = Vec::new();
        missing.extend(not_ready.map(str::to_owned));
        // Not part of `/readyz`: the certificates of a whole cluster may expire at once, and existing connections keep
        // working.
        if node.host.is_certificate_expired() {
            missing.push(
                "the certificate has expired, and nobody connects to this node: run `swimring certs renew`".into(),
            );
        }
        let present = members["alive"] + members["suspect"];
        if present < expect {
            missing.push(format!("{present} of {expect} expected members are seen"));
        }
        Self { ready: missing.is_empty(), missing, members, views: view.version() }
    }
}

/// Serves two checks.
///
/// `GET /livez` responds with 200 as long as the process serves requests.
///
/// `GET /readyz` responds with 200 while the node is in its cluster and takes keys, after it has got their values. Otherwise, and once the node begins
/// to leave, it responds with 503. The number of members does not matter: if it did, the loss of one member would take
/// all others out of service.
pub fn router(node: Swimring, departure: Departure) -> Router {
    Router::new().route("/livez", get(async || "alive\n")).route("/readyz", get(readyz)).with_state((node, departure))
}

async fn readyz(State((node, departure)): State<(Swimring, Departure)>) -> (StatusCode, String) {
    match problem(&node, &departure) {
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
        None => (StatusCode::OK, "ready\n".into()),
    }
}

/// Returns why this node should get no requests, if it should not.
fn problem(node: &Swimring, departure: &Departure) -> Option<&'static str> {
    if departure.begun.is_cancelled() {
        return Some("this node leaves");
    }
    if let Some(reason) = node.host.calls().why_not_ready() {
        return Some(reason.text());
    }
    if !node.view().members().any(Member::serves) {
        return Some("no member owns keys: each has the weight 0, is cordoned or is not ready");
    }
    // Only the initial hand-over counts: later, a node stays ready while values move.
    let is_complete = node.values.store().is_none_or(Store::was_complete);
    (!is_complete).then_some("the values of this node's keys still arrive")
}
