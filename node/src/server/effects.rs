//! Lists, retries and discards the effects that have failed permanently, for `swimring effects`.

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::future::try_join_all;
use percent_encoding::percent_encode;
use serde::{Deserialize, Serialize};
use swimring_values::kv::ENCODED;

use super::maps::{Refusal, unavailable};
use crate::{FailedEffect, MapError, Swimring};

/// Most changes in flight.
const AT_ONCE_MAX: usize = 128;

pub(super) fn router(node: Swimring) -> Router {
    Router::new()
        .route("/effects", get(list))
        .route("/effects/retry", post(retry))
        .route("/effects/discard", post(discard))
        .with_state(node)
}

/// Which of the failed effects are meant. The default is all.
#[derive(Deserialize)]
struct Selection {
    name: Option<String>,
    id: Option<String>,
}

#[derive(Serialize)]
struct Listing {
    effects: Vec<ShownEffect>,
}

#[derive(Serialize)]
struct ShownEffect {
    name: String,
    id: String,
    map: String,
    /// Percent-encoded.
    key: String,
    attempts: u32,
    reason: String,
}

impl Listing {
    fn of(effects: Vec<FailedEffect>) -> Json<Self> {
        let show = |effect: FailedEffect| ShownEffect {
            key: percent_encode(&effect.key, ENCODED).to_string(),
            name: effect.name,
            id: effect.id,
            map: effect.map,
            attempts: effect.attempts,
            reason: effect.reason,
        };
        Json(Self { effects: effects.into_iter().map(show).collect() })
    }
}

async fn select(node: &Swimring, selection: Selection) -> Result<Vec<FailedEffect>, Refusal> {
    let mut effects = node.failed_effects(selection.name.as_deref()).await.map_err(unavailable)?;
    effects.retain(|effect| selection.id.as_ref().is_none_or(|id| id.eq_ignore_ascii_case(&effect.id)));
    Ok(effects)
}

async fn list(State(node): State<Swimring>, Query(selection): Query<Selection>) -> Result<Json<Listing>, Refusal> {
    Ok(Listing::of(select(&node, selection).await?))
}

async fn retry(State(node): State<Swimring>, Query(selection): Query<Selection>) -> Result<Json<Listing>, Refusal> {
    let effects = select(&node, selection).await?;
    let by_value: Vec<_> = effects.chunk_by(|one, next| one.map == next.map && one.key == next.key).collect();
    for some in by_value.chunks(AT_ONCE_MAX) {
        try_join_all(some.iter().map(|effects| retry_in_order(&node, effects))).await.map_err(partly_done)?;
    }
    Ok(Listing::of(effects))
}

/// Messages arrive in the order of their retries.
async fn retry_in_order(node: &Swimring, effects: &[FailedEffect]) -> Result<(), MapError> {
    for effect in effects {
        node.retry_effect(effect).await?;
    }
    Ok(())
}

async fn discard(State(node): State<Swimring>, Query(selection): Query<Selection>) -> Result<Json<Listing>, Refusal> {
    let effects = select(&node, selection).await?;
    for some in effects.chunks(AT_ONCE_MAX) {
        try_join_all(some.iter().map(|effect| node.discard_effect(effect))).await.map_err(partly_done)?;
    }
    Ok(Listing::of(effects))
}

fn partly_done(problem: MapError) -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}; some effects may have changed, so list them again\n"))
}
