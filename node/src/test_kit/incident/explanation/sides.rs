//! Divides a cluster into sides: groups of nodes to which the same happened.

use std::collections::BTreeMap;

use crate::test_kit::incident::history::{History, Nodes};

/// More sides would be no summary.
const SIDES_MAX: usize = 8;

/// The nodes of a side were hit by the same faults, and cut off from the same nodes. If that makes too many sides,
/// only the faults count, and then nothing does.
pub fn of(history: &History) -> Vec<Nodes> {
    let all = history.all_nodes();
    let by_faults = split(&all, |node| faults_of(history, node));
    if by_faults.len() > SIDES_MAX {
        return vec![all];
    }
    let by_links = split(&all, |node| (faults_of(history, node), cuts_of(history, node)));
    if by_links.len() > SIDES_MAX { by_faults } else { by_links }
}

/// Groups the nodes that have the same trait, in the order of their first nodes.
pub(crate) fn split<T: Ord>(nodes: &Nodes, trait_of: impl Fn(usize) -> T) -> Vec<Nodes> {
    let mut groups = BTreeMap::<T, Nodes>::new();
    for node in nodes {
        groups.entry(trait_of(*node)).or_default().insert(*node);
    }
    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_by_key(|group| group.first().copied());
    groups
}

/// For each fault, whether it has named this node.
fn faults_of(history: &History, node: usize) -> Vec<bool> {
    history.steps.iter().filter(|step| step.is_fault).map(|fault| fault.nodes.contains(&node)).collect()
}

/// The sets of nodes that its gossip could not reach, in the order of time.
fn cuts_of(history: &History, node: usize) -> Vec<Nodes> {
    let periods = history.periods(|snapshot| snapshot.nodes.get(node).map(|state| state.links.without_gossip.clone()));
    periods.into_iter().filter_map(|(_, unreached)| unreached).filter(|unreached| !unreached.is_empty()).collect()
}
