//! Starts a second cluster beside that of the history, and records what passes from one into the other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use super::Stage;
use crate::Swimring;
use crate::test_kit::incident::history::{Crossed, Crossing};
use crate::test_kit::incident::script::{Cluster, Script};
use crate::test_kit::sim::unsettled;
use crate::test_kit::world::App;

const STARTS_WITHIN: Duration = Duration::from_secs(120);

/// The cluster in which each thing was first seen.
#[derive(Default)]
pub(super) struct Origins {
    processes: BTreeMap<u64, Cluster>,
    eras: BTreeMap<u64, Cluster>,
}

impl Stage {
    /// The seed decides which cluster is the older one. Returns the nodes of the first cluster.
    pub(super) async fn start_both_clusters(&self, script: &Script, app_of: impl Fn(usize) -> App) -> Vec<Swimring> {
        self.sim.add_slots(script.nodes.len(), app_of);
        for node in script.nodes_of(Cluster::Second) {
            self.sim.shared().lock().slots[node].move_to_other_cluster();
        }
        let older = Cluster::ALL[self.sim.random().index(Cluster::ALL.len())];
        for cluster in [older, older.other()] {
            let founders = script.nodes_of(cluster).filter(|node| !script.nodes[*node].is_spare);
            join_all(Vec::from_iter(founders.map(|node| self.sim.begin(node).finish()))).await;
            self.wait_until(STARTS_WITHIN, || self.why_unsettled(cluster).is_none()).await;
        }
        self.sim.settled().await;
        self.running_nodes(Cluster::First)
    }

    pub fn cluster_of(&self, node: usize) -> Cluster {
        self.sim.shared().lock().slots[node].cluster()
    }

    /// The numbers of the nodes that run with the seeds of a cluster.
    pub fn running_in(&self, cluster: Cluster) -> Vec<usize> {
        self.sim.shared().lock().running_in(cluster)
    }

    fn running_nodes(&self, cluster: Cluster) -> Vec<Swimring> {
        self.running_in(cluster).into_iter().map(|number| self.sim.node(number)).collect()
    }

    /// `None` if the running nodes of a cluster are ready and agree.
    pub fn why_unsettled(&self, cluster: Cluster) -> Option<String> {
        let nodes = self.running_nodes(cluster);
        nodes.iter().find_map(|node| Some(format!("{} {}", node.name(), unsettled(node, &nodes)?)))
    }

    /// Records the first crossing of each kind.
    pub fn record_crossing(&self, node: usize, what: Crossed) {
        let at = self.now();
        let crossings = &mut self.history().crossings;
        if crossings.iter().all(|earlier| earlier.what != what) {
            crossings.push(Crossing { node, at, what });
        }
    }

    pub(super) fn look_for_crossings(&self) {
        if !self.sim.shared().lock().started_for.as_ref().is_some_and(Script::has_second_cluster) {
            return;
        }
        let numbers = Vec::from_iter(Cluster::ALL.iter().flat_map(|cluster| self.running_in(*cluster)));
        for number in &numbers {
            let process = self.sim.node(*number).view().me().life;
            let cluster = self.cluster_of(*number);
            self.sim.shared().lock().stage.origins.processes.insert(process, cluster);
        }
        for number in numbers {
            if self.lists_foreign_process(number) {
                self.record_crossing(number, Crossed::Name);
            }
            if self.follows_foreign_voters(number) {
                self.record_crossing(number, Crossed::Vote);
            }
        }
    }

    fn lists_foreign_process(&self, number: usize) -> bool {
        let other = self.cluster_of(number).other();
        let view = self.sim.node(number).view();
        let state = self.sim.shared().lock();
        view.members().any(|member| state.stage.origins.processes.get(&member.record.process_id()) == Some(&other))
    }

    /// A node that has moved remembers its earlier voters until it has found its cluster, so only a ready one counts.
    fn follows_foreign_voters(&self, number: usize) -> bool {
        let cluster = self.cluster_of(number);
        let node = self.sim.node(number);
        let era = node.view().agreement().and_then(|agreement| Some(agreement.lists.as_ref()?.era()));
        let Some(era) = era.filter(|_| node.is_ready()) else { return false };
        *self.sim.shared().lock().stage.origins.eras.entry(era).or_insert(cluster) != cluster
    }
}
