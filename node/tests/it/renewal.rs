//! Replacing certificates and CAs while the nodes run.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use swimring::Swimring;
use tokio::runtime::Runtime;

use crate::harness::pair::wait_for_members;
use crate::harness::{TIMEOUT, Testbed, eventually, text, wait_until};

/// Nodes in this process, each with its identity directory in the testbed.
struct Nodes {
    testbed: Testbed,
    runtime: Runtime,
}

impl Nodes {
    fn new() -> Self {
        Self { testbed: Testbed::new(), runtime: Runtime::new().expect("the runtime starts") }
    }

    fn start(&self, name: &str, seed: Option<&Swimring>) -> Swimring {
        let builder = self.testbed.builder(name);
        let builder = seed.into_iter().fold(builder, |builder, seed| builder.seed(seed.gossip_address().to_string()));
        self.runtime.block_on(builder.start()).expect("the node starts")
    }

    fn renew_identity(&self, node: &Swimring) -> bool {
        self.runtime.block_on(node.renew_identity()).expect("the identity is valid")
    }

    fn write(&self, path: &str, files: &[&str]) {
        let content: String = files.iter().map(|file| self.testbed.read(file)).collect();
        self.testbed.write(path, content);
    }
}

#[test]
fn a_ca_is_replaced_while_its_nodes_run() {
    let nodes = Nodes::new();
    let testbed = &nodes.testbed;
    let one = nodes.start("one", None);
    let two = nodes.start("two", Some(&one));
    let old = nodes.start("old", Some(&one));
    wait_for_members(&[&one, &two, &old], 3);
    assert!(!nodes.renew_identity(&one), "the node reported a renewal although no file changed");

    // A second CA for the same cluster. A node that trusts only the new CA cannot join yet.
    testbed.create_ca("next", "test");
    nodes.write("next/cluster.key", &["ca/cluster.key"]);
    testbed.issue("next", "new", "new", "2");
    let new = nodes.start("new", Some(&one));
    for (name, node) in [("one", &one), ("two", &two)] {
        nodes.write(&format!("{name}/ca.pem"), &["ca/ca.pem", "next/ca.pem"]);
        assert!(nodes.renew_identity(node));
        let key = std::fs::read(testbed.path_to(&format!("{name}/node.key"))).expect("the identity was issued");
        testbed.renew("next", name);
        let new = std::fs::read(testbed.path_to(&format!("{name}/node.key"))).expect("the key was renewed");
        assert_ne!(key, new, "the renewed identity has the old private key, which may be stolen");
        assert!(nodes.renew_identity(node));
    }
    nodes.write("old/ca.pem", &["ca/ca.pem", "next/ca.pem"]);
    assert!(nodes.renew_identity(&old));
    wait_for_members(&[&new], 4);

    // The old CA is removed, and with it the node whose certificate only that CA has signed.
    for (name, node) in [("one", &one), ("two", &two)] {
        nodes.write(&format!("{name}/ca.pem"), &["next/ca.pem"]);
        assert!(nodes.renew_identity(node));
    }
    wait_for_members(&[&one, &two, &new], 3);
    let down =
        one.members().into_iter().find(|member| !member.state.is_present()).expect("the excluded node is still listed");
    assert_eq!(down.record.profile().name, *old.name());
}

#[test]
fn a_node_keeps_its_identity_when_the_new_one_is_invalid() {
    let nodes = Nodes::new();
    let testbed = &nodes.testbed;
    testbed.issue("ca", "one", "one", "2");
    testbed.issue("ca", "two", "two", "2");
    let one = nodes.start("one", None);
    let refused =
        |one: &Swimring| nodes.runtime.block_on(one.renew_identity()).expect_err("the identity is refused").to_string();

    nodes.write("kept.pem", &["one/node.pem"]);
    nodes.write("one/node.pem", &["two/node.pem"]);
    assert!(refused(&one).contains("is for node two"));
    nodes.write("one/node.pem", &["kept.pem"]);
    nodes.write("kept.key", &["one/node.key"]);
    nodes.write("one/node.key", &["two/node.key"]);
    assert!(refused(&one).contains("node.key"));
    nodes.write("one/node.key", &["kept.key"]);
    assert!(!nodes.renew_identity(&one));

    let two = nodes.start("two", Some(&one));
    wait_for_members(&[&two], 2);
}

#[test]
#[ignore = "slow"]
fn an_expired_certificate_is_reported_and_replaced_on_sighup() {
    let testbed = Testbed::new();
    testbed.issue("ca", "a", "a", "2");
    testbed.replace_certificate("a", "test", Duration::from_secs(8));
    let a = testbed.start("a", &[]);
    let health = || a.admin_get("/health").expect("the node answers");
    wait_until("the health page reports the expired certificate", || {
        health()["missing"].to_string().contains("has expired")
    });
    a.wait_for_log("the certificate has expired");
    testbed.renew("ca", "a");
    a.signal(Signal::HUP);
    wait_until("the node uses the renewed certificate", || health()["ready"] == true);
}

#[test]
fn sighup_reloads_the_identity_and_updates_its_metrics() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    let expires = || a.metric("swimring_certificate_expiration_timestamp_seconds", &[]);
    let before =
        eventually("the metric shows when the certificate expires", TIMEOUT, || Some(expires()).filter(|end| *end > 0));
    testbed.renew("ca", "a");
    a.signal(Signal::HUP);
    wait_until("the metric shows when the renewed certificate expires", || expires() > before);
    std::fs::remove_file(testbed.path_to("a/ca.pem")).expect("the file exists");
    a.signal(Signal::HUP);
    a.wait_for_metric("swimring_findings_total", &[("kind", "identity_unusable")], 1);
}

#[test]
fn only_a_ca_that_the_identity_trusts_can_renew_it() {
    let testbed = Testbed::new();
    testbed.issue("ca", "one", "one", "2");
    testbed.create_ca("next", "test");
    testbed.create_ca("other", "another");
    let refused = |ca: &str| {
        let renewed = testbed.try_renew(ca, "one");
        assert!(!renewed.status.success());
        text(&renewed.stderr)
    };
    assert!(refused("next").contains("add its certificate there first"));
    assert!(refused("other").contains("is for cluster test, but the authority is for another"));
    // The owner of an identity directory could replace `node.key` by a symbolic link, to make the CA's user overwrite
    // its target.
    let key = testbed.path_to("one/node.key");
    let kept = testbed.path_to("one/kept.key");
    let secret = testbed.path_to("ca/ca.key");
    let held = std::fs::read(&secret).expect("the file exists");
    std::fs::rename(&key, &kept).expect("the key can be moved");
    std::os::unix::fs::symlink(&secret, &key).expect("the link can be created");
    assert!(refused("ca").contains("is not the key of"));
    assert_eq!(std::fs::read(&secret).expect("the file exists"), held);
    std::fs::rename(&kept, &key).expect("the key can be moved back");
    let before = std::fs::read(testbed.path_to("one/node.pem")).expect("the file exists");
    testbed.renew("ca", "one");
    assert_ne!(std::fs::read(testbed.path_to("one/node.pem")).expect("the file exists"), before);
    assert!(!Path::new(&testbed.path_to("one/node.pem.new")).exists());
}
