//! The routes that control a member: one for each command at this node, and `/order` for any member.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use serde::Deserialize;
use swimring_runtime::host::{Order, OrderError};

use super::Admin;

pub(super) fn router() -> Router<Admin> {
    Router::new()
        .route("/order", post(order))
        .route("/leave", post(leave))
        .route("/cordon", post(cordon))
        .route("/uncordon", post(uncordon))
        .route("/weigh", post(weigh))
        .route("/log", post(log))
}

fn respond(result: Result<(), OrderError>) -> Response {
    let Err(error) = result else { return StatusCode::NO_CONTENT.into_response() };
    let status = match error {
        OrderError::Invalid(_) => StatusCode::BAD_REQUEST,
        OrderError::Refused(_) => StatusCode::CONFLICT,
        OrderError::InDoubt(_) => StatusCode::GATEWAY_TIMEOUT,
    };
    (status, format!("{error}\n")).into_response()
}

#[derive(Deserialize)]
struct Target {
    /// `None`: this node.
    member: Option<String>,
}

/// The other routes cannot take a name, because an earlier release would ignore it, and act on itself.
async fn order(State(admin): State<Admin>, Query(Target { member }): Query<Target>, body: Bytes) -> Response {
    let host = &admin.node.host;
    respond(match (serde_json::from_slice(&body), member) {
        (Ok(order), Some(name)) => host.order(&name, order).await,
        (Ok(order), None) => host.obey(order).await,
        (Err(problem), _) => Err(OrderError::Invalid(format!("this is no order: {problem}"))),
    })
}

#[derive(Deserialize)]
struct Force {
    #[serde(default)]
    force: bool,
}

async fn cordon(State(admin): State<Admin>, Query(Force { force }): Query<Force>) -> Response {
    respond(admin.node.host.obey(Order::Cordon { force, keep: false }).await)
}

async fn uncordon(State(admin): State<Admin>) -> Response {
    respond(admin.node.host.obey(Order::Uncordon).await)
}

#[derive(Deserialize)]
struct Weight {
    weight: u16,
}

async fn weigh(State(admin): State<Admin>, Query(Weight { weight }): Query<Weight>) -> Response {
    respond(admin.node.host.obey(Order::Weigh { weight }).await)
}

#[derive(Deserialize)]
struct Level {
    level: String,
}

async fn log(State(admin): State<Admin>, Query(Level { level }): Query<Level>) -> Response {
    match &admin.log {
        Some(change) => respond(change(&level).map_err(OrderError::Invalid)),
        None => (StatusCode::NOT_FOUND, "the log of this node cannot be changed\n").into_response(),
    }
}

#[derive(Deserialize)]
struct Wait {
    #[serde(default)]
    wait: bool,
}

async fn leave(State(admin): State<Admin>, Query(Wait { wait }): Query<Wait>) -> Response {
    if !admin.obeys_leave {
        return respond(Err(OrderError::part_of_application()));
    }
    admin.departure.wanted.cancel();
    if wait {
        admin.departure.over.cancelled().await;
    }
    StatusCode::NO_CONTENT.into_response()
}
