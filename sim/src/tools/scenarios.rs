//! The `scenarios` command of 0.1.3: a sweep of the profile with the name of a family.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::ExitCode;

use serde::Serialize;

use super::incidents::{self, Scripts, Sweep};
use super::progress::Progress;
use crate::incident::findings::Property;

pub(super) mod totals;

/// Properties of 0.1.3, each with the one that includes it now.
const FORMER_PROPERTIES: [(Family, &str, Property); 5] = [
    (Family::Majority, "NeverAbsent", Property::ReadsAreFresh),
    (Family::Majority, "MajorityKeepsWrites", Property::ValueSurvives),
    (Family::Disks, "GapIsReported", Property::ReadsAreFresh),
    (Family::Disks, "FilesAreUsed", Property::ValueSurvives),
    (Family::Disks, "FilesReviveNothing", Property::DeletionSurvives),
];

/// A family of scenarios. Each seed generates one of them.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Family {
    /// Partitions in which all sides continue serving.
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
    checks: BTreeMap<String, u64>,
    #[serde(flatten)]
    sweep: incidents::sweep::Summary,
}

/// Runs the scenario of each seed, on `jobs` threads.
pub fn sweep(family: Family, seeds: Range<u64>, jobs: usize, until_failure: bool) -> Summary {
    let profile = format!("{family:?}").to_lowercase();
    let mut progress = Progress::new(profile.clone());
    let sweep = Sweep { scripts: Scripts::Profile(profile), seeds, jobs, allows_known_faults: false };
    sweep.go_on(&mut progress, until_failure, None).expect("no file is written");
    let sweep = progress.sum;
    Summary { family, seeds: sweep.plans, checks: checks(family, &sweep.oracles), sweep }
}

fn checks(family: Family, counts: &BTreeMap<Property, u64>) -> BTreeMap<String, u64> {
    let mut checks = BTreeMap::from_iter(counts.iter().map(|(property, count)| (property.to_string(), *count)));
    for (_, name, successor) in FORMER_PROPERTIES.into_iter().filter(|(of, ..)| *of == family) {
        checks.insert(name.into(), counts.get(&successor).copied().unwrap_or(0));
    }
    checks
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_the_names_of_0_1_3() {
        let summary = serde_json::json!(sweep(Family::Disks, 0..1, 1, false));
        for name in
            ["/checks/GapIsReported", "/checks/FilesAreUsed", "/totals/power cuts", "/totals/acknowledged writes"]
        {
            assert!(summary.pointer(name).and_then(|count| count.as_u64()) > Some(0), "{name} in {summary}");
        }
    }
}
