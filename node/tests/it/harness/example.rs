//! Finds and starts the programs in `examples`.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;

use super::{PROGRAM, Process, TIMEOUT, text};

/// A running example that serves HTTP.
pub(crate) struct Example {
    pub(crate) process: Process,
    pub(crate) http: String,
    pub(crate) gossip: String,
}

impl Example {
    /// Starts the command, and waits until it prints `http://ADDRESS gossip ADDRESS`.
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut process = Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()));
        let output = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (sender, first_line) = mpsc::channel();
        std::thread::spawn(move || sender.send(output.lines().map_while(Result::ok).next()));
        let line = first_line.recv_timeout(TIMEOUT).ok().flatten().expect("the process prints its addresses");
        let (url, gossip) = line.split_once(" gossip ").expect("it prints two addresses");
        let http = url.strip_prefix("http://").expect("the first one is a URL");
        Self { process, http: http.into(), gossip: gossip.into() }
    }
}

/// The variables of an instance with an identity directory, on free ports.
pub(crate) fn variables(identity: String, seed: Option<&Example>) -> [(&'static str, String); 3] {
    let seed = seed.map(|seed| seed.gossip.clone()).unwrap_or_default();
    [("SWIMRING_IDENTITY", identity), ("SWIMRING_LISTEN", "127.0.0.1:0".into()), ("SWIMRING_SEED", seed)]
}

/// The Cargo profile with which these tests were built.
pub(crate) fn profile() -> &'static str {
    match PROGRAM.rsplit('/').nth(1).expect("programs are in target/PROFILE") {
        "debug" => "test",
        other => other,
    }
}

/// The path of an example's binary. Cargo builds examples together with all tests, but not for a single test target;
/// then this builds it.
pub(crate) fn program(name: &str) -> PathBuf {
    let directory = Path::new(PROGRAM).parent().expect("programs are in target/PROFILE");
    let program = directory.join("examples").join(name);
    if !program.exists() {
        let mut build = Command::new(env!("CARGO"));
        build.args(["build", "--locked", "--example", name, "--profile", profile()]);
        build.arg("--target-dir").arg(directory.join(".."));
        let built = build.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("cargo runs");
        assert!(built.status.success(), "{}", text(&built.stderr));
    }
    program
}
