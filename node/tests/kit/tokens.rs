//! Nodes that sign their own certificates with a token, and discover their seeds.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use swimring::test_kit::{DiscoveryFault, Sim};
use swimring::{Map, Swimring};
use tokio::time::sleep;

use super::app;

const DAY_MS: i64 = 86_400_000;
/// A node checks its certificate once a minute.
const RENEWED_WITHIN: Duration = Duration::from_secs(61);
const FAULTS: [DiscoveryFault; 3] = [DiscoveryFault::Error, DiscoveryFault::Hangs, DiscoveryFault::Lists(Vec::new())];

async fn launch_one(sim: &Sim) -> Swimring {
    sim.launch(1, |_, builder| app(builder)).await.remove(0)
}

/// Sets the clocks of all nodes, and lets them notice.
async fn go_to_day(sim: &Sim, day: i64) {
    for number in sim.numbers() {
        sim.set_clock_ahead(number, day * DAY_MS);
    }
    sleep(RENEWED_WITHIN).await;
}

#[test]
#[ignore = "slow"]
fn all_machines_of_a_cluster_are_replaced_by_others_with_a_token_and_no_value_is_lost() {
    crate::seeds([0]).twice().run(async |sim| {
        let nodes = sim.start(3, app).await;
        let sessions: Map<str, u64> = nodes[0].map("sessions");
        for n in 0..30 {
            sessions.put(&format!("s{n}"), &n).await.expect("it is stored");
        }
        sim.use_token();
        sim.use_discovery();
        // The last two machines that go have tokens themselves.
        for old in 0..5 {
            sim.start(1, app).await;
            if old % 2 == 0 {
                sim.leave(old).await
            } else {
                sim.kill(old).await
            }
            sim.settled().await;
        }
        assert_eq!(sim.node(7).name().as_str(), "n7", "the name of its host");
        let sessions: Map<str, u64> = sim.node(7).map("sessions");
        for n in 0..30 {
            assert_eq!(sessions.get(&format!("s{n}")).await, Ok(Some(n)), "s{n}");
        }
    });
}

#[test]
fn nodes_accept_new_connections_after_their_first_certificates_have_expired() {
    crate::seeds([0]).run(async |sim| {
        sim.use_token();
        let nodes = sim.start(3, app).await;
        go_to_day(&sim, 29).await;
        assert!(!nodes[0].renew_identity().await.expect("the token is valid"), "the certificate is still new");
        // At last, the clocks are set back to before the latest certificates.
        for day in [31, 100, 0] {
            go_to_day(&sim, day).await;
            sim.restart(2).await;
            sim.settled().await;
        }
    });
}

#[test]
fn a_node_waits_while_discovery_fails_and_joins_when_it_works() {
    for fault in FAULTS {
        crate::seeds([0]).run(async |sim| {
            sim.use_discovery();
            sim.start(2, app).await;
            sim.fail_discovery(Some(fault.clone()));
            let joiner = launch_one(&sim).await;
            sleep(Duration::from_secs(45)).await;
            assert!(!joiner.is_ready(), "it has begun a cluster of its own: {fault:?}");
            sim.fail_discovery(None);
            let repaired = sim.elapsed();
            sim.settled().await;
            assert!(sim.elapsed() - repaired < Duration::from_secs(25), "{fault:?}");
        });
    }
}

#[test]
fn the_last_seeds_stay_in_use_while_discovery_fails() {
    for fault in FAULTS {
        crate::seeds([0]).run(async |sim| {
            sim.use_discovery();
            sim.start(2, app).await;
            sim.partition(&[0, 1], &[2]);
            let joiner = launch_one(&sim).await;
            sleep(Duration::from_secs(1)).await;
            sim.fail_discovery(Some(fault.clone()));
            sleep(Duration::from_secs(30)).await;
            assert!(!joiner.is_ready(), "it has begun a cluster of its own: {fault:?}");
            sim.heal();
            sim.settled().await;
        });
    }
}

#[test]
fn a_node_follows_a_list_that_changes() {
    crate::seeds([0]).run(async |sim| {
        sim.use_discovery();
        sim.start(3, app).await;
        sim.kill(0).await;
        sim.fail_discovery(Some(DiscoveryFault::Lists(vec![0])));
        let joiner = launch_one(&sim).await;
        sleep(Duration::from_secs(15)).await;
        assert!(!joiner.is_ready(), "its only seed is dead");
        sim.fail_discovery(Some(DiscoveryFault::Lists(vec![1])));
        sim.settled().await;
    });
}

#[test]
fn a_node_that_restarts_while_discovery_fails_finds_the_members_that_it_remembers() {
    crate::seeds([0]).run(async |sim| {
        sim.use_token();
        sim.use_discovery();
        sim.start(3, app).await;
        // Long enough to store the members.
        sleep(Duration::from_secs(15)).await;
        sim.fail_discovery(Some(DiscoveryFault::Error));
        sim.leave(2).await;
        sim.settled().await;
        sim.restart(2).await;
        sim.settled().await;
    });
}

#[test]
fn a_function_that_panics_or_lists_nonsense_is_asked_again() {
    crate::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        sim.use_discovery();
        let calls = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&calls);
        let list = move || {
            let call = counted.fetch_add(1, Ordering::Relaxed);
            if call == 0 {
                std::panic::resume_unwind(Box::new("a bug"));
            }
            let seeds = if call == 1 { vec!["n0:7946", "no port"] } else { vec!["n0:7946"] };
            std::future::ready(std::io::Result::Ok(seeds))
        };
        sim.start(1, move |builder| app(builder).discover(list.clone())).await;
        assert_eq!(calls.load(Ordering::Relaxed), 3);
    });
}
