//! Advances a paused tokio runtime. The test kit does that for each node and millisecond, so it belongs in a package that
//! our debug builds optimise.

use tokio::runtime::Runtime;
use tokio::time::{Duration, Instant, advance, sleep_until};

/// Runs all tasks until that time. First the clock jumps, if `jump` says so for the time that is left.
pub fn run_until(runtime: &Runtime, until: Instant, jump: fn(Duration) -> Option<Duration>) {
    runtime.block_on(async {
        if let Some(time) = jump(until - Instant::now()) {
            advance(time).await;
        }
        sleep_until(until).await;
    });
}
