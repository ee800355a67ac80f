//! Which nodes share a row of a chart, and what the row is called.

use crate::test_kit::incident::explanation::{sides, wording};
use crate::test_kit::incident::history::{History, Nodes};

/// Larger clusters get a lane for each group of nodes.
const LANES_MAX: usize = 16;

pub(super) struct Lane {
    pub(super) label: String,
    pub(super) nodes: Nodes,
}

pub(super) fn are_grouped(history: &History) -> bool {
    history.zones.len() > LANES_MAX
}

/// A lane for each node, or in a large cluster for each zone. A zone that a fault has divided has one for each side.
pub(super) fn overview(history: &History) -> Vec<Lane> {
    if !are_grouped(history) {
        return of_each_node(history);
    }
    let sides = sides::of(history);
    let groups = sides.iter().flat_map(|side| sides::split(side, |node| &history.zones[node]));
    groups.map(|nodes| Lane::of(history, nodes)).collect()
}

/// The nodes of a zone follow each other.
pub(super) fn of_each_node(history: &History) -> Vec<Lane> {
    let zones = sides::split(&history.all_nodes(), |node| &history.zones[node]);
    zones.into_iter().flatten().map(|node| Lane::of(history, Nodes::from([node]))).collect()
}

impl Lane {
    /// The nodes are in the same zone.
    fn of(history: &History, nodes: Nodes) -> Self {
        let names = wording::node_names(history, &nodes);
        let label = match nodes.first().and_then(|node| history.zones[*node].as_ref()) {
            Some(zone) => format!("{names} in {zone}"),
            None => names,
        };
        Self { label, nodes }
    }
}
