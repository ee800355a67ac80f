//! What the workspace is built from: allowed licenses, and the public registry alone.

use std::process::Command;

use crate::root;

/// The licenses that `deny.toml` allows.
fn allowed_licenses() -> Vec<String> {
    let text = std::fs::read_to_string(root().join("deny.toml")).expect("the file can be read");
    let (_, list) = text.split_once("allow = [").expect("it lists licenses");
    let (list, _) = list.split_once(']').expect("the list ends");
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The same rules as `cargo deny check licenses sources`, for machines without `cargo-deny`.
#[test]
fn every_dependency_has_an_allowed_license_and_comes_from_the_registry() {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let packages = metadata["packages"].as_array().expect("it lists packages");
    let allowed = allowed_licenses();
    assert!(packages.len() > 100 && allowed.len() > 3, "{} packages, {allowed:?}", packages.len());
    for package in packages {
        let name = &package["name"];
        let source = package["source"].as_str().unwrap_or("registry+ourselves");
        assert!(source.starts_with("registry+"), "{name} comes from {source}");
        let license = package["license"].as_str().unwrap_or_default();
        let expression = spdx::Expression::parse_mode(license, spdx::ParseMode::LAX)
            .unwrap_or_else(|problem| panic!("the license of {name}: {problem}"));
        let is_allowed = |term: &spdx::LicenseReq| allowed.contains(&term.to_string());
        assert!(expression.evaluate(is_allowed), "{name} has the license {license}");
    }
}
