//! `/explain`: who owns a key and who has its value, according to all members.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{RawQuery, State};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use swimring_proto::report::KeyReport;
use swimring_proto::wording::names;

use super::Overviews;
use crate::server::{admin, http};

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

pub(super) async fn serve(State(overviews): State<Overviews>, RawQuery(query): RawQuery) -> Response {
    let key = query.as_deref().and_then(admin::key_in).and_then(|key| String::from_utf8(key).ok());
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
