//! Identity and state directories of 0.1.0 still work. They are in `tests/it/golden/1`, in the root of the
//! repository.
//!
//! A later release may add fields to `state.json`, each with a default. A release ignores fields that it does not know, and
//! drops them when it writes the file.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::Value;

use crate::harness::{Testbed, run, text, wait_for_agreement};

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

fn stored_state(testbed: &Testbed) -> Value {
    let bytes = fs::read(testbed.path.join("b/state/state.json")).expect("the state is there");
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
    let before = stored_state(&testbed);
    let b = testbed.start_with("b", "b", &[], &[]).expect("the identity is accepted");
    let after = stored_state(&testbed);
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
