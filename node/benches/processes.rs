//! A cluster of real processes on loopback: its traffic when idle, how soon all nodes know of a `kill -9`, and how a process
//! recovers from a pause. Prints its progress, or one JSON object with `-- --json`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

#[path = "../tests/it/harness.rs"]
#[expect(dead_code, reason = "the tests use more of it")]
mod harness;

use harness::{Node, TIMEOUT, Testbed, wait_for_agreement};
use rustix::process::Signal;

const NODES: usize = 25;
/// How long the cluster settles before its idle traffic is counted.
const SETTLING: Duration = Duration::from_secs(30);
/// How long the idle traffic is counted.
const IDLE: Duration = Duration::from_secs(120);
const KILLS: usize = 10;
/// How long one process is paused.
const PAUSE: Duration = Duration::from_secs(20);
/// The loopback interface counts this link-layer header with each packet.
const LINK_HEADER_BYTES: u64 = 14;
const LAN: [&str; 2] = ["--preset", "lan"];

fn main() {
    let asked: Vec<String> = std::env::args().skip(1).collect();
    let as_json = asked.iter().any(|word| word == "--json");
    let say = |line: String| {
        if !as_json {
            println!("{line}");
        }
    };
    let testbed = Testbed::new();
    let mut nodes: Vec<Node> = Vec::new();
    for number in 0..NODES {
        nodes.push(start(&testbed, number, nodes.first()));
    }
    wait_for_agreement(&nodes.iter().collect::<Vec<_>>(), NODES);
    say(format!("{NODES} processes, lan preset, mutual TLS"));

    std::thread::park_timeout(SETTLING);
    let before = loopback();
    let begun = Instant::now();
    while begun.elapsed() < IDLE {
        std::thread::park_timeout(IDLE - begun.elapsed());
    }
    let after = loopback();
    let seconds = begun.elapsed().as_secs_f64();
    let packets = after.0 - before.0;
    let bytes = after.1 - before.1 - (after.0 - before.0) * LINK_HEADER_BYTES;
    let per_node = |count: u64| count as f64 / seconds / NODES as f64;
    let packets_s = per_node(packets);
    let bytes_s = per_node(bytes);
    say(format!(
        "idle for {seconds:.0} s: each node sends {bytes_s:.0} bytes/s in {packets_s:.1} packets/s, including IP headers"
    ));

    let mut known_ms = Vec::new();
    let mut accused = 0;
    for round in 0..KILLS {
        // The first node is never killed, because it is the seed of the others.
        let victim = 1 + (round * 7) % (NODES - 1);
        let at = kill(&mut nodes[victim]);
        let others = nodes.iter().enumerate().filter(|(index, _)| *index != victim).map(|(_, node)| node);
        let known = wait_until_all_know(&others.collect::<Vec<_>>(), &name(victim), at, &mut accused);
        say(format!("kill -9 of {}: all nodes know after {known} ms", name(victim)));
        known_ms.push(known);
        nodes[victim] = start(&testbed, victim, nodes.first());
        wait_for_agreement(&nodes.iter().collect::<Vec<_>>(), NODES);
    }
    known_ms.sort_unstable();
    let median = known_ms[known_ms.len() / 2];
    say(format!("median {median} ms of {known_ms:?}; healthy members were seen as suspect or down {accused} times"));

    let stopped = pause_and_resume(&nodes);
    say(format!("paused for {} s and resumed: {stopped}", PAUSE.as_secs()));
    if as_json {
        let answer = json!({
            "nodes": NODES, "idle_bytes_per_node_s": bytes_s, "idle_packets_per_node_s": packets_s,
            "kill_known_ms": known_ms, "kill_known_median_ms": median, "others_accused": accused, "stopped": stopped,
        });
        println!("{answer}");
    }
}

fn name(number: usize) -> String {
    format!("n{number}")
}

fn start(testbed: &Testbed, number: usize, seed: Option<&Node>) -> Node {
    let name = name(number);
    if !std::path::Path::new(&testbed.path_to(&name)).exists() {
        testbed.issue("ca", &name, &name, "2");
    }
    let seeds: Vec<String> = seed.into_iter().map(|seed| seed.gossip.clone()).collect();
    testbed.start_with(&name, &name, &seeds, &LAN).expect("the node says where it listens")
}

/// The kernel's counters of packets and bytes sent on the loopback interface.
fn loopback() -> (u64, u64) {
    let count = |name: &str| -> u64 {
        let path = format!("/sys/class/net/lo/statistics/{name}");
        std::fs::read_to_string(path).expect("Linux has these counters").trim().parse().expect("a number")
    };
    (count("tx_packets"), count("tx_bytes"))
}

fn kill(node: &mut Node) -> Instant {
    let at = Instant::now();
    node.process.kill().expect("the process runs");
    let _ = node.process.wait();
    at
}

/// The name and state of each member that a node lists.
fn member_states(node: &Node) -> Vec<(String, String)> {
    let members = node.admin_get("/members").unwrap_or(Value::Null);
    let members = members["members"].as_array().cloned().unwrap_or_default();
    let word = |member: &Value, key: &str| member[key].as_str().unwrap_or_default().to_owned();
    members.iter().map(|member| (word(member, "name"), word(member, "state"))).collect()
}

/// Waits until all nodes consider `victim` down, and returns the milliseconds since the kill. Adds to `accused` each time that
/// another member was not seen as alive.
fn wait_until_all_know(nodes: &[&Node], victim: &str, since: Instant, accused: &mut u64) -> u64 {
    let mut waiting: Vec<&Node> = nodes.to_vec();
    while !waiting.is_empty() {
        assert!(since.elapsed() < TIMEOUT * 2, "{} nodes do not know", waiting.len());
        waiting.retain(|node| {
            let seen = member_states(node);
            *accused += seen.iter().filter(|(name, state)| name != victim && state != "alive").count() as u64;
            !seen.iter().any(|(name, state)| name == victim && state == "down")
        });
        std::thread::park_timeout(Duration::from_millis(20));
    }
    since.elapsed().as_millis() as u64
}

/// Pauses the last process and resumes it. Returns how many nodes considered it down, and how long it took until all nodes saw
/// it as alive, and it them.
fn pause_and_resume(nodes: &[Node]) -> Value {
    let (stopped, others) = nodes.split_last().expect("there are 25 nodes");
    let name = name(nodes.len() - 1);
    stopped.signal(Signal::STOP);
    std::thread::park_timeout(PAUSE);
    let held_down = others.iter().filter(|node| node.status_of(&name).is_none_or(|(state, _)| state == "down")).count();
    stopped.signal(Signal::CONT);
    let since = Instant::now();
    let mut believed_ms = None;
    let mut recovered_ms = None;
    let mut downs = 0;
    while since.elapsed() < TIMEOUT {
        let now = since.elapsed().as_millis() as u64;
        let seen = member_states(stopped);
        downs += seen.iter().filter(|(_, state)| state == "down").count();
        if seen.len() == nodes.len() && seen.iter().all(|(_, state)| state == "alive") {
            recovered_ms.get_or_insert(now);
        } else {
            recovered_ms = None;
        }
        let believe = |node: &Node| node.status_of(&name).is_some_and(|(state, _)| state == "alive");
        if believed_ms.is_none() && others.iter().all(believe) {
            believed_ms = Some(now);
        }
        if believed_ms.is_some() && recovered_ms.is_some_and(|recovered| now > recovered + 3_000) {
            break;
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
    json!({
        "held_down_by": held_down, "believed_by_all_ms": believed_ms, "its_own_suspicions_over_ms": recovered_ms,
        "held_down_by_it": downs,
    })
}
