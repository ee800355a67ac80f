//! Eight shards and a job, which move between the processes of this program without running twice.
//!
//! Start it in several shells:
//!
//! ```sh
//! SWIMRING_DEV=1 cargo run --example workers
//! ```

use std::time::{Duration, UNIX_EPOCH};

use swimring::{Builder, Schedule, Shard, Shards, Tick};
use tokio::signal::unix::{SignalKind, signal};

const ORDERS: Shards = Shards::new("orders", 8);

async fn consume(shard: Shard) {
    println!("shard {} starts under the fence {}", shard.number(), shard.fence());
    shard.stopping().cancelled().await;
    println!("shard {} stops", shard.number());
}

async fn report(tick: Tick) {
    let due = tick.due().duration_since(UNIX_EPOCH).unwrap_or_default();
    println!("report {}", due.as_secs());
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let builder = Builder::from_env()?.shards(ORDERS, consume).scheduled_job(
        "report",
        Schedule::every(Duration::from_secs(1)),
        report,
    );
    let mut terminate = signal(SignalKind::terminate())?;
    let node = builder.start().await?;
    println!("{}", node.gossip_address());

    tokio::select! {
        _ = terminate.recv() => {}
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    node.leave(Duration::from_secs(20)).await;
    Ok(())
}
