//! Tells systemd when the node is ready, that it is alive, and that it leaves. Does nothing under other supervisors.

use std::time::Duration;

use sd_notify::NotifyState;
use swimring::Swimring;
use swimring::server::readiness::{Departure, HealthReport};
use swimring_proto::rebalancing::Rebalancing;

/// How often to check whether the node is ready.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The time that a leaving node asks for with each report, in microseconds. It covers the steps after the hand-over.
const STOP_EXTENSION_US: u32 = 60_000_000;

/// Reports until the node leaves.
pub(super) async fn report(node: Swimring, departure: Departure) {
    // Half of the time, as systemd recommends.
    let watchdog = sd_notify::watchdog_enabled().map(|limit| limit / 2);
    let mut is_ready = false;
    let mut last_ping = tokio::time::Instant::now();
    loop {
        if !is_ready && is_ready_now(&node, &departure) {
            is_ready = true;
            notify(&[NotifyState::Ready, NotifyState::Status("takes keys")]);
        }
        if watchdog.is_some_and(|every| last_ping.elapsed() + POLL_EVERY >= every) {
            notify(&[NotifyState::Watchdog]);
            last_ping = tokio::time::Instant::now();
        }
        if is_ready && watchdog.is_none() {
            departure.begun.cancelled().await;
        }
        tokio::select! {
            () = departure.begun.cancelled() => break,
            () = tokio::time::sleep(POLL_EVERY) => {}
        }
    }
    notify(&[NotifyState::Stopping, NotifyState::Status("hands over its keys and values")]);
}

/// Keeps systemd from killing the node at `TimeoutStopSec`. The node gives up by itself when progress stops.
pub(super) fn report_hand_over(progress: Rebalancing) {
    let status = format!("hands over its values: {progress}");
    notify(&[NotifyState::Status(&status), NotifyState::ExtendTimeoutUsec(STOP_EXTENSION_US)]);
}

fn is_ready_now(node: &Swimring, departure: &Departure) -> bool {
    HealthReport::of(node, 0, departure).readyz.is_some_and(|readyz| readyz.ready)
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(problem) = sd_notify::notify(state) {
        tracing::debug!(%problem, "cannot tell systemd about this node");
    }
}
