//! The verdict on a run.

use super::World;
use crate::incident::verdicts::{Promise, Verdicts};

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Verdict {
    /// All checks passed.
    Clean,
    /// A check failed.
    Violation,
    /// All checks passed, but the core did not agree in time.
    NotConverged,
    /// The simulator or the code under test panicked, which ended the run.
    Crash,
}

impl Verdict {
    /// The name in reports and JSON output.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Violation => "violation",
            Self::NotConverged => "not-converged",
            Self::Crash => "crash",
        }
    }

    /// The exit code of a command with this result.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Clean => 0,
            Self::Violation => 1,
            Self::NotConverged => 3,
            Self::Crash => 4,
        }
    }
}

impl World {
    /// Total uptime of all processes, in seconds.
    pub fn node_seconds(&self) -> f64 {
        self.node_nanos as f64 / 1e9
    }

    /// How long the core took to agree after the faults, or why it does not agree. `None` while there is no core.
    pub fn agreement(&self) -> Option<String> {
        let core = self.core()?;
        let Some(after) = self.converged_after else {
            return self.disagreement(core).map(|why| format!("the core does not agree: {why}"));
        };
        let after = after.as_millis();
        let most = self.agrees_within().as_millis();
        Some(format!("the core agreed {after} ms after chaos ended, of {most} ms at most"))
    }

    /// The result so far.
    pub fn verdict(&self) -> Verdict {
        if self.panic.is_some() {
            Verdict::Crash
        } else if !self.findings.violations.is_empty() {
            Verdict::Violation
        } else if self.agrees_too_late() {
            Verdict::NotConverged
        } else {
            Verdict::Clean
        }
    }

    fn agrees_too_late(&self) -> bool {
        self.core.is_some()
            && self.converged_after.unwrap_or_else(|| self.now.since(self.quiet_at)) > self.plan.expect.converged
    }

    pub(crate) fn verdicts(&self) -> Verdicts {
        let mut broken = Vec::from_iter(self.findings.violations.iter().map(|violation| violation.oracle.promise()));
        if self.agrees_too_late() {
            broken.push(Promise::Availability);
        }
        Verdicts::of(&broken, self.panic.is_some())
    }
}
