//! The admin endpoint: shows the state of a node as JSON, and accepts a few commands of operators.
//!
//! It is a Unix socket that only its owner can use, or a TCP port on loopback with a token and a check of the `Host`
//! header.

mod address;
pub(crate) mod embedded;
mod orders;
mod token;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::extract::{Query, RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::Listener;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use swimring_membership::{Member, Phase, State as MemberState};
use swimring_runtime::host::ProcessControls;

pub use self::address::{AdminAddress, AdminListener};
use super::kv::Store;
pub use super::largest::{Large, Largest};
use super::overview::Overviews;
use super::readiness::{Departure, HealthReport};
#[cfg(feature = "runtime")]
use super::transfer;
use super::web::{self, WebLimits};
use super::{dashboard, http, maps, work};
use crate::Swimring;

/// The admin endpoint of a node.
#[derive(Clone)]
pub struct Admin {
    node: Swimring,
    /// The expected number of members.
    expect: usize,
    departure: Departure,
    /// Renders the metrics, if the endpoint serves them.
    metrics: Option<Arc<Render>>,
    store: Option<Store>,
    log: Option<Arc<ChangeLog>>,
    /// Whether anything waits for [`Departure::wanted`].
    obeys_leave: bool,
}

/// Renders the metrics of a recorder in the Prometheus text format.
pub type Render = dyn Fn() -> String + Send + Sync;

/// Changes what the node logs. The error says what is wrong with the level.
pub type ChangeLog = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// One member in the response to `members`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct MemberLine {
    /// The name of the member.
    pub name: String,
    /// The id of the member.
    pub id: String,
    /// The state in which the responding node sees the member: `alive`, `suspect`, `down` or `left`.
    pub state: String,
    /// Whether the member takes keys, as it reported itself: `joining`, `ready` or `draining`. A member that is down or
    /// has left takes none.
    pub phase: String,
    /// The incarnation, as `BOOT.COUNT`.
    pub incarnation: String,
    /// The address for gossip.
    pub gossip: String,
    /// The address for calls.
    pub calls: String,
    /// The failure domain.
    pub zone: Option<String>,
    /// The weight, which determines the member's share of the keys relative to others.
    pub weight: u16,
    /// The tags that the application has set.
    pub tags: BTreeMap<String, String>,
    /// The number of arcs that the member owns.
    pub arcs: u32,
    /// The fraction of all arcs that the member owns, from 0 to 1.
    pub share: f64,
}

/// The response to `members`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Members {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node that responds.
    #[serde(rename = "self")]
    pub own: String,
    /// The digest of the node's view. Nodes with equal views have the same digest.
    pub view: String,
    /// All members, sorted by name.
    pub members: Vec<MemberLine>,
}

/// The whole response to `members`, since 0.1.4.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberTable {
    /// What all releases send.
    #[serde(flatten)]
    pub members: Members,
    /// The names of the members that are ejected. Their phase is `joining`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ejected: Vec<String>,
}

/// The response to `lookup`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Lookup {
    /// The key, as text.
    pub key: String,
    /// The hash of the key.
    pub hash: String,
    /// The arc that contains the key.
    pub arc: u32,
    /// The owner of the key.
    pub owner: Option<String>,
    /// The successor: the member that owns the key once the owner is gone.
    #[serde(default)]
    pub heir: Option<String>,
    /// Further members that a call for several owners reaches. They are in other zones if possible.
    pub replicas: Vec<String>,
    /// The digest of the view.
    pub view: String,
}

/// The response to `ring`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct RingLines {
    /// The total number of arcs.
    pub arcs: u32,
    /// The digest of everything that determines the owners of keys.
    pub digest: String,
    /// The number of arcs of each owner.
    pub owners: BTreeMap<String, u32>,
    /// The largest ratio of an owner's share to the share that its weight stands for. 1 is perfectly even.
    pub max_over_mean: f64,
}

impl Admin {
    /// Makes the endpoint of `node`, which should see `expect` members.
    pub fn new(node: Swimring, expect: usize, departure: Departure) -> Self {
        Self { node, expect, departure, metrics: None, store: None, log: None, obeys_leave: true }
    }

    /// Also serves the metrics of a recorder.
    #[must_use]
    pub fn metrics(mut self, render: Arc<Render>) -> Self {
        self.metrics = Some(render);
        self
    }

    /// Also serves `/data` and `/keys` for this store.
    #[must_use]
    pub fn store(mut self, store: Store) -> Self {
        self.store = Some(store);
        self
    }

    /// Also lets operators change what the node logs.
    #[must_use]
    pub fn log(mut self, change: Arc<ChangeLog>) -> Self {
        self.log = Some(change);
        self
    }

    fn router(self) -> Router {
        let kv = http::router(self.node.clone());
        #[cfg(feature = "runtime")]
        let transfers = transfer::router(self.node.clone(), self.expect);
        #[cfg(not(feature = "runtime"))]
        let transfers = embedded::without_transfers();
        let maps = maps::router(self.node.clone());
        let effects = super::effects::router(self.node.clone());
        let published = super::published::router(self.node.clone());
        let work = work::router(self.node.clone()).merge(super::jobs::router(self.node.clone()));
        let overviews = Overviews::new(self.node.clone(), self.expect).of_admin();
        Router::new()
            .route("/members", get(members))
            .route("/lookup", get(lookup))
            .route("/health", get(health))
            .merge(orders::router())
            .route("/data", get(data))
            .route("/data/resume", post(resume))
            .route("/data/give-up", post(give_up))
            .route("/majority/reset", post(reset_majority))
            .route("/keys", get(keys))
            .merge(self.metrics.clone().map(metrics_router).unwrap_or_default())
            .with_state(self)
            .merge(kv)
            .merge(transfers)
            .merge(maps)
            .merge(effects)
            .merge(published)
            .merge(work)
            .merge(overviews.clone().router())
            .merge(overviews.keys_router())
            .merge(dashboard::router())
    }

    /// Starts to serve clients, until the node has left. Returns the address.
    ///
    /// # Errors
    /// If the file for the token cannot be written. Clients that use TCP need that token.
    pub fn serve(self, listener: AdminListener, token_file: &Path) -> io::Result<AdminAddress> {
        let leave = self.obeys_leave.then(|| self.departure.wanted.clone());
        self.node.host.set_process_controls(ProcessControls { leave, log: self.log.clone() });
        match listener {
            AdminListener::Socket(listener, path) => {
                self.node.host.register_admin_socket(&path)?;
                self.spawn_server(listener, |router| router);
                Ok(AdminAddress::Socket(path))
            }
            AdminListener::Tcp(listener) => {
                let address = listener.local_addr()?;
                let token = token::create(token_file)?;
                self.spawn_server(listener, |router| token::guard(router, token));
                Ok(AdminAddress::Tcp(address))
            }
        }
    }

    fn spawn_server<L: Listener>(self, listener: L, guarded: impl FnOnce(Router) -> Router) {
        let Departure { over, servers, .. } = self.departure.clone();
        servers.spawn(web::serve(listener, guarded(self.router()), WebLimits::default(), over));
    }
}

pub(crate) fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "alive",
        MemberState::Suspect => "suspect",
        MemberState::Down => "down",
        MemberState::Left => "left",
    }
}

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Joining => "joining",
        Phase::Ready => "ready",
        Phase::Draining => "draining",
    }
}

fn member_line(member: &Member, arcs: u32, all: u32) -> MemberLine {
    let profile = member.record.profile();
    MemberLine {
        name: profile.name.to_string(),
        id: member.record.id().to_string(),
        state: state_name(member.state).into(),
        phase: phase_name(member.record.phase()).into(),
        incarnation: member.incarnation.to_string(),
        gossip: profile.gossip.to_string(),
        calls: profile.calls.to_string(),
        zone: profile.zone.clone(),
        weight: profile.weight,
        tags: profile.tags.iter().cloned().collect(),
        arcs,
        share: f64::from(arcs) / f64::from(all),
    }
}

async fn members(State(admin): State<Admin>) -> Json<MemberTable> {
    let node = &admin.node;
    let view = node.view();
    let members = Members {
        cluster: node.cluster().to_string(),
        own: node.name().to_string(),
        view: format!("{:032x}", view.digest()),
        members: member_lines(node),
    };
    let ejected = view.members().filter(|member| member.record.is_ejected());
    Json(MemberTable { members, ejected: ejected.map(|member| member.record.profile().name.to_string()).collect() })
}

/// All members that a node knows, sorted by name.
pub(super) fn member_lines(node: &Swimring) -> Vec<MemberLine> {
    let view = node.view();
    let ring = view.ring();
    let counts: BTreeMap<_, _> = ring.members().iter().map(|member| member.id).zip(ring.owned_counts()).collect();
    let arcs = |member: &Member| counts.get(&member.record.id()).copied().unwrap_or(0);
    let mut members: Vec<MemberLine> =
        view.members().map(|member| member_line(member, arcs(member), ring.arcs())).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

pub(super) fn ring_lines(node: &Swimring) -> RingLines {
    let view = node.view();
    let ring = view.ring();
    let name = |id| view.member(id).map(|member| member.record.profile().name.to_string()).unwrap_or_default();
    let owners: BTreeMap<String, u32> =
        ring.members().iter().map(|member| name(member.id)).zip(ring.owned_counts()).collect();
    let weights: u32 = ring.members().iter().map(|member| u32::from(member.weight)).sum();
    let over = ring.members().iter().zip(ring.owned_counts()).map(|(member, arcs)| {
        f64::from(arcs) * f64::from(weights) / f64::from(ring.arcs()) / f64::from(member.weight.max(1))
    });
    RingLines {
        arcs: ring.arcs(),
        digest: format!("{:032x}", ring.digest()),
        owners,
        max_over_mean: over.fold(0.0, f64::max),
    }
}

pub(super) fn key_in(query: &str) -> Option<Vec<u8>> {
    http::decoded(query.split('&').find_map(|part| part.strip_prefix("key="))?)
}

async fn lookup(State(admin): State<Admin>, RawQuery(query): RawQuery) -> Response {
    let Some(key) = query.as_deref().and_then(key_in) else {
        return http::bad_key();
    };
    let view = admin.node.view();
    let hash = admin.node.hash(&key);
    let name = |id| view.member(id).map(|member| member.record.profile().name.to_string()).unwrap_or_default();
    let mut order: Vec<String> = view.ring().owners(hash, 3).into_iter().map(|owner| name(owner.id)).collect();
    let owner = (!order.is_empty()).then(|| order.remove(0));
    Json(Lookup {
        key: String::from_utf8_lossy(&key).into_owned(),
        hash: format!("{hash:?}"),
        arc: view.ring().arc(hash).0,
        owner,
        heir: view.ring().explain(hash).get(1).map(|heir| name(heir.id)),
        replicas: order,
        view: format!("{:032x}", view.digest()),
    })
    .into_response()
}

async fn health(State(admin): State<Admin>) -> Json<HealthReport> {
    Json(HealthReport::of(&admin.node, admin.expect, &admin.departure))
}

/// The response to `data`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DataAnswer {
    /// What the node keeps.
    #[serde(flatten)]
    pub stored: super::kv::StoredData,
    /// The state of its saved files. `None` if it does not save.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saving: Option<swimring_proto::report::SavingReport>,
    /// What takes its memory. `None` from 0.1.5 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<swimring_proto::member_report::MemoryUse>,
    /// Only if the request has asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub largest: Option<Largest>,
}

#[derive(Deserialize)]
struct DataQuestion {
    /// The answer then names keys, so a bundle for a bug report does not ask for it.
    #[serde(default)]
    largest: bool,
}

async fn data(State(admin): State<Admin>, Query(question): Query<DataQuestion>) -> Response {
    let Some(store) = &admin.store else { return (StatusCode::NOT_FOUND, "this node has no store\n").into_response() };
    let largest = if question.largest { Some(Largest::of(store).await) } else { None };
    let memory = Some(store.memory_use());
    Json(DataAnswer { stored: store.data(), saving: store.saving_report(), memory, largest }).into_response()
}

async fn resume(State(admin): State<Admin>) -> Response {
    if !admin.node.values.store().is_some_and(Store::resume) {
        return (StatusCode::CONFLICT, "this node waits for no saved values\n").into_response();
    }
    StatusCode::NO_CONTENT.into_response()
}

async fn reset_majority(State(admin): State<Admin>) -> Response {
    if !admin.node.reset_majority().await {
        return (StatusCode::CONFLICT, "this node has a majority, or runs without --majority\n").into_response();
    }
    StatusCode::NO_CONTENT.into_response()
}

async fn give_up(State(admin): State<Admin>) -> Response {
    match admin.node.values.give_up_gaps().await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(silent) => {
            let text =
                format!("these members have not answered, and keep their gaps: {}; try again\n", silent.join(", "));
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

#[derive(Deserialize)]
struct PageStart {
    #[serde(default)]
    from: usize,
}

async fn keys(State(admin): State<Admin>, Query(PageStart { from }): Query<PageStart>) -> Response {
    match &admin.store {
        Some(store) => Json(store.list(from)).into_response(),
        None => (StatusCode::NOT_FOUND, "this node has no store\n").into_response(),
    }
}

/// Serves `GET /metrics`: the metrics of a recorder.
pub fn metrics_router<S: Clone + Send + Sync + 'static>(render: Arc<Render>) -> Router<S> {
    let page = async move || ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], render());
    Router::new().route("/metrics", get(page))
}
