//! The requests of `swimring data export` and `swimring data import` at the admin endpoint. Bodies are encoded with
//! [`codec`], and errors are text.

use axum::Router;
use axum::body::HttpBody;
use axum::extract::{DefaultBodyLimit, FromRequest, Query, Request, State};
use axum::http::StatusCode;
use axum::routing::post;
use bytes::Bytes;
use http_body_util::BodyExt;
use serde::Deserialize;
use swimring_membership::codec;
use swimring_redis::rdb::{Reason, Record};
pub use swimring_redis::transfer::export::{Page, Position};
#[doc(hidden)]
pub use swimring_redis::transfer::import::pieces::split;
pub use swimring_redis::transfer::import::{BATCH_BYTES_MAX, Verdict};
pub use swimring_redis::transfer::{PARCEL_TIMEOUT, PATIENCE};
use swimring_redis::transfer::{export, import};
use swimring_values::encode;
use swimring_values::replica::stored::collection;

use crate::Swimring;

/// An encoded body, or an error as text.
type Encoded = Result<Bytes, (StatusCode, String)>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    allow_dead: bool,
    replace: bool,
    in_pieces: bool,
}

pub(super) fn router(node: Swimring, expected: usize) -> Router {
    let limit = DefaultBodyLimit::max(collection::BYTES_MAX + BATCH_BYTES_MAX);
    let export = move |node, options, body| page(node, options, body, expected);
    Router::new()
        .route("/data/export", post(export))
        .route("/data/export/piece", post(piece))
        .route("/data/import", post(batch).layer(limit))
        .route("/data/import/piece", post(imported_piece).layer(limit))
        .with_state(node)
}

/// Takes a [`Position`], and returns the [`Page`] that begins there. With `in_pieces`, its large value follows.
async fn page(State(node): State<Swimring>, Query(options): Query<Options>, body: Bytes, expected: usize) -> Encoded {
    let from: Position = codec::decode(&body).map_err(malformed)?;
    let encoded = if options.in_pieces {
        export::page_in_pieces(&node.values, &from, expected, options.allow_dead).await.map(|page| encode(&page))
    } else {
        export::page(&node.values, &from, expected, options.allow_dead).await.map(|page| encode(&page))
    };
    encoded.map_err(unavailable)
}

/// Takes a large value and the position of an element, and returns the piece that begins there.
async fn piece(State(node): State<Swimring>, body: Bytes) -> Encoded {
    let (large, first) = codec::decode(&body).map_err(malformed)?;
    export::piece(&node.host, &large, first).await.map_err(unavailable)
}

/// Takes a list of records, and returns a [`Verdict`] for each.
async fn batch(State(node): State<Swimring>, Query(options): Query<Options>, request: Request) -> Encoded {
    let bytes = request.body().size_hint().lower() as usize;
    // So long a batch has only one record.
    if node.values.store().is_some_and(|store| !import::can_take(store, bytes)) {
        let mut body = request.into_body();
        while let Some(Ok(_)) = body.frame().await {}
        return Ok(encode(&vec![Verdict::Skipped(Reason::Full)]));
    }
    let body = Bytes::from_request(request, &()).await.map_err(|refusal| (refusal.status(), refusal.body_text()))?;
    let records: Vec<Record> = codec::decode_huge(&body).map_err(malformed)?;
    drop(body);
    Ok(encode(&import::batch(&node.redis, &records, options.replace).await.map_err(unavailable)?))
}

/// Takes a piece of a collection that was skipped for lack of room, and returns a [`Verdict`].
async fn imported_piece(State(node): State<Swimring>, Query(options): Query<Options>, body: Bytes) -> Encoded {
    let piece = codec::decode_huge(&body).map_err(malformed)?;
    Ok(encode(&import::pieces::send(&node.redis, &piece, options.replace).await.map_err(unavailable)?))
}

fn malformed(problem: codec::Malformed) -> (StatusCode, String) {
    (StatusCode::BAD_REQUEST, format!("{problem}\n"))
}

fn unavailable(problem: String) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, problem + "\n")
}
