//! What the command prints, as text and as JSON.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::{PROGRAM, TIMEOUT, Testbed, eventually, run, swimring, text, wait_for_agreement};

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

/// `swimring demo` in a shell that has run `limits`.
fn demo_after(limits: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("{limits} && exec \"$@\""), "sh", PROGRAM, "demo"]);
    shell.env_clear().stdin(Stdio::null());
    shell
}

#[test]
fn a_demo_with_too_few_files_names_the_limit() {
    let demo = demo_after("ulimit -n 100").args(["--nodes", "32"]).output().expect("the command runs");
    assert_eq!(demo.status.code(), Some(3));
    assert!(text(&demo.stderr).contains("ulimit -Hn"), "{}", text(&demo.stderr));
}

#[test]
fn a_short_demo_accounts_for_every_call_even_with_few_files_and_a_long_temporary_directory() {
    let testbed = Testbed::new();
    let temporary = testbed.path.join("long".repeat(25));
    std::fs::create_dir(&temporary).expect("the directory can be created");
    let mut demo = demo_after("ulimit -Sn 48 && ulimit -Hn 128");
    demo.args(["--nodes", "4", "--seconds", "10", "--rate", "300", "--json"]).env("TMPDIR", temporary);
    let demo = demo.output().expect("the command runs");
    assert!(text(&demo.stderr).contains("128 open files"), "{}", text(&demo.stderr));
    let report: Value = serde_json::from_slice(&demo.stdout).unwrap_or_else(|_| panic!("{}", text(&demo.stderr)));
    assert_eq!(demo.status.code(), Some(0), "{report}");
    let count = |name: &str| report[name].as_u64().unwrap_or_else(|| panic!("{name} in {report}"));
    assert_eq!(count("calls"), count("ok") + count("executed_error") + count("not_executed") + count("unknown"));
    assert_eq!(count("wrong_value"), 0);
    assert_eq!(count("wrong_owner"), 0);
    assert!(count("hops_max") <= 2 && count("forwarded") > count("calls") / 2);
    assert_eq!(report["left"]["errors"], 0);
}

#[test]
#[ignore = "slow"]
fn no_call_fails_or_runs_twice_during_a_rolling_restart() {
    let demo = run(&["demo", "--nodes", "4", "--rate", "400", "--rolling", "1", "--json"]);
    let report: Value = serde_json::from_slice(&demo.stdout).unwrap_or_else(|_| panic!("{}", text(&demo.stderr)));
    assert_eq!(demo.status.code(), Some(0), "{report}");
    let round = &report["rounds"][0];
    assert!(round["calls"].as_u64() > Some(500) && round["own_calls"].as_u64() > Some(0), "{report}");
    assert_eq!([&round["failed"], &round["own_failed"], &round["ran_twice"]], [0, 0, 0], "{report}");
}

#[test]
fn the_nodes_of_a_demo_exit_when_the_demo_is_killed() {
    let testbed = Testbed::new();
    let mut demo = swimring()
        .args(["demo", "--nodes", "3", "--seconds", "60"])
        .env("TMPDIR", &testbed.path)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the process starts");
    let mut lines = BufReader::new(demo.stderr.take().expect("stderr is piped")).lines().map_while(Result::ok);
    let has_started = lines.any(|line| line.contains("3 processes agree"));
    demo.kill().expect("the process can be killed");
    demo.wait().expect("the process exits");
    assert!(has_started);
    // The nodes have inherited the pipe, so it ends when the last of them exits.
    let reader = std::thread::spawn(move || lines.count());
    eventually("the nodes exit", TIMEOUT, || reader.is_finished().then_some(()));
}
