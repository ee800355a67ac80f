//! Mutants: known bugs, which are put back into a copy of the sources, one at a time. A sweep or a unit test must then fail
//! where the unchanged sources pass. If none does, the rule that the mutant breaks is not tested.
//!
//! A mutant is a patch in `sim/mutants`. Its first line says what it breaks. The next lines, up to an empty one or to the
//! unified diff, say what detects the bug:
//! - `sweep --profile forward` or `sweep --plan sim/plans/FILE`: other plans than those of the default profile;
//! - `scenarios --family NAME`: a family of scenarios;
//! - `violates PROPERTY`: the property that one of the plans must violate. Without this line, any failure counts;
//! - `test PACKAGE NAME`: a unit test, for bugs whose effects other code repairs before a property breaks;
//! - `kit NAME`: a test in `node/tests/kit`.
//!
//! Sweeps run without debug assertions, because an invariant would often fail before the property that the mutant is
//! meant to test. Unit tests run with them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Output};

use diffy::patch_set::{ParseOptions, PatchSet};
use serde::Serialize;

use self::sweeps::{Simulator, detect};
use crate::checks;
use crate::incident::findings;

mod sweeps;

/// The files and folders to copy.
const SOURCES: [&str; 8] = ["Cargo.toml", "Cargo.lock", "membership", "ring", "forwarder", "node", "sim", "tests"];
/// The patch that must survive. It breaks nothing, and names a plan that correct code fails.
const HARMLESS: &str = "harmless";
/// Each of its seeds fails in the same way, so a few are enough.
const HARMLESS_SEEDS_MAX: u64 = 5;
/// The simulator without any patch, in the scratch directory.
const CONTROL: &str = "control";
/// What Cargo prints after a single test.
const PASSED: &str = "1 passed; 0 failed";
const FAILED: &str = "0 passed; 1 failed";

/// Why a mutant could not be tried.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum MutantsError {
    /// A file cannot be read or written.
    #[error("{}: {_1}", _0.display())]
    File(PathBuf, std::io::Error),
    /// The patch does not fit the sources.
    #[error("{0} does not apply: {1}")]
    Patch(String, String),
    /// The patched sources do not compile.
    #[error("{0} does not compile:\n{1}")]
    Build(String, String),
    /// The unit test that the patch names did not run, or fails without the patch.
    #[error("{0}: the unit test that the patch names did not run, or fails without the patch:\n{1}")]
    Test(String, String),
    /// The sweep printed no summary.
    #[error("{0}: the sweep ended without printing a summary")]
    Sweep(String),
}

/// A known bug, as a patch.
#[derive(Clone, Debug)]
pub struct Mutant {
    /// The patch's file name without its extension.
    pub name: String,
    /// What the bug breaks.
    pub about: String,
    detector: Option<Detector>,
    /// What a sweep has to find violated.
    property: Option<String>,
    text: String,
}

/// What detects a mutant.
#[derive(Clone, Debug)]
enum Detector {
    /// A sweep of a family of plans.
    Profile(String),
    /// A sweep of one plan, a file in the repository.
    Plan(PathBuf),
    /// A sweep of a family of scenarios.
    Scenarios(String),
    Test(Test),
}

/// One test that Cargo runs.
#[derive(Clone, Debug)]
struct Test {
    package: String,
    /// Cargo's option for the program that has it.
    target: &'static str,
    name: String,
}

impl Detector {
    fn read(line: &str) -> Option<Self> {
        let (kind, rest) = line.split_once(' ')?;
        if kind == "kit" {
            return Some(Self::Test(Test { package: "swimring".into(), target: "--test=kit", name: rest.into() }));
        }
        let (first, second) = rest.split_once(' ')?;
        match (kind, first) {
            ("sweep", "--profile") => Some(Self::Profile(second.into())),
            ("sweep", "--plan") => Some(Self::Plan(second.into())),
            ("scenarios", "--family") => Some(Self::Scenarios(second.into())),
            ("test", _) => Some(Self::Test(Test { package: first.into(), target: "--lib", name: second.into() })),
            _ => None,
        }
    }
}

/// The name of a property of either kind of plan, as sweeps print it.
fn known_property(name: &str) -> Result<String, String> {
    let of_plan_1 = checks::Property::ALL.iter().map(|property| property.name().to_owned());
    let of_plan_2 = findings::Property::ALL.iter().map(ToString::to_string);
    let known = of_plan_1.chain(of_plan_2).find(|known| known.eq_ignore_ascii_case(name));
    known.ok_or_else(|| format!("there is no property {name:?}: a sweep prints the names of those that it checks"))
}

/// The entry in the `oracle` column for a mutant that a unit test detected.
const BY_TEST: &str = "test";

/// A mutant that was detected.
#[derive(Serialize)]
struct Row {
    mutant: String,
    oracle: String,
    /// How many seeds were run, including the one that failed; 1 for a unit test.
    seeds: u64,
}

#[derive(Default, Serialize)]
struct Table {
    rows: Vec<Row>,
    survivors: Vec<String>,
    /// The mutants that could not be tried.
    untried: Vec<String>,
    /// Whether the harmless patch counts as detected, so that no other detection proves anything.
    detects_harmless: bool,
}

impl Table {
    /// The median number of seeds after which a sweep detected a mutant.
    fn median_seeds(&self) -> u64 {
        let by_oracle = self.rows.iter().filter(|row| row.oracle != BY_TEST);
        let mut seeds: Vec<u64> = by_oracle.map(|row| row.seeds).collect();
        seeds.sort_unstable();
        seeds.get(seeds.len() / 2).copied().unwrap_or(0)
    }
}

/// The settings for trying mutants.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Trial {
    /// The repository's root.
    pub sources: PathBuf,
    /// The family of plans for mutants that name neither plans nor a test.
    pub profile: String,
    /// How many seeds to run before a mutant counts as not detected.
    pub seeds: u64,
}

impl Mutant {
    /// Reads a patch.
    ///
    /// # Errors
    /// If the file cannot be read, or its header names neither plans nor a test, or an unknown property.
    pub fn read(path: &Path) -> Result<Self, MutantsError> {
        let text = std::fs::read_to_string(path).map_err(failed(path))?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let mut lines = text.lines();
        let about = lines.next().unwrap_or_default().into();
        let misfit = |problem| MutantsError::Patch(name.clone(), problem);
        let mut detector = None;
        let mut property = None;
        for line in lines.map(str::trim_end).take_while(|line| !line.is_empty() && !line.starts_with("---")) {
            if let Some(named) = line.strip_prefix("violates ") {
                property = Some(known_property(named.trim_start()).map_err(misfit)?);
            } else if detector.is_none() {
                let problem = || misfit(format!("its line {line:?} names neither plans, a property nor a test"));
                detector = Some(Detector::read(line).ok_or_else(problem)?);
            }
        }
        Ok(Self { name, about, detector, property, text })
    }

    /// All mutants in the repository, sorted by name.
    ///
    /// # Errors
    /// If a patch cannot be read.
    pub fn all(sources: &Path) -> Result<Vec<Self>, MutantsError> {
        let directory = sources.join("sim/mutants");
        let entries = std::fs::read_dir(&directory).map_err(failed(&directory))?;
        let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "patch"));
        paths.sort();
        paths.iter().map(|path| Self::read(path)).collect()
    }

    /// The files that the patch changes, before and after.
    ///
    /// # Errors
    /// If the patch does not apply to the sources.
    pub fn changes(&self, sources: &Path) -> Result<Vec<Change>, MutantsError> {
        let misfit = |problem: String| MutantsError::Patch(self.name.clone(), problem);
        let mut changes = Vec::new();
        for file in PatchSet::parse(&self.text, ParseOptions::unidiff()) {
            let file = file.map_err(|problem| misfit(problem.to_string()))?;
            let patch = file.patch().as_text().ok_or_else(|| misfit("it is not text".into()))?;
            let path = patch.original().and_then(|name| name.strip_prefix("a/"));
            let path = PathBuf::from(path.ok_or_else(|| misfit("a file's name does not begin with a/".into()))?);
            let full = sources.join(&path);
            let before = std::fs::read_to_string(&full).map_err(failed(&full))?;
            let after =
                diffy::apply(&before, patch).map_err(|problem| misfit(format!("{}: {problem}", path.display())))?;
            changes.push(Change { path, before, after });
        }
        if changes.is_empty() { Err(misfit("it changes nothing".into())) } else { Ok(changes) }
    }
}

/// A file that a mutant changes.
#[derive(Clone, Debug)]
pub struct Change {
    path: PathBuf,
    before: String,
    after: String,
}

/// Tries every mutant and prints what detected it. Mutants that cannot be tried are reported and skipped.
///
/// # Errors
/// If the sources cannot be copied.
pub fn run(trial: &Trial, mutants: &[Mutant], json: bool) -> Result<ExitCode, MutantsError> {
    let scratch = trial.sources.join("target/mutants");
    for name in SOURCES {
        copy(&trial.sources.join(name), &scratch.join("sources").join(name))?;
    }
    let control = scratch.join(CONTROL);
    if control.exists() {
        std::fs::remove_file(&control).map_err(failed(&control))?;
    }
    // Between two mutants, each of these tests would need a build of its own.
    let preconditions = Vec::from_iter(mutants.iter().map(|mutant| check_preconditions(trial, mutant, &scratch)));
    let mut table = Table::default();
    for (mutant, preconditions) in mutants.iter().zip(preconditions) {
        let row = match preconditions.and_then(|()| attempt(trial, mutant, &scratch)) {
            Ok(row) => row,
            Err(problem) => {
                eprintln!("swimring-sim: {problem}");
                table.untried.push(mutant.name.clone());
                continue;
            }
        };
        let is_detected = row.is_some();
        if mutant.name == HARMLESS {
            table.detects_harmless = is_detected;
            if !json {
                let verdict = if is_detected { "DETECTED: this check is broken" } else { "survives, as it must" };
                say!("{HARMLESS:<44} {verdict}");
            }
            continue;
        }
        let (oracle, seeds) = row.as_ref().map_or(("MISSED", trial.seeds), |row| (&*row.oracle, row.seeds));
        if !json {
            say!("{:<44} {oracle:<9} {seeds:>5} seeds   {}", mutant.name, mutant.about);
        }
        table.rows.extend(row);
        if !is_detected {
            table.survivors.push(mutant.name.clone());
        }
    }
    if json {
        say!("{}", serde_json::to_string(&table).expect("the table's keys are strings"));
    } else {
        let median = table.median_seeds();
        say!("{} detected, after a median of {median} seeds; {} not detected", table.rows.len(), table.survivors.len());
        if !table.untried.is_empty() {
            say!("could not be tried: {}", table.untried.join(", "));
        }
    }
    Ok(match (table.untried.is_empty() && !table.detects_harmless, table.survivors.is_empty()) {
        (false, _) => ExitCode::from(4),
        (true, false) => ExitCode::from(1),
        (true, true) => ExitCode::SUCCESS,
    })
}

/// The patch has to apply, and the test that it names has to pass without it.
fn check_preconditions(trial: &Trial, mutant: &Mutant, scratch: &Path) -> Result<(), MutantsError> {
    mutant.changes(&trial.sources)?;
    let Some(Detector::Test(test)) = &mutant.detector else { return Ok(()) };
    let printed = run_test(mutant, scratch, test)?;
    if printed.contains(PASSED) { Ok(()) } else { Err(MutantsError::Test(mutant.name.clone(), printed)) }
}

fn attempt(trial: &Trial, mutant: &Mutant, scratch: &Path) -> Result<Option<Row>, MutantsError> {
    let changes = mutant.changes(&trial.sources)?;
    let arguments: [OsString; 3] =
        match mutant.detector.clone().unwrap_or_else(|| Detector::Profile(trial.profile.clone())) {
            Detector::Profile(profile) => ["sweep".into(), "--profile".into(), profile.into()],
            Detector::Plan(plan) => ["sweep".into(), "--plan".into(), trial.sources.join(plan).into()],
            Detector::Scenarios(family) => ["scenarios".into(), "--family".into(), family.into()],
            Detector::Test(named) => return test(mutant, &changes, scratch, &named),
        };
    let simulator =
        |program| Simulator { program, arguments: &arguments, mutant: &mutant.name, waited: Default::default() };
    let control = simulator(build_control(mutant, scratch)?);
    let mutated = simulator(while_patched(&changes, scratch, || build_simulator(mutant, scratch))?);
    let seeds = if mutant.name == HARMLESS { trial.seeds.min(HARMLESS_SEEDS_MAX) } else { trial.seeds };
    let detection = detect(&mutated, &control, mutant.property.as_deref(), 0..seeds)?;
    Ok(detection.map(|failure| Row { mutant: mutant.name.clone(), oracle: failure.oracle, seeds: failure.seed + 1 }))
}

/// Applies the changes to the copy for the time of `work`.
fn while_patched<T>(
    changes: &[Change],
    scratch: &Path,
    work: impl FnOnce() -> Result<T, MutantsError>,
) -> Result<T, MutantsError> {
    let copied = scratch.join("sources");
    for change in changes {
        write(&copied.join(&change.path), &change.after)?;
    }
    let result = work();
    for change in changes {
        write(&copied.join(&change.path), &change.before)?;
    }
    result
}

/// Runs `cargo` in the copy.
fn cargo(scratch: &Path, command: &str, arguments: &[&str]) -> Result<Output, MutantsError> {
    let manifest = scratch.join("sources/Cargo.toml");
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args([command, "--quiet", "--manifest-path"])
        .arg(&manifest)
        .arg("--target-dir")
        .arg(scratch.join("target"))
        .args(arguments)
        .env("CARGO_INCREMENTAL", "1")
        .env("RUSTFLAGS", "-Awarnings")
        // With many small units, a mutant changes few of them.
        .env("CARGO_PROFILE_DEV_CODEGEN_UNITS", "256")
        .env("CARGO_PROFILE_MUTANT_CODEGEN_UNITS", "256")
        .env("CARGO_PROFILE_MUTANT_DEBUG_ASSERTIONS", "false")
        .output()
        .map_err(failed(&manifest))
}

fn build(mutant: &Mutant, scratch: &Path, command: &str, arguments: &[&str]) -> Result<(), MutantsError> {
    let output = cargo(scratch, command, arguments)?;
    if !output.status.success() {
        return Err(MutantsError::Build(mutant.name.clone(), String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    Ok(())
}

fn build_simulator(mutant: &Mutant, scratch: &Path) -> Result<PathBuf, MutantsError> {
    build(mutant, scratch, "build", &["--profile", "mutant", "--package", "swimring-sim"])?;
    Ok(scratch.join("target/mutant/swimring-sim"))
}

/// Builds it for the first mutant that needs it. This process cannot be the control: it may have other settings or sources.
fn build_control(mutant: &Mutant, scratch: &Path) -> Result<PathBuf, MutantsError> {
    let control = scratch.join(CONTROL);
    if !control.exists() {
        std::fs::copy(build_simulator(mutant, scratch)?, &control).map_err(failed(&control))?;
    }
    Ok(control)
}

/// Runs the test that the patch names, with the patch.
fn test(mutant: &Mutant, changes: &[Change], scratch: &Path, test: &Test) -> Result<Option<Row>, MutantsError> {
    match while_patched(changes, scratch, || run_test(mutant, scratch, test))? {
        printed if printed.contains(FAILED) => {
            Ok(Some(Row { mutant: mutant.name.clone(), oracle: BY_TEST.into(), seeds: 1 }))
        }
        printed if printed.contains(PASSED) => Ok(None),
        printed => Err(MutantsError::Test(mutant.name.clone(), printed)),
    }
}

/// Returns what the test has printed.
fn run_test(mutant: &Mutant, scratch: &Path, test: &Test) -> Result<String, MutantsError> {
    let Test { package, target, name } = test;
    let (package, features) = package.split_once('/').unwrap_or((package, ""));
    let program = ["--package", package, "--features", features, target];
    build(mutant, scratch, "test", &[&program[..], &["--no-run"]].concat())?;
    let output = cargo(scratch, "test", &[&program[..], &[name, "--", "--exact"]].concat())?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Copies only files that differ, so that Cargo rebuilds only these.
fn copy(from: &Path, to: &Path) -> Result<(), MutantsError> {
    if from.is_dir() {
        remove_stale(from, to)?;
        for entry in std::fs::read_dir(from).map_err(failed(from))? {
            let name = entry.map_err(failed(from))?.file_name();
            if name != "target" {
                copy(&from.join(&name), &to.join(&name))?;
            }
        }
        return Ok(());
    }
    let text = std::fs::read(from).map_err(failed(from))?;
    if std::fs::read(to).is_ok_and(|held| held == text) { Ok(()) } else { write(to, text) }
}

/// Removes what an earlier run has copied and the sources no longer have. A module that moved would otherwise exist twice.
fn remove_stale(from: &Path, to: &Path) -> Result<(), MutantsError> {
    if !to.is_dir() {
        return Ok(());
    }
    for entry in std::fs::read_dir(to).map_err(failed(to))? {
        let name = entry.map_err(failed(to))?.file_name();
        if !from.join(&name).exists() {
            let stale = to.join(&name);
            let removed = if stale.is_dir() { std::fs::remove_dir_all(&stale) } else { std::fs::remove_file(&stale) };
            removed.map_err(failed(&stale))?;
        }
    }
    Ok(())
}

fn write(path: &Path, text: impl AsRef<[u8]>) -> Result<(), MutantsError> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(failed(path))?;
    }
    std::fs::write(path, text).map_err(failed(path))
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> MutantsError + use<> {
    let path = path.to_owned();
    |error| MutantsError::File(path, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_patch_applies_and_describes_its_bug() {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mutants = Mutant::all(&sources).expect("the repository has mutants");
        assert!(!mutants.is_empty());
        for mutant in mutants {
            assert!(mutant.about.len() > 10 && !mutant.about.starts_with("---"), "{}", mutant.name);
            let changes = mutant.changes(&sources).expect("the patch applies to the current sources");
            assert!(changes.iter().all(|change| change.before != change.after), "{}", mutant.name);
        }
    }

    #[test]
    fn every_patch_names_either_the_property_or_the_test_that_detects_it() {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for mutant in Mutant::all(&sources).expect("the repository has mutants") {
            let names_test = matches!(mutant.detector, Some(Detector::Test(_)));
            assert_ne!(mutant.property.is_some(), names_test, "{}", mutant.name);
        }
    }

    #[test]
    fn a_copy_loses_the_files_that_the_sources_no_longer_have() {
        let folder = std::env::temp_dir().join(format!("swimring-mutants-{}", std::process::id()));
        let sources = folder.join("sources");
        let copied = folder.join("copy");
        write(&sources.join("proto.rs"), "moved").expect("the folder is writable");
        write(&copied.join("proto/mod.rs"), "moved").expect("the folder is writable");
        copy(&sources, &copied).expect("the folder is writable");
        assert!(copied.join("proto.rs").exists());
        assert!(!copied.join("proto").exists());
        std::fs::remove_dir_all(folder).expect("the folder is writable");
    }
}
