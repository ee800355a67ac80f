//! The identities, tokens, state directories and saved files of earlier releases still work. They are in
//! `tests/it/golden`, in the root of the repository.
//!
//! A later release may add fields to `state.json`, each with a default. A release ignores fields that it does not know, and
//! drops them when it writes the file.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::Value;
use swimring::certs::Token;

use crate::harness::{Node, TIMEOUT, Testbed, eventually, run, text, wait_for_agreement};
use crate::saving::{admin, served, stop};
use crate::tokens;

/// The gossip address of node `a` in the stored contacts of node `b`.
const ADDRESS_OF_A: &str = "127.81.7.1:7946";

/// Copies a directory recursively. Makes every file private, because Git does not keep the modes of secret files.
fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the directory can be created");
    for entry in fs::read_dir(from).expect("the directory is part of the repository").flatten() {
        let source = entry.path();
        let target = to.join(entry.file_name());
        if source.is_dir() {
            copy_directory(&source, &target);
        } else {
            fs::copy(&source, &target).expect("the file can be copied");
            fs::set_permissions(&target, fs::Permissions::from_mode(0o600)).expect("the mode can be set");
        }
    }
}

/// A testbed with the CA, identity and state directories of 0.1.0.
fn first_release_testbed() -> Testbed {
    let testbed = Testbed::new();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/it/golden/1");
    for name in &["authority", "a", "b"] {
        copy_directory(&golden.join(name), &testbed.path.join(name));
    }
    testbed
}

fn stored_state(testbed: &Testbed, directory: &str) -> Value {
    let bytes = fs::read(testbed.path.join(directory).join("state.json")).expect("the state is there");
    serde_json::from_slice(&bytes).expect("the state is JSON")
}

#[test]
fn a_node_can_use_the_identity_and_state_of_the_first_release() {
    let testbed = first_release_testbed();
    let a = testbed.start_with("a", "a", &[], &["--state", &testbed.path_to("new")]).expect("the identity is accepted");
    let path = testbed.path.join("b/state/state.json");
    let stored = fs::read_to_string(&path).expect("the state is there");
    assert!(stored.contains(ADDRESS_OF_A), "{stored}");
    let stored = stored.replace(ADDRESS_OF_A, &a.gossip).replacen('{', "{\"a field of a later release\":[1],", 1);
    fs::write(path, stored).expect("the file is writable");
    let before = stored_state(&testbed, "b/state");
    let b = testbed.start_with("b", "b", &[], &[]).expect("the identity is accepted");
    let after = stored_state(&testbed, "b/state");
    let number = |state: &Value, key: &str| state[key].as_u64().expect("a number");
    assert_eq!(number(&after, "boot"), number(&before, "boot") + 1, "the start did not raise the boot number by one");
    assert!(number(&after, "fence") > number(&before, "fence"), "the new fence is not above the stored one");
    assert_eq!([&after["id"], &after["ports"]], [&before["id"], &before["ports"]], "peers cannot recognize the node");
    // Node b has no seed. It knows node a only from its state.
    wait_for_agreement(&[&a, &b], 2);
    assert!(!testbed.path.join("b/state/state.json.unusable").exists());
}

#[test]
fn a_ca_of_the_first_release_can_issue_identities_for_its_cluster() {
    let testbed = first_release_testbed();
    for (directory, whose) in [("a", "node a of cluster golden"), ("authority", "authority of cluster golden")] {
        let file = if directory == "a" { "a/node.pem" } else { "authority/ca.pem" };
        let shown = run(&["certs", "show", &testbed.path_to(file)]);
        assert!(text(&shown.stdout).contains(whose), "{shown:?}");
    }
    testbed.issue("authority", "c", "c", "2");
    let a = testbed.start_with("a", "a", &[], &["--state", &testbed.path_to("new")]).expect("the identity is accepted");
    let c = testbed.start_with("c", "c", std::slice::from_ref(&a.gossip), &[]).expect("the identity is accepted");
    wait_for_agreement(&[&a, &c], 2);
}

/// A testbed that also has the token, the state directory and the saved files of 0.1.3.
fn testbed_of_0_1_3() -> Testbed {
    let testbed = first_release_testbed();
    copy_directory(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/it/golden/0.1.3"), &testbed.path);
    testbed
}

/// Starts the node that has written the files of 0.1.3.
fn start_from_0_1_3(testbed: &Testbed) -> Node {
    tokens::start(testbed, "c", |node| {
        node.args(["--majority", "--redis", "127.0.0.1:0", "--admin", &testbed.path_to("c.sock")]);
        node.args(["--token-file", &testbed.path_to("token")]);
        node.args(["--state", &testbed.path_to("state"), "--save", &testbed.path_to("saved")])
    })
}

#[test]
fn a_token_of_0_1_3_is_read_and_written_unchanged() {
    let testbed = testbed_of_0_1_3();
    let pinned = fs::read_to_string(testbed.path.join("token")).expect("the token is there");
    let token = Token::of_ca(&testbed.path.join("authority")).expect("the CA is valid");
    assert_eq!(token.expose(), pinned.trim_end());
    assert_eq!(pinned.parse(), Ok(token));
}

#[test]
fn a_node_keeps_the_voters_and_serves_the_values_of_0_1_3() {
    let testbed = testbed_of_0_1_3();
    let before = stored_state(&testbed, "state");
    assert!(before["votes"]["voters"].is_object(), "{before}");
    let node = start_from_0_1_3(&testbed);
    eventually("the node has its majority", TIMEOUT, || (served(&node, "GET string") == "$1 s").then_some(()));
    assert_eq!(served(&node, "HGET hash f\nGET deleted\nINCR counter"), "$1 h $-1 :43");
    let status = text(&admin(&node, &["status", "--json"]).stdout);
    assert!(status.contains("problems") && !status.contains("damaged_files"), "{status}");

    let after = stored_state(&testbed, "state");
    assert_ne!(after["boot"], before["boot"], "the node has not written its state");
    assert_eq!(after["votes"], before["votes"]);
    stop(&mut [node]);
}

/// Without its record, a daily job would wait until midnight.
#[test]
fn a_job_finds_the_last_run_that_0_1_3_has_recorded() {
    let testbed = testbed_of_0_1_3();
    let node = start_from_0_1_3(&testbed);
    for key in ["single", "sharded 0/2", "sharded 1/2"] {
        let record: Value = eventually("the node serves", TIMEOUT, || {
            let shown = admin(&node, &["get", "--map", "swimring.jobs", key]);
            serde_json::from_slice(&shown.stdout).ok()
        });
        assert_eq!(record["value"], 1_728_000_000_000_u64, "{record}");
    }
    for (job, shards) in [("single", 1), ("sharded", 2)] {
        let mut stream = UnixStream::connect(&node.admin).expect("the admin socket accepts connections");
        write!(stream, "GET /work/{job}?shards={shards}&every_ms=86400000 HTTP/1.0\r\nhost: localhost\r\n\r\n")
            .expect("the node reads");
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        eventually(&format!("{job} runs"), TIMEOUT, || lines.next().filter(|line| line == "event: start"));
    }
}
