//! Clusters that run over a VPN.

use super::*;

#[test]
#[ignore = "slow"]
fn a_cluster_keeps_its_addresses_while_its_vpn_restarts() {
    for advertised in ["address", "interface", "route"] {
        passes("mended/vpn-restarts-on-all-machines", &format!("vpn advertise={advertised}"));
    }
}

#[test]
fn a_node_may_start_before_its_vpn() {
    passes("mended/node-starts-before-its-vpn", "");
    allowed("nodes 3 ; vpn advertise=network ; data rate=2 keys=6 ; at 1s crash n3 for 1s ; at 1s vpn-down n3 for 9s");
}
