//! Makes a failing script smaller, for as long as it fails in the same way.

use std::time::Duration;

use super::script::{Action, Repeat, Script, Start, Step, Who};

/// Each gives the scripts that are smaller in one way.
const REDUCTIONS: [fn(&Script) -> Vec<Script>; 5] = [fewer_steps, less_setup, fewer_nodes, fewer_kinds, simpler_steps];

#[derive(Debug)]
pub struct Shrunk {
    pub script: Script,
    pub runs: usize,
    /// False if the budget ended the search.
    pub is_minimal: bool,
}

/// `fails` runs a script. It returns `None` when its budget is spent.
pub fn shrink(script: Script, mut fails: impl FnMut(&Script) -> Option<bool>) -> Shrunk {
    let mut best = Shrunk { script, runs: 0, is_minimal: false };
    while !best.is_minimal {
        let before = best.script.clone();
        for reduction in REDUCTIONS {
            // After a success, the same position has the next thing to leave out.
            let mut position = 0;
            while let Some(smaller) = reduction(&best.script).into_iter().nth(position) {
                if smaller == best.script || smaller.validate().is_err() {
                    position += 1;
                    continue;
                }
                match fails(&smaller) {
                    None => return best,
                    Some(true) => best.script = smaller,
                    Some(false) => position += 1,
                }
                best.runs += 1;
            }
        }
        best.is_minimal = best.script == before;
    }
    best
}

fn changed(script: &Script, change: impl FnOnce(&mut Script)) -> Script {
    let mut script = script.clone();
    change(&mut script);
    script
}

fn fewer_steps(script: &Script) -> Vec<Script> {
    let count = script.steps.len();
    let lengths = std::iter::successors(Some(count.div_ceil(2).max(1)), |length| (*length > 1).then_some(length / 2));
    let ranges =
        lengths.flat_map(|length| (0..count).step_by(length).map(move |first| first..count.min(first + length)));
    let without = |range: std::ops::Range<usize>| {
        changed(script, |script| {
            for index in range.rev() {
                remove_step(&mut script.steps, index);
            }
        })
    };
    ranges.map(without).collect()
}

/// The next step keeps its time.
fn remove_step(steps: &mut Vec<Step>, index: usize) {
    let removed = steps.remove(index);
    if let Some(next) = steps.get_mut(index)
        && let Start::Then(after) = next.start
    {
        let later = removed.lasts.unwrap_or_default() + after;
        next.start = shifted(removed.start, |time| time + later);
    }
}

fn shifted(start: Start, shift: impl Fn(Duration) -> Duration) -> Start {
    match start {
        Start::At(at) => Start::At(shift(at)),
        Start::Then(after) => Start::Then(shift(after)),
    }
}

fn less_setup(script: &Script) -> Vec<Script> {
    let mut smaller = vec![changed(script, |script| script.discovers_seeds = false)];
    smaller.push(changed(script, |script| {
        for machine in &mut script.nodes {
            machine.zone = None;
        }
    }));
    smaller.push(changed(script, |script| script.stored = None));
    smaller.push(changed(script, |script| script.bandwidth.link = None));
    smaller.push(changed(script, |script| script.bandwidth.disk = None));
    smaller.extend((0..script.work.len()).map(|index| changed(script, |script| _ = script.work.remove(index))));
    smaller.extend((0..script.links.len()).map(|index| changed(script, |script| _ = script.links.remove(index))));
    smaller.extend(script.options.without_one().map(|options| Script { options, ..script.clone() }));
    smaller
}

fn fewer_kinds(script: &Script) -> Vec<Script> {
    script.data.kinds.iter().map(|kind| changed(script, |script| script.data.kinds = vec![*kind])).collect()
}

fn fewer_nodes(script: &Script) -> Vec<Script> {
    let (options, _) = script.options.values();
    let running = script.nodes.iter().filter(|machine| machine.is_founder()).count();
    let may_go = |index: &usize| !script.nodes[*index].is_founder() || running > options.expect.max(1);
    (0..script.nodes.len()).rev().filter(may_go).filter_map(|index| without_node(script, index)).collect()
}

/// `None` if a statement names only this node.
fn without_node(script: &Script, index: usize) -> Option<Script> {
    let gone = script.first() + index;
    let mut script = changed(script, |script| _ = script.nodes.remove(index));
    let of_steps = script.steps.iter_mut().flat_map(|step| step.action.selections());
    let of_links = script.links.iter_mut().flat_map(|link| [&mut link.from, &mut link.to]);
    let of_limits = script.limits.iter_mut().map(|limit| &mut limit.callers);
    for who in of_steps.chain(of_links).chain(of_limits) {
        if let Who::Nodes(numbers) = who {
            let others = numbers.iter().filter(|number| **number != gone);
            *numbers = others.map(|number| number - usize::from(*number > gone)).collect();
            numbers.first()?;
        }
    }
    Some(script)
}

fn simpler_steps(script: &Script) -> Vec<Script> {
    let with = |index: usize, step: Step| changed(script, |script| script.steps[index] = step);
    let steps = script.steps.iter().enumerate();
    steps.flat_map(|(index, step)| simpler(step).into_iter().map(move |step| with(index, step))).collect()
}

fn simpler(step: &Step) -> Vec<Step> {
    let halve = |repeat: Repeat| (repeat.times > 2).then(|| Repeat { times: repeat.times.div_ceil(2), ..repeat });
    let mut simpler = vec![Step { repeat: step.repeat.and_then(halve), ..step.clone() }];
    for divisor in [2, 1] {
        let whole_seconds = |time: Duration| Duration::from_secs(time.as_secs() / divisor);
        simpler.push(Step { lasts: step.lasts.map(whole_seconds), ..step.clone() });
        simpler.push(Step { start: shifted(step.start, whole_seconds), ..step.clone() });
    }
    if let Action::Process(action, Who::Nodes(numbers)) = &step.action {
        let only =
            |number: &usize| Step { action: Action::Process(*action, Who::Nodes(vec![*number])), ..step.clone() };
        simpler.extend(numbers.iter().map(only));
    }
    simpler
}
