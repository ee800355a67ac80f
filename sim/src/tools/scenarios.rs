//! The `scenarios` command: runs a family of scenarios for a range of seeds, and prints failures and totals.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::ExitCode;

use serde::Serialize;

use super::parallel;
use crate::scenarios::{self, Report};

/// The most violations that are printed for one seed.
const PRINTED_MAX: usize = 5;

/// A family of scenarios. Each seed generates one of them.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Family {
    /// Partitions in which all sides go on serving.
    Partitions,
    /// Partitions with the majority rule, while members come and go.
    Majority,
    /// Saved values after power cuts, faults of disks and mistakes of operators.
    Disks,
}

/// The results of a sweep.
#[derive(Debug, Serialize)]
pub struct Summary {
    family: Family,
    seeds: u64,
    /// Sorted by seed.
    failures: Vec<Failure>,
    /// How often each property was checked.
    checks: BTreeMap<String, u64>,
    totals: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Serialize)]
struct Failure {
    seed: u64,
    /// The properties that did not hold, joined by `+`.
    oracle: String,
    violations: Vec<String>,
    steps: Vec<String>,
}

/// Runs the scenario of each seed, on `jobs` threads.
pub fn sweep(family: Family, seeds: Range<u64>, jobs: usize, until_failure: bool) -> Summary {
    let mut summary =
        Summary { family, seeds: 0, failures: Vec::new(), checks: BTreeMap::new(), totals: BTreeMap::new() };
    let run = |seed| match family {
        Family::Partitions => scenarios::partitions(seed),
        Family::Majority => scenarios::majority(seed),
        Family::Disks => scenarios::disks(seed),
    };
    parallel::each(&Vec::from_iter(seeds), jobs, run, |seed, report| {
        summary.add(seed, report);
        !until_failure || summary.failures.is_empty()
    });
    summary.failures.sort_by_key(|failure| failure.seed);
    summary
}

impl Summary {
    fn add(&mut self, seed: u64, report: Report) {
        self.seeds += 1;
        for (property, count) in report.checks {
            *self.checks.entry(format!("{property:?}")).or_default() += count;
        }
        for (what, count) in report.totals {
            *self.totals.entry(what).or_default() += count;
        }
        if report.violations.is_empty() {
            return;
        }
        let broken: BTreeSet<_> = report.violations.iter().map(|violation| violation.property).collect();
        let names: Vec<String> = broken.iter().map(|property| format!("{property:?}")).collect();
        let oracle = names.join("+");
        eprintln!("seed {seed} fails: {oracle}");
        let violations = report.violations.iter().map(ToString::to_string).collect();
        self.failures.push(Failure { seed, oracle, violations, steps: report.steps });
    }

    /// Prints the failures and the totals. Returns the exit code.
    pub fn print(&self, json: bool) -> ExitCode {
        if json {
            say!("{}", serde_json::to_string(self).expect("the summary's keys are strings"));
        } else {
            self.print_text();
        }
        ExitCode::from(u8::from(!self.failures.is_empty()))
    }

    fn print_text(&self) {
        for failure in &self.failures {
            say!("seed {} has {} violations:", failure.seed, failure.violations.len());
            for violation in failure.violations.iter().take(PRINTED_MAX) {
                say!("  {violation}");
            }
            say!("  its steps:\n    {}\n", failure.steps.join("\n    "));
        }
        say!("{} of {} seeds failed", self.failures.len(), self.seeds);
        for (what, count) in &self.totals {
            say!("{count:>10} {what}");
        }
        for (property, count) in &self.checks {
            say!("{count:>10} checks of {property}");
        }
    }
}
