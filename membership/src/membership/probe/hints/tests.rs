use alloc::vec::Vec;

use super::*;
use crate::testing::{address, cluster, profile};
use crate::{Config, Destination, Preset, Start};

const LEASE: Duration = Duration::from_secs(4);
const LOCAL: usize = 0;
const TARGET: usize = 1;

/// Members whose messages take a millisecond.
struct Cluster {
    nodes: Vec<Membership>,
    now: Instant,
    /// Whether messages from one node to another are lost.
    is_cut: fn(usize, usize) -> bool,
}

impl Cluster {
    fn of(count: u16) -> Self {
        let start = |port| {
            let profile = profile(&alloc::format!("n{port}"), port);
            let start = Start { cluster: cluster(), profile, boot: 1, process_id: port.into(), seed: port.into() };
            let mut node = Membership::new(Instant::ORIGIN, Config::preset(Preset::Lan), start).unwrap();
            node.update_offers(Instant::ORIGIN, |offers| offers.services = Some(Vec::new()));
            node.join(Instant::ORIGIN, &Vec::from_iter((port > 0).then(|| address(0))));
            node
        };
        let mut cluster = Self { nodes: (0..count).map(start).collect(), now: Instant::ORIGIN, is_cut: |_, _| false };
        cluster.run(5_000);
        cluster
    }

    fn run(&mut self, millis: u32) {
        for _ in 0..millis {
            let mut sent = Vec::new();
            for (from, node) in self.nodes.iter_mut().enumerate() {
                node.handle_timeout(self.now);
                while node.poll_event().is_some() {}
                let mut bytes = Vec::new();
                while let Some(transmit) = node.poll_transmit(&mut bytes) {
                    let (Destination::Peer(crate::Peer { address: to, .. }) | Destination::Seed(to)) = transmit.to;
                    sent.push((from, usize::from(to.port() - address(0).port()), core::mem::take(&mut bytes)));
                }
            }
            self.now = self.now + Duration::from_millis(1);
            for (from, to, bytes) in sent.into_iter().filter(|(from, to, _)| !(self.is_cut)(*from, *to)) {
                let sender = self.nodes[from].record().peer();
                self.nodes[to].handle_message(self.now, sender, &bytes).unwrap();
            }
        }
    }

    fn silence_target(&mut self) {
        self.is_cut = |from, to| from == TARGET || to == TARGET;
    }

    fn report_closed_port(&mut self) {
        let address = self.nodes[TARGET].record().profile().calls;
        self.nodes[LOCAL].handle_port_unreachable(self.now, address);
    }

    fn is_removed_after(&mut self, millis: u32) -> bool {
        self.run(millis);
        self.nodes[LOCAL].roster.present(self.nodes[TARGET].id()).is_none()
    }
}

#[test]
fn a_silent_member_with_a_closed_port_is_removed_after_a_short_probe() {
    for count in [2, 3, 5] {
        let mut cluster = Cluster::of(count);
        cluster.silence_target();
        cluster.report_closed_port();
        assert!(!cluster.is_removed_after(45), "{count}");
        assert!(cluster.is_removed_after(10), "{count}");
    }
}

#[test]
fn a_member_that_still_sends_well_after_the_error_stays() {
    for (packet_after, is_removed) in [(5, true), (20, false)] {
        let mut cluster = Cluster::of(3);
        cluster.silence_target();
        cluster.report_closed_port();
        cluster.run(packet_after);
        let address = cluster.nodes[TARGET].record().profile().calls;
        cluster.nodes[LOCAL].handle_packet_from_closed_port(cluster.now, address);
        assert_eq!(cluster.is_removed_after(500), is_removed);
    }
}

#[test]
fn a_member_that_answers_a_helper_stays() {
    let mut cluster = Cluster::of(3);
    cluster.is_cut = |from, to| (from, to) == (LOCAL, TARGET);
    cluster.report_closed_port();
    assert!(!cluster.is_removed_after(60));
}

#[test]
fn a_node_that_all_others_reject_removes_nobody_quickly() {
    let mut cluster = Cluster::of(3);
    cluster.is_cut = |from, _| from == LOCAL;
    cluster.report_closed_port();
    assert!(!cluster.is_removed_after(2_000));
}

#[test]
fn after_one_false_hint_a_pause_is_survived_despite_further_ones() {
    let mut cluster = Cluster::of(3);
    cluster.report_closed_port();
    assert!(!cluster.is_removed_after(100));
    cluster.silence_target();
    cluster.report_closed_port();
    assert!(!cluster.is_removed_after(1_500));
}

#[test]
fn a_member_with_stalled_calls_is_removed_after_little_more_than_two_seconds() {
    let mut cluster = Cluster::of(3);
    cluster.silence_target();
    let target = cluster.nodes[TARGET].id();
    for _ in 0..21 {
        cluster.nodes[LOCAL].handle_stalled_calls(cluster.now, target);
        assert!(!cluster.is_removed_after(100));
    }
    assert!(cluster.is_removed_after(150));
}

#[test]
fn a_member_with_a_lease_is_removed_late_or_remains_a_leaseholder() {
    for allows_leaseholders in [false, true] {
        let mut cluster = Cluster::of(3);
        cluster.nodes[LOCAL].expect_leases(LEASE);
        cluster.nodes[LOCAL].allow_leaseholders(allows_leaseholders);
        cluster.silence_target();
        cluster.report_closed_port();
        assert_eq!(cluster.is_removed_after(4_000), allows_leaseholders);
        assert_eq!(cluster.nodes[LOCAL].leaseholders().count(), usize::from(allows_leaseholders));
        assert!(cluster.is_removed_after(2_000));
        assert_eq!(cluster.nodes[LOCAL].leaseholders().count(), 0);
    }
}
