//! The columns: what happens to the cluster while all rows are under load.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use swimring::test_kit::Sim;
use swimring::test_kit::driven::values::redis_client;
use swimring::{Map, MapError};
use tokio::time::sleep;

use super::cluster::{Cluster, NODES, STORE_BYTES};
use super::column::Column;
use crate::majority::SECOND;

/// The node that crashes, or is cut off.
pub(super) const VICTIM: usize = 2;
/// How long a fault lasts.
const FAULT: Duration = Duration::from_secs(12);
const BURST: usize = 300;

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Event {
    RollingDeploy,
    TwoLeave,
    Crash,
    Partition,
    /// A partition that looks like a crash to the majority.
    RejectingFirewall,
    StopOfAll,
    FullStore,
    Eviction,
    Burst,
    Restore,
}

impl Event {
    pub(super) async fn play(self, cluster: &Arc<Cluster>) -> Column {
        let sim = &cluster.sim;
        cluster.set_load(true);
        sleep(sim.random().span(6 * SECOND, 8 * SECOND)).await;
        let began = sim.elapsed();
        self.happen(cluster).await;
        // A plan returns only once the nodes have settled.
        let ended = if self == Self::RejectingFirewall { began + FAULT } else { sim.elapsed() };
        sim.settled().await;
        let settled_at = sim.elapsed();
        sleep(4 * SECOND).await;
        Column { event: self, mode: cluster.mode, during: began..ended, settled_at, node: sim.node(0) }
    }

    async fn happen(self, cluster: &Arc<Cluster>) {
        let sim = &cluster.sim;
        match self {
            Self::RollingDeploy => deploy(sim).await,
            Self::TwoLeave => stop_together(sim, &[1, 2]).await,
            Self::Crash => {
                sim.kill(VICTIM).await;
                sleep(FAULT).await;
            }
            Self::Partition => {
                sim.partition(&[0, 1], &[VICTIM]);
                sleep(FAULT).await;
                sim.heal();
            }
            Self::RejectingFirewall => {
                sim.play(&format!("plan 2 first=n0 ; at 0s reject others -> n{VICTIM} for {FAULT:?}")).await
            }
            Self::StopOfAll => {
                stop_together(sim, &sim.numbers()).await;
                join_all((0..NODES).map(|number| sim.restart(number))).await;
            }
            Self::FullStore => keep_full(sim).await,
            Self::Eviction => overflow(sim).await,
            Self::Burst => cluster.send_burst(BURST),
            Self::Restore => back_up_and_restore(cluster).await,
        }
    }
}

async fn deploy(sim: &Sim) {
    for number in 0..NODES {
        sim.leave(number).await;
        sim.restart(number).await;
        sim.settled().await;
    }
}

/// The signals arrive a moment apart.
async fn stop_together(sim: &Sim, numbers: &[usize]) {
    let stop = async |number: &usize| {
        sleep(sim.random().span(Duration::ZERO, SECOND / 5)).await;
        sim.leave(*number).await;
    };
    join_all(numbers.iter().map(stop)).await;
}

fn ballast(sim: &Sim) -> Map<str, String> {
    sim.node(0).map("ballast")
}

/// Writes ever smaller values until no owner takes any, and deletes them later.
async fn keep_full(sim: &Sim) {
    let ballast = ballast(sim);
    let mut stored = Vec::new();
    for bytes in [32 << 10, 2 << 10, 128, 1] {
        let value = "x".repeat(bytes);
        let store = async |key: String| match ballast.put(&key, &value).await {
            Err(MapError::Full) => None,
            result => Some(result.map(|_| key).expect("only room is lacking")),
        };
        loop {
            let count = stored.len();
            let keys = (0..16).map(|number| format!("{bytes}.{count}.{number}"));
            stored.extend(join_all(keys.map(store)).await.into_iter().flatten());
            if stored.len() == count {
                break;
            }
        }
    }
    sleep(FAULT).await;
    for deleted in join_all(stored.iter().map(|key| ballast.delete(key))).await {
        deleted.expect("a full store takes deletions");
    }
}

/// Writes twice as much as the cluster holds with its replicas.
async fn overflow(sim: &Sim) {
    let value = "x".repeat(16 << 10);
    for number in 0..NODES * STORE_BYTES / value.len() {
        ballast(sim).put(&number.to_string(), &value).await.expect("a cache makes room");
    }
}

/// Exports under load, loses all machines, and imports into new ones before the clients return.
async fn back_up_and_restore(cluster: &Cluster) {
    let sim = &cluster.sim;
    let records = crate::export::export(&sim.node(0)).await.expect("all members answer");
    cluster.set_load(false);
    crate::full_stops::kill_all(sim).await;
    // New machines take longer to arrive than any lease lasts.
    sleep(5 * SECOND).await;
    join_all((0..NODES).map(|number| sim.restart_without_state(number))).await;
    sim.settled().await;
    redis_client(&sim.node(0)).import(&records).await.expect("all members answer");
    cluster.set_load(true);
}
