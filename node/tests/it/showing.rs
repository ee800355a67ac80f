//! What the command prints, as text and as JSON.

use serde_json::Value;

use crate::harness::{TIMEOUT, Testbed, eventually, run, swimring, text, wait_for_agreement};

#[test]
fn admin_commands_print_text_or_json() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    let admin = a.admin.to_string_lossy().into_owned();
    let ask = |arguments: &[&str]| {
        let output = run(&[arguments, &["--admin", &admin]].concat());
        (output.status.code(), text(&output.stdout))
    };
    let json = |arguments: &[&str]| {
        serde_json::from_str::<Value>(&ask(&[arguments, &["--json"]].concat()).1)
            .expect("the output is JSON and nothing else")
    };
    let members = json(&["members"]);
    let names: Vec<_> = members["members"]
        .as_array()
        .expect("there is a list of members")
        .iter()
        .map(|member| member["name"].clone())
        .collect();
    assert_eq!(names, ["a", "b"]);
    let shares: f64 = members["members"]
        .as_array()
        .expect("there is a list of members")
        .iter()
        .filter_map(|member| member["share"].as_f64())
        .sum();
    assert!((shares - 1.0).abs() < 1e-9);
    assert!(ask(&["members"]).1.contains("alive"));
    assert_eq!(json(&["ring"])["arcs"], 1 << 20);
    assert_eq!(json(&["health"])["ready"], true);
    assert_eq!(ask(&["put", "k", "some value"]).0, Some(0));
    assert_eq!(ask(&["get", "k"]), (Some(0), "some value".into()));
    let owner = json(&["lookup", "k"])["owner"].clone();
    assert_eq!(json(&["get", "k"])["owner"], owner);
    assert_eq!(ask(&["del", "k"]).0, Some(0));
    assert_eq!(ask(&["get", "k"]).0, Some(1), "the deleted key still has a value");
}

#[test]
fn values_can_expire_and_a_node_tells_how_much_it_keeps() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    wait_for_agreement(&[&a], 1);
    let admin = a.admin.to_string_lossy().into_owned();
    let ask = |arguments: &[&str]| {
        let output = run(&[arguments, &["--admin", &admin]].concat());
        (output.status.code(), text(&output.stdout) + &text(&output.stderr))
    };
    let data = || serde_json::from_str::<Value>(&ask(&["data", "--json"]).1).expect("the output is JSON");
    assert_eq!(ask(&["put", "short", "lived", "--ttl", "3"]).0, Some(0));
    assert_eq!(ask(&["put", "kept", "value"]).0, Some(0));
    // Each key is stored with the name of its map.
    assert_eq!(data()["entries"], 2);
    assert_eq!(data()["bytes"], 25);
    assert_eq!(ask(&["put", "a key/ü", "x"]).0, Some(0));
    assert_eq!(ask(&["keys"]).1, "a%20key/%C3%BC\nkept\nshort\n");
    assert_eq!(ask(&["del", "a key/ü"]).0, Some(0));
    eventually("the value expires", TIMEOUT, || (data()["entries"] == 1).then_some(()));
    assert_eq!(ask(&["get", "short"]).0, Some(1));
    assert!(ask(&["data"]).1.contains("values: 1 of at most 1000000"));
    assert_eq!(ask(&["put", "k", "v", "--ttl", "0"]).0, Some(2));
}

#[test]
fn a_node_can_change_its_weight_but_the_last_owner_keeps_its_keys() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let admin = a.admin.to_string_lossy().into_owned();
    let weigh = |weight| run(&["weigh", weight, "--admin", &admin]).status.code();
    wait_for_agreement(&[&a], 1);
    assert_eq!(weigh("0"), Some(3));
    assert_eq!(weigh("2000"), Some(2));
    let b = testbed.start("b", &[&a]);
    wait_for_agreement(&[&a, &b], 2);
    assert_eq!(weigh("3"), Some(0));
    let share = || {
        let output = run(&["members", "--json", "--admin", &admin]);
        serde_json::from_str::<Value>(&text(&output.stdout)).expect("the output is JSON")["members"][0]["share"]
            .as_f64()
    };
    eventually("three quarters of the keys belong to a", TIMEOUT, || {
        share().is_some_and(|share| (0.74..0.76).contains(&share)).then_some(())
    });
    assert_eq!(weigh("0"), Some(0), "the other node takes its keys");
}

#[test]
#[cfg(target_os = "linux")]
fn a_command_fails_when_its_output_cannot_be_written() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    wait_for_agreement(&[&a], 1);
    let admin = a.admin.to_string_lossy().into_owned();
    let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has /dev/full");
    let shown =
        swimring().args(["members", "--json", "--admin", &admin]).stdout(full).output().expect("the command runs");
    assert_eq!(shown.status.code(), Some(4), "{}", text(&shown.stderr));
}
