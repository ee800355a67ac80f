//! With the majority rule, at most one side of a partition continues, and changes of the members need no operator.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::Sim;
use swimring::{Builder, CallRequest, Map, MapError, Outcome, Store, Swimring};
use tokio::time::sleep;

use super::sharing::{ask, ask_together};

pub(super) const KEYS: u64 = 40;
pub(super) const SECOND: Duration = Duration::from_secs(1);

fn app(builder: Builder) -> Builder {
    builder.store(Store::default()).majority(3)
}

fn app_with_echo(builder: Builder) -> Builder {
    app(builder).service("echo", tower::service_fn(|request: swimring::Request| async { Ok(request.body) }))
}

pub(super) fn numbers(node: &Swimring) -> Map<str, u64> {
    node.map("numbers")
}

pub(super) async fn write_all(node: &Swimring, value: u64) -> Vec<Result<u64, MapError>> {
    join_all((0..KEYS).map(async |key| numbers(node).put(&key.to_string(), &value).await)).await
}

pub(super) async fn read_all(node: &Swimring) -> Vec<Result<Option<u64>, MapError>> {
    join_all((0..KEYS).map(async |key| numbers(node).get(&key.to_string()).await)).await
}

async fn start(sim: &Sim, count: usize) -> Vec<Swimring> {
    let nodes = sim.start(count, app).await;
    assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
    // The last joiners become voters.
    sleep(2 * SECOND).await;
    nodes
}

pub(super) async fn assert_all_there(node: &Swimring) {
    assert_eq!(read_all(node).await, vec![Ok(Some(1)); KEYS as usize]);
}

#[test]
fn the_small_side_stops_before_the_large_one_takes_over_and_that_calls_no_value_absent() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 5).await;
        let (small, large) = nodes.split_at(2);
        let owners_at = |node: &Swimring| Vec::from_iter((0..KEYS).map(|key| node.owner(&key.to_le_bytes())));
        let owners = owners_at(&small[0]);
        sim.partition(&[0, 1], &[2, 3, 4]);
        let cut_at = sim.elapsed();
        while small.iter().any(Swimring::is_ready) {
            assert!(sim.elapsed() < cut_at + 5 * SECOND);
            assert!(large.iter().all(|node| node.view().ring_members().len() == 5), "keys have two owners");
            assert!(large.iter().all(|node| owners_at(node) == owners), "keys have two owners");
            sleep(SECOND / 50).await;
        }
        sleep(cut_at + 4 * SECOND - sim.elapsed()).await;
        let refusals = write_all(&small[0], 2).await;
        assert!(refusals.iter().all(|written| written.as_ref().is_err_and(MapError::is_not_executed)), "{refusals:?}");

        sim.settled().await;
        let found = read_all(&large[0]).await;
        assert!(found.iter().all(|found| matches!(found, Ok(Some(1)) | Err(MapError::MayBeMissing))), "{found:?}");
        assert!(found.contains(&Ok(Some(1))) && found.contains(&Err(MapError::MayBeMissing)));
        let get = async |key: u64| ask(&large[0], &[&["GET", &key.to_string()]]).await.unwrap().remove(0).unwrap();
        let replies = join_all((0..KEYS).map(get)).await;
        assert!(replies.iter().any(|reply| matches!(reply, Reply::Error(text) if text.starts_with("CLUSTERDOWN"))));
        assert_eq!(numbers(&large[0]).count().await, Err(MapError::MayBeMissing));
        let lacking = replies.iter().position(|reply| matches!(reply, Reply::Error(_))).unwrap();
        let sibling = format!("{{{lacking}}}other");
        let together =
            ask_together(&large[0], &[&["INCR", &lacking.to_string()], &["SET", &sibling, "1"]]).await.unwrap();
        assert!(together.iter().all(|reply| matches!(reply, Some(Reply::Error(_)))), "{together:?}");

        sim.heal();
        sim.settled().await;
        assert_all_there(&small[0]).await;
    });
}

#[test]
fn a_majority_that_restarts_in_a_partition_names_no_owner_before_the_small_side_has_stopped() {
    crate::seeds([0, 1, 2]).run(async |sim| {
        // A quick lease would end before the restart does.
        let nodes = sim.start(3, |builder| app_with_echo(builder).tolerate(2 * SECOND)).await;
        sleep(2 * SECOND).await;
        let cut_off = &nodes[2];
        let is_its_key = |key: &String| cut_off.owner(key.as_bytes()) == Ok(cut_off.id());
        let key = (0..).map(|number| format!("k{number}")).find(is_its_key).unwrap();
        sim.partition(&[0, 1], &[2]);
        join_all([0, 1].map(|number| sim.kill(number))).await;
        let restarted = join_all([0, 1].map(|number| sim.restart(number))).await;
        sim.eventually("the majority is ready", async || restarted.iter().all(Swimring::is_ready)).await;
        assert!(cut_off.is_ready(), "its lease lasts");

        let call = async {
            let request = CallRequest::new("echo", key.clone(), "hello").timeout(10 * SECOND);
            let outcome = restarted[0].call(request).await.outcome;
            assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
            assert!(!cut_off.is_ready(), "both sides serve the key");
        };
        let look_up = async {
            while cut_off.is_ready() {
                for node in &restarted {
                    assert_eq!(node.owner(key.as_bytes()).ok(), None);
                    assert_eq!(node.owner_of("echo", key.as_bytes()), None);
                }
                sleep(SECOND / 50).await;
            }
        };
        tokio::join!(call, look_up);
    });
}

#[test]
fn calls_and_arcs_of_a_crashed_member_wait_for_its_lease_but_its_values_do_not() {
    for follows_arcs in [false, true] {
        crate::seeds([0]).run(async |sim| {
            // A quick lease would end when the member is removed.
            let nodes = sim.start(3, |builder| app_with_echo(builder).tolerate(2 * SECOND)).await;
            assert!(write_all(&nodes[0], 1).await.iter().all(Result::is_ok));
            let _events = follows_arcs.then(|| nodes[0].arc_events());
            sleep(2 * SECOND).await;
            let dead = nodes[2].id();
            let has_calls = || (0..KEYS).any(|key| nodes[0].owner_of("echo", &key.to_le_bytes()) == Some(dead));
            sim.kill(2).await;
            let lease = SECOND * 7 / 2;
            let (read, ()) = tokio::join!(tokio::time::timeout(lease, read_all(&nodes[0])), sleep(lease));
            assert_eq!(nodes[0].view().ring_members().len(), 3);
            assert_eq!(read, Ok(vec![Ok(Some(1)); KEYS as usize]));
            assert!(has_calls());
            let of_values = Arc::downgrade(nodes[0].view().value_ring());
            sim.settled().await;
            assert!(of_values.ptr_eq(&Arc::downgrade(nodes[0].view().ring())), "a failover builds one ring");
            assert!(!has_calls());
        });
    }
}

#[test]
fn a_write_that_the_small_side_acknowledges_just_after_the_cut_is_never_overlooked() {
    crate::seeds([1]).run(async |sim| {
        let nodes = start(&sim, 5).await;
        sim.partition(&[0, 1], &[2, 3, 4]);
        let written = write_all(&nodes[0], 2).await;
        sim.settled().await;
        for (written, found) in written.iter().zip(read_all(&nodes[2]).await) {
            assert!(written.is_err() || found == Err(MapError::MayBeMissing), "{found:?}");
        }
    });
}

#[test]
fn a_node_that_has_its_majority_again_serves_nothing_from_before_the_cut() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 4).await;
        sim.partition(&[0], &[1, 2, 3]);
        sleep(8 * SECOND + SECOND * sim.random().index(14_000) as u32 / 1_000).await;
        assert!(write_all(&nodes[1], 2).await.iter().all(Result::is_ok));

        sim.heal();
        sim.eventually("the node is ready again", async || nodes[0].is_ready()).await;
        assert_eq!(read_all(&nodes[0]).await, vec![Ok(Some(2)); KEYS as usize]);
    });
}

#[test]
fn of_two_equal_sides_one_goes_on() {
    crate::seeds([2]).run(async |sim| {
        let nodes = start(&sim, 4).await;
        sim.partition(&[0, 1], &[2, 3]);
        sim.settled().await;
        let ready: Vec<bool> = nodes.iter().map(Swimring::is_ready).collect();
        assert!(ready == [true, true, false, false] || ready == [false, false, true, true], "{ready:?}");
    });
}

#[test]
fn a_cluster_shrinks_to_one_node_even_if_most_leave_at_once() {
    crate::seeds([3]).run(async |sim| {
        let nodes = start(&sim, 6).await;
        join_all([0, 1, 2, 3].map(|number| sim.leave(number))).await;
        sim.leave(4).await;
        sleep(10 * SECOND).await;
        assert_all_there(&nodes[5]).await;
    });
}

#[test]
fn three_nodes_survive_a_crash_right_after_two_others_have_left() {
    crate::seeds([7]).run(async |sim| {
        let nodes = start(&sim, 5).await;
        sim.leave(4).await;
        sim.leave(3).await;
        sim.kill(0).await;
        sleep(10 * SECOND).await;
        assert_all_there(&nodes[1]).await;
    });
}

#[test]
fn members_without_a_weight_do_not_count() {
    crate::seeds([8]).run(async |sim| {
        let nodes = start(&sim, 3).await;
        sim.start(4, |builder| app(builder).weight(0)).await;
        sleep(2 * SECOND).await;
        join_all([3, 4, 5, 6].map(|number| sim.kill(number))).await;
        sleep(10 * SECOND).await;
        assert_all_there(&nodes[0]).await;
    });
}

#[test]
fn all_machines_can_be_replaced_one_after_the_other() {
    crate::seeds([4]).run(async |sim| {
        start(&sim, 3).await;
        sim.restart_without_state(1).await;
        sim.settled().await;
        for number in 0..3 {
            sim.start(1, app).await;
            sleep(2 * SECOND).await;
            sim.kill(number).await;
            sim.settled().await;
        }
        sleep(10 * SECOND).await;
        assert_all_there(&sim.node(5)).await;
    });
}

#[test]
fn a_node_that_restarts_on_the_small_side_remembers_the_voters() {
    crate::seeds([5]).run(async |sim| {
        start(&sim, 5).await;
        sim.partition(&[0, 1], &[2, 3, 4]);
        let restarted = join_all([0, 1].map(|number| sim.restart(number))).await;
        sleep(30 * SECOND).await;
        assert!(!restarted.iter().any(Swimring::has_majority));
    });
}

#[test]
fn an_operator_lets_the_last_node_go_on_and_it_knows_what_it_lacks() {
    crate::seeds([6]).run(async |sim| {
        let nodes = start(&sim, 3).await;
        assert!(!nodes[0].reset_majority().await);
        join_all([1, 2].map(|number| sim.kill(number))).await;
        sleep(90 * SECOND).await;
        assert!(!nodes[0].is_ready());
        assert!(nodes[0].reset_majority().await);
        sim.settled().await;
        let found = read_all(&nodes[0]).await;
        assert!(found.iter().all(|found| matches!(found, Ok(Some(1)) | Err(MapError::MayBeMissing))), "{found:?}");
        assert!(found.contains(&Ok(Some(1))));
    });
}

#[test]
fn a_majority_that_has_restarted_calls_nothing_absent_that_the_third_node_may_have() {
    crate::seeds([9]).run(async |sim| {
        start(&sim, 3).await;
        sim.partition(&[0], &[1, 2]);
        join_all([1, 2].map(|number| sim.restart(number))).await;
        sim.node(1).ready().await.unwrap();
        let during = read_all(&sim.node(1)).await;
        sim.heal();
        sim.settled().await;
        let found = read_all(&sim.node(1)).await;
        assert!(found.contains(&Ok(Some(1))), "{found:?}");
        for answers in during.into_iter().zip(found) {
            assert!(
                matches!(answers, (Err(MapError::MayBeMissing), Ok(Some(1))) | (Ok(None), Ok(None))),
                "{answers:?}"
            );
        }
        assert!(super::epochs::reports_loss(&sim.node(1)).await, "some values were only at the two");
    });
}
