//! Eight shards and a job, which move between the processes of this program without running twice.
//!
//! ```sh
//! cargo run -- certs ca --cluster workers --out ca
//! export SWIMRING_TOKEN=$(cargo run -- certs token --ca ca)
//! cargo run --example workers -- a            # prints its address
//! cargo run --example workers -- b ADDRESS    # in another shell, and so on
//! ```

use std::time::{Duration, UNIX_EPOCH};

use swimring::{Builder, Name, Shard, Shards, Tick};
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
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().ok_or("usage: workers NAME [SEED]")?;
    let token = std::env::var("SWIMRING_TOKEN").or(Err("set SWIMRING_TOKEN to what `swimring certs token` prints"))?;
    let mut builder = Builder::from_token(token.parse()?)
        .name(Name::new(&name)?)
        .listen("127.0.0.1:0".parse()?)
        .work(ORDERS, consume)
        .every("report", Duration::from_secs(1), report);
    for seed in arguments {
        builder = builder.seed(seed);
    }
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
