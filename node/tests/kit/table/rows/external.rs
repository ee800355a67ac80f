//! What `swimring run` says to its node. Its processes outlive a crashed node for their whole lease, as they do if `run` is paused.
//! `tests/it/run.rs` has real ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::{StreamExt, TryFutureExt};
use swimring::server::work::{self, Event, Run};
use swimring::test_kit::Sim;
use swimring::{Builder, Preset, Swimring};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::work::{Positions, SHARDS};
use super::{Check, Row, Start};
use crate::at_owner::app::request;
use crate::majority::SECOND;
use crate::table::cluster::Instance;
use crate::table::column::Column;
use crate::table::ledger::{Holding, Ledger};
use crate::table::requests::Request;

pub(super) struct Runners {
    ledger: Ledger,
    positions: Positions,
}

/// The `swimring run` beside one node.
struct Runner {
    row: Arc<Runners>,
    node: Swimring,
    admin: Router,
    processes: Lock<BTreeMap<u64, Process>>,
}

struct Process {
    holding: Holding,
    terminate: CancellationToken,
    kill: CancellationToken,
}

impl Runner {
    async fn follow_events(self: Arc<Self>) {
        let Ok(response) = self.admin.clone().oneshot(request("GET", &format!("/work/external?shards={SHARDS}"))).await;
        let mut chunks = response.into_body().into_data_stream();
        let mut lease_ends = Duration::ZERO;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.expect("the stream is in memory");
            for data in String::from_utf8_lossy(&chunk).lines().filter_map(|line| line.strip_prefix("data: ")) {
                match serde_json::from_str(data).expect("it is an event") {
                    Event::Lease { lease_ms, .. } => {
                        lease_ends = self.row.ledger.now() + Duration::from_millis(lease_ms)
                    }
                    Event::Start(run) => self.start(&run),
                    Event::Stop { run, .. } => self.signal(run, |process| &process.terminate),
                    Event::Abort { run, .. } => self.signal(run, |process| &process.kill),
                    other => panic!("{other:?}"),
                }
            }
            for process in self.processes.lock().values_mut() {
                process.holding.outlives_until = lease_ends;
            }
        }
    }

    fn signal(&self, run: u64, signal: fn(&Process) -> &CancellationToken) {
        if let Some(process) = self.processes.lock().get(&run) {
            signal(process).cancel();
        }
    }

    fn start(self: &Arc<Self>, &Run { run, shard, .. }: &Run) {
        let name = format!("process {shard}");
        let terminate = CancellationToken::new();
        let kill = CancellationToken::new();
        let holding = self.row.ledger.begin(&name, &self.node);
        self.processes.lock().insert(run, Process { holding, terminate: terminate.clone(), kill: kill.clone() });
        let runner = Arc::clone(self);
        tokio::spawn(async move {
            let consuming = runner.row.positions.consume(&runner.node, &name, terminate.cancelled());
            let has_failed = matches!(kill.run_until_cancelled(consuming).await, Some(Err(_)));
            runner.report_exit(run, has_failed).await;
        });
    }

    async fn report_exit(&self, run: u64, has_failed: bool) {
        let mut process = self.processes.lock().remove(&run).expect("it has started");
        process.holding.outlives_until = Duration::ZERO;
        drop(process);
        let query = if has_failed { "?failure=1" } else { "" };
        let Ok(response) = self.admin.clone().oneshot(request("DELETE", &format!("/runs/{run}{query}"))).await;
        assert!(response.status().is_success());
    }
}

impl Runners {
    pub(super) fn new(sim: &Sim) -> Self {
        Self { ledger: Ledger::new(sim), positions: Positions::default() }
    }

    fn start_beside(self: Arc<Self>, node: &Swimring) {
        let runner =
            Runner { row: self, admin: work::router(node.clone()), node: node.clone(), processes: Lock::default() };
        tokio::spawn(Arc::new(runner).follow_events());
    }
}

impl Row for Runners {
    fn name(&self) -> &'static str {
        "swimring run"
    }

    fn register(self: Arc<Self>, builder: Builder) -> (Builder, Start) {
        let start = move |instance: &Instance| {
            self.start_beside(&instance.node);
            None
        };
        (builder, Box::new(start))
    }

    fn check<'a>(&'a self, column: &'a Column, _: &'a [Request]) -> Check<'a> {
        Box::pin(async move {
            vec![
                self.ledger.check_exclusion(column),
                self.ledger.check_continuity(column, SHARDS as usize),
                self.positions.check(column),
            ]
        })
    }
}

#[test]
fn a_node_that_restarts_with_a_faster_preset_runs_no_shard_twice() {
    for count in [1, 2] {
        crate::seeds([0]).run(async |sim| {
            let runners = Arc::new(Runners::new(&sim));
            let preset = Arc::new(Lock::new(Preset::Wan));
            let start = {
                let runners = Arc::clone(&runners);
                let preset = Arc::clone(&preset);
                move |builder| {
                    let runners = Arc::clone(&runners);
                    crate::app(builder).preset(*preset.lock()).start().inspect_ok(|node| runners.start_beside(node))
                }
            };
            sim.start_with(count, start).await;
            sleep(25 * SECOND).await;
            *preset.lock() = Preset::Lan;
            // The only node has to remember its last lease. Otherwise, the other member tells it.
            if count == 1 {
                sim.restart(0).await
            } else {
                sim.restart_without_state(1).await
            };
            sleep(30 * SECOND).await;
            assert_eq!(runners.ledger.overlapping(), []);
            assert_eq!(
                runners.ledger.entries().iter().filter(|entry| entry.time.end == Duration::MAX).count(),
                SHARDS as usize
            );
        });
    }
}
