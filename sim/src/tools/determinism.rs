//! Checks that a plan and a seed always give the same run, also in another process and another build, and that the hash of a run
//! shows a small change.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use serde::Serialize;

use crate::tools::sweep::{Extent, Source};
use crate::world::World;
use crate::world::trace::Flip;

/// One of this many seeds, beginning with the first, is also run with a small change.
const FLIPPED_EVERY: usize = 10;

/// Why hashes cannot be compared.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum DeterminismError {
    /// A file cannot be read or written.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
    /// A line is not a seed and a hash.
    #[error("{}: line {} is not a seed and a hash", .0.display(), .1)]
    Line(PathBuf, usize),
    /// The file lacks one of the seeds.
    #[error("{} has no hash of seed {}", .0.display(), .1)]
    Missing(PathBuf, u64),
    /// The second process failed.
    #[error("the second process failed: {0}")]
    Other(String),
}

#[derive(Serialize)]
struct Comparison {
    seeds: usize,
    mismatches: usize,
    mismatched: Vec<u64>,
    /// The number of runs with a flipped bit or an extra random draw, and how many of them still had the same hash.
    flips: usize,
    unseen_flips: usize,
    unseen: Vec<u64>,
}

type Hashes = BTreeMap<u64, String>;

/// The runs whose hashes are compared, for plans of either version.
pub(super) struct Runs<'a> {
    pub(super) plans: Plans,
    pub(super) seeds: Range<u64>,
    pub(super) jobs: usize,
    pub(super) hash: Box<dyn Fn(u64) -> String + Sync + 'a>,
}

/// What a second process has to run.
pub(super) enum Plans {
    Profile(String),
    /// The plan that this process has read: its file may have changed since.
    Text(String),
}

fn runs_of(extent: &Extent) -> Runs<'_> {
    let plans = match &extent.source {
        Source::Profile(profile) => Plans::Profile(profile.to_string()),
        Source::File(_, plan) => Plans::Text(plan.to_string()),
    };
    Runs {
        plans,
        seeds: extent.seeds.clone(),
        jobs: extent.jobs,
        hash: Box::new(|seed| run(&extent.source, seed, None).0),
    }
}

/// Runs every seed and compares the hashes with those in the file `expect`, or with those of a second process. Prints the seeds
/// that differ. `expect` may come from another build, which wrote it with [`write()`].
///
/// # Errors
/// If the file cannot be read or lacks a seed, or the second process fails.
pub fn compare(extent: &Extent, expect: Option<&Path>, json: bool) -> Result<ExitCode, DeterminismError> {
    compare_runs(&runs_of(extent), expect, json, |hashes| flipped(extent, hashes))
}

pub(super) fn compare_runs(
    runs: &Runs<'_>,
    expect: Option<&Path>,
    json: bool,
    flipped: impl Fn(&Hashes) -> (usize, Vec<u64>),
) -> Result<ExitCode, DeterminismError> {
    let expected = expect.map(|path| read(path, runs)).transpose()?;
    let here = hashes(runs);
    let there = expected.map_or_else(|| of_another_process(runs), Ok)?;
    let mismatched: Vec<u64> =
        here.iter().filter(|(seed, hash)| there.get(seed) != Some(hash)).map(|(seed, _)| *seed).collect();
    let (flips, unseen) = flipped(&here);
    let comparison = Comparison {
        seeds: here.len(),
        mismatches: mismatched.len(),
        mismatched,
        flips,
        unseen_flips: unseen.len(),
        unseen,
    };
    if json {
        crate::say!("{}", serde_json::to_string(&comparison).expect("the answer's keys are strings"));
    } else {
        crate::say!("{} seeds, {} mismatches {:?}", comparison.seeds, comparison.mismatches, comparison.mismatched);
        crate::say!(
            "{} runs with a flipped bit or an extra random draw, {} of them with an unchanged hash {:?}",
            comparison.flips,
            comparison.unseen_flips,
            comparison.unseen
        );
    }
    let same = comparison.mismatches == 0 && comparison.unseen_flips == 0;
    Ok(if same { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

/// Writes the hash of every seed to a file, or to standard output for `-`. Another build can then compare with it.
///
/// # Errors
/// If the file cannot be written.
pub fn write(extent: &Extent, path: &Path) -> Result<(), DeterminismError> {
    write_runs(&runs_of(extent), path)
}

pub(super) fn write_runs(runs: &Runs<'_>, path: &Path) -> Result<(), DeterminismError> {
    let lines: String = hashes(runs).iter().map(|(seed, hash)| format!("{seed} {hash}\n")).collect();
    if path == Path::new("-") {
        crate::say!("{}", lines.trim_end());
        return Ok(());
    }
    std::fs::write(path, lines).map_err(|error| DeterminismError::File(path.into(), error))
}

fn hashes(runs: &Runs<'_>) -> Hashes {
    let seeds: Vec<u64> = runs.seeds.clone().collect();
    let mut hashes = Hashes::new();
    crate::tools::parallel::each(&seeds, runs.jobs, &runs.hash, |seed, hash| hashes.insert(seed, hash).is_none());
    hashes
}

/// Runs a seed, and returns the hash and the number of gossip messages.
fn run(source: &Source, seed: u64, flip: Option<Flip>) -> (String, u64) {
    let mut world = World::new(source.plan(seed), seed);
    world.flip = flip;
    world.run(None);
    (world.trace.hash(), world.trace.messages)
}

/// Runs some of the seeds again with a flipped bit or an extra draw halfway through. Returns the number of runs, and the seeds
/// whose hash did not change.
fn flipped(extent: &Extent, hashes: &Hashes) -> (usize, Vec<u64>) {
    let seeds: Vec<u64> = hashes.keys().copied().step_by(FLIPPED_EVERY).collect();
    let mut flips = 0;
    let mut unseen = Vec::new();
    let both = |seed| {
        let half = run(&extent.source, seed, None).1 / 2;
        let flips = [Flip::Bit { message: half }, Flip::Draw { message: half }];
        // If all packets travel alike, an extra random draw makes no difference.
        let count = if extent.source.plan(seed).links_vary() { 2 } else { 1 };
        flips.into_iter().take(count).map(|flip| run(&extent.source, seed, Some(flip)).0).collect::<Vec<_>>()
    };
    crate::tools::parallel::each(&seeds, extent.jobs, both, |seed, others| {
        flips += others.len();
        unseen.extend(others.iter().filter(|hash| **hash == hashes[&seed]).map(|_| seed));
        true
    });
    (flips, unseen)
}

fn of_another_process(runs: &Runs<'_>) -> Result<Hashes, DeterminismError> {
    let other = |problem: std::io::Error| DeterminismError::Other(problem.to_string());
    let (argument, plan) = match &runs.plans {
        Plans::Profile(profile) => (format!("--profile={profile}"), ""),
        Plans::Text(plan) => ("--plan=-".into(), &**plan),
    };
    let mut process = Command::new(std::env::current_exe().map_err(other)?)
        .args(["determinism", &argument, "--jobs", &runs.jobs.to_string()])
        .args(["--seeds", &format!("{}..{}", runs.seeds.start, runs.seeds.end)])
        .args(["--write", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(other)?;
    process.stdin.take().map_or(Ok(()), |mut input| input.write_all(plan.as_bytes())).map_err(other)?;
    let output = process.wait_with_output().map_err(other)?;
    if !output.status.success() {
        return Err(DeterminismError::Other(output.status.to_string()));
    }
    parse(Path::new("the second process"), &String::from_utf8_lossy(&output.stdout))
}

fn read(path: &Path, runs: &Runs<'_>) -> Result<Hashes, DeterminismError> {
    let text = std::fs::File::open(path).and_then(crate::tools::text::read);
    let hashes = parse(path, &text.map_err(|error| DeterminismError::File(path.into(), error))?)?;
    match runs.seeds.clone().find(|seed| !hashes.contains_key(seed)) {
        Some(seed) => Err(DeterminismError::Missing(path.into(), seed)),
        None => Ok(hashes),
    }
}

fn parse(path: &Path, text: &str) -> Result<Hashes, DeterminismError> {
    let lines = text.lines().enumerate().map(|(index, line)| {
        let pair = line.split_once(' ').and_then(|(seed, hash)| Some((seed.parse().ok()?, hash.to_owned())));
        pair.ok_or_else(|| DeterminismError::Line(path.into(), index + 1))
    });
    lines.collect()
}
