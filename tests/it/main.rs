//! Tests across crates: simulated scenarios, files of 0.1.0, files for deployments, and the rules that ARCHITECTURE.md
//! states.

mod architecture;
mod dependencies;
mod deploy;
mod golden;
mod links;
mod reference;
mod releases;
mod runbook;
mod scenarios;

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the workspace").into()
}
