//! Repeats published experiments, and prints the published results next to the measured ones.

use std::path::Path;
use std::process::ExitCode;

use serde::Serialize;

use crate::tools::progress::ProgressError;

/// Why an experiment cannot run.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum ExperimentError {
    /// The progress file cannot be read or written.
    #[error(transparent)]
    Progress(#[from] ProgressError),
    /// The experiment has no row of this name.
    #[error("there is no row {0}; the rows are {1}")]
    Row(String, String),
    /// The experiment takes seconds, and has neither selectable rows nor a progress file.
    #[error("this experiment supports neither --only nor --progress")]
    Short,
    /// The experiment takes minutes, and has no progress file.
    #[error("this experiment does not support --progress")]
    NoProgress,
}

mod bootstrap;
mod lifeguard;
pub(crate) mod logarithm;
pub(crate) mod memberlist;
mod swim;

/// A published experiment.
#[derive(Copy, Clone, PartialEq, Eq, Debug, clap::ValueEnum)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Experiment {
    /// False positives and detection time while members are slow (Dadgar, Phillips, Currey: Lifeguard, §V).
    Lifeguard,
    /// The start of a large cluster through one seed (Suresh et al.: Rapid, §7).
    Bootstrap,
    /// Detection time, message load, and packet loss (Das, Gupta, Motivala: SWIM, §5).
    Swim,
}

/// How much of an experiment to run.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Extent<'a> {
    /// How often to run each cell of the experiment's grid.
    pub repetitions: u64,
    /// If set, only the row with this name is run.
    pub only: Option<&'a str>,
    /// How many runs to execute in parallel.
    pub jobs: usize,
    /// The progress file.
    pub kept_in: Option<&'a Path>,
}

/// One row of the results.
#[derive(Debug, Serialize)]
struct Line<P, M> {
    name: &'static str,
    published: P,
    measured: M,
}

/// Runs an experiment and prints the results.
///
/// # Errors
/// If the experiment does not support an option, or the progress file cannot be read.
pub fn run(experiment: Experiment, extent: &Extent<'_>, json: bool) -> Result<ExitCode, ExperimentError> {
    match experiment {
        Experiment::Lifeguard => lifeguard::run(extent, json),
        Experiment::Bootstrap => bootstrap::run(extent, json),
        Experiment::Swim if extent.only.is_some() || extent.kept_in.is_some() => Err(ExperimentError::Short),
        Experiment::Swim => Ok(swim::run(extent, json)),
    }
}
