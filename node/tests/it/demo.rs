//! `swimring demo`. Tests start in alphabetical order, and one of these is the longest, so their name comes early.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::process::assert_fails;
use crate::harness::{PROGRAM, Process, Testbed, run, swimring, text, wait_until};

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
    assert_fails(&demo, 3, "ulimit -Hn");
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
    assert!(report["vanished"]["noticed_ms"][0].is_u64(), "{report}");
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
    let mut command = swimring();
    command.args(["demo", "--nodes", "3", "--seconds", "60"]).env("TMPDIR", &testbed.path);
    let mut demo = Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()));
    let mut lines = BufReader::new(demo.stderr.take().expect("stderr is piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("3 processes agree")));
    drop(demo);
    // The nodes have inherited the pipe, so it ends when the last of them exits.
    let reader = std::thread::spawn(move || lines.count());
    wait_until("the nodes exit", || reader.is_finished());
}
