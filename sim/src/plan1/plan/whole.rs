//! Finds statements of a plan that contradict each other.

use super::{Action, Expect, Plan};

/// The first contradiction and its line. `steps` holds the line of each step, `bounds` that of the last `expect` statement.
pub(super) fn wrong(plan: &Plan, steps: &[usize], bounds: usize) -> Option<(usize, String)> {
    too_late(plan, steps).or_else(|| Some((bounds, unmeasured(plan)?)))
}

fn too_late(plan: &Plan, steps: &[usize]) -> Option<(usize, String)> {
    let quiet = plan.quiet?.at;
    let (_, line) = plan.steps.iter().zip(steps).find(|(step, _)| step.at > quiet)?;
    Some((*line, format!("no step can begin after the quiet phase has started, at {} s", quiet.as_secs_f64())))
}

fn unmeasured(plan: &Plan) -> Option<String> {
    let Expect { false_downs, sent, handshakes, .. } = plan.expect;
    let is_bound = false_downs.or(sent).or(handshakes).is_some();
    let is_measured = plan.steps.iter().any(|step| step.action == Action::Measure);
    (is_bound && !is_measured)
        .then(|| "false-downs, sent and handshakes need a measured period: at TIME measure for TIME".into())
}
