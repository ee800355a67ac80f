//! The routes behind `swimring jobs`.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use swimring_proto::jobs::{JobReport, Trouble};

use crate::Swimring;

const KEEPERS_AWAITED_FOR: Duration = Duration::from_secs(4);

type Refusal = (StatusCode, String);

pub(super) fn router(node: Swimring) -> Router {
    Router::new()
        .route("/jobs", get(list))
        .route("/jobs/{name}", delete(forget))
        .route("/jobs/{name}/runs", post(run))
        .with_state(node)
}

async fn list(State(node): State<Swimring>) -> Result<Json<Value>, Refusal> {
    Ok(Json(json!({ "jobs": fetch(&node).await? })))
}

async fn run(State(node): State<Swimring>, Path(name): Path<String>) -> Result<Json<Value>, Refusal> {
    let job = find(&node, &name).await?;
    if job.troubles.contains(&Trouble::Unoffered) {
        return Err((
            StatusCode::CONFLICT,
            format!("no member offers the job {name}: start its `swimring run` or its application\n"),
        ));
    }
    in_time(node.work.jobs.change(|board| board.ask_for_run(job.now_ms, &name, job.shards))).await?;
    Ok(Json(json!({ "jobs": [job] })))
}

async fn forget(State(node): State<Swimring>, Path(name): Path<String>) -> Result<Json<Value>, Refusal> {
    let job = find(&node, &name).await?;
    // A late job may have become ordinary work under the same name.
    if !job.troubles.contains(&Trouble::Unoffered) && !job.troubles.contains(&Trouble::Late) {
        return Err((
            StatusCode::CONFLICT,
            format!(
                "members still offer the job {name}: stop each `swimring run` or application first. If it now runs without a schedule, try again once it is late\n"
            ),
        ));
    }
    in_time(node.work.jobs.change(|board| board.forget(&name))).await?;
    Ok(Json(json!({ "jobs": [job] })))
}

async fn find(node: &Swimring, name: &str) -> Result<JobReport, Refusal> {
    let job = fetch(node).await?.into_iter().find(|job| job.name == name);
    job.ok_or_else(|| (StatusCode::BAD_REQUEST, format!("there is no job {name:?}; `swimring jobs` lists them\n")))
}

async fn fetch(node: &Swimring) -> Result<Vec<JobReport>, Refusal> {
    let jobs = &node.work.jobs;
    in_time(jobs.fetch(&node.host)).await?;
    Ok(jobs.reports(&node.host))
}

async fn in_time(exchange: impl Future<Output = ()>) -> Result<(), Refusal> {
    let silent = |_| {
        (StatusCode::SERVICE_UNAVAILABLE, "most members do not answer; a change may still take effect later\n".into())
    };
    tokio::time::timeout(KEEPERS_AWAITED_FOR, exchange).await.map_err(silent)
}
