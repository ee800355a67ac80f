//! `/ring/plan`: how the shares of the keys, and the bytes of each holder, would change with other members, weights or
//! zones. Changes nothing.

mod changes;

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use swimring_membership::{Name, NodeId};
use swimring_proto::capacity::{Census, Seat, Seats};
use swimring_proto::view::View;
use swimring_ring::{Ring, RingMember};

use self::changes::{name_of, planned_seats};
use super::Overviews;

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

/// What one member holds as an owner and as a replica, before and after a planned change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct PlannedHolder {
    pub name: String,
    /// Of keys and values.
    pub bytes_before: u64,
    pub bytes_after: u64,
    pub entries_before: u64,
    pub entries_after: u64,
    /// The fraction of its limits after the change. `None` if these are not known, or if it evicts.
    pub fill_after: Option<f64>,
}

/// The whole answer to `/ring/plan`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Preview {
    /// What all releases send.
    #[serde(flatten)]
    pub plan: Plan,
    /// Sorted by name. `None` from 0.1.6 and earlier.
    #[serde(default)]
    pub holders: Option<Vec<PlannedHolder>>,
}

pub(super) async fn serve(State(overviews): State<Overviews>, RawQuery(query): RawQuery) -> Response {
    let node = &overviews.node;
    let refuse = |text: String| (StatusCode::BAD_REQUEST, text + "\n").into_response();
    let view = node.view();
    let seats = match planned_seats(&view, &query.unwrap_or_default()) {
        Ok(seats) => seats,
        Err(mistake) => return refuse(mistake),
    };
    let ending = || refuse("this node is ending".into());
    let Some(latest) = overviews.latest().await else { return ending() };
    let cluster = node.cluster().clone();
    let _turn = overviews.turn.lock().await;
    let previewing = tokio::task::spawn_blocking(move || Preview {
        plan: plan(&view, &cluster, &seats),
        holders: Some(holders(&latest.survey.census(), &seats)),
    });
    previewing.await.map_or_else(|_| ending(), |preview| Json(preview).into_response())
}

fn plan(view: &View, cluster: &Name, seats: &Seats) -> Plan {
    let mut names = BTreeMap::from_iter(view.members().map(|member| (member.record.id(), name_of(member))));
    let mut members = Vec::new();
    for (name, Seat { weight, zone }) in seats.clone() {
        let id = NodeId::of(cluster, &Name::new(&name).expect("the names of seats were checked"));
        names.insert(id, name);
        members.push(RingMember { id, weight, zone });
    }
    let before = view.ring();
    let after = before.change(members);
    let moved: u64 = Ring::diff(before, &after).iter().map(|run| u64::from(run.count)).sum();
    let owners: BTreeSet<NodeId> = before.members().iter().chain(after.members()).map(|member| member.id).collect();
    let shares_before = before.shares();
    let shares_after = after.shares();
    let shares = owners.into_iter().map(|id| PlannedShare {
        name: names.get(&id).cloned().unwrap_or_default(),
        before: shares_before.get(&id).copied().unwrap_or_default(),
        after: shares_after.get(&id).copied().unwrap_or_default(),
    });
    let mut owners: Vec<PlannedShare> = shares.collect();
    owners.sort_by(|one, other| one.name.cmp(&other.name));
    Plan { moved: moved as f64 / f64::from(before.arcs()), owners }
}

fn holders(census: &Census, seats: &Seats) -> Vec<PlannedHolder> {
    let now = census.forecast(census.seats());
    let then = census.forecast(seats);
    let holder = |name: &String| {
        let before = now.get(name).copied().unwrap_or_default();
        let after = then.get(name).copied().unwrap_or_default();
        PlannedHolder {
            name: name.clone(),
            bytes_before: before.amount.bytes.round() as u64,
            bytes_after: after.amount.bytes.round() as u64,
            entries_before: before.amount.entries.round() as u64,
            entries_after: after.amount.entries.round() as u64,
            fill_after: after.fill,
        }
    };
    BTreeSet::from_iter(now.keys().chain(then.keys())).into_iter().map(holder).collect()
}
