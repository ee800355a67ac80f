//! Compatibility with 0.1.0: this release reads what 0.1.0 wrote, and writes what 0.1.0 can read.
//!
//! `golden/1/README.md` says how the files were made. They never change, and no test writes them. What a later release adds to
//! the wire format is tested with bytes that stand in the test. Those of private types are in unit tests beside the types.
//! `node/tests/it` starts nodes with the files in `golden/saved-1`, and in the folders of later releases.

mod incidents;
mod messages;
mod records;
mod simulator;

use std::path::PathBuf;

/// The path of a file that 0.1.0 wrote.
fn file(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "it/golden/1", name].iter().collect()
}

fn text(name: &str) -> String {
    std::fs::read_to_string(file(name)).expect("the file is part of the repository")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("pairs of hexadecimal digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}
