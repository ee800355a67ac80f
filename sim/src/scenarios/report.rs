//! The properties of scenarios, and what one run has found.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display, Formatter};
use std::time::Duration;

/// What must hold in a scenario.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Property {
    /// No task panics, and the nodes settle.
    NoPanic,
    /// After the faults, all nodes are ready and all keys can be read.
    Recovers,
    /// No value from before a cut is lost, or replaced by one that was begun from nothing.
    ValueSurvives,
    /// What was deleted stays deleted, unless it was written later.
    DeletionSurvives,
    /// After healing, no gap remains.
    GapsClose,
    /// The count of lost writes rises for each key that has lost an acknowledged write.
    LossIsCounted,
    /// That count does not rise without a conflict.
    NoFalseLoss,
    /// With the majority rule, only the small side may call an existing value absent.
    NeverAbsent,
    /// From 4 s after a cut, the small side acknowledges nothing, and its calls end as not executed.
    MinorityRefuses,
    /// From then on, it runs no timer.
    MinorityRunsNoTimer,
    /// From then on, it is not ready.
    MinorityIsUnready,
    /// From then on, at most one side acknowledges calls.
    OneSideServes,
    /// The large side, or one of two equal sides, serves again.
    MajorityServes,
    /// No write that the large side has acknowledged is lost.
    MajorityKeepsWrites,
    /// Nor is one that a small side has acknowledged, unless a second cut has followed a short one at once.
    MinorityKeepsWrites,
    /// A saved value is neither absent nor outdated, unless the cluster reports a gap.
    GapIsReported,
    /// A value that the files or the memory of a present node had is not lost.
    FilesAreUsed,
    /// A deleted value does not return from files, unless old or damaged ones fill a gap.
    FilesReviveNothing,
    /// One wrong clock lets no value expire early or late.
    ExpiresOnTime,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) property: Property,
    details: String,
}

impl Display for Violation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.property, self.details)
    }
}

/// What one run has done and found.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The steps that have begun, each with its virtual time.
    pub(crate) steps: Vec<String>,
    pub(crate) violations: Vec<Violation>,
    pub(crate) checks: BTreeMap<Property, u64>,
    pub(crate) totals: BTreeMap<&'static str, u64>,
}

impl Report {
    pub(super) fn note_step(&mut self, now: Duration, step: &impl Debug) {
        self.steps.push(format!("{:>8.3} s  {step:?}", now.as_secs_f64()));
    }

    pub(super) fn check(&mut self, property: Property, holds: bool, details: impl FnOnce() -> String) {
        *self.checks.entry(property).or_default() += 1;
        if !holds {
            self.violations.push(Violation { property, details: details() });
        }
    }

    pub(super) fn count(&mut self, what: &'static str, count: usize) {
        *self.totals.entry(what).or_default() += count as u64;
    }
}
