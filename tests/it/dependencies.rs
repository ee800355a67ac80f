//! What the workspace is built from: allowed licenses, the public registry alone, and one build of each package.

use std::collections::BTreeSet;
use std::process::Command;

use crate::root;

/// The output of a Cargo command in the workspace.
pub(crate) fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The lines of `cargo tree`. For this system and the default features, it needs no package that a build has not downloaded.
pub(crate) fn tree(arguments: &[&str]) -> BTreeSet<String> {
    let text = cargo(&[&["tree", "--prefix", "none", "--locked", "--color", "never"], arguments].concat());
    text.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").into()).collect()
}

/// The licenses that `deny.toml` allows.
fn allowed_licenses() -> Vec<String> {
    let text = std::fs::read_to_string(root().join("deny.toml")).expect("the file can be read");
    let (_, list) = text.split_once("allow = [").expect("it lists licenses");
    let (list, _) = list.split_once(']').expect("the list ends");
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The same rules as `cargo deny check licenses sources`, for machines without `cargo-deny`.
///
/// `.ci/run` sets `SWIMRING_TEST_TARGET=all`, which downloads the packages of other systems and checks them too.
#[test]
fn every_dependency_has_an_allowed_license_and_comes_from_the_registry() {
    let target = std::env::var("SWIMRING_TEST_TARGET").ok();
    let mut arguments = vec!["--workspace", "--format", "{p}|{l}"];
    if let Some(target) = &target {
        arguments.extend(["--target", target]);
    }
    let packages = tree(&arguments);
    let allowed = allowed_licenses();
    assert!(packages.len() > 100 && allowed.len() > 3, "{} packages, {allowed:?}", packages.len());
    for package in packages {
        let (name, license) = package.rsplit_once('|').expect("the line has that format");
        let expression = spdx::Expression::parse_mode(license, spdx::ParseMode::LAX)
            .unwrap_or_else(|problem| panic!("the license of {name}: {problem}"));
        let is_allowed = |term: &spdx::LicenseReq| allowed.contains(&term.to_string());
        assert!(expression.evaluate(is_allowed), "{name} has the license {license}");
    }

    let locked = std::fs::read_to_string(root().join("Cargo.lock")).expect("the file can be read");
    for source in locked.lines().filter_map(|line| line.strip_prefix("source = \"")) {
        assert!(source.starts_with("registry+"), "a package comes from {source}");
    }
}

/// Cargo builds a package again for each set of features, and with it all packages that depend on it.
#[test]
fn the_tests_and_the_simulator_reuse_the_build_of_the_command() {
    let builds = |selection, edges| tree(&[selection, "--edges", edges, "--format", "{p} with {f}"]);
    let of_command = builds("--package=swimring", "normal,build");
    for others in [builds("--workspace", "normal,build,dev"), builds("--package=swimring-sim", "normal,build")] {
        let rebuilt = Vec::from_iter(of_command.difference(&others));
        assert!(
            rebuilt.is_empty(),
            "these get further features, which `default` in node/Cargo.toml needs too: {rebuilt:#?}"
        );
    }
}
