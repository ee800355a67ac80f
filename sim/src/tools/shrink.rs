//! Reduces a failing plan to as few faults, nodes, calls and seconds as still break the same property.
//!
//! This is delta debugging (Zeller's ddmin) on the plan. The seed stays the same: each part of a run has its own random stream, so
//! the remaining parts behave as before. A smaller plan counts only if it fails in the same way.

use std::time::Duration;

use swimring_membership::Instant;

use crate::checks::Property;
use crate::plan::{Action, Core, Keys, Latency, Plan, Quiet, Rest};
use crate::world::{Verdict, World};

mod nodes;

/// What the `shrink` command reports, for plans of either version.
#[doc(hidden)]
#[derive(Debug, serde::Serialize)]
#[expect(clippy::exhaustive_structs, reason = "not a part of the released surface")]
pub struct Reduction {
    pub faults_before: usize,
    pub faults_after: usize,
    pub nodes_before: usize,
    pub nodes_after: usize,
    pub oracle: String,
    pub runs: usize,
    pub minimal: bool,
    pub plan: String,
}

/// Worlds with up to this many nodes run so fast that more variants of them are tried.
const SMALL: usize = 5;
/// How many start times of the faults are tried for a small world, a second apart.
const START_TIMES: u64 = 16;

/// The result of shrinking.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Shrunk {
    /// The smallest plan found.
    pub plan: Plan,
    /// How it fails. The original plan fails in the same way.
    pub failure: Failure,
    /// How many plans were run.
    pub runs: u32,
    /// Whether all ways to reduce the plan further were tried. If false, the time was up first.
    pub is_minimal: bool,
}

/// How a plan fails.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Failure {
    /// It breaks this property.
    Broken(Property),
    /// The code panics with this message, here without its digits.
    Crash(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Broken(property) => property.fmt(f),
            Self::Crash(_) => f.write_str("crash"),
        }
    }
}

/// Runs a plan, and returns its first failure and the time of that, if it fails.
pub fn failure(plan: &Plan, seed: u64) -> Option<(Failure, Duration)> {
    let mut world = World::new(plan.clone(), seed);
    world.stop_at_first_violation = true;
    match world.run(None) {
        Verdict::Clean => None,
        Verdict::NotConverged => Some((Failure::Broken(Property::L4), plan.end())),
        Verdict::Crash => {
            let said = world.panic.unwrap_or_default().replace(|c: char| c.is_ascii_digit(), "");
            Some((Failure::Crash(said), world.now.since(Instant::ORIGIN)))
        }
        Verdict::Violation => {
            let first = &world.findings.violations[0];
            Some((Failure::Broken(first.oracle), Duration::from_millis(first.at_ms)))
        }
    }
}

/// Reduces a plan that fails with `seed`, until nothing more can be left out or `is_time_up` returns true. Returns `None` if the
/// plan does not fail.
pub fn shrink(plan: &Plan, seed: u64, is_time_up: &dyn Fn() -> bool) -> Option<Shrunk> {
    // Start from what the text of the plan can express: it has no times below a microsecond.
    let plan = Plan::parse(&plan.to_string()).unwrap_or_else(|_| plan.clone());
    let (failure, at) = failure(&plan, seed)?;
    let mut search = Search { plan, at, seed, failure, runs: 1, is_time_up };
    // One reduction may make another one possible, so repeat them until none succeeds.
    while search.round() {}
    let is_minimal = !is_time_up();
    Some(Shrunk { plan: search.plan, failure: search.failure, runs: search.runs, is_minimal })
}

struct Search<'a> {
    /// The smallest failing plan so far, and the time of its failure.
    plan: Plan,
    at: Duration,
    seed: u64,
    failure: Failure,
    runs: u32,
    is_time_up: &'a dyn Fn() -> bool,
}

impl Search<'_> {
    /// Tries every kind of reduction once. Returns whether another round is worth while.
    fn round(&mut self) -> bool {
        let before = self.plan.clone();
        self.end_early();
        // Reduce the nodes early, because small worlds run much faster.
        self.drop_nodes();
        self.drop_steps();
        self.simplify();
        self.calm();
        self.hurry();
        self.plan != before && !(self.is_time_up)()
    }

    /// Accepts `plan` if it fails in the same way.
    fn take(&mut self, plan: Plan) -> bool {
        // The plan must survive printing and parsing, because the developer gets it as text.
        if plan == self.plan || (self.is_time_up)() || Plan::parse(&plan.to_string()).as_ref() != Ok(&plan) {
            return false;
        }
        self.runs += 1;
        match failure(&plan, self.seed) {
            Some((failure, at)) if failure == self.failure => {
                self.plan = plan;
                self.at = at;
                true
            }
            _ => false,
        }
    }

    /// Changes the plan, and keeps the change if the plan still fails in the same way.
    fn change(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.plan.clone();
        change(&mut plan);
        self.take(plan)
    }

    /// Leaves out the steps after the failure, and moves the quiet phase forward.
    fn end_early(&mut self) {
        let at = self.at;
        self.change(|plan| plan.steps.retain(|step| step.at <= at));
        let quiet = self.plan.quiet.map_or(Duration::MAX, |quiet| quiet.at);
        if at < quiet {
            let end = Duration::from_secs(at.as_secs() + 1);
            self.change(|plan| plan.quiet = Some(Quiet { at: end, core: Core::ALL, rest: Rest::Gone }));
        } else {
            let last = self.plan.steps.iter().map(|step| step.at + step.lasts).max().unwrap_or_default();
            for spare in [1, 5, 30] {
                let end = Duration::from_secs(last.as_secs() + spare);
                if end < quiet && self.change(|plan| set_quiet(plan, end)) {
                    break;
                }
            }
        }
        self.change(|plan| {
            if let Some(quiet) = &mut plan.quiet {
                quiet.core = Core::ALL;
            }
        });
        self.change(|plan| {
            if let Some(quiet) = &mut plan.quiet {
                quiet.rest = Rest::Gone;
            }
        });
    }

    /// Leaves out steps: half of them at once, then a quarter, down to single ones.
    fn drop_steps(&mut self) {
        let mut size = self.plan.steps.len().div_ceil(2);
        while size > 0 {
            let mut from = 0;
            while from < self.plan.steps.len() {
                let to = (from + size).min(self.plan.steps.len());
                let dropped = self.change(|plan| _ = plan.steps.drain(from..to));
                from = if dropped { from } else { to };
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Reduces the number of nodes. A smaller world has other random delays, so a failure that depends on timing may need other
    /// start times: in small worlds the faults are also tried some seconds later.
    fn drop_nodes(&mut self) {
        let mut nodes = 1;
        while nodes < self.plan.world.nodes {
            let start_times = if nodes <= SMALL { START_TIMES } else { 1 };
            for later in 0..start_times {
                let fewer = self.change(|plan| {
                    nodes::keep(plan, nodes);
                    delay(plan, Duration::from_secs(later));
                });
                if fewer {
                    break;
                }
            }
            nodes += nodes.div_ceil(SMALL);
        }
        // The loop above skips some sizes.
        while self.plan.world.nodes > 1 && self.change(|plan| nodes::keep(plan, plan.world.nodes - 1)) {}
    }

    /// Tries the simplest settings: one zone, one seed, perfect links, and no load or a small one.
    fn simplify(&mut self) {
        self.change(|plan| plan.load = None);
        self.change(|plan| plan.world.balanced = false);
        self.change(|plan| plan.world.formed = false);
        self.change(|plan| plan.world.mesh = 256);
        self.change(|plan| plan.world.tags = 0);
        self.change(|plan| plan.world.boots = 0);
        self.change(|plan| plan.world.zones = 1);
        self.change(|plan| plan.world.seeds = 1);
        self.change(|plan| plan.links.clear());
        for index in 0..self.plan.links.len() {
            self.change(|plan| plan.links[index].loss = 0);
            self.change(|plan| plan.links[index].dup = 0);
            self.change(|plan| plan.links[index].corrupt = 0);
            self.change(|plan| plan.links[index].reorder = Duration::ZERO);
            self.change(|plan| plan.links[index].latency = Latency::Const(Duration::from_millis(1)));
        }
        if self.plan.load.is_some() {
            let load = |plan: &mut Plan, change: fn(&mut crate::plan::Load)| {
                if let Some(load) = &mut plan.load {
                    change(load);
                }
            };
            self.change(|plan| load(plan, |load| load.body = 1));
            self.change(|plan| load(plan, |load| load.keys = Keys::Uniform(1)));
            self.change(|plan| load(plan, |load| load.idempotent = 0));
            self.change(|plan| load(plan, |load| load.handler = Latency::Const(Duration::from_millis(1))));
            while self.plan.load.as_ref().is_some_and(|load| load.rate > 1)
                && self.change(|plan| load(plan, |load| load.rate /= 2))
            {}
        }
    }

    /// Makes faults shorter and weaker.
    fn calm(&mut self) {
        for index in 0..self.plan.steps.len() {
            while self.change(|plan| plan.steps[index].lasts = halved(plan.steps[index].lasts)) {}
            while self.change(|plan| weaken(&mut plan.steps[index].action)) {}
        }
    }

    /// Shortens the time between faults.
    fn hurry(&mut self) {
        for index in 0..self.plan.steps.len() {
            let before = index.checked_sub(1).map_or(Duration::ZERO, |before| self.plan.steps[before].at);
            let at = self.plan.steps[index].at;
            let gap = at.saturating_sub(before);
            for share in [8, 2] {
                let pull = gap - halved_to_a_second(gap, share);
                if !pull.is_zero() && self.change(|plan| pull_forward(plan, index, pull)) {
                    break;
                }
            }
        }
    }
}

fn set_quiet(plan: &mut Plan, at: Duration) {
    let (core, rest) = plan.quiet.map_or((Core::ALL, Rest::Gone), |quiet| (quiet.core, quiet.rest));
    plan.quiet = Some(Quiet { at, core, rest });
}

/// Delays all steps and the quiet phase.
fn delay(plan: &mut Plan, by: Duration) {
    for step in &mut plan.steps {
        step.at += by;
    }
    if let Some(quiet) = &mut plan.quiet {
        quiet.at += by;
    }
}

/// Moves the step `index`, all later steps and the quiet phase forward.
fn pull_forward(plan: &mut Plan, index: usize, by: Duration) {
    for step in &mut plan.steps[index..] {
        step.at -= by;
    }
    if let Some(quiet) = &mut plan.quiet {
        quiet.at = quiet.at.saturating_sub(by);
    }
}

/// Half of the time, rounded up to whole seconds. A second or less stays as it is.
fn halved(span: Duration) -> Duration {
    if span <= Duration::from_secs(1) { span } else { Duration::from_secs(span.as_secs().div_ceil(2)) }
}

fn halved_to_a_second(span: Duration, share: u32) -> Duration {
    Duration::from_secs((span / share).as_secs().max(1)).min(span)
}

fn weaken(action: &mut Action) {
    nodes::halve(action);
    match action {
        Action::Strangers(count, _) => *count = count.div_ceil(2),
        Action::Slow(_, factor) => *factor = (*factor / 2).max(2),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The plan demands agreement within 0 s, which always fails, so that no fault is needed.
    #[test]
    fn steps_that_do_not_cause_the_failure_are_left_out() {
        let text = "plan 1\nworld nodes=9 zones=2 seeds=2 arcs=2^8\nload rate=5\nat 10s cut half for 20s\n\
                    at 20s pause n3 for 5s\nat 40s loss 20% for 5s\nquiet at 60s core=70%\nexpect converged<=0s\n";
        let plan = Plan::parse(text).expect("the plan is right");
        let shrunk = shrink(&plan, 1, &|| false).expect("it fails");
        assert_eq!(shrunk.failure, Failure::Broken(Property::L4));
        assert!(shrunk.is_minimal);
        assert!(shrunk.plan.steps.is_empty() && shrunk.plan.load.is_none(), "{}", shrunk.plan);
        assert!(shrunk.plan.world.nodes <= 2, "{}", shrunk.plan);
        assert_eq!(failure(&shrunk.plan, 1).map(|(failure, _)| failure), Some(Failure::Broken(Property::L4)));
    }

    #[test]
    fn a_plan_that_does_not_fail_is_not_shrunk() {
        let plan = Plan::parse("plan 1\nworld nodes=3\nquiet at 20s\nexpect converged<=10s\n").expect("it is right");
        assert!(shrink(&plan, 1, &|| false).is_none());
    }
}
