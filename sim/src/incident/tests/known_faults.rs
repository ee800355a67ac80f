//! The plans in `plans/known-faults`, the list in the guarantees and the checker name the same faults.

use std::collections::BTreeSet;
use std::path::Path;

use super::plans_in;
use crate::incident::Incident;
use crate::incident::findings::Violation;
use crate::incident::known_faults::KnownFault;
use crate::incident::script::Script;

/// What the comments of a plan say about it.
struct Claim {
    property: String,
    seed: u64,
    fault: KnownFault,
}

impl Claim {
    fn of(path: &str, plan: &str) -> Self {
        let comment = |start: &str| plan.lines().find_map(|line| line.strip_prefix(start)?.strip_suffix('.'));
        let (property, seed) = comment("# Violates ").and_then(|rest| rest.split_once(" with seed ")).expect(path);
        let fault = comment("# Has the cause of ").unwrap_or(name_of(path));
        let fault = serde_json::from_value(fault.into()).unwrap_or_else(|error| panic!("{path}: {error}"));
        Self { property: property.into(), seed: seed.parse().unwrap(), fault }
    }

    fn is_shown_by(&self, violation: &Violation) -> bool {
        violation.oracle.to_string() == self.property && violation.known_fault == Some(self.fault)
    }
}

fn name_of(path: &str) -> &str {
    Path::new(path).file_stem().and_then(|name| name.to_str()).unwrap()
}

#[test]
fn the_guarantees_list_exactly_the_plans_of_the_known_faults() {
    let guarantees = std::fs::read_to_string("../docs/guarantees.md").unwrap();
    let links = guarantees.split("](../sim/plans/known-faults/").skip(1);
    let listed = BTreeSet::from_iter(links.map(|link| link.split_once(".plan)").unwrap().0));
    let plans = plans_in("known-faults");
    assert_eq!(listed, BTreeSet::from_iter(plans.iter().map(|(path, _)| name_of(path))));
}

#[test]
fn each_fault_that_the_checker_knows_has_a_plan() {
    let plans = plans_in("known-faults");
    let planned = BTreeSet::from_iter(plans.iter().map(|(path, plan)| Claim::of(path, plan).fault));
    assert_eq!(planned, BTreeSet::from_iter(KnownFault::ALL.iter().copied()));
}

/// A change that mends one of these faults moves its plan to `plans/mended`, which `.ci/long plans` runs.
#[test]
#[ignore = "slow"]
fn each_known_fault_is_found_and_recognised() {
    for (path, plan) in plans_in("known-faults") {
        let claim = Claim::of(&path, &plan);
        let script = Script::parse(&plan).unwrap();
        // A change of the protocol changes the run of each seed.
        let seeds = std::iter::once(claim.seed).chain(0..50);
        let mut runs = seeds.map(|seed| Incident::run(&script, seed).findings);
        let findings = runs.find(|findings| findings.violations.iter().any(|found| claim.is_shown_by(found)));
        let findings = findings.unwrap_or_else(|| panic!("{path} does not show {}", claim.fault));
        assert_eq!(findings.new_violations().next().map(Violation::to_string), None, "{path}");
    }
}
