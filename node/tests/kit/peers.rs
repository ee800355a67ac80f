//! A node as the membership library of a program with its own transport: peers, readiness, hand-overs and fan-outs.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use swimring::cluster::{PeerChange, Peers};
use swimring::test_kit::Sim;
use swimring::{Builder, Call, CallError, NodeId, ServiceOf, Swimring, Why};
use tokio::time::sleep;

use crate::epochs::problems;
use crate::majority::SECOND;

const NAME: ServiceOf<(), String> = ServiceOf::new("name").everywhere();

fn naming(builder: Builder) -> Builder {
    builder.typed_service(NAME, async |call: Call, ()| Ok::<_, Infallible>(call.node().name().to_string()))
}

/// The members to which this node would send any key.
fn owners_at(node: &Swimring) -> BTreeSet<NodeId> {
    node.owners_of(NAME.name(), b"key", usize::MAX).iter().map(|peer| peer.id()).collect()
}

/// What the stream has now, such as `added n1`.
fn changes_in(peers: &mut Peers) -> Vec<String> {
    let changes = std::iter::from_fn(|| peers.next().now_or_never()?).map(|change| match change {
        PeerChange::Added(peer) => format!("added {}", peer.name()),
        PeerChange::Updated(peer) => format!("updated {}", peer.name()),
        PeerChange::Removed(peer) => format!("removed {}", peer.name()),
    });
    changes.collect()
}

fn names_in(results: Vec<(NodeId, Result<String, CallError>)>) -> BTreeSet<String> {
    results.into_iter().map(|(_, name)| name.expect("each member answers")).collect()
}

fn names<const N: usize>(numbers: [usize; N]) -> BTreeSet<String> {
    numbers.iter().map(|number| format!("n{number}")).collect()
}

async fn hand_over_at(sim: &Sim, number: usize) -> Duration {
    let began = sim.elapsed();
    let node = sim.node(number);
    assert!(sim.spawn_on(number, async move { node.hand_over().await }).await.expect("the node runs"));
    sim.elapsed() - began
}

#[test]
fn a_hand_over_without_values_returns_once_even_a_distant_member_knows() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(4, naming).await;
        let far = Duration::from_millis(150);
        for near in 0..3 {
            sim.latency_from(near, 3, far..far + Duration::from_millis(1));
        }
        assert!(hand_over_at(&sim, 0).await < 2 * SECOND);
        for node in &nodes {
            assert_eq!(owners_at(node), nodes[1..].iter().map(Swimring::id).collect());
            assert!(node.peer(nodes[0].id()).unwrap().is_leaving());
        }
        assert!(nodes[0].service(NAME).call("key", &()).await.is_ok(), "it still makes calls");

        nodes[0].set_ready(true).await;
        assert!(!nodes[0].is_ready(), "a health check ends no hand-over");
        nodes[0].uncordon().await;
        let stays = async || nodes[1].peer(nodes[0].id()).is_some_and(|peer| peer.is_ready() && !peer.is_leaving());
        sim.eventually("it is back", stays).await;
    });
}

#[test]
fn a_hand_over_ends_although_a_member_is_silent_and_the_only_member_keeps_its_keys() {
    crate::seeds([0]).run(async |sim| {
        let first = sim.start(1, naming).await.remove(0);
        hand_over_at(&sim, 0).await;
        assert!(first.is_ready());
        sim.start(2, naming).await;
        sim.pause(2);
        assert!(hand_over_at(&sim, 0).await < 6 * SECOND);
        assert!(!first.is_ready());
    });
}

#[test]
fn a_node_that_starts_as_not_ready_owns_nothing_until_it_says_so() {
    for configure in [naming, |builder| naming(builder).majority(3)] {
        crate::seeds([0]).run(async |sim| {
            let first = sim.start(3, configure).await.remove(0);
            let mut ring_changes = first.ring_changes();
            let late = sim.launch(1, move |_, builder| configure(builder).not_ready()).await.remove(0);
            sleep(20 * SECOND).await;
            let peer = first.peer(late.id()).unwrap();
            assert!(!peer.is_ready() && !peer.is_leaving());
            assert!(ring_changes.try_recv().is_err());
            assert_eq!(problems(&first).await, ["not_ready"]);
            assert!(late.service(NAME).call("key", &()).await.is_ok());

            late.uncordon().await;
            assert!(!late.is_ready(), "only the application makes it ready");
            for is_ready in [true, false, true] {
                late.set_ready(is_ready).await;
                sim.eventually("its peer follows", async || owners_at(&first).contains(&late.id()) == is_ready).await;
            }
        });
    }
}

#[test]
fn a_cluster_begins_although_no_node_is_ready() {
    for configure in [naming, |builder| naming(builder).majority(3)] {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.launch(3, move |_, builder| configure(builder).not_ready()).await;
            sleep(20 * SECOND).await;
            assert!(nodes.iter().all(|node| node.peers().present().len() == 3 && owners_at(node).is_empty()));
            for node in &nodes {
                node.set_ready(true).await;
            }
            sim.settled().await;
            sim.kill(0).await;
            sim.settled().await;
            assert_eq!(owners_at(&nodes[1]).len(), 2);
        });
    }
}

#[test]
fn fan_outs_right_after_the_start_wait_for_the_join() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, naming).await;
        let joiner = sim.launch(1, |_, builder| naming(builder)).await.remove(0);
        let client = joiner.service(NAME);
        let of_owners = joiner.call_owners(NAME.request("key", &()).unwrap(), 3, 3);
        let (of_members, of_owners) = tokio::join!(client.call_members(&()), of_owners);
        assert_eq!(names_in(of_members), names([0, 1, 2, 3]));
        assert_eq!(of_owners.owners.len(), 3);
    });
}

#[test]
fn a_quorum_waits_for_the_members_that_start_together() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.launch(3, |_, builder| naming(builder).expected_members(3)).await;
        let calls = nodes.iter().map(|node| node.call_owners(NAME.request("key", &()).unwrap(), 3, 2));
        assert!(join_all(calls).await.iter().all(|gathered| gathered.is_reached()));
    });
}

#[test]
fn a_node_that_was_removed_in_a_pause_names_no_owner_in_majority_mode() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, |builder| naming(builder).majority(3)).await;
        sleep(6 * SECOND).await;
        sim.pause(2);
        for _ in 0..8 {
            sleep(SECOND).await;
            assert!(owners_at(&nodes[2]).is_empty());
        }
    });
}

#[test]
#[should_panic(expected = "does not start")]
fn a_role_cannot_have_the_name_of_a_built_in_service() {
    crate::seeds([0]).run(async |sim| _ = sim.start(1, |builder| builder.role("kv")).await);
}

#[test]
fn a_fan_out_of_a_node_that_cannot_join_is_an_error() {
    crate::seeds([0]).run(async |sim| {
        sim.start(3, naming).await;
        sim.partition(&[0, 1, 2], &[3]);
        let joiner = sim.launch(1, |_, builder| naming(builder)).await.remove(0);
        let results = joiner.service(NAME).call_all_members(&()).await;
        let [(_, Err(CallError::NotExecuted(error)))] = &results[..] else { panic!("{results:?}") };
        assert_eq!(error.why(), Why::NoOwner);
        assert!(!joiner.call_owners(NAME.request("key", &()).unwrap(), 1, 1).await.is_reached());
    });
}

#[test]
fn a_caller_chooses_whether_a_fan_out_includes_the_members_that_are_not_ready() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, naming).await;
        let client = nodes[0].service(NAME);
        nodes[1].set_ready(false).await;
        nodes[2].cordon(true).await;
        sim.settled().await;
        sleep(SECOND).await;
        assert_eq!(names_in(client.call_members(&()).await), names([0]));
        assert_eq!(names_in(client.call_all_members(&()).await), names([0, 1, 2]));
        nodes[0].set_ready(false).await;
        assert!(matches!(client.call_members(&()).await[..], [(_, Err(_))]), "an empty list would look complete");
    });
}

#[test]
fn the_stream_of_peers_has_the_present_members_and_then_the_net_changes() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, naming).await;
        let mut peers = nodes[0].peers();
        assert_eq!(
            BTreeSet::from_iter(changes_in(&mut peers)),
            ["added n0", "added n1", "added n2"].map(String::from).into()
        );

        for load in 0..2_000 {
            nodes[1].set_tag("load", load.to_string()).await.unwrap();
        }
        sim.eventually("the tag arrives", async || nodes[0].peer(nodes[1].id()).unwrap().tag("load") == Some("1999"))
            .await;
        assert_eq!(changes_in(&mut peers), ["updated n1"]);

        sim.restart(2).await;
        sim.start(1, naming).await;
        sim.leave(3).await;
        sim.settled().await;
        assert_eq!(changes_in(&mut peers), ["removed n2", "added n2"]);

        nodes[0].close().await;
        while peers.next().await.is_some() {}
    });
}

#[test]
fn tags_may_be_added_in_any_order() {
    crate::seeds([0]).run(async |sim| {
        let node = sim.start(1, |builder| builder.tag("m", "1")).await.remove(0);
        node.update_profile(|profile| profile.tags.push(("a".into(), "2".into()))).await.unwrap();
        node.set_tag("m", "3").await.unwrap();
        assert!(node.set_tag("m", "x".repeat(129)).await.is_err());
        assert_eq!(Vec::from_iter(node.peer(node.id()).unwrap().tags()), [("a", "2"), ("m", "3")]);
    });
}

#[test]
fn the_owners_of_a_role_are_among_the_members_that_have_it() {
    crate::seeds([0]).run(async |sim| {
        let searchers = sim.start(3, |builder| builder.role("search")).await;
        let indexer = sim.start(2, |builder| builder.role("index")).await.remove(0);
        for key in (0..100).map(|number| format!("k{number}")) {
            let owners = indexer.owners_of("search", key.as_bytes(), 4);
            assert_eq!(BTreeSet::from_iter(owners.iter().map(|peer| peer.name().to_string())), names([0, 1, 2]));
            assert_eq!(Some(owners[0].id()), searchers[0].owner_of("search", key.as_bytes()));
        }
    });
}
