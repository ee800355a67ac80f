//! A fault delays only the requests that depend on the faulty node.

use super::*;

#[test]
fn a_host_that_vanishes_between_epochs_delays_only_its_own_keys() {
    passes("mended/host-vanishes-after-a-cordon", "");
}

#[test]
fn a_write_that_is_open_in_a_false_removal_ends_before_its_deadline() {
    passes("mended/write-waits-after-a-false-removal", "");
}

#[test]
fn an_owner_that_the_leader_cannot_reach_asks_for_the_next_epoch() {
    let plan = std::fs::read_to_string("plans/mended/leader-cannot-reach-an-owner.plan").unwrap();
    assert_eq!(Incident::run(&Script::parse(&plan).unwrap(), 4).verdict(), Verdict::Clean);
}

#[test]
fn a_key_has_one_owner_beside_members_that_get_no_verdicts() {
    let plans = [
        ("older-release-makes-two-owners", 5028),
        ("joiner-beside-a-cut-owner-with-timers", 7_321_533),
        ("node-returns-with-old-suspicions-with-timers", 7_401_157),
        ("member-without-the-rule-makes-two-owners", 0),
    ];
    for (name, seed) in plans {
        let plan = std::fs::read_to_string(format!("plans/mended/{name}.plan")).unwrap();
        assert_eq!(Incident::run(&Script::parse(&plan).unwrap(), seed).verdict(), Verdict::Clean, "{name}");
    }
}

#[test]
fn no_request_fails_if_a_former_relay_leaves() {
    passes("mended/relay-leaves-after-a-cut", "expect failed<=0");
}
