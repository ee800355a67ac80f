//! Gives each of two clusters some values that name it, and looks for them in the other one at the end.

use futures_util::future::join_all;
use swimring::{Map, Swimring};

use super::Clients;
use crate::incident::application::copies;
use crate::incident::history::Crossed;
use crate::incident::script::Cluster;

/// Enough for each node to hold some.
const MARKS: usize = 40;

fn keys_of(cluster: Cluster) -> Vec<String> {
    (0..MARKS).map(|number| format!("{}{number}", cluster.word())).collect()
}

impl Clients {
    pub(super) async fn mark_clusters(&self) {
        for cluster in Cluster::ALL.iter().copied() {
            let number = self.stage.running_in(cluster)[0];
            let marks = self.marks_at(&self.stage.sim.node(number));
            let writing = self.stage.sim.spawn_on(number, async move {
                for key in keys_of(cluster) {
                    marks.put(&key, &()).await.expect("a new cluster has room for its marks");
                }
            });
            writing.await.expect("no fault has begun");
        }
    }

    pub(super) async fn compare_clusters(&self) {
        let problem = || self.stage.why_unsettled(Cluster::Second);
        self.stage.wait_until(self.settings.recovery(), || problem().is_none()).await;
        self.stage.history().second_cluster_problem = problem();
        for cluster in Cluster::ALL.iter().copied() {
            for number in self.stage.running_in(cluster) {
                if self.finds_mark_of(cluster.other(), number).await {
                    self.stage.record_crossing(number, Crossed::Value);
                }
            }
        }
    }

    async fn finds_mark_of(&self, cluster: Cluster, number: usize) -> bool {
        let marks = self.marks_at(&self.stage.sim.node(number));
        let reading = self.stage.sim.spawn_on(number, async move {
            let found = join_all(keys_of(cluster).iter().map(|key| marks.get(key))).await;
            found.into_iter().any(|mark| matches!(mark, Ok(Some(_))))
        });
        reading.await.expect("all faults have ended")
    }

    fn marks_at(&self, node: &Swimring) -> Map<str, ()> {
        node.map("marks").copies(copies(self.settings.copies))
    }
}
