//! `--advertise` with an interface or a network.

use crate::harness::process::assert_fails;
use crate::harness::{Testbed, free_port_pair, run, wait_for_agreement};

const LOOPBACK_INTERFACE: &str = if cfg!(target_os = "linux") { "lo" } else { "lo0" };

#[test]
fn nodes_advertise_their_address_on_an_interface_and_in_a_network() {
    let testbed = Testbed::new();
    let start = |name, seeds, place| {
        testbed.node(name, seeds, &["--listen", &format!("0.0.0.0:{}", free_port_pair()), "--advertise", place])
    };
    let a = start("a", &[], LOOPBACK_INTERFACE);
    let seeds = [&a];
    let b = start("b", &seeds, "127.0.0.0/8");
    assert!([&a, &b].iter().all(|node| node.gossip.starts_with("127.0.0.1:")), "{} {}", a.gossip, b.gossip);
    wait_for_agreement(&[&a, &b], 2);
}

#[test]
fn a_check_says_why_a_network_gives_no_address() {
    let testbed = Testbed::new();
    for (network, code, cause) in [("203.0.113.0/24", 3, "no address in that network"), ("10.0.0.0/33", 2, "IP/BITS")] {
        let file = testbed.write("node.toml", format!("listen = '0.0.0.0:7946'\nadvertise = '{network}'"));
        assert_fails(&run(&["config", "check", &file]), code, cause);
    }
}
