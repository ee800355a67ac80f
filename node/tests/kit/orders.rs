//! What an operator tells one member through another.

use swimring::Swimring;
use swimring::test_kit::driven;
use swimring_proto::eligibility::Reason;
use swimring_runtime::host::{Order, OrderError};
use tokio::time::sleep;

use crate::epochs::{problems, syncing};
use crate::majority::{SECOND, assert_all_there, write_all};
use crate::placement::host;

const KEEP: Order = Order::Cordon { force: false, keep: true };

async fn order(at: &Swimring, member: &str, order: Order) -> Result<(), OrderError> {
    host(at).order(member, order).await
}

#[test]
fn a_kept_cordon_outlasts_crashes_and_the_application_until_an_operator_ends_it() {
    for app in [crate::app, syncing] {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.start(3, app).await;
            write_all(&nodes[0], 1).await;
            order(&nodes[0], "n2", KEEP).await.unwrap();
            sim.kill(2).await;
            let node = sim.restart(2).await;
            node.cordon(false).await;
            for _ in 0..200 {
                sleep(SECOND / 20).await;
                assert!(!node.view().member(node.id()).unwrap().owns());
            }
            assert_eq!(node.why_not_ready().as_deref(), Some(Reason::KeptCordon.text()));
            assert_all_there(&node).await;
            order(&nodes[1], "n2", Order::Uncordon).await.unwrap();
            sim.kill(2).await;
            let node = sim.restart(2).await;
            sim.eventually("it takes keys", async || node.is_ready()).await;
        });
    }
}

#[test]
fn a_member_refuses_through_another_what_it_would_refuse_itself() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, crate::app).await;
        sim.kill(2).await;
        sim.settled().await;
        order(&nodes[0], "n0", Order::Weigh { weight: 0 }).await.unwrap();
        for refused in [KEEP, Order::Weigh { weight: 0 }, Order::Leave, Order::Log { level: "debug".into() }] {
            assert!(matches!(order(&nodes[0], "n1", refused).await, Err(OrderError::Refused(_))));
        }
        assert!(matches!(order(&nodes[0], "n2", KEEP).await, Err(OrderError::Refused(_))));
        assert!(matches!(order(&nodes[0], "n9", KEEP).await, Err(OrderError::Invalid(_))));
        assert!(nodes[1].is_ready());
    });
}

#[test]
fn status_says_so_if_no_member_owns_keys() {
    crate::seeds([0]).run(async |sim| {
        let forwarder = sim.start(1, |builder| crate::app(builder).weight(0)).await.remove(0);
        assert_eq!(problems(&forwarder).await, ["no_owners"]);
        sim.start(1, crate::app).await;
        assert_eq!(problems(&forwarder).await, [""; 0]);
    });
}

#[test]
fn a_link_that_works_through_either_of_two_relays_blocks_no_restart() {
    for (count, is_blocked) in [(3, true), (4, false)] {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.start(count, crate::app).await;
            sim.cut(0, 1);
            sleep(20 * SECOND).await;
            assert_eq!(problems(&nodes[2]).await, ["path_broken"]);
            assert_eq!(driven::restart_blockers(&nodes[2], count).await.is_empty(), !is_blocked);
        });
    }
}
