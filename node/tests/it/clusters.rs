//! Clusters of real processes: joining, serving keys, losing nodes and getting them back.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};

use rustix::process::Signal;

use crate::harness::{Node, TIMEOUT, Testbed, eventually, free_udp_address, wait_for_agreement};

#[test]
fn a_single_node_serves_before_another_joins_and_after_it_dies() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    assert_eq!(a.put("k", "v"), 204);
    assert_eq!(a.get("k").as_deref(), Some("v"));
    let mut b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    b.kill();
    a.wait_for_state("b", "down");
    let lost = a.admin_get("/health").map(|health| health["lost"][0].clone()).expect("the node answers");
    assert_eq!(lost["name"], "b");
    assert_eq!(lost["by"], serde_json::json!(["a"]));
    assert_eq!(lost["is_back"], false);
    for number in 0..10 {
        assert_eq!(a.put(&format!("k{number}"), "v"), 204);
    }
}

/// Forwards datagrams from `outside` to a node and its replies back, like a router with a forwarded port.
fn map_port(outside: UdpSocket, inside: SocketAddr) {
    std::thread::spawn(move || {
        let mut sockets = HashMap::<SocketAddr, UdpSocket>::new();
        let mut datagram = [0; 65_536];
        while let Ok((length, client)) = outside.recv_from(&mut datagram) {
            let socket = sockets.entry(client).or_insert_with(|| {
                let socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
                socket.connect(inside).expect("the address is reachable");
                let back = socket.try_clone().expect("the socket can be cloned");
                let outside = outside.try_clone().expect("the socket can be cloned");
                std::thread::spawn(move || {
                    let mut datagram = [0; 65_536];
                    while let Ok(length) = back.recv(&mut datagram) {
                        let _ = outside.send_to(&datagram[..length], client);
                    }
                });
                socket
            });
            let _ = socket.send(&datagram[..length]);
        }
    });
}

#[test]
fn a_node_behind_forwarded_ports_is_reached_at_its_advertised_address() {
    let testbed = Testbed::new();
    let bind = || {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port is free");
        let address = socket.local_addr().expect("the socket is bound");
        (socket, address)
    };
    let (gossip, advertised) = bind();
    let (calls, advertised_calls) = bind();
    let inside = [bind(), bind()].map(|(_, address)| address);
    map_port(gossip, inside[0]);
    map_port(calls, inside[1]);
    let [listen, listen_calls] = inside.map(|address| address.to_string());
    let advertised = advertised.to_string();
    let calls_port = advertised_calls.port().to_string();
    let listens = ["--listen", &listen, "--listen-calls", &listen_calls];
    let arguments = [&listens[..], &["--advertise", &advertised, "--advertise-calls", &calls_port]].concat();
    let a = testbed.node("a", &[], &arguments);
    assert_eq!(a.gossip, advertised);
    let b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    for number in 0..20 {
        assert_eq!(b.put(&format!("key{number}"), "value"), 204);
    }
}

#[test]
fn lists_in_environment_variables_can_contain_spaces() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let unused_address = free_udp_address();
    let mut command = testbed.node_command("b", "b", &[], &[]);
    command
        .env("SWIMRING_SEED", format!("{unused_address}, {}", a.gossip))
        .env("SWIMRING_TAG", "rack=7, disk=ssd")
        .env("SWIMRING_LOG", "swimring=info, warn ");
    let b = testbed.spawn("b", command);
    wait_for_agreement(&[&a, &b], 2);
    assert_eq!(a.member("b").unwrap()["tags"], serde_json::json!({ "rack": "7", "disk": "ssd" }));
    b.wait_for_log("joined");
}

#[test]
fn a_node_that_lost_its_state_learns_its_last_boot_number_from_the_cluster() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    let listen = b.gossip.clone();
    b.kill();
    std::fs::remove_dir_all(testbed.path.join("b/state")).expect("the state can be removed");
    let again = testbed.node("b", &[&a], &["--listen", &listen]);
    wait_for_agreement(&[&a, &again], 2);
    let boot = a.incarnation_of("b").and_then(|inc| inc.split('.').next().and_then(|boot| boot.parse::<u32>().ok()));
    assert!(boot.is_some_and(|boot| boot >= 2), "{boot:?}");
    again.wait_for_log("the boot was raised");
}

#[test]
#[ignore = "slow"]
fn each_new_owner_of_a_key_has_a_higher_fence_than_all_earlier_owners() {
    let testbed = Testbed::new();
    let fence = |node: &Node, key: &str| {
        let answer = node.http("PUT", &format!("/kv/{key}"), b"v");
        let owner = answer.header("x-swimring-owner").expect("the response names the owner");
        (owner.to_owned(), answer.header("x-swimring-fence").and_then(|fence| fence.parse().ok()))
    };
    let keys: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    // A node that joins and dies raises the fences of the first node.
    let a = testbed.start("a", &[]);
    let guest = testbed.start("guest", &[&a]);
    wait_for_agreement(&[&a, &guest], 2);
    drop(guest);
    a.wait_for_state("guest", "down");
    let held: Vec<(String, Option<u64>)> = keys.iter().map(|key| fence(&a, key)).collect();
    assert!(held.iter().all(|(owner, fence)| owner == "a" && fence.is_some()));
    let b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    let now: Vec<(String, Option<u64>)> = keys.iter().map(|key| fence(&a, key)).collect();
    let taken: Vec<_> = held.iter().zip(&now).filter(|(_, (owner, _))| owner == "b").collect();
    assert!(!taken.is_empty(), "b took over none of the keys");
    for (before, after) in &taken {
        assert!(after.1 > before.1, "{before:?}, then {after:?}");
    }
    // A restarted node also uses higher fences than before, although no other node is left to tell it.
    drop(b);
    a.wait_for_state("b", "down");
    let last = fence(&a, "k").1;
    drop(a);
    let [again] = testbed.cluster(&[]);
    assert!(fence(&again, "k").1 > last, "{last:?}");
}

#[test]
#[ignore = "slow"]
fn a_first_node_without_a_seed_finds_its_cluster_again_before_it_says_that_a_value_is_missing() {
    let testbed = Testbed::new();
    let [mut a, b] = testbed.cluster(&[]);
    let keys: Vec<String> = (0..20).map(|key| format!("k{key}")).collect();
    for key in &keys {
        assert_eq!(a.put(key, "v"), 204);
    }
    a.kill();
    b.wait_for_state("a", "down");
    // At another port, so that only the new process can find the other one.
    let again = testbed.start("a", &[]);
    for key in &keys {
        assert_eq!(again.get(key).as_deref(), Some("v"), "{key}");
    }
}

/// Starts another process with the identity `b`, whose state is in the directory `other-state`.
pub(crate) fn start_second_b(testbed: &Testbed, label: &str, seed: &Node) -> Node {
    let options = ["--seed", &seed.gossip, "--state", &testbed.path_to("other-state")];
    testbed.start_with("b", label, &[], &options).expect("the node starts")
}

#[test]
fn a_second_process_can_use_a_nodes_name_only_after_the_first_is_dead() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    let mut duplicate = start_second_b(&testbed, "duplicate", &a);
    assert_eq!(duplicate.wait_for_exit(), Some(3));
    assert!(duplicate.log().contains("has this name"), "{}", duplicate.log());
    wait_for_agreement(&[&a, &b], 2);
    b.kill();
    let successor = start_second_b(&testbed, "successor", &a);
    wait_for_agreement(&[&a, &successor], 2);
}

#[test]
#[ignore = "slow"]
fn a_paused_process_exits_when_it_resumes_and_its_name_has_been_taken_over() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    b.signal(Signal::STOP);
    a.wait_for_state("b", "down");
    let successor = start_second_b(&testbed, "successor", &a);
    wait_for_agreement(&[&a, &successor], 2);
    b.signal(Signal::CONT);
    assert_eq!(b.wait_for_exit(), Some(3));
    assert!(b.log().contains("a newer process"), "{}", b.log());
    wait_for_agreement(&[&a, &successor], 2);
}

#[test]
fn a_cordoned_node_owns_no_keys_but_still_forwards_requests() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(&[]);
    assert!(b.run(&["cordon"]).status.success());
    let wait_for_phase =
        |phase: &str| eventually(phase, TIMEOUT, || a.status_of("b").filter(|(_, stated)| stated == phase));
    wait_for_phase("draining");
    assert_eq!(b.http("GET", "/readyz", b"").status, 503);
    assert_eq!(b.admin_get("/health").expect("the node answers")["missing"][0], "this node is cordoned");
    for number in 0..10 {
        let answer = b.http("PUT", &format!("/kv/k{number}"), b"v");
        assert!(answer.status == 204 && answer.header("x-swimring-owner") == Some("a"), "{answer:?}");
    }
    assert!(b.run(&["uncordon"]).status.success());
    wait_for_phase("ready");
    wait_for_agreement(&[&a, &b], 2);
}

#[test]
fn a_node_leaves_the_cluster_on_sigterm() {
    let testbed = Testbed::new();
    let [a, mut b] = testbed.cluster(&[]);
    b.signal(Signal::TERM);
    a.wait_for_state("b", "left");
    assert_eq!(b.wait_for_exit(), Some(0));
}
