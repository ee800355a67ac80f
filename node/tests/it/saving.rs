//! `swimring node --save` in real processes. `tests/kit/full_stops.rs` stops nodes under load.

use std::fs;
use std::process::Command;

use rustix::process::Signal;

use crate::harness::http::Wire;
use crate::harness::node::stop_all;
use crate::harness::redis::{served, talk};
use crate::harness::testbed::start_all;
use crate::harness::{Node, TIMEOUT, Testbed, eventually, text, wait_for_agreement, wait_until};

/// The command for the node `name`, which saves in `directory`.
fn command(testbed: &Testbed, name: &str, directory: &str, seeds: &[&Node], more: &[&str]) -> Command {
    let seeds: Vec<String> = seeds.iter().map(|seed| seed.gossip.clone()).collect();
    let saving = ["--save", &testbed.path_to(directory), "--redis", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
    testbed.node_command(name, name, &seeds, &[&saving, more].concat())
}

/// Starts the node `name`, which saves in `name.saved`.
fn start(testbed: &Testbed, name: &str, seeds: &[&Node]) -> Node {
    testbed.spawn(name, command(testbed, name, &format!("{name}.saved"), seeds, &[]))
}

fn start_three(testbed: &Testbed) -> [Node; 3] {
    start_all(["alpha", "bravo", "charlie"], |name, seeds| start(testbed, name, seeds))
}

/// Three nodes with the keys `0` to `49`, each with itself as its value.
fn filled(testbed: &Testbed) -> [Node; 3] {
    let nodes = start_three(testbed);
    wait_for_agreement(&nodes.each_ref(), 3);
    assert!(nodes[0].run(&["check", "--wait", "20"]).status.success());
    let sets: String = (0..50).map(|key| format!("SET {key} {key}\n")).collect();
    assert_eq!(served(&nodes[0], &sets), vec!["+OK"; 50].join(" "));
    nodes
}

#[track_caller]
fn assert_filled(node: &Node) {
    let gets: String = (0..50).map(|key| format!("GET {key}\n")).collect();
    let values: Vec<String> = (0..50).map(|key| format!("${} {key}", key.to_string().len())).collect();
    assert_eq!(served(node, &gets), values.join(" "), "{}", node.log());
}

/// Waits until `swimring status` reports the problem `code`, and returns its text for people.
fn wait_for_problem(node: &Node, code: &str) -> String {
    wait_until(code, || has_problem(node, code));
    node.stdout(&["status"])
}

fn has_problem(node: &Node, code: &str) -> bool {
    node.stdout(&["status", "--json"]).contains(&format!("\"{code}\""))
}

fn readiness(node: &Node) -> u16 {
    Wire::request(node.metrics.as_ref().expect("it serves metrics"), "GET", "/readyz", &[]).status
}

/// Waits until a file of the node `name` contains `value`.
fn wait_until_saved(testbed: &Testbed, name: &str, value: &str) {
    eventually(&format!("{name} saves {value}"), TIMEOUT, || {
        let mut files = fs::read_dir(testbed.path.join(format!("{name}.saved"))).ok()?.flatten();
        files.any(|file| fs::read(file.path()).is_ok_and(|bytes| text(&bytes).contains(value))).then_some(())
    });
}

/// Three filled nodes that were killed with all values on their disks.
fn fill_and_kill(testbed: &Testbed) {
    let mut nodes = filled(testbed);
    assert_eq!(talk(&nodes[0], "SET deleted 1\nDEL deleted"), "+OK :1");
    // Every node keeps some of these keys, and saves changes in their order.
    talk(&nodes[0], &(0..50).map(|key| format!("SET last:{key} the-last-write\n")).collect::<String>());
    for name in &["alpha", "bravo", "charlie"] {
        wait_until_saved(testbed, name, "the-last-write");
    }
    for node in &nodes {
        node.signal(Signal::STOP);
    }
    for node in &mut nodes {
        node.kill();
    }
    // A node without seeds would first look for the members that it remembers, for 20 s.
    fs::remove_dir_all(testbed.path.join("alpha/state")).expect("the node has a state directory");
}

/// Expects that the node does not start, and that its message has all `parts`.
#[track_caller]
fn assert_refused(testbed: &Testbed, command: Command, parts: &[&str]) {
    let log = testbed.path.join("refused.log");
    assert!(Node::start(command, log.clone()).is_none(), "the node has started");
    let message = fs::read_to_string(log).expect("there is a log");
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

#[test]
fn a_graceful_stop_of_all_nodes_loses_nothing() {
    let testbed = Testbed::new();
    let mut nodes = filled(&testbed);
    assert_eq!(nodes[1].put("page", "text"), 204);
    assert_eq!(talk(&nodes[2], "SET deleted 1\nDEL deleted\nSET expired 1 PX 1\nINCR n"), "+OK :1 +OK :1");
    stop_all(&mut nodes);
    let nodes = start_three(&testbed);
    for node in &nodes {
        assert_filled(node);
    }
    assert_eq!(served(&nodes[0], "GET deleted\nGET expired\nGET n"), "$-1 $-1 $1 1");
    assert_eq!(nodes[0].get("page").as_deref(), Some("text"));
}

#[test]
fn a_killed_cluster_waits_for_its_nodes_and_then_serves_its_values() {
    let testbed = Testbed::new();
    fill_and_kill(&testbed);
    let a = start(&testbed, "alpha", &[]);
    let status = wait_for_problem(&a, "awaiting_nodes");
    assert!(["bravo", "charlie", "data resume"].iter().all(|part| status.contains(part)), "{status}");
    for command in ["GET 1", "SET 1 other", "EXISTS 1", "DBSIZE", "SCAN 0"] {
        assert!(talk(&a, command).starts_with("-LOADING"), "{command}");
    }
    assert!(talk(&a, "INFO persistence").contains("loading:1"));
    assert_eq!(a.http("GET", "/kv/page", b"").status, 503);
    assert_eq!(a.put("page", "text"), 503);
    assert_eq!(readiness(&a), 503);

    let others = ["bravo", "charlie"].map(|name| start(&testbed, name, &[&a]));
    for node in others.iter().chain([&a]) {
        assert_filled(node);
    }
    assert_eq!(served(&a, "GET deleted"), "$-1");
    wait_until("the node is ready", || readiness(&a) == 200);
}

#[test]
fn a_cluster_keeps_its_values_when_an_empty_node_becomes_its_only_seed() {
    let testbed = Testbed::new();
    for node in &mut filled(&testbed) {
        node.stop();
    }
    let seed = start(&testbed, "delta", &[]);
    let [a, b, c] = ["alpha", "bravo", "charlie"].map(|name| start(&testbed, name, &[&seed]));
    wait_for_agreement(&[&a, &b, &c, &seed], 4);
    assert_filled(&a);
}

#[test]
#[ignore = "slow"]
fn an_operator_resumes_without_the_missing_nodes() {
    let testbed = Testbed::new();
    fill_and_kill(&testbed);
    let a = start(&testbed, "alpha", &[]);
    wait_for_problem(&a, "awaiting_nodes");
    assert!(a.run(&["data", "resume"]).status.success());
    let exists: String = (0..50).map(|key| format!("EXISTS {key}\n")).collect();
    assert!(served(&a, &exists).contains(":1"), "it serves the values that it has");
    assert!(!a.run(&["data", "resume"]).status.success(), "it waits for nothing");

    let _others = ["bravo", "charlie"].map(|name| start(&testbed, name, &[&a]));
    eventually("the other values return", TIMEOUT, || (served(&a, &exists) == vec![":1"; 50].join(" ")).then_some(()));
}

#[test]
fn a_node_whose_disk_fails_serves_on_and_says_so() {
    let testbed = Testbed::new();
    let unlimited = command(&testbed, "a", "a.saved", &[], &[]);
    // A write beyond the limit fails as on a full disk. The limit is in blocks of 512 or 1024 bytes.
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 256; exec \"$@\"", "sh"]);
    limited.arg(unlimited.get_program()).args(unlimited.get_args()).env_clear();
    let mut a = testbed.spawn("a", limited);
    wait_until("the node is ready", || readiness(&a) == 200);
    assert_eq!(served(&a, "SET before 1"), "+OK");
    assert_eq!(a.put("large", &"x".repeat(500_000)), 204);
    let status = wait_for_problem(&a, "not_saved");
    assert!(status.contains(&testbed.path_to("a.saved")), "{status}");
    assert_eq!(talk(&a, "SET meanwhile 2\nGET before"), "+OK $1 1");
    assert_eq!(readiness(&a), 200);

    assert!(a.http("DELETE", "/kv/large", b"").status < 300);
    wait_until("the node saves again", || !has_problem(&a, "not_saved"));
    a.kill();
    let a = start(&testbed, "a", &[]);
    assert_eq!(served(&a, "MGET before meanwhile"), "*2 $1 1 $1 2");
    assert_eq!(a.get("large"), None);
}

#[test]
fn two_nodes_cannot_share_a_directory() {
    let testbed = Testbed::new();
    let a = start(&testbed, "a", &[]);
    assert_refused(&testbed, command(&testbed, "b", "a.saved", &[&a], &[]), &["a.saved"]);
    assert_eq!(served(&a, "SET n 1"), "+OK");
}

#[test]
fn a_node_refuses_a_file_as_its_directory_and_an_unknown_eviction() {
    let testbed = Testbed::new();
    testbed.write("dump.rdb", "mine");
    assert_refused(&testbed, command(&testbed, "a", "dump.rdb", &[], &[]), &["dump.rdb"]);
    assert_eq!(fs::read(testbed.path.join("dump.rdb")).expect("the file is still there"), b"mine");
    let unknown = command(&testbed, "a", "a.saved", &[], &["--eviction", "lru"]);
    assert_refused(&testbed, unknown, &["--eviction", "allkeys-lru"]);
}

#[test]
fn a_node_refuses_the_files_of_another_cluster_and_leaves_them_intact() {
    let testbed = Testbed::new();
    let a = start(&testbed, "a", &[]);
    assert_eq!(served(&a, "SET n 1"), "+OK");
    stop_all(&mut [a]);
    testbed.create_ca("other-ca", "other");
    testbed.issue("other-ca", "a", "stranger", "2");
    assert_refused(&testbed, command(&testbed, "stranger", "a.saved", &[], &[]), &["a.saved", "cluster.key"]);
    assert_eq!(served(&start(&testbed, "a", &[]), "GET n"), "$1 1");
}

#[test]
fn a_node_serves_the_values_that_the_first_format_saved() {
    let testbed = Testbed::new();
    testbed.copy_golden("1/a", "a");
    testbed.copy_golden("saved-1", "a.saved");
    let a = start(&testbed, "a", &[]);
    for (commands, answers) in [
        ("DBSIZE\nEXISTS deleted expired", ":8 :0"),
        ("GET text\nINCR counter\nTTL counter", "$5 hello :43 :-1"),
        ("HLEN small\nHMGET small a b c", ":2 *3 $3 one $-1 $1 3"),
        ("HLEN large\nHMGET large f0 f1 f2 f299 new", ":300 *5 $6 edited $-1 $2 12 $3 299 $5 field"),
        ("LRANGE list 0 -1", "*3 $1 z $1 a $1 B"),
        ("SCARD set\nSMISMEMBER set a b c", ":2 *3 :1 :0 :1"),
        ("ZRANGE sorted 0 -1 WITHSCORES", "*4 $1 b $2 -2 $1 a $3 2.5"),
        ("GET empty\nSELECT 3\nGET text", "$0  +OK $5 three"),
    ] {
        assert_eq!(served(&a, commands), answers, "{commands}");
    }
    // The key expires on 1 January 2100.
    let ttl: i64 = talk(&a, "TTL text")[1..].parse().expect("a number");
    let expiry = time::OffsetDateTime::now_utc().unix_timestamp() + ttl;
    assert!(expiry.abs_diff(4_102_444_800) < 60, "{expiry}");
    assert_eq!(a.get("page").as_deref(), Some("over HTTP"));
    assert!(!has_problem(&a, "damaged_files"));
}

#[test]
fn the_first_list_of_keys_after_a_start_is_complete() {
    let testbed = Testbed::new();
    let mut nodes = filled(&testbed);
    stop_all(&mut nodes);
    let nodes = start_three(&testbed);
    let keys = served(&nodes[2], "KEYS *");
    assert!(keys.starts_with("*50 "), "{keys}");
}
