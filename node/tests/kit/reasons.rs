//! The reasons why a node does not serve: what it says, what `status` and `check` say, and what becomes of its work.

use std::time::Duration;

use futures_util::future::join_all;
use swimring::ring::Hashing;
use swimring::test_kit::{DiskFault, Sim, driven};
use swimring::{Builder, Name, Store, Swimring};
use swimring_proto::eligibility::Reason;
use swimring_values::node::Values;
use tokio::time::{sleep, timeout};

use self::workload::{Workload, keep_commanding};
use crate::epochs::{is_linearizable, problems};
use crate::majority::{SECOND, assert_all_there, write_all};

mod workload;

const MAJORITY: &str = "options --majority --expect 3";
const SYNCED: &str = "options --majority --expect 3 --save /values --save-sync";

struct Cluster {
    sim: Sim,
    nodes: Vec<Swimring>,
    workload: Workload,
}

async fn await_reason(node: &Swimring, reason: Reason) {
    let waiting = async {
        while node.why_not_ready().as_deref() != Some(reason.text()) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let found = timeout(90 * SECOND, waiting).await;
    assert!(found.is_ok(), "the reason is not {reason:?}, but {:?}", node.why_not_ready());
}

/// `status` has a problem of this kind, blames no joiner for another fault, and `check` fails.
async fn assert_status(asked: &Swimring, kind: &str) {
    let (kinds, blockers) = tokio::join!(problems(asked), driven::restart_blockers(asked, 3));
    assert!(kinds.contains(&kind.into()), "{kinds:?}");
    assert_eq!(kinds.contains(&"joining".into()), kind == "joining", "{kinds:?}");
    assert!(!blockers.is_empty());
}

/// Runs a test on three nodes that have values, shards and tasks.
fn with_cluster(statements: &str, test: impl AsyncFn(Cluster)) {
    crate::seeds([0]).run(async |sim| {
        let workload = Workload::default();
        let shared = workload.clone();
        let plan = format!("plan 2 first=n0 ; nodes 3 ; {statements}");
        sim.use_token();
        let nodes = sim.start_for(&plan, move |builder| shared.add_to(builder).start()).await;
        assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
        sim.spawn_on(0, keep_commanding(nodes[0].clone()));
        let cluster = Cluster { sim, nodes, workload };
        for node in &cluster.nodes {
            cluster.await_work_at(node).await;
        }
        test(cluster).await;
    });
}

impl Cluster {
    async fn await_work_at(&self, node: &Swimring) {
        self.sim.eventually("it has a shard and a task", async || self.workload.has_shard_and_task_at(node)).await;
    }

    /// Waits until other nodes run all work of a node. Returns whether that has saved it.
    async fn await_takeover_from(&self, node: &Swimring) -> bool {
        self.sim.eventually("its work has moved", async || self.workload.last_begun_at(node).is_empty()).await;
        !self.workload.saves_at(node).contains(&false)
    }

    async fn launch(&self, configure: fn(Builder) -> Builder) -> Swimring {
        let workload = self.workload.clone();
        let app = move |_, builder| configure(workload.add_to(builder));
        self.sim.launch(1, app).await.remove(0)
    }

    /// A process has this reason, and starts no work although it gets commands.
    async fn assert_idle(&self, node: &Swimring, reason: Reason) {
        await_reason(node, reason).await;
        timeout(7 * SECOND, keep_commanding(node.clone())).await.expect_err("the commands never end");
        assert_eq!(node.why_not_ready().as_deref(), Some(reason.text()));
        assert!(self.workload.saves_at(node).is_empty());
    }
}

#[test]
fn a_node_with_a_full_disk_saves_its_work_before_others_begin_it() {
    with_cluster(SYNCED, async |cluster| {
        let Cluster { sim, nodes, .. } = &cluster;
        // From then on, it would be late for a joiner.
        sleep(30 * SECOND).await;
        sim.fail_disk(2, Some(DiskFault::ReadOnly));
        write_all(&nodes[0], 2).await;
        await_reason(&nodes[2], Reason::DiskFails).await;
        assert_status(&nodes[0], "not_saved").await;
        assert!(cluster.await_takeover_from(&nodes[2]).await);
        let is_asked = || nodes[0].view().member(nodes[2].id()).unwrap().record.commitments().stops_tasks;
        sim.eventually("the others no longer ask it for tasks", async || !is_asked()).await;
        sim.fail_disk(2, None);
        cluster.await_work_at(&nodes[2]).await;
    });
}

#[test]
fn status_names_both_directories_of_a_slow_disk_until_it_is_quick_again() {
    with_cluster(SYNCED, async |Cluster { sim, nodes, .. }| {
        let slow_disk = async || driven::problems(&nodes[0]).await.into_iter().find(|found| found.kind == "slow_disk");
        sim.slow_disk(2, SECOND);
        sim.kill(1).await;
        sleep(15 * SECOND).await;
        let found = slow_disk().await.unwrap();
        assert_eq!(found.members, ["n2"]);
        assert!(found.text.contains("/state") && found.text.contains("/values"), "{found:?}");
        sim.slow_disk(2, Duration::ZERO);
        sleep(12 * SECOND).await;
        assert_eq!(slow_disk().await, None);
    });
}

#[test]
fn a_node_with_a_silent_store_saves_its_work_before_others_begin_it() {
    with_cluster(MAJORITY, async |cluster| {
        let Cluster { sim, nodes, workload } = &cluster;
        // Without the second cut, that node would relay the calls.
        sim.cut_calls_one_way(1, 2);
        sim.cut_calls_one_way(0, 2);
        let writer = nodes[0].clone();
        sim.spawn_on(0, async move { write_all(&writer, 2).await });
        let dropped = || nodes.iter().find(|node| !node.is_ready());
        sim.eventually("a node is dropped", async || dropped().is_some()).await;
        let node = dropped().unwrap();
        let runs = workload.saves_at(node).len();
        let saves = || workload.saves_at(node).into_iter().filter(|has_saved| *has_saved).count();
        sim.heal();
        await_reason(node, Reason::SilentStore).await;
        assert_status(&nodes[0], "silent_store").await;
        sim.eventually("it has saved", async || saves() == runs).await;
        cluster.await_work_at(node).await;
    });
}

#[test]
fn a_node_that_is_cordoned_or_leaves_saves_its_work_before_others_begin_it() {
    for (step, reason) in [("cordon n2", Reason::Cordoned), ("leave n2", Reason::Leaving)] {
        with_cluster("", async |cluster| {
            let Cluster { sim, nodes, .. } = &cluster;
            let watch = async {
                await_reason(&nodes[2], reason).await;
                assert_status(&nodes[2], "draining").await;
                assert!(cluster.await_takeover_from(&nodes[2]).await);
            };
            let plan = format!("plan 2 first=n0 ; at 0s {step}");
            tokio::join!(sim.play(&plan), watch);
        });
    }
}

#[test]
fn a_node_that_is_ejected_or_has_no_majority_drops_its_work_before_others_begin_it() {
    for (options, fault, reason, asked, kind) in [
        (MAJORITY, "cut n2", Reason::NoMajority, 2, "no_majority"),
        ("", "stuck n2", Reason::StuckRuntime, 0, "runtime_stuck"),
        ("", "firewall n2 port=calls", Reason::BlockedPort, 0, "calls_unreachable"),
    ] {
        let step = format!("at 0s {fault} for 25s");
        with_cluster(&format!("{options} ; {step}"), async |cluster| {
            let Cluster { sim, nodes, .. } = &cluster;
            let watch = async {
                await_reason(&nodes[2], reason).await;
                assert!(!cluster.await_takeover_from(&nodes[2]).await);
                assert_status(&nodes[asked], kind).await;
            };
            let plan = format!("plan 2 first=n0 ; {step}");
            tokio::join!(sim.play(&plan), watch);
            cluster.await_work_at(&nodes[2]).await;
        });
    }
}

#[test]
fn the_work_of_a_paused_node_takes_no_further_step() {
    with_cluster("", async |cluster| {
        let Cluster { sim, nodes, .. } = &cluster;
        sim.pause(2);
        await_reason(&nodes[2], Reason::Unconfirmed).await;
        assert!(!cluster.await_takeover_from(&nodes[2]).await);
        assert_status(&nodes[0], "dead").await;
        sim.resume(2);
        cluster.await_work_at(&nodes[2]).await;
    });
}

#[test]
fn a_new_majority_is_ready_at_once_and_its_work_waits_for_the_lease_of_an_absent_voter() {
    with_cluster(SYNCED, async |cluster| {
        let Cluster { sim, workload, .. } = &cluster;
        join_all([0, 1, 2].map(|number| sim.kill(number))).await;
        let nodes = join_all([0, 1].map(|number| sim.restart(number))).await;
        sim.spawn_on(0, keep_commanding(nodes[0].clone()));
        sim.eventually("it has a majority", async || nodes[0].has_majority()).await;
        sleep(7 * SECOND / 2).await;
        assert_eq!(nodes[0].why_not_ready(), None);
        assert!(!problems(&nodes[0]).await.contains(&"joining".into()));
        assert!(workload.saves_at(&nodes[0]).is_empty());
        cluster.await_work_at(&nodes[0]).await;
    });
}

#[test]
fn a_process_that_no_seed_lets_in_runs_no_work() {
    type Configure = fn(Builder) -> Builder;
    let mistakes: [(Reason, Configure); 3] = [
        (Reason::SeedsSilent, |builder| builder),
        (Reason::OtherCluster, |builder| builder.hashing(Hashing::Fast)),
        (Reason::NameLost, |builder| builder.name(Name::new("n0").unwrap())),
    ];
    for (reason, configure) in mistakes {
        with_cluster("", async |cluster| {
            if reason == Reason::SeedsSilent {
                cluster.sim.partition(&[3], &[0, 1, 2]);
            }
            let node = cluster.launch(configure).await;
            cluster.assert_idle(&node, reason).await;
            assert_status(&node, if reason == Reason::NameLost { "name_lost" } else { "joining" }).await;
        });
    }
}

#[test]
fn a_process_whose_seeds_do_not_resolve_runs_no_work() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster { sim, nodes: Vec::new(), workload: Workload::default() };
        let node = cluster.launch(|builder| builder.seed("rooms.internal:7946")).await;
        cluster.assert_idle(&node, Reason::SeedsUnresolved).await;
        assert_status(&node, "joining").await;
    });
}

#[test]
fn new_nodes_that_wait_for_silent_seeds_run_no_work() {
    with_cluster("seeds discovered", async |cluster| {
        cluster.sim.partition(&[3, 4], &[0, 1, 2]);
        let (node, _other) = tokio::join!(cluster.launch(|builder| builder), cluster.launch(|builder| builder));
        cluster.assert_idle(&node, Reason::AwaitsSeeds).await;
        assert_status(&node, "joining").await;
    });
}

#[test]
fn a_node_that_waits_for_saved_values_runs_no_work() {
    with_cluster("options --save /values --expect 3 --copies 0", async |cluster| {
        let sim = &cluster.sim;
        join_all([0, 1, 2].map(|number| sim.kill(number))).await;
        let nodes = join_all([0, 1].map(|number| sim.restart(number))).await;
        cluster.assert_idle(&nodes[0], Reason::AwaitsSavedNodes).await;
        assert_status(&nodes[0], "awaiting_nodes").await;
    });
}

#[test]
fn a_node_that_no_member_can_dial_runs_no_work() {
    with_cluster("", async |cluster| {
        let node = cluster.launch(|builder| builder.advertise_ports(7_946, 9)).await;
        cluster.assert_idle(&node, Reason::Unreached).await;
        sleep(25 * SECOND).await;
        assert_status(&node, "joining").await;
        assert_eq!(driven::restart_blockers(&cluster.nodes[0], 3).await, [""; 0], "the others do not need it");
    });
}

#[test]
fn a_node_takes_its_work_only_after_it_has_loaded() {
    with_cluster(SYNCED, async |cluster| {
        let sim = &cluster.sim;
        sim.leave(2).await;
        let node = sim.restart(2).await;
        await_reason(&node, Reason::Loading).await;
        assert!(cluster.workload.saves_at(&node).is_empty());
        assert!(!driven::restart_blockers(&node, 3).await.is_empty());
        cluster.await_work_at(&node).await;
    });
}

/// In virtual time both are over within a moment, so the test reports them as the drivers do.
#[test]
fn a_node_that_loads_or_prepares_for_long_is_named_and_runs_no_work() {
    with_cluster("", async |cluster| {
        let Cluster { nodes, workload, .. } = &cluster;
        let host = Values::from(nodes[2].clone()).host().clone();
        host.set_reason(Reason::Loading, true).await;
        host.set_reason(Reason::Preparing, true).await;
        assert!(cluster.await_takeover_from(&nodes[2]).await);
        for (reason, lasts) in [(Reason::Loading, 30 * SECOND), (Reason::Preparing, 7 * SECOND)] {
            sleep(lasts).await;
            assert_eq!(nodes[2].why_not_ready().as_deref(), Some(reason.text()));
            assert_status(&nodes[0], "joining").await;
            assert!(workload.last_begun_at(&nodes[2]).is_empty());
            host.set_reason(reason, false).await;
        }
        cluster.await_work_at(&nodes[2]).await;
    });
}

/// Three nodes with the rule. Unlike a plan, it gives later nodes no options.
fn with_linearizable_cluster(test: impl AsyncFn(Cluster)) {
    crate::seeds([0]).run(async |sim| {
        let workload = Workload::default();
        let shared = workload.clone();
        sim.use_discovery();
        let nodes = sim.start(3, move |builder| shared.add_to(crate::app(builder)).majority(3)).await;
        assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
        test(Cluster { sim, nodes, workload }).await;
    });
}

#[test]
fn a_new_member_that_cannot_follow_epochs_takes_no_keys_and_forwards_calls() {
    with_linearizable_cluster(async |cluster| {
        let without_rule = cluster.launch(crate::app).await;
        let without_store = cluster.launch(|builder| builder.majority(3)).await;
        for (node, reason) in [(without_rule, Reason::LacksRule), (without_store, Reason::LacksStore)] {
            cluster.assert_idle(&node, reason).await;
            assert_all_there(&node).await;
        }
        assert_status(&cluster.nodes[0], "cannot_follow_epochs").await;
        assert_eq!(problems(&cluster.nodes[0]).await, ["cannot_follow_epochs"; 2]);

        // They have no votes, so two of the others are a majority.
        join_all([2, 3, 4].map(|number| cluster.sim.kill(number))).await;
        cluster.sim.settled().await;
        assert_all_there(&cluster.nodes[0]).await;
    });
}

#[test]
fn neither_a_restart_nor_a_long_partition_gives_such_a_member_keys() {
    with_linearizable_cluster(async |cluster| {
        let sim = &cluster.sim;
        cluster.assert_idle(&cluster.launch(crate::app).await, Reason::LacksRule).await;
        let node = sim.restart(3).await;
        cluster.assert_idle(&node, Reason::LacksRule).await;
        sim.partition(&[3], &[0, 1, 2]);
        sleep(90 * SECOND).await;
        sim.heal();
        cluster.assert_idle(&node, Reason::LacksRule).await;
    });
}

#[test]
fn a_member_without_the_rule_is_welcome_until_it_gets_a_weight() {
    with_linearizable_cluster(async |cluster| {
        let node = cluster.sim.start(1, |builder| builder.weight(0)).await.remove(0);
        assert!(node.is_ready());
        node.update_profile(|profile| profile.weight = 1).await.unwrap();
        cluster.assert_idle(&node, Reason::LacksRule).await;
    });
}

#[test]
fn nodes_with_new_names_turn_the_rule_off_on_request_and_lose_no_value() {
    with_linearizable_cluster(async |cluster| {
        let sim = &cluster.sim;
        assert!(is_linearizable(&cluster.nodes[0]).await);
        let refused = cluster.launch(crate::app).await;
        await_reason(&refused, Reason::LacksRule).await;
        for old in 0..3 {
            sim.start(1, |builder| builder.store(Store::default()).end_linearizability()).await;
            sim.leave(old).await;
            sim.settled().await;
        }
        assert!(refused.is_ready());
        assert_all_there(&refused).await;
    });
}

#[test]
fn a_node_in_a_crash_loop_waits_before_it_takes_keys_unless_it_has_left_since() {
    with_cluster("options --expect 3", async |Cluster { sim, nodes, .. }| {
        for _ in 0..2 {
            sim.kill(2).await;
            sim.restart(2).await;
            sim.settled().await;
        }
        sim.kill(2).await;
        let node = sim.restart(2).await;
        await_reason(&node, Reason::CrashLoop).await;
        assert_status(&nodes[0], "crash_loop").await;
        assert_eq!(nodes[0].view().ring_members().len(), 2);
        sim.eventually("it takes keys by itself", async || node.is_ready()).await;
        sim.leave(2).await;
        let node = sim.restart(2).await;
        sleep(2 * SECOND).await;
        assert!(node.is_ready());
        assert_all_there(&node).await;
    });
}
