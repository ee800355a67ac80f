//! Runs the plans of many seeds and prints a summary.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use twox_hash::XxHash3_64;

use crate::plan::Plan;
use crate::plan::profile::{self, Profile};
use crate::tools::progress::{FAILED, Progress, ProgressError, Step};
use crate::world::World;

mod summary;

use summary::Summary;

/// Where the plan for a seed comes from.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Source {
    /// It is generated from the seed.
    Profile(Profile),
    /// It is always this one, from a file.
    File(PathBuf, Box<Plan>),
}

impl Source {
    /// The plan of `seed`.
    pub fn plan(&self, seed: u64) -> Plan {
        match self {
            Self::Profile(profile) => profile::plan(*profile, seed),
            Self::File(_, plan) => (**plan).clone(),
        }
    }

    /// A text that identifies the plans. For a file it includes a hash, because the file may change between sweeps.
    fn identity(&self) -> String {
        match self {
            Self::Profile(profile) => profile.to_string(),
            Self::File(path, plan) => {
                format!("{} ({:08x})", path.display(), XxHash3_64::oneshot(plan.to_string().as_bytes()) >> 32)
            }
        }
    }

    /// The command that runs `seed` again.
    pub(crate) fn replay(&self, seed: u64) -> String {
        match self {
            Self::Profile(profile) => {
                format!("swimring-sim plan --profile {profile} --seed {seed} | swimring-sim run - --seed {seed}")
            }
            Self::File(path, _) if path.as_os_str() == "-" => {
                format!("swimring-sim run - --seed {seed}, with the same plan")
            }
            Self::File(path, _) => format!("swimring-sim run {} --seed {seed}", path.display()),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Profile(profile) => profile.fmt(f),
            Self::File(path, _) => path.display().fmt(f),
        }
    }
}

/// The plans and seeds to run.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Extent {
    /// Where the plans come from.
    pub source: Source,
    /// The seeds.
    pub seeds: Range<u64>,
    /// How many runs to execute in parallel.
    pub jobs: usize,
}

/// Runs the plans and prints the failures and a summary. With `until_failure` a plan ends at its first violation, and no further
/// plan begins after a failure. Results are saved in `kept_in`: seeds that this file already has are not run again, but their
/// results are printed and counted.
///
/// # Errors
/// If the results in `kept_in` cannot be read, or belong to other plans.
pub fn run(
    extent: &Extent,
    until_failure: bool,
    kept_in: Option<&Path>,
    json: bool,
) -> Result<ExitCode, ProgressError> {
    let mut progress = Progress::<Summary>::read(kept_in, format!("a sweep of {}", extent.source.identity()))?;
    progress.sum.profile = extent.source.to_string();
    let before = progress.sum.wall_s;
    if !json {
        for failure in &progress.sum.failures {
            say!("{failure}");
        }
    }
    let seeds = if until_failure && !progress.sum.is_clean() { 0..0 } else { extent.seeds.clone() };
    let one = |seed| one(&extent.source, seed, until_failure);
    let kept = progress.go_through(seeds, extent.jobs, kept_in, one, |sum, seed, world, now| {
        let failure = sum.add(seed, extent.source.replay(seed), &world);
        sum.wall_s = before + now;
        Step {
            say: if json { None } else { failure.map(|failure| failure.to_string()) },
            remark: format!("{} failed, ", sum.failed()),
            is_enough: until_failure && !sum.is_clean(),
        }
    });
    progress.sum.print(json);
    Ok(kept.map_or_else(|problem| problem.exit_code(), |()| exit_code(&progress.sum)))
}

fn exit_code(summary: &Summary) -> ExitCode {
    match (summary.crashes, summary.violations, summary.nonconverged) {
        (0, 0, 0) => ExitCode::SUCCESS,
        (0, 0, _) => ExitCode::from(3),
        (0, ..) => ExitCode::from(1),
        _ => ExitCode::from(FAILED),
    }
}

/// Runs the plan of a seed and returns the finished world.
fn one(source: &Source, seed: u64, stop_at_first_violation: bool) -> World {
    let mut world = World::new(source.plan(seed), seed);
    world.stop_at_first_violation = stop_at_first_violation;
    world.run(None);
    world
}
