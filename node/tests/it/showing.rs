//! What the command prints, as text and as JSON.

use crate::harness::{Testbed, wait_for_agreement, wait_until};

#[test]
fn admin_commands_print_text_or_json() {
    let testbed = Testbed::new();
    let [a, _b] = testbed.cluster(&[]);
    let listed = a.json(&["members"]);
    let members = listed["members"].as_array().expect("there is a list of members");
    let names: Vec<_> = members.iter().map(|member| member["name"].clone()).collect();
    assert_eq!(names, ["a", "b"]);
    let shares: f64 = members.iter().filter_map(|member| member["share"].as_f64()).sum();
    assert!((shares - 1.0).abs() < 1e-9);
    assert!(a.stdout(&["members"]).contains("alive"));
    assert_eq!(a.json(&["ring"])["arcs"], 1 << 20);
    assert_eq!(a.json(&["health"])["ready"], true);
    assert_eq!(a.ask(&["put", "k", "some value"]).0, Some(0));
    let got = a.run(&["get", "k"]);
    assert!(got.status.success() && got.stdout == b"some value", "{got:?}");
    let owner = a.json(&["lookup", "k"])["owner"].clone();
    assert_eq!(a.json(&["get", "k"])["owner"], owner);
    assert_eq!(a.ask(&["del", "k"]).0, Some(0));
    assert_eq!(a.ask(&["get", "k"]).0, Some(1), "the deleted key still has a value");
}

#[test]
fn values_can_expire_and_a_node_tells_how_much_it_keeps() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    let data = || a.json(&["data"]);
    assert_eq!(a.ask(&["put", "short", "lived", "--ttl", "3"]).0, Some(0));
    assert_eq!(a.ask(&["put", "kept", "value"]).0, Some(0));
    // Each key is stored with the name of its map.
    assert_eq!(data()["entries"], 2);
    assert_eq!(data()["bytes"], 25);
    assert_eq!(a.ask(&["put", "a key/ü", "x"]).0, Some(0));
    assert_eq!(a.ask(&["keys"]).1, "a%20key/%C3%BC\nkept\nshort\n");
    assert_eq!(a.ask(&["del", "a key/ü"]).0, Some(0));
    wait_until("the value expires", || data()["entries"] == 1);
    assert_eq!(a.ask(&["get", "short"]).0, Some(1));
    assert!(a.ask(&["data"]).1.contains("values: 1 of at most 1000000"));
    assert_eq!(a.ask(&["put", "k", "v", "--ttl", "0"]).0, Some(2));
}

#[test]
fn a_node_can_change_its_weight_but_the_last_owner_keeps_its_keys() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    let weigh = |weight| a.run(&["weigh", weight]).status.code();
    assert_eq!(weigh("0"), Some(3));
    assert_eq!(weigh("2000"), Some(2));
    let b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    assert_eq!(weigh("3"), Some(0));
    let share = || a.json(&["members"])["members"][0]["share"].as_f64();
    wait_until("three quarters of the keys belong to a", || share().is_some_and(|share| (0.74..0.76).contains(&share)));
    assert_eq!(weigh("0"), Some(0), "the other node takes its keys");
}

#[test]
#[cfg(target_os = "linux")]
fn a_command_fails_when_its_output_cannot_be_written() {
    let testbed = Testbed::new();
    let [a] = testbed.cluster(&[]);
    let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has /dev/full");
    let mut command = crate::harness::swimring();
    command.args(["members", "--json", "--admin"]).arg(&a.admin);
    let shown = command.stdout(full).output().expect("the command runs");
    assert_eq!(shown.status.code(), Some(4), "{shown:?}");
}
