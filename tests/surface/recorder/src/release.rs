//! The sources of a release, and what git, rustdoc and the compiler say about them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fmt, fs};

use anyhow::{Context, bail, ensure};
use rustdoc_types::Crate;
use serde::Deserialize;
use serde_json::Value;

use crate::api::INTERNAL_CRATES;
use crate::record::Record;
use crate::statements::Statement;

const LIBRARY: &str = "swimring";
const SIMULATOR: &str = "swimring-sim";
/// The feature of `tests/surface` that adds the simulator.
const SIMULATOR_FEATURE: &str = "sim";
/// `default` only names another feature, and `sabotage` is for our own tests.
const FEATURES_LEFT_OUT: [&str; 2] = ["default", "sabotage"];
/// What is hidden from the documentation is public all the same, except in the internal crates.
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format json --document-hidden-items --cap-lints allow";

/// The same for all releases, so that they share the builds of their dependencies.
const PROFILE: [&str; 2] = ["profile.dev.debug=false", "profile.dev.package.'*'.opt-level=0"];

/// A commit, unpacked below `target/surface`.
pub(crate) struct Release {
    sources: PathBuf,
    /// Shared by all releases, so that dependencies are built once.
    target: PathBuf,
    /// The published packages.
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    features: BTreeMap<String, Value>,
}

impl Package {
    fn is_internal(&self) -> bool {
        INTERNAL_CRATES.contains(&&*crate_name(&self.name))
    }
}

/// One way to depend on the release.
pub(crate) struct Build {
    pub(crate) feature: Option<String>,
    /// The crates whose surface is recorded in this build.
    pub(crate) crates: Vec<String>,
}

impl fmt::Display for Build {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.feature.as_deref().unwrap_or("no-features"))
    }
}

impl Release {
    pub(crate) fn unpack(root: &Path, commit: &str) -> anyhow::Result<Self> {
        let hash = output_of(Command::new("git").args(["rev-parse", "--short", commit]).current_dir(root))?;
        let scratch = root.join("target/surface");
        let sources = scratch.join(hash.trim());
        let archive = sources.with_extension("tar");
        fs::create_dir_all(&sources)?;
        output_of(Command::new("git").args(["archive", commit, "--output"]).arg(&archive).current_dir(root))?;
        // With the dates of the commit, Cargo would take the build of another release for this one's.
        output_of(Command::new("tar").arg("-xmf").arg(&archive).current_dir(&sources))?;

        let mut release = Self { sources, target: scratch.join("target"), packages: Vec::new() };
        let metadata = output_of(release.cargo().args(["metadata", "--no-deps", "--format-version", "1"]))?;
        release.packages = serde_json::from_str::<Metadata>(&metadata)?.packages;
        let tests = release.sources.join("tests");
        release.packages.retain(|package| !package.manifest_path.starts_with(&tests));
        Ok(release)
    }

    fn cargo(&self) -> Command {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.current_dir(&self.sources).env("CARGO_TARGET_DIR", &self.target);
        for setting in PROFILE {
            cargo.args(["--config", setting]);
        }
        // It unlocks rustdoc's JSON on a stable toolchain.
        cargo.env("RUSTC_BOOTSTRAP", "1");
        cargo
    }

    fn features(&self) -> Vec<&str> {
        let library = self.packages.iter().filter(|package| package.name == LIBRARY);
        let features = library.flat_map(|package| package.features.keys()).map(String::as_str);
        features.filter(|feature| !FEATURES_LEFT_OUT.contains(feature)).collect()
    }

    /// The library without features, with each feature alone, and the simulator.
    pub(crate) fn builds(&self) -> Vec<Build> {
        let libraries = self.packages.iter().filter(|package| package.name != SIMULATOR && !package.is_internal());
        let crates: Vec<String> = libraries.map(|package| crate_name(&package.name)).collect();
        let mut builds = vec![Build { feature: None, crates: crates.clone() }];
        for feature in self.features() {
            builds.push(Build { feature: Some(feature.into()), crates: crates.clone() });
        }
        builds.push(Build { feature: Some(SIMULATOR_FEATURE.into()), crates: vec![crate_name(SIMULATOR)] });
        builds
    }

    /// The documentation of all crates in a build. The internal ones are among them, because rustdoc does not inline what
    /// `swimring` re-exports.
    pub(crate) fn document(&self, build: &Build) -> anyhow::Result<Vec<Crate>> {
        let has_simulator = build.feature.as_deref() == Some(SIMULATOR_FEATURE);
        let packages: Vec<&Package> =
            self.packages.iter().filter(|package| has_simulator || package.name != SIMULATOR).collect();
        let kept = self.sources.join("documentation").join(build.to_string());
        if !kept.exists() {
            let mut cargo = self.cargo();
            cargo.args(["doc", "--quiet", "--locked", "--lib", "--no-deps", "--no-default-features"]);
            cargo.args(packages.iter().flat_map(|package| ["--package", &package.name]));
            if let Some(feature) = &build.feature
                && !has_simulator
            {
                cargo.args(["--features", &format!("{LIBRARY}/{feature}")]);
            }
            output_of(cargo.env("RUSTDOCFLAGS", RUSTDOC_FLAGS))?;
            fs::create_dir_all(&kept)?;
            fs::rename(self.target.join("doc"), &kept)?;
        }
        let read = |package: &Package| {
            let json = fs::read(kept.join(crate_name(&package.name) + ".json"))?;
            serde_json::from_slice(&json).context("the version of `rustdoc-types` does not fit this toolchain")
        };
        packages.into_iter().map(read).collect()
    }

    /// Compiles the statements against the release with all its features, and removes those that fail.
    ///
    /// Most of these are wrong guesses. Any other is reported: a further feature makes it false, or the recorder has written it wrongly.
    pub(crate) fn drop_false_statements(&self, record: &mut Record) -> anyhow::Result<()> {
        let package = self.sources.join("statements");
        fs::create_dir_all(package.join("src"))?;
        fs::write(package.join("Cargo.toml"), self.manifest(record)?)?;
        fs::copy(self.sources.join("Cargo.lock"), package.join("Cargo.lock"))?;
        fs::copy(
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../src/assertions.rs"),
            package.join("src/assertions.rs"),
        )?;
        // The compiler finds some errors only once there are no others.
        loop {
            let statements: Vec<Statement> = record.statements().cloned().collect();
            let errors = self.compile(&package, &statements)?;
            if errors.is_empty() {
                return Ok(());
            }
            for (index, error) in errors {
                let statement = &statements[index];
                if !statement.is_guess() {
                    eprintln!("warning: a statement is left out, because of {error}:\n    {}", statement.line);
                }
                record.remove(statement);
            }
        }
    }

    /// A package that depends on the whole release, and on the crates that its signatures mention.
    fn manifest(&self, record: &Record) -> anyhow::Result<String> {
        let mut manifest =
            String::from("[workspace]\n[package]\nname = \"statements\"\nedition = \"2024\"\n[dependencies]\n");
        for package in self.packages.iter().filter(|package| !package.is_internal()) {
            let features = if package.name == LIBRARY { self.features() } else { Vec::new() };
            let path = package.manifest_path.with_file_name("");
            manifest += &format!("{} = {{ path = {path:?}, features = {features:?} }}\n", package.name);
        }
        let words = record.statements().flat_map(|statement| statement.line.split(|letter: char| !is_in_path(letter)));
        let mentioned: BTreeSet<&str> = words.filter_map(|word| Some(word.split_once("::")?.0)).collect();
        let lock = fs::read_to_string(self.sources.join("Cargo.lock"))?;
        let locked: BTreeSet<&str> =
            lock.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"')).collect();
        for name in
            locked.into_iter().filter(|name| !name.starts_with(LIBRARY) && mentioned.contains(&*crate_name(name)))
        {
            manifest += &format!("{name} = {{ version = \"*\", default-features = false }}\n");
        }
        Ok(manifest)
    }

    /// The compiler's errors, by the index of their statement.
    fn compile(&self, package: &Path, statements: &[Statement]) -> anyhow::Result<BTreeMap<usize, String>> {
        const FIRST_LINE: &str = "#![allow(warnings)] #![deny(ambiguous_glob_imports)] #[macro_use] mod assertions;";
        let lines: Vec<&str> = statements.iter().map(|statement| &*statement.line).collect();
        fs::write(package.join("src/lib.rs"), format!("{FIRST_LINE}\n{}\n", lines.join("\n")))?;
        let output = self.cargo().args(["check", "--message-format", "json"]).current_dir(package).output()?;
        let mut errors = BTreeMap::new();
        for line in String::from_utf8(output.stdout)?.lines() {
            let message = &serde_json::from_str::<Value>(line)?["message"];
            if message["level"] == "error"
                && let Some(line_number) = primary_span(message).and_then(outermost_line)
            {
                // Lines count from 1, and the first holds no statement.
                errors.insert(line_number - 2, message["message"].to_string());
            }
        }
        if errors.is_empty() && !output.status.success() {
            bail!("cargo check failed in {}:\n{}", package.display(), String::from_utf8_lossy(&output.stderr));
        }
        Ok(errors)
    }
}

/// Other spans may point into other files, such as one with a similar name.
fn primary_span(message: &Value) -> Option<&Value> {
    message["spans"].as_array()?.iter().find(|span| span["is_primary"] == true)
}

/// The line of the macro call that a span of the compiler comes from.
fn outermost_line(span: &Value) -> Option<usize> {
    outermost_line(span.get("expansion")?.get("span").unwrap_or(&Value::Null))
        .or(span["line_start"].as_u64().map(|line| line as usize))
}

fn is_in_path(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_' || letter == ':'
}

fn crate_name(package: &str) -> String {
    package.replace('-', "_")
}

/// Runs a command to its end, and returns its standard output.
fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed");
    Ok(String::from_utf8(output.stdout)?)
}
