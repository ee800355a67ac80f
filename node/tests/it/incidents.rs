//! Incidents on real processes: the first line of `swimring status` names the member and the cause.

use std::time::Duration;

use rustix::process::Signal;

use crate::cuts::{send_command, start};
use crate::harness::{Node, Testbed, eventually, free_udp_address, text, wait_for_agreement, wait_until};

/// An operator should know the cause after this time.
const KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// What `swimring status` prints at a node, and its exit code.
pub(crate) fn status(node: &Node) -> (String, Option<i32>) {
    let output = node.run(&["status"]);
    // A test that fails shows what it has seen.
    println!("{}", text(&output.stdout));
    (text(&output.stdout), output.status.code())
}

/// Waits until the first line has all these parts.
pub(crate) fn wait_for_first_line(node: &Node, parts: &[&str]) {
    let code = eventually(&format!("{parts:?} in the first line"), KNOWN_WITHIN, || {
        let (shown, code) = status(node);
        let first = shown.lines().next()?;
        parts.iter().all(|part| first.contains(part)).then_some(code)
    });
    assert_eq!(code, Some(1));
}

pub(crate) fn wait_until_healthy(node: &Node, members: usize) {
    let well = format!("all well: {members} members");
    wait_until(&well, || {
        let (shown, code) = status(node);
        shown.starts_with(&well) && code == Some(0)
    });
}

/// Two ordinary nodes, and one whose sockets can drop packets.
fn with_firewall(testbed: &Testbed) -> [Node; 3] {
    let [a, b] = testbed.cluster(&[]);
    let c = start(testbed, "c", &a);
    wait_for_agreement(&[&a, &b, &c], 3);
    wait_until_healthy(&a, 3);
    [a, b, c]
}

#[test]
#[ignore = "slow"]
fn values_that_died_with_two_members_are_missed_until_an_operator_gives_them_up() {
    let testbed = Testbed::new();
    let [a, mut others @ ..] = testbed.cluster::<3>(&[]);
    for node in &mut others {
        node.process.kill().expect("the process runs");
    }
    let has_gaps = || a.stdout(&["status", "--json"]).contains(r#""gap_members":["b","c"]"#);
    eventually("status names the members with the missing values", KNOWN_WITHIN * 6, || has_gaps().then_some(()));

    assert_eq!(a.run(&["data", "give-up"]).status.code(), Some(0));
    eventually("the gaps are gone", KNOWN_WITHIN, || (!has_gaps()).then_some(()));
}

#[test]
fn give_up_warns_of_a_loss_at_a_node_that_has_not_loaded_its_values_yet() {
    let testbed = Testbed::new();
    let values = testbed.path_to("values");
    let silent_seeds = [(); 2].map(|()| free_udp_address().to_string());
    let options = ["--majority", "--expect", "3", "--save", &values];
    let waiting = testbed.start_with("a", "a", &silent_seeds, &options).expect("the node starts");

    let (code, output) = waiting.ask(&["data", "give-up"]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("This discards the writes that only absent nodes had"), "{output}");
}

#[test]
fn status_shows_the_release_of_each_member_that_answers() {
    const RELEASE: &str = env!("CARGO_PKG_VERSION");
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let b = testbed.start("b", &[&a]);
    wait_until_healthy(&a, 2);
    // On a busy machine, any one answer can be too late for its survey.
    wait_until("both rows have the release", || {
        status(&a).0.lines().filter(|line| line.ends_with(RELEASE)).count() == 2
    });

    b.signal(Signal::STOP);
    wait_until("the first line names b", || status(&a).0.lines().next().is_some_and(|first| first.contains("b ")));
    let overview = a.json(&["status"]);
    assert_eq!(overview["members"][0]["release"], RELEASE);
    assert_eq!(overview["members"][1].get("release"), Some(&serde_json::Value::Null));
}

#[test]
#[ignore = "slow"]
fn a_member_whose_packets_are_lost_is_named() {
    let testbed = Testbed::new();
    let [_a, b, c] = with_firewall(&testbed);
    send_command(&c, &format!("mute-except {}", b.addresses.join(" ")));
    wait_for_first_line(&b, &["a and c cannot reach each other"]);
    send_command(&c, "mute-except");
    wait_for_first_line(&b, &["c is dead", "a"]);
}

#[test]
#[ignore = "slow"]
fn a_blocked_port_for_calls_is_named() {
    let testbed = Testbed::new();
    let [a, b, c] = with_firewall(&testbed);
    send_command(&c, &format!("cut-except {} {}", a.gossip, b.gossip));
    wait_for_first_line(&a, &["c cannot be reached for calls", &c.addresses[1]]);
    send_command(&c, "heal");
    wait_until_healthy(&a, 3);
}

#[test]
fn a_ca_that_some_members_do_not_accept_is_named() {
    let testbed = Testbed::new();
    let [a, _b, c] = testbed.cluster(&[]);
    testbed.create_ca("next", "test");
    testbed.write("c/ca.pem", testbed.read("ca/ca.pem") + &testbed.read("next/ca.pem"));
    testbed.renew("next", "c");
    c.signal(Signal::HUP);
    wait_for_first_line(&a, &["certificate of c", "a and b do not accept"]);
}

/// These need a build that can be told to behave wrongly, as the tests of the whole workspace have it.
#[cfg(any(debug_assertions, feature = "sabotage"))]
mod with_sabotage {
    use super::*;

    fn start_wrong(testbed: &Testbed, name: &str, seed: &Node, fault: &str) -> Node {
        let mut command = testbed.node_command(name, name, std::slice::from_ref(&seed.gossip), &[]);
        command.env("SABOTAGE", fault);
        testbed.spawn(name, command)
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
        let [a, b] = testbed.cluster(&[]);
        let c = start_wrong(&testbed, "c", &a, "old_view");
        wait_for_agreement(&[&a, &b, &c], 3);
        let d = testbed.start("d", &[&a]);
        wait_for_agreement(&[&a, &b, &d], 4);
        wait_for_first_line(&a, &["c has another view", "d is no member"]);
    }
}
