//! Three nodes with `--majority --save --save-sync`, which an operator upgrades as `docs/upgrading.md` says.

use std::net::SocketAddr;

use super::Release;
use super::workload::{Balancer, Workload};
use crate::harness::{Node, Testbed, free_udp_address, wait_for_agreement};

const NAMES: [&str; 3] = ["a", "b", "c"];

pub(super) struct DurableCluster {
    nodes: [Node; 3],
    machines: Machines,
    workload: Workload,
}

/// What outlasts the processes: directories and addresses.
struct Machines {
    testbed: Testbed,
    addresses: [SocketAddr; 3],
}

impl Machines {
    fn start(&self, number: usize, release: &Release) -> Node {
        let name = NAMES[number];
        let saved = self.testbed.path_to(&format!("{name}.saved"));
        let addresses = self.addresses.map(|address| address.to_string());
        let mut options = vec!["--majority", "--expect", "3", "--save", &saved, "--save-sync"];
        options.extend(["--preset", "lan", "--redis", "127.0.0.1:0", "--listen", &addresses[number]]);
        options.extend(release.options);
        options.extend(addresses.iter().flat_map(|seed| ["--seed", seed]));
        self.testbed.start_program(&release.program, name, &[], &options)
    }

    fn start_all(&self, release: &Release) -> [Node; 3] {
        let nodes = std::array::from_fn(|number| self.start(number, release));
        wait_until_whole(&nodes);
        nodes
    }
}

fn wait_until_whole(nodes: &[Node; 3]) {
    wait_for_agreement(&nodes.each_ref(), nodes.len());
    let (code, output) = nodes[0].ask(&["check", "--wait", "120"]);
    assert_eq!(code, Some(0), "{output}");
}

impl DurableCluster {
    pub(super) fn start(release: &Release) -> Self {
        let machines = Machines { testbed: Testbed::new(), addresses: NAMES.map(|_| free_udp_address()) };
        let nodes = machines.start_all(release);
        let workload = Workload::begin(&nodes[0]);
        Self { nodes, machines, workload }
    }

    /// Restarts one node after the other as this release. All clients make progress in each mix of releases.
    pub(super) fn roll_under_load(&mut self, release: &Release) {
        let balancer = Balancer::over(&self.nodes);
        self.workload.run_during(&balancer, || {
            for (number, name) in NAMES.iter().enumerate() {
                println!("{name} restarts as {}", release.number);
                balancer.remove(&self.nodes[number]);
                self.nodes[number].stop();
                self.nodes[number] = self.machines.start(number, release);
                wait_until_whole(&self.nodes);
                balancer.add(&self.nodes[number]);
                self.workload.wait_for_progress();
            }
        });
        self.check(release);
    }

    /// Shows that the files have every acknowledged write, whichever release has written them.
    pub(super) fn kill_and_start_all(&mut self, release: &Release) {
        for node in &mut self.nodes {
            node.kill();
        }
        self.nodes = self.machines.start_all(release);
        self.check(release);
    }

    fn check(&self, release: &Release) {
        self.workload.check_stored(&self.nodes[1]);
        let status = self.nodes[0].json(&["status"]);
        for number in 0..NAMES.len() {
            assert_eq!(status["members"][number]["release"], release.number, "{status}");
        }
    }
}
