//! The `scenarios` command of 0.1.3: a sweep of the profile with the name of a family.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;

use serde::Serialize;

use super::incidents::{self, Scripts, Sweep};
use super::progress::Progress;
use crate::incident::findings::Property;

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
    /// How often each property was checked.
    checks: BTreeMap<Property, u64>,
    #[serde(flatten)]
    sweep: incidents::sweep::Summary,
}

/// Runs the scenario of each seed, on `jobs` threads.
pub fn sweep(family: Family, seeds: Range<u64>, jobs: usize, until_failure: bool) -> Summary {
    let profile = format!("{family:?}").to_lowercase();
    let mut progress = Progress::new(profile.clone());
    let sweep = Sweep { scripts: Scripts::Profile(profile), seeds, jobs };
    sweep.go_on(&mut progress, until_failure, None).expect("no file is written");
    let sweep = progress.sum;
    Summary { family, seeds: sweep.plans, checks: sweep.oracles.clone(), sweep }
}

impl Summary {
    /// Prints the failures and the totals. Returns the exit code.
    pub fn print(&self, json: bool) -> ExitCode {
        if json {
            say!("{}", serde_json::json!(self));
        } else {
            self.sweep.print();
        }
        ExitCode::from(u8::from(self.sweep.failed() > 0))
    }
}
