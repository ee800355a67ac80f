//! Incidents on real processes: the first line of `swimring status` names the member and the cause.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::cuts::{IDLE_TIMEOUT, send_command, start};
use crate::harness::{Node, Testbed, eventually, run, text, wait_for_agreement};

/// An operator should know the cause after this time.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// What `swimring status` prints at a node, and its exit code.
pub(crate) fn status(node: &Node) -> (String, Option<i32>) {
    let output = run(&["status", "--admin", &node.admin.to_string_lossy()]);
    (text(&output.stdout), output.status.code())
}

/// Waits until the first line has all these parts.
pub(crate) fn wait_for_first_line(node: &Node, parts: &[&str]) {
    let mut seen = String::new();
    let begun = std::time::Instant::now();
    while begun.elapsed() < KNOWN_WITHIN {
        let (shown, code) = status(node);
        seen = shown;
        let first = seen.lines().next().unwrap_or_default();
        if parts.iter().all(|part| first.contains(part)) {
            assert_eq!(code, Some(1), "{seen}");
            return;
        }
        std::thread::park_timeout(Duration::from_millis(100));
    }
    panic!("the first line does not have {parts:?}: {seen}");
}

pub(crate) fn wait_until_healthy(node: &Node, members: usize) {
    let well = format!("all well: {members} members");
    let mut seen = String::new();
    let begun = std::time::Instant::now();
    while begun.elapsed() < KNOWN_WITHIN * 2 {
        let (shown, code) = status(node);
        if shown.starts_with(&well) && code == Some(0) {
            return;
        }
        seen = shown;
    }
    panic!("it is not healthy again: {seen}");
}

/// Two ordinary nodes, and one whose sockets can drop packets.
fn with_firewall(testbed: &Testbed) -> [Node; 3] {
    let a = testbed.start("a", &[]);
    let b = testbed.start("b", &[&a]);
    let c = start(testbed, "c", Some(&a), IDLE_TIMEOUT);
    wait_for_agreement(&[&a, &b, &c], 3);
    wait_until_healthy(&a, 3);
    [a, b, c]
}

#[test]
#[ignore = "slow"]
fn values_that_died_with_two_members_are_missed_until_an_operator_gives_them_up() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let mut others = ["b", "c"].map(|name| testbed.start(name, &[&a]));
    wait_for_agreement(&[&a, &others[0], &others[1]], 3);
    for node in &mut others {
        node.process.kill().expect("the process runs");
    }
    let admin = a.admin.to_string_lossy();
    let has_gaps =
        || text(&run(&["status", "--json", "--admin", &admin]).stdout).contains(r#""gap_members":["b","c"]"#);
    eventually("status names the members with the missing values", KNOWN_WITHIN * 6, || has_gaps().then_some(()));

    assert_eq!(run(&["data", "give-up", "--admin", &admin]).status.code(), Some(0));
    eventually("the gaps are gone", KNOWN_WITHIN, || (!has_gaps()).then_some(()));
}

#[test]
fn status_shows_the_release_of_each_member_that_answers() {
    const RELEASE: &str = env!("CARGO_PKG_VERSION");
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let b = testbed.start("b", &[&a]);
    wait_until_healthy(&a, 2);
    let (table, _) = status(&a);
    assert_eq!(table.lines().filter(|line| line.ends_with(RELEASE)).count(), 2, "{table}");

    let pid = Pid::from_child(&b.process);
    kill_process(pid, Signal::STOP).expect("the process runs");
    wait_for_first_line(&a, &["b "]);
    let output = run(&["status", "--json", "--admin", &a.admin.to_string_lossy()]);
    let overview: serde_json::Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
    assert_eq!(overview["members"][0]["release"], RELEASE);
    assert_eq!(overview["members"][1].get("release"), Some(&serde_json::Value::Null));
}

#[test]
#[ignore = "slow"]
fn a_member_whose_packets_are_lost_is_named() {
    let testbed = Testbed::new();
    let [a, b, c] = with_firewall(&testbed);
    send_command(&c, &format!("mute {}", a.addresses.join(" ")));
    wait_for_first_line(&b, &["a and c cannot reach each other"]);
    send_command(&c, &format!("mute {} {}", a.addresses.join(" "), b.addresses.join(" ")));
    wait_for_first_line(&b, &["c is dead", "a"]);
}

#[test]
#[ignore = "slow"]
fn a_blocked_port_for_calls_is_named() {
    let testbed = Testbed::new();
    let [a, b, c] = with_firewall(&testbed);
    // Only the packets to and from the other ports for calls.
    send_command(&c, &format!("cut {} {}", a.addresses[1], b.addresses[1]));
    wait_for_first_line(&a, &["c cannot be reached for calls", &c.addresses[1]]);
    send_command(&c, "heal");
    wait_until_healthy(&a, 3);
}

#[test]
fn a_ca_that_some_members_do_not_accept_is_named() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let b = testbed.start("b", &[&a]);
    let c = testbed.start("c", &[&a]);
    wait_for_agreement(&[&a, &b, &c], 3);
    testbed.create_ca("next", "test");
    let bundle = ["ca", "next"].map(|ca| std::fs::read(testbed.path.join(ca).join("ca.pem")));
    let bundle = bundle.map(|read| read.expect("each authority has a certificate")).concat();
    std::fs::write(testbed.path.join("c/ca.pem"), bundle).expect("the file is writable");
    let renewed = run(&["certs", "renew", "--ca", &testbed.path_to("next"), "--identity", &testbed.path_to("c")]);
    assert!(renewed.status.success(), "{}", text(&renewed.stderr));
    let process = Pid::from_child(&c.process);
    kill_process(process, Signal::HUP).expect("the process runs");
    wait_for_first_line(&a, &["certificate of c", "a and b do not accept"]);
}

/// These need a build that can be told to behave wrongly, as the tests of the whole workspace have it.
#[cfg(feature = "sabotage")]
mod with_sabotage {
    use super::*;

    fn start_wrong(testbed: &Testbed, name: &str, seed: &Node, fault: &str) -> Node {
        testbed.issue("ca", name, name, "2");
        let mut command = testbed.node_command(name, name, std::slice::from_ref(&seed.gossip), &[]);
        command.env("SABOTAGE", fault);
        Node::start(command, testbed.path.join(format!("{name}.log"))).expect("the node prints its addresses")
    }

    #[test]
    #[ignore = "slow"]
    fn a_wrong_clock_and_a_full_disk_are_named() {
        let testbed = Testbed::new();
        let a = testbed.start("a", &[]);
        let b = start_wrong(&testbed, "b", &a, "clock");
        wait_for_agreement(&[&a, &b], 2);
        wait_for_first_line(&a, &["clock of b", "60 min ahead"]);
        // A directory in place of the file cannot be replaced by a new version, like a file on a full disk.
        let file = testbed.path.join("b/state/state.json");
        std::fs::remove_file(&file).expect("the state was stored");
        std::fs::create_dir_all(file.join("full")).expect("the directory can be created");
        let c = testbed.start("c", &[&a]);
        wait_for_agreement(&[&a, &b, &c], 3);
        eventually("b stores what it knows", KNOWN_WITHIN * 2, || b.log().contains("cannot be stored").then_some(()));
        wait_for_first_line(&a, &["b: the node's state cannot be stored"]);
        assert!(status(&a).0.contains("clock of b"), "the clock is still shown");
    }

    #[test]
    fn a_member_with_an_old_view_is_named() {
        let testbed = Testbed::new();
        let a = testbed.start("a", &[]);
        let b = testbed.start("b", &[&a]);
        let c = start_wrong(&testbed, "c", &a, "old_view");
        wait_for_agreement(&[&a, &b, &c], 3);
        let d = testbed.start("d", &[&a]);
        wait_for_agreement(&[&a, &b, &d], 4);
        wait_for_first_line(&a, &["c has another view", "d is no member"]);
    }
}
