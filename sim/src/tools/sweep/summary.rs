//! The summary of a sweep: the results of many runs, added up.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::checks::{Counts, Property};
use crate::incident::verdicts::Tally;
use crate::world::{Verdict, World};

/// The highest number of failures that are listed.
const FAILURES_MAX: usize = 100;

/// A seed whose plan failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) seed: u64,
    pub(super) oracle: String,
    pub(super) replay: String,
    message: String,
}

/// The results of a sweep.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) profile: String,
    pub(super) plans: u64,
    pub(super) violations: u64,
    pub(super) nonconverged: u64,
    pub(super) crashes: u64,
    #[serde(default)]
    broke: Tally,
    pub(super) failures: Vec<Failure>,
    faults: BTreeMap<String, u64>,
    oracles: Counts,
    /// In how many plans each property was checked.
    oracle_plans: Counts,
    calls: u64,
    outcomes: BTreeMap<String, u64>,
    hops_max: u8,
    node_seconds: f64,
    converged_ms_max: u64,
    /// The seed with that time.
    #[serde(default)]
    slowest_seed: u64,
    /// The number of plans by the time in milliseconds after which they agreed.
    #[serde(default)]
    converged_ms: BTreeMap<u64, u64>,
    /// For each time limit in milliseconds, the number of plans that agreed, and the longest time that one of them took.
    #[serde(default)]
    bounds: BTreeMap<u64, (u64, u64)>,
    /// The results of all measured periods.
    #[serde(default)]
    measured: Measured,
    pub(super) wall_s: f64,
}

/// The results of all measured periods, added up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Measured {
    stretches: u64,
    downs: u64,
    false_downs: u64,
    sent_bytes_per_node_s_max: f64,
    received_bytes_per_node_s_max: f64,
    handshakes_per_node_h_max: f64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {}: {}\n  {}", self.seed, self.oracle, self.message, self.replay)
    }
}

impl Summary {
    pub(super) fn failed(&self) -> u64 {
        self.crashes + self.violations + self.nonconverged
    }

    pub(super) fn is_clean(&self) -> bool {
        self.failed() == 0
    }

    /// Adds the result of one run. Returns the failure if it failed.
    pub(super) fn add(&mut self, seed: u64, replay: String, world: &World) -> Option<Failure> {
        self.plans += 1;
        self.broke.add(world.verdicts());
        let failure = |oracle: &str, message| Failure { seed, oracle: oracle.into(), replay, message };
        let failure = match world.verdict() {
            Verdict::Crash => {
                self.crashes += 1;
                Some(failure(
                    "crash",
                    format!(
                        "at {} ms the code panicked: {}",
                        world.now.as_millis(),
                        world.panic.as_deref().unwrap_or_default()
                    ),
                ))
            }
            Verdict::Violation => {
                self.violations += 1;
                let first = &world.findings.violations[0];
                Some(failure(first.oracle.name(), format!("{}: {}", first.location(), first.message)))
            }
            Verdict::NotConverged => {
                self.nonconverged += 1;
                Some(failure(Property::L4.name(), world.agreement().unwrap_or_default()))
            }
            Verdict::Clean => None,
        };
        self.add_counts(seed, world);
        if self.failures.len() < FAILURES_MAX {
            self.failures.extend(failure.clone());
            self.failures.sort_by_key(|failure| failure.seed);
        }
        failure
    }

    fn add_counts(&mut self, seed: u64, world: &World) {
        for (kind, count) in &world.faults {
            *self.faults.entry((*kind).into()).or_insert(0) += count;
        }
        self.oracles.add(&world.findings.checks);
        for (property, _) in world.findings.checks.iter() {
            self.oracle_plans.count(property);
        }
        self.calls += world.ledger.calls();
        self.hops_max = self.hops_max.max(world.ledger.hops_max);
        for (kind, count) in &world.ledger.outcomes {
            *self.outcomes.entry((*kind).into()).or_insert(0) += count;
        }
        self.node_seconds += world.node_seconds();
        let converged = world.converged_after.map_or(0, |after| after.as_millis() as u64);
        if world.converged_after.is_some() {
            *self.converged_ms.entry(converged).or_insert(0) += 1;
            let bound = world.plan.expect.converged.as_millis() as u64;
            let (plans, latest) = self.bounds.entry(bound).or_default();
            *plans += 1;
            *latest = converged.max(*latest);
        }
        // Of several equal times keep the lowest seed, so that the order in which runs end does not matter.
        if (converged, self.slowest_seed) > (self.converged_ms_max, seed) || self.plans == 1 {
            self.converged_ms_max = converged;
            self.slowest_seed = seed;
        }
        for stretch in &world.measured {
            let sum = &mut self.measured;
            sum.stretches += 1;
            sum.downs += stretch.downs;
            sum.false_downs += stretch.false_downs;
            sum.sent_bytes_per_node_s_max = sum.sent_bytes_per_node_s_max.max(stretch.sent_bytes_per_node_s);
            sum.received_bytes_per_node_s_max =
                sum.received_bytes_per_node_s_max.max(stretch.received_bytes_per_node_s);
            sum.handshakes_per_node_h_max = sum.handshakes_per_node_h_max.max(stretch.handshakes_per_node_h);
        }
    }

    /// The time in milliseconds within which this share of the plans agreed.
    fn converged_ms(&self, percent: u64) -> u64 {
        let wanted = (self.converged_ms.values().sum::<u64>() * percent).div_ceil(100);
        let mut agreed = 0;
        let within = self.converged_ms.iter().find(|(_, plans)| {
            agreed += *plans;
            agreed >= wanted
        });
        within.map_or(0, |(ms, _)| *ms)
    }

    pub(super) fn print(&self, json: bool) {
        if json {
            say!("{}", serde_json::to_string(self).expect("the summary's keys are strings"));
            return;
        }
        say!(
            "{} plans: {} violations, {} not converged, {} crashes; {:.0} node-seconds in {:.1} s",
            self.plans,
            self.violations,
            self.nonconverged,
            self.crashes,
            self.node_seconds,
            self.wall_s
        );
        say!("{}", self.broke);
        say!("faults that took effect: {}", list(self.faults.iter()));
        say!("checks, and the share of the plans in which each was made:");
        for (property, count) in self.oracles.iter() {
            let share = self.oracle_plans.of(property) * 100 / self.plans.max(1);
            say!("  {:<4} {count:>12} {share:>3} %  {}", property.name(), property.statement());
        }
        let never = Property::ALL.iter().filter(|property| self.oracles.of(**property) == 0);
        say!("never checked: {}", never.map(|property| property.name()).collect::<Vec<_>>().join(" "));
        say!("calls: {} ({}), at most {} hops", self.calls, list(self.outcomes.iter()), self.hops_max);
        say!(
            "time to agree after the faults: longest {} ms (seed {}); of {} plans the median {} ms, 99 % within {} ms",
            self.converged_ms_max,
            self.slowest_seed,
            self.converged_ms.values().sum::<u64>(),
            self.converged_ms(50),
            self.converged_ms(99)
        );
        for (bound, (plans, latest)) in &self.bounds {
            say!("  limit {bound} ms: {plans} plans, the slowest took {latest} ms");
        }
        let measured = &self.measured;
        if measured.stretches > 0 {
            say!(
                "{} measured periods: nodes were declared down {} times, {} of them while running; highest averages per node: \
                 {:.0} bytes sent and {:.0} bytes received per second, {:.1} handshakes per hour",
                measured.stretches,
                measured.downs,
                measured.false_downs,
                measured.sent_bytes_per_node_s_max,
                measured.received_bytes_per_node_s_max,
                measured.handshakes_per_node_h_max
            );
        }
    }
}

fn list<'a>(counts: impl Iterator<Item = (&'a String, &'a u64)>) -> String {
    counts.map(|(kind, count)| format!("{kind} {count}")).collect::<Vec<_>>().join(", ")
}
