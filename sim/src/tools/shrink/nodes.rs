//! Adapts a plan to fewer nodes, by moving its faults to the nodes that are left.

use crate::plan::{Action, Cut, Plan, Select};

/// Reduces the plan to `nodes` nodes. A named node that no longer exists is replaced by one that does, and numbers of random nodes
/// shrink in proportion.
pub(super) fn keep(plan: &mut Plan, nodes: usize) {
    let before = plan.world.nodes;
    plan.world.nodes = nodes;
    plan.world.seeds = plan.world.seeds.min(nodes);
    for step in &mut plan.steps {
        // Higher numbers belong to nodes that join later. They still follow the initial ones.
        step.action.for_each_node(&mut |node| {
            *node = if *node > before { *node - before + nodes } else { (*node - 1) % nodes + 1 };
        });
        counts(&mut step.action, &mut |count| *count = (*count * nodes).div_ceil(before));
        if let Action::Cut(Cut::Groups(groups)) = &mut step.action {
            let mut grouped = std::collections::BTreeSet::new();
            for group in groups.iter_mut() {
                group.retain(|node| grouped.insert(*node));
            }
            groups.retain(|group| !group.is_empty());
        }
    }
}

/// Halves the number of nodes that an action affects.
pub(super) fn halve(action: &mut Action) {
    counts(action, &mut |count| *count = count.div_ceil(2));
    if let Some(Select::Nodes(nodes)) = action.selects() {
        nodes.truncate(nodes.len().div_ceil(2));
    }
}

/// Calls `change` with the number of nodes that an action selects at random or adds.
fn counts(action: &mut Action, change: &mut dyn FnMut(&mut usize)) {
    if let Action::Join(count, _) = action {
        change(count);
    }
    if let Some(Select::Random(count)) = action.selects() {
        change(count);
    }
}
