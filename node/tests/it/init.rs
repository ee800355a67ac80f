//! `swimring init` and `--require-init`.

use std::fs;

use crate::harness::process::assert_fails;
use crate::harness::{Testbed, run, text, wait_for_agreement};

#[test]
fn a_node_starts_only_on_the_directories_that_were_prepared() {
    let testbed = Testbed::new();
    let settings = format!(
        "require-init = true\nstate = '{}'\nsave = '{}'",
        testbed.path_to("disk/state"),
        testbed.path_to("disk/values")
    );
    let file = testbed.write("node.toml", settings);
    let assert_refused = || {
        let started = testbed.node_command("a", "a", &[], &["--config", &file]).output().unwrap();
        assert_fails(&started, 3, "swimring init");
        assert_fails(&run(&["config", "check", &file]), 3, "swimring init");
        assert!(!testbed.path.join("disk").exists(), "a refused start leaves nothing below the mount point");
    };
    assert_refused();
    let prepared = run(&["init", "--config", &file]);
    assert!(prepared.status.success(), "{}", text(&prepared.stderr));
    let mut a = testbed.node("a", &[], &["--config", &file]);
    wait_for_agreement(&[&a], 1);
    assert_eq!(a.put("key", "kept"), 204);
    a.stop();

    fs::rename(testbed.path.join("disk"), testbed.path.join("volume")).unwrap();
    assert_refused();
    fs::rename(testbed.path.join("volume"), testbed.path.join("disk")).unwrap();
    assert!(text(&run(&["init", "--config", &file]).stdout).contains("prepared already"));
    let a = testbed.node("a", &[], &["--config", &file]);
    wait_for_agreement(&[&a], 1);
    assert_eq!(a.get("key").as_deref(), Some("kept"));
}

#[test]
fn directories_that_a_node_has_used_count_as_prepared_for_that_node_only() {
    let testbed = Testbed::new();
    let [state, values] = ["state", "values"].map(|name| testbed.path_to(name));
    let mut a = testbed.node("a", &[], &["--state", &state, "--save", &values]);
    wait_for_agreement(&[&a], 1);
    a.stop();
    let strict = ["--state", &state, "--save", &values, "--require-init"];
    assert_fails(&testbed.node_command("b", "b", &[], &strict).output().unwrap(), 3, "another node");
    wait_for_agreement(&[&testbed.node("a", &[], &strict)], 1);
}

#[test]
fn init_needs_to_know_the_state_directory() {
    assert_fails(&run(&["init"]), 2, "--state");
}
