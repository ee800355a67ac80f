//! Orderly starts, restarts and stops: `swimring status` finds no problem, and `events` lists each of them.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::harness::http::Wire;
use crate::harness::{Node, TIMEOUT, Testbed, eventually, free_udp_address, text, wait_for_agreement};
use crate::incidents::{status, wait_for_first_line, wait_until_healthy};

/// Starts a node at an address, with the same seeds as all others.
fn start(testbed: &Testbed, name: &str, seeds: &[String], listen: &str) -> Node {
    testbed.start_with(name, name, seeds, &["--listen", listen]).expect("the address is free")
}

/// So many addresses that were free a moment ago.
fn addresses<const COUNT: usize>() -> [String; COUNT] {
    [(); COUNT].map(|()| free_udp_address().to_string())
}

/// What `swimring events` tells of a member, as words.
fn events_about(node: &Node, name: &str) -> Vec<String> {
    let all = node.json(&["events"]);
    let events = all["events"].as_array().expect("there is a list of events");
    // The member itself tells only of its latest process.
    let about = events.iter().filter(|event| event["about"] == name && event["node"] != name);
    about
        .filter(|event| event["kind"] != "problem")
        .map(|event| event["kind"].as_str().unwrap_or_default().to_owned())
        .collect()
}

#[test]
#[ignore = "slow"]
fn a_new_cluster_is_healthy_as_soon_as_it_serves() {
    let testbed = Testbed::new();
    let seeds = addresses::<5>();
    let mut nodes = vec![start(&testbed, "n0", &seeds, &seeds[0])];
    // By now it has dialled the others in vain, and dials them again while they start.
    nodes[0].wait_for_log("\"attempts\":2");
    for number in 1..seeds.len() {
        nodes.push(start(&testbed, &format!("n{number}"), &seeds, &seeds[number]));
    }
    // They begin once no seed is silent.
    wait_for_agreement(&nodes.iter().collect::<Vec<_>>(), seeds.len());
    for node in &nodes {
        wait_until_healthy(node, seeds.len());
        let (shown, _) = status(node);
        assert!(!shown.contains("refused"), "handshakes that crossed are no refusals: {shown}");
        let check = node.run(&["check", "--wait", "10"]);
        assert_eq!(check.status.code(), Some(0), "{}", text(&check.stdout));
    }
}

#[test]
#[ignore = "slow"]
fn a_member_that_came_back_and_left_is_not_called_dead() {
    let testbed = Testbed::new();
    let [a, b, mut c] = testbed.cluster(&[]);
    c.kill();
    a.wait_for_state("c", "down");
    let mut c = testbed.start("c", &[&a]);
    wait_for_agreement(&[&a, &b, &c], 3);
    wait_until_healthy(&a, 3);
    c.stop();
    a.wait_for_state("c", "left");
    wait_until_healthy(&a, 2);
    assert_eq!(events_about(&a, "c"), ["joined", "down", "joined", "left"]);
}

#[test]
#[ignore = "slow"]
fn each_death_and_each_return_is_an_event() {
    let testbed = Testbed::new();
    let [a, b, c] = testbed.cluster(&[]);
    for _ in 0..2 {
        c.signal(Signal::STOP);
        a.wait_for_state("c", "down");
        c.signal(Signal::CONT);
        wait_for_agreement(&[&a, &b, &c], 3);
    }
    // This one is back before any node has missed it.
    drop(c);
    let c = testbed.start("c", &[&a]);
    wait_for_agreement(&[&a, &b, &c], 3);
    let expected = ["joined", "down", "joined", "down", "joined", "down", "joined"];
    let mut seen = Vec::new();
    eventually("all events", TIMEOUT, || {
        seen = events_about(&a, "c");
        (seen.len() >= expected.len()).then_some(())
    });
    assert_eq!(seen, expected);
    wait_until_healthy(&a, 3);
}

#[test]
#[ignore = "slow"]
fn a_stopping_node_blames_no_healthy_one() {
    let testbed = Testbed::new();
    let [a, b, mut c] = testbed.cluster(&[]);
    let key = a.key_of("b");
    // The node waits for the answer to this before it ends.
    b.signal(Signal::STOP);
    let mut client = Wire::new(c.http_stream());
    client.send(format!("GET /kv/{key} HTTP/1.1\r\nhost: c\r\n\r\n"));
    c.signal(Signal::TERM);
    while c.process.try_wait().expect("it is a child of this process").is_none() {
        let output = c.run(&["status", "--json"]);
        if output.status.code() != Some(3) {
            let shown: Value = serde_json::from_slice(&output.stdout).expect("the output is JSON");
            let problems = shown["problems"].as_array().expect("there is a list of problems");
            let blames_a = |problem: &Value| {
                let members = problem["members"].as_array().expect("a problem concerns members");
                problem["severity"] != "note" && members.contains(&"a".into())
            };
            assert!(!problems.iter().any(blames_a), "{problems:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_first_line_after_a_crash_says_that_no_value_is_lost() {
    let testbed = Testbed::new();
    let [a, _b, mut c] = testbed.cluster(&[]);
    for key in 0..50 {
        assert_eq!(a.put(&format!("k{key}"), "v"), 204);
    }
    c.kill();
    wait_for_first_line(&a, &["c is dead", "no value was lost"]);
}

#[test]
fn a_seed_that_is_left_alone_says_how_to_begin_anew() {
    let testbed = Testbed::new();
    let seeds = addresses::<2>();
    let a = start(&testbed, "a", &seeds, &seeds[0]);
    let alone = eventually("a says what to do", Duration::from_secs(10), || {
        let (shown, _) = status(&a);
        let advice = shown.split_whitespace().collect::<Vec<_>>().join(" ");
        advice.contains("start a new node with the same --seed as a").then_some(advice)
    });
    assert!(alone.starts_with("a waits for its cluster"), "{alone}");
    // The advice is right.
    let new = addresses::<1>();
    let b = start(&testbed, "new", &seeds, &new[0]);
    wait_for_first_line(&a, &["wait for silent seeds"]);
    eventually("they continue with a gap", Duration::from_secs(50), || {
        status(&a).0.contains("began without").then_some(())
    });
    wait_for_agreement(&[&a, &b], 2);
}
