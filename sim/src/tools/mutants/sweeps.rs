//! Looks for a seed that tells a mutant from the unchanged code, which is the *control*. Some plans fail without any mutant.

use std::cell::Cell;
use std::ffi::OsString;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::Deserialize;

use super::{MutantsError, failed};

/// The sweeps of a mutant are stopped after this time. That is no detection: on a small machine, a sweep that finds nothing takes longer.
const SWEEP_MAX: Duration = Duration::from_secs(1_800);
const CHECK_EVERY: Duration = Duration::from_millis(50);

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub(super) struct Failure {
    pub(super) seed: u64,
    /// The violated properties, joined by `+`.
    pub(super) oracle: String,
}

impl Failure {
    fn violates(&self, property: &str) -> bool {
        self.oracle.split('+').any(|violated| violated == property)
    }
}

#[derive(Deserialize)]
struct Summary {
    /// Sorted by seed.
    failures: Vec<Failure>,
}

#[derive(PartialEq, Eq)]
pub(super) enum Swept {
    Clean,
    Failed(Failure),
    Stopped,
}

/// Runs seeds until the first one fails.
pub(super) trait Sweep {
    fn run(&self, seeds: Range<u64>) -> Result<Swept, MutantsError>;
}

/// The first failure of the mutant that violates `property`, at a seed that the control passes.
pub(super) fn detect(
    mutant: &impl Sweep,
    control: &impl Sweep,
    property: Option<&str>,
    mut seeds: Range<u64>,
) -> Result<Option<Failure>, MutantsError> {
    while !seeds.is_empty() {
        let Swept::Failed(failure) = mutant.run(seeds.clone())? else { break };
        let next = failure.seed + 1;
        let is_expected = property.is_none_or(|property| failure.violates(property));
        if is_expected && control.run(failure.seed..next)? == Swept::Clean {
            return Ok(Some(failure));
        }
        seeds.start = next;
    }
    Ok(None)
}

/// One build of the simulator, with the plans for one mutant.
pub(super) struct Simulator<'a> {
    pub(super) program: PathBuf,
    /// The command that names the plans.
    pub(super) arguments: &'a [OsString],
    pub(super) mutant: &'a str,
    /// How long its sweeps have taken so far.
    pub(super) waited: Cell<Duration>,
}

impl Sweep for Simulator<'_> {
    fn run(&self, seeds: Range<u64>) -> Result<Swept, MutantsError> {
        let answer = self.program.with_extension("json");
        let child = Command::new(&self.program)
            .args(self.arguments)
            .args(["--json", "--until-failure", "--seeds", &format!("{seeds:?}")])
            .stdin(Stdio::null())
            .stdout(std::fs::File::create(&answer).map_err(failed(&answer))?)
            .stderr(Stdio::null())
            .spawn();
        if !child.and_then(|child| ends_in_time(child, &self.waited)).map_err(failed(&self.program))? {
            eprintln!("swimring-sim: {}: the sweep was stopped after {SWEEP_MAX:?}, before its last seed", self.mutant);
            return Ok(Swept::Stopped);
        }
        let text = std::fs::read(&answer).map_err(failed(&answer))?;
        let summary: Summary = serde_json::from_slice(&text).map_err(|_| MutantsError::Sweep(self.mutant.into()))?;
        Ok(summary.failures.into_iter().next().map_or(Swept::Clean, Swept::Failed))
    }
}

#[expect(clippy::disallowed_methods, reason = "the sweep of a mutant is another process, which may hang")]
fn ends_in_time(mut child: Child, waited: &Cell<Duration>) -> std::io::Result<bool> {
    while child.try_wait()?.is_none() {
        if waited.get() > SWEEP_MAX {
            child.kill()?;
            child.wait()?;
            return Ok(false);
        }
        std::thread::sleep(CHECK_EVERY);
        waited.set(waited.get() + CHECK_EVERY);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FailsAt(&'static [u64]);

    impl Sweep for FailsAt {
        fn run(&self, mut seeds: Range<u64>) -> Result<Swept, MutantsError> {
            let seed = seeds.find(|seed| self.0.contains(seed));
            Ok(seed.map_or(Swept::Clean, |seed| Swept::Failed(Failure { seed, oracle: "F20".into() })))
        }
    }

    #[test]
    fn only_a_seed_that_the_control_passes_detects_a_mutant() {
        let detecting_seed =
            |mutant| detect(&FailsAt(mutant), &FailsAt(&[3, 9]), None, 0..10).unwrap().map(|found| found.seed);
        assert_eq!(detecting_seed(&[3, 9]), None);
        assert_eq!(detecting_seed(&[3, 4, 9]), Some(4));
        assert_eq!(detecting_seed(&[0]), Some(0));
    }

    #[test]
    fn a_violation_of_another_property_detects_no_mutant() {
        let is_detected_by = |property| detect(&FailsAt(&[4]), &FailsAt(&[]), Some(property), 0..10).unwrap().is_some();
        assert!(is_detected_by("F20"));
        assert!(!is_detected_by("F2"));
    }
}
