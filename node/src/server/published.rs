//! The route behind `swimring published`. It watches the members' state until each has sent it.

use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swimring_membership::{Member, NodeId};
use swimring_proto::member_state::{Mirror, STATE_BYTES_MAX, path_of, split_path};
use tokio::time::{Instant, timeout_at};

use super::maps::{Refusal, json};
use crate::Swimring;

/// Less than the command waits for the node.
const ANSWERED_WITHIN: Duration = Duration::from_secs(4);
/// So many members are asked at once. It bounds the memory of a listing that turns out to be too long.
const MEMBERS_AT_ONCE: usize = 4;
/// The state of any one member fits.
const LISTED_BYTES_MAX: usize = STATE_BYTES_MAX;

pub(super) fn router(node: Swimring) -> Router {
    Router::new().route("/published", get(list)).with_state(node)
}

#[derive(Deserialize)]
struct Selection {
    name: Option<String>,
    #[serde(default)]
    prefix: String,
    member: Option<String>,
}

/// The response to `/published`.
#[derive(Default, Serialize)]
struct Listing {
    entries: Vec<ListedEntry>,
    /// The members whose state has not arrived in time.
    silent: Vec<String>,
    /// The members whose state did not fit into the response.
    omitted: Vec<String>,
}

#[derive(Serialize)]
struct ListedEntry {
    member: String,
    name: String,
    key: String,
    value: Value,
}

async fn list(State(node): State<Swimring>, Query(selection): Query<Selection>) -> Result<Json<Listing>, Refusal> {
    let prefix = match &selection.name {
        Some(name) if name.contains('\0') => {
            return Err((StatusCode::BAD_REQUEST, "a name has no NUL character\n".into()));
        }
        Some(name) => path_of(name, &selection.prefix),
        None => String::new(),
    };
    let members = selected_members(&node, selection.member.as_deref())?;
    let mut listing = Listing::default();
    let mut room = LISTED_BYTES_MAX;
    let deadline = Instant::now() + ANSWERED_WITHIN;
    for members in members.chunks(MEMBERS_AT_ONCE) {
        if !listing.omitted.is_empty() {
            listing.omitted.extend(members.iter().map(name_of));
            continue;
        }
        let ids: Vec<NodeId> = members.iter().map(|member| member.record.id()).collect();
        let watch = node.host.watch_state(prefix.clone(), move |member| ids.contains(&member.record.id()));
        // The listing names the members that have missed the time.
        _ = timeout_at(deadline.min(Instant::now() + ANSWERED_WITHIN / 2), watch.read_complete(|_| ())).await;
        let is_read = watch.read(|mirror| listing.add(mirror, &prefix, &mut room)).is_some();
        if !is_read {
            listing.silent.extend(members.iter().map(name_of));
        }
    }
    listing.entries.sort_by_key(|entry| entry.member.clone());
    Ok(Json(listing))
}

fn selected_members(node: &Swimring, name: Option<&str>) -> Result<Vec<Member>, Refusal> {
    let view = node.view();
    if !view.knows_members() {
        let reason = node.why_not_ready().unwrap_or_default();
        return Err((StatusCode::SERVICE_UNAVAILABLE, format!("this node has not joined its cluster: {reason}\n")));
    }
    let is_selected = |member: &&Member| name.is_none_or(|name| name_of(member).eq_ignore_ascii_case(name));
    let present = view.members().filter(|member| member.state.is_present());
    let mut members: Vec<Member> = present.filter(is_selected).cloned().collect();
    members.sort_by_key(name_of);
    match name {
        Some(name) if members.is_empty() => {
            Err((StatusCode::BAD_REQUEST, format!("no member {name:?} is present; `swimring members` lists them\n")))
        }
        _ => Ok(members),
    }
}

fn name_of(member: &Member) -> String {
    member.record.profile().name.to_string()
}

impl Listing {
    /// Adds each member of the mirror whole, or not at all.
    fn add(&mut self, mirror: &Mirror, prefix: &str, room: &mut usize) {
        let silent: Vec<String> = mirror.awaited().map(name_of).collect();
        let entries = Vec::from_iter(mirror.entries());
        for entries in entries.chunk_by(|one, next| one.0.record.id() == next.0.record.id()) {
            let member = name_of(entries[0].0);
            let bytes: usize = entries.iter().map(|(_, key, value)| key.len() + value.len()).sum();
            if silent.contains(&member) {
                continue;
            }
            if bytes > *room {
                self.omitted.push(member);
                continue;
            }
            *room -= bytes;
            for (_, rest, value) in entries {
                let path = format!("{prefix}{rest}");
                let (name, key) = split_path(&path);
                let value = json::of_message_pack(value).unwrap_or_else(|_| json::of_bytes(value));
                self.entries.push(ListedEntry { member: member.clone(), name: name.into(), key: key.into(), value });
            }
        }
        self.silent.extend(silent);
    }
}
