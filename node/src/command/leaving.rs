//! `swimring leave --wait`: waits until the node has left, and shows the progress of its hand-over on standard error.

use std::time::{Duration, Instant};

use hyper::Method;
use hyper::body::Bytes;
use swimring::server::admin::AdminAddress;
use swimring::server::overview::Status;
use swimring_proto::rebalancing::Rebalancing;

use super::client::{self, FullResponse};

/// How long a node may take while no data moves: `--linger` alone may take an hour.
const IDLE_MAX: Duration = Duration::from_secs(3_660);
/// How long it may take in all.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(86_400);
const SHOW_EVERY: Duration = Duration::from_secs(2);

pub(super) async fn leave_and_wait(admin: &AdminAddress, token: Option<&str>) -> anyhow::Result<FullResponse> {
    // Check first that the node answers, because the wait is long.
    client::ask(admin, token, Method::GET, "/health", Bytes::new(), client::TIMEOUT).await?;
    tokio::select! {
        response = client::ask(admin, token, Method::POST, "/leave?wait=true", Bytes::new(), LEAVE_TIMEOUT) => response,
        () = show_progress(admin, token) => Err(anyhow::anyhow!("the node has not left, and no data has moved for an hour")),
    }
}

/// Returns when no data has moved for [`IDLE_MAX`].
async fn show_progress(admin: &AdminAddress, token: Option<&str>) {
    let mut moved_at = Instant::now();
    while moved_at.elapsed() < IDLE_MAX {
        tokio::time::sleep(SHOW_EVERY).await;
        // A node gives no status in its last seconds. If it has failed, the request to leave reports that.
        let Ok(Some(progress)) = ask_for_progress(admin, token).await else { continue };
        errln!("handing values over: {progress}");
        if progress.is_flowing() {
            moved_at = Instant::now();
        }
    }
}

async fn ask_for_progress(admin: &AdminAddress, token: Option<&str>) -> anyhow::Result<Option<Rebalancing>> {
    let response = client::ask(admin, token, Method::GET, "/cluster", Bytes::new(), client::TIMEOUT).await?;
    Ok(serde_json::from_slice::<Status>(&response.body)?.rebalancing)
}
