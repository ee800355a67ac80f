//! Shows the keys and values of maps at the admin endpoint, for `swimring get --map` and `swimring keys --map`.

pub(super) mod json;

use std::collections::BTreeSet;

use axum::extract::{Query, RawQuery, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use percent_encoding::percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use swimring_runtime::host::timestamp;
use swimring_values::kv::ENCODED;
use swimring_values::map::inspect::{self, InspectedEffect, InspectedTimer, InspectedValue, Inspection};

use super::admin::key_in;
use crate::{Encoding, KeyCursor, MAP_NAME_BYTES_MAX, MapError, Swimring};

pub(super) type Refusal = (StatusCode, String);

pub(super) fn router(node: Swimring) -> Router {
    Router::new()
        .route("/maps", get(names))
        .route("/maps/keys", get(keys))
        .route("/maps/value", get(value))
        .with_state(node)
}

#[derive(Deserialize)]
struct Asked {
    map: String,
    #[serde(default)]
    from: KeyCursor,
}

impl Asked {
    fn map(&self) -> Result<&str, Refusal> {
        if inspect::is_map_name(&self.map) {
            return Ok(&self.map);
        }
        let text = format!("the name of a map has 1 to {MAP_NAME_BYTES_MAX} bytes; for `kv`, leave --map out\n");
        Err((StatusCode::BAD_REQUEST, text))
    }
}

pub(super) fn unavailable(problem: MapError) -> Refusal {
    let text = match &problem {
        MapError::Call(error) if inspect::is_unknown_service(error) => {
            "a member that owns keys has no store: give each one `Builder::store`\n".into()
        }
        _ => format!("{problem}\n"),
    };
    (StatusCode::SERVICE_UNAVAILABLE, text)
}

/// The response to `/maps`.
#[derive(Serialize)]
struct Names {
    maps: BTreeSet<String>,
}

async fn names(State(node): State<Swimring>) -> Json<Names> {
    let maps = match node.values.store() {
        Some(store) => inspect::map_names(store).await,
        None => BTreeSet::new(),
    };
    Json(Names { maps })
}

/// The response to `/maps/keys`.
#[derive(Serialize)]
struct Page {
    /// Percent-encoded.
    keys: Vec<String>,
    /// The `from` of the next page.
    next: Option<KeyCursor>,
}

async fn keys(State(node): State<Swimring>, Query(asked): Query<Asked>) -> Result<Json<Page>, Refusal> {
    let page = inspect::keys(&node.values, asked.map()?, asked.from).await.map_err(unavailable)?;
    let keys = page.keys.iter().map(|key| percent_encode(key, ENCODED).to_string());
    Ok(Json(Page { keys: keys.collect(), next: page.next }))
}

/// The response to `/maps/value`.
#[derive(Default, Serialize)]
struct ShownValue {
    /// `None`: the key has no value.
    version: Option<u64>,
    value: Value,
    expires_at: Option<String>,
    expires_in_ms: Option<u64>,
    /// `None` if the owner does not tell them.
    timers: Option<Vec<ShownTimer>>,
    effects: Vec<ShownEffect>,
    /// What is not shown, and why.
    notes: Vec<String>,
}

#[derive(Serialize)]
struct ShownTimer {
    method: String,
    argument: Value,
    due_at: String,
    due_in_ms: i64,
}

#[derive(Serialize)]
struct ShownEffect {
    id: String,
    name: String,
    /// The receiver of a message.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<ShownAddress>,
    argument: Value,
    state: String,
    attempts: u32,
    last_error: Option<String>,
}

#[derive(Serialize)]
struct ShownAddress {
    map: String,
    /// Percent-encoded.
    key: String,
}

async fn value(
    State(node): State<Swimring>,
    Query(asked): Query<Asked>,
    RawQuery(query): RawQuery,
) -> Result<Json<ShownValue>, Refusal> {
    let bad_key =
        || (StatusCode::BAD_REQUEST, "a key has 1 to 1,024 bytes, percent-encoded (% itself is %25)\n".into());
    let key = query.as_deref().and_then(key_in).ok_or_else(bad_key)?;
    let inspection = inspect::inspect(&node.values, asked.map()?, &key).await.map_err(unavailable)?;
    let now_ms = node.host.clock().time_of_day().as_millis() as u64;
    // A large value takes too long for a thread that serves the application.
    let shown = tokio::task::spawn_blocking(move || ShownValue::of(inspection, now_ms)).await;
    shown.map(Json).map_err(|problem| (StatusCode::INTERNAL_SERVER_ERROR, format!("{problem}\n")))
}

impl ShownValue {
    /// `now_ms` is the time of day.
    fn of(inspection: Inspection, now_ms: u64) -> Self {
        let mut shown = Self::default();
        if let Some(value) = &inspection.value {
            shown.add_value(value, now_ms);
        }
        match inspection.timers {
            Some(timers) => shown.timers = Some(timers.into_iter().map(|timer| shown.timer(timer, now_ms)).collect()),
            None => {
                shown.notes.push("the key's owner runs 0.1.2 or earlier, and tells neither expiry nor timers".into())
            }
        }
        shown.effects = inspection.effects.into_iter().map(|effect| shown.effect(effect)).collect();
        if inspection.may_be_missing {
            shown.notes.push("the real value may be at members that are dead or cut off".into());
        }
        shown
    }

    fn add_value(&mut self, value: &InspectedValue, now_ms: u64) {
        self.version = Some(value.version);
        self.expires_in_ms = value.expires_in_ms;
        self.expires_at = value.expires_in_ms.map(|left| timestamp(now_ms.saturating_add(left) / 1_000));
        if value.encoding == Encoding::Named {
            self.value = self.json_of("the value", &value.bytes.0);
        } else {
            self.value = json::of_bytes(&value.bytes.0);
            let note = "the value is shown as bytes: it is stored without field names (bincode), so only its program can read it. \
                `Map::rewrite` adds the names";
            self.notes.push(note.into());
        }
    }

    fn timer(&mut self, timer: InspectedTimer, now_ms: u64) -> ShownTimer {
        ShownTimer {
            argument: self.json_of("the argument of a timer", &timer.argument.0),
            method: timer.method,
            due_at: timestamp(now_ms.saturating_add_signed(timer.due_in_ms) / 1_000),
            due_in_ms: timer.due_in_ms,
        }
    }

    fn effect(&mut self, effect: InspectedEffect) -> ShownEffect {
        ShownEffect {
            argument: self.json_of("the argument of an effect", &effect.argument.0),
            id: effect.id,
            name: effect.name,
            to: effect
                .receiver
                .map(|(map, key)| ShownAddress { map, key: percent_encode(&key.0, ENCODED).to_string() }),
            state: effect.state,
            attempts: effect.attempts,
            last_error: effect.last_error,
        }
    }

    /// Falls back on the bytes, with a note about `what`.
    fn json_of(&mut self, what: &str, message_pack: &[u8]) -> Value {
        json::of_message_pack(message_pack).unwrap_or_else(|problem| {
            self.notes.push(format!("{what} is shown as bytes: {problem}"));
            json::of_bytes(message_pack)
        })
    }
}
