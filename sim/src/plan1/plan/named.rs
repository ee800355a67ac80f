//! The nodes and zones that a plan names, and whether they can exist. Nodes that are chosen at run time are not checked.

use super::parse::NODES_MAX;
use super::{Action, Cut, Pairs, Plan, Select, Side};

/// The first line on which too many nodes join, or which names a node or zone that never exists, and the mistake. `steps` and
/// `links` hold the line of each step and link.
pub(super) fn wrong(plan: &Plan, steps: &[usize], links: &[usize]) -> Option<(usize, String)> {
    too_many(plan, steps).or_else(|| missing(plan, steps, links))
}

fn too_many(plan: &Plan, steps: &[usize]) -> Option<(usize, String)> {
    let mut nodes = plan.world.nodes;
    plan.steps.iter().zip(steps).find_map(|(step, line)| {
        if let Action::Join(count, _) = step.action {
            nodes = nodes.saturating_add(count);
        }
        (nodes > NODES_MAX)
            .then(|| (*line, format!("a world has at most {NODES_MAX} nodes, including those that join")))
    })
}

fn missing(plan: &Plan, steps: &[usize], links: &[usize]) -> Option<(usize, String)> {
    let newcomers = plan.steps.iter().map(|step| newcomers(&step.action, plan.world.nodes));
    let most = newcomers.fold(plan.world.nodes, usize::saturating_add);
    let node = |number: usize| {
        (number > most).then(|| format!("there is no node n{number}: the plan has at most {most} nodes"))
    };
    let zone = |letter: char| {
        let beyond = usize::from(letter as u8 - b'a') >= plan.world.zones;
        beyond.then(|| format!("there is no zone {letter}: the number of zones is {}", plan.world.zones))
    };
    let side = |side: &Side| match side {
        Side::Node(number) => node(*number),
        Side::Zone(letter) => zone(*letter),
    };
    let of_step = |action: &Action| {
        let mut action = action.clone();
        let mut problem = None;
        action.for_each_node(&mut |number| problem = problem.take().or_else(|| node(*number)));
        let of_sides = action.sides().into_iter().find_map(|named| side(named));
        let of_cut = if let Action::Cut(Cut::Zone(letter)) = action { zone(letter) } else { None };
        problem.or(of_sides).or(of_cut)
    };
    let in_links = plan.links.iter().zip(links).find_map(|(link, line)| match &link.pairs {
        Pairs::All => None,
        Pairs::Between(a, b) | Pairs::From(a, b) => Some((*line, side(a).or_else(|| side(b))?)),
    });
    in_links.or_else(|| plan.steps.iter().zip(steps).find_map(|(step, line)| Some((*line, of_step(&step.action)?))))
}

/// The highest number of machines that an action adds, in a world that began with `nodes`.
fn newcomers(action: &Action, nodes: usize) -> usize {
    match action {
        Action::Join(count, _) => *count,
        Action::Replace(who) | Action::Foreign(who) | Action::Twin(who, _) => match who {
            Select::Side(Side::Node(_)) | Select::Owner(_) => 1,
            Select::Side(Side::Zone(_)) => nodes,
            Select::Nodes(named) => named.len(),
            Select::Random(count) => *count,
        },
        _ => 0,
    }
}
