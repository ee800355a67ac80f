//! `/ring/plan`: how the shares of the keys would change with other members. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use swimring_membership::ordered::sort_by;
use swimring_membership::{Name, NodeId};
use swimring_ring::{Ring, RingMember};

use super::Overviews;
use crate::server::http;

/// Most members that a plan adds.
const ADDED_MAX: usize = 64;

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

pub(super) async fn serve(State(overviews): State<Overviews>, RawQuery(query): RawQuery) -> Response {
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
    let shares_before = before.shares();
    let shares_after = after.shares();
    let shares = owners.into_iter().map(|id| PlannedShare {
        name: names.get(&id).cloned().unwrap_or_default(),
        before: shares_before.get(&id).copied().unwrap_or_default(),
        after: shares_after.get(&id).copied().unwrap_or_default(),
    });
    let mut owners: Vec<PlannedShare> = shares.collect();
    sort_by(&mut owners, |one, other| one.name.cmp(&other.name));
    Json(Plan { moved: moved as f64 / f64::from(before.arcs()), owners }).into_response()
}
