//! `--label`: clusters with one CA that refuse each other, and how a running cluster gets one.

use serde_json::Value;

use crate::harness::{Node, Testbed, eventually, wait_for_agreement};

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

fn refusal_at(node: &Node) -> Option<String> {
    let status: Value = serde_json::from_slice(&node.run(&["status", "--json"]).stdout).ok()?;
    let problem = status["problems"].as_array()?.iter().find(|problem| problem["kind"] == "other_label")?;
    problem["text"].as_str().map(str::to_owned)
}

#[test]
fn both_sides_name_a_refusal_for_different_labels() {
    let testbed = Testbed::new();
    let a = testbed.node("a", &[], &["--label", "production"]);
    let b = testbed.node("b", &[&a], &["--label", "staging"]);
    for (node, other, labels) in
        [(&a, &b, "production here, and staging there"), (&b, &a, "staging here, and production there")]
    {
        let text = eventually("status names the refusal", TIMEOUT, || refusal_at(node));
        assert!(text.contains(labels) && text.contains(&other.gossip), "{text}");
    }
    assert!(a.member("b").is_none() && b.member("a").is_none());
}

#[test]
fn a_running_cluster_gets_a_label_by_a_rolling_restart() {
    let testbed = Testbed::new();
    let [mut a, mut b] = testbed.cluster(&[]);
    assert_eq!(a.put("key", "kept"), 204);
    a.stop();
    let a = testbed.node("a", &[&b], &["--label", "production"]);
    wait_for_agreement(&[&a, &b], 2);
    b.stop();
    let b = testbed.node("b", &[&a], &["--label", "production"]);
    wait_for_agreement(&[&a, &b], 2);
    assert_eq!(b.get("key").as_deref(), Some("kept"));
}
