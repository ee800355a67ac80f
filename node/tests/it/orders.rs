//! The commands that control a member from any node, tags, and the previews of `ring` and `weigh`.

use serde_json::json;

use crate::harness::process::assert_fails;
use crate::harness::{Node, Testbed, text, wait_until};

fn wait_for_phase(at: &Node, member: &str, phase: &str) {
    wait_until("the member has the phase", || at.status_of(member).is_some_and(|(_, held)| held == phase));
}

#[test]
fn each_command_acts_on_the_named_member_and_not_on_the_one_that_is_asked() {
    let testbed = Testbed::new();
    let [a, b, mut c] = testbed.cluster(&[]);
    assert_eq!(a.json(&["cordon", "c", "--keep"]), json!({ "cordoned": true, "kept": true }));
    c.kill();
    let mut c = testbed.start("c", &[&a]);
    wait_until("it is cordoned again", || c.ask(&["health"]).1.contains("across restarts"));
    wait_until("it can be told", || b.run(&["uncordon", "c"]).status.success());
    wait_for_phase(&a, "c", "ready");

    assert!(a.stdout(&["weigh", "c", "3"]).contains("% of all keys move"));
    assert_eq!(c.member("c").unwrap()["weight"], 3);
    assert_eq!(a.member("a").unwrap()["weight"], 1);

    a.stdout(&["log", "c", "debug"]);
    assert_fails(&a.run(&["log", "c", "loud=="]), 2, "filter");
    assert_fails(&a.run(&["cordon", "d"]), 2, "no member");
    assert_fails(&a.run(&["cordon", ""]), 2, "empty");

    a.stdout(&["leave", "c", "--wait"]);
    assert_eq!(c.wait_for_exit(), Some(0));
    assert_fails(&a.run(&["cordon", "c"]), 3, "has left");
    assert_eq!(a.status_of("a").unwrap().1, "ready");
}

#[test]
fn tags_change_while_a_node_runs_and_select_members() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(&["--tag", "role=web"]);
    a.stdout(&["tag", "b", "role=db", "tier=a=1"]);
    let names = |tags: &[&str]| {
        let table = b.json(&[&["members"], tags].concat());
        Vec::from_iter(table["members"].as_array().unwrap().iter().map(|member| member["name"].clone()))
    };
    assert_eq!(names(&["--tag", "role=web"]), ["a"]);
    assert_eq!(names(&["--tag", "role", "--tag", "tier=a=1"]), ["b"]);
    assert!(b.stdout(&["members"]).contains("role=db,tier=a=1"));
    b.stdout(&["tag", "--delete", "tier"]);
    assert!(names(&["--tag", "tier"]).is_empty());
    assert_fails(&a.run(&["tag", "b"]), 2, "KEY=VALUE");
    assert_fails(&a.run(&["tag", "swimring.app=up"]), 2, "Swimring itself");
}

#[test]
fn ring_and_weigh_say_what_would_not_fit() {
    let testbed = Testbed::new();
    let [a, _b, c] = testbed.cluster(&["--max-entries", "130", "--copies", "0"]);
    for number in 0..180 {
        assert_eq!(a.put(&format!("k{number}"), "value"), 204);
    }
    let holder_c = |change: &[&str]| a.json(&[&["ring"], change].concat())["holders"][2].clone();
    assert_eq!(holder_c(&["--without", "a,b"])["entries_after"], 180);
    assert_eq!(holder_c(&["--weight", "c:0"])["bytes_after"], 0);
    assert!(a.stdout(&["ring", "--weight", "c=20"]).contains("do not fit: c"));
    assert_fails(&a.run(&["ring", "--zone", "c"]), 2, "NAME:ZONE");
    let weighed = c.run(&["weigh", "20"]);
    assert!(weighed.status.success() && text(&weighed.stderr).contains("do not fit: c"), "{weighed:?}");
}

#[test]
fn nodes_without_a_weight_are_not_ready_once_the_last_owner_has_left() {
    let testbed = Testbed::new();
    let mut owner = testbed.start("a", &[]);
    let forwarder = testbed.node("b", &[&owner], &["--weight", "0"]);
    forwarder.wait_for_readyz(200);
    owner.stop();
    forwarder.wait_for_readyz(503);
    assert!(forwarder.ask(&["status"]).1.starts_with("no member owns keys"));
}
