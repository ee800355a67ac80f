//! Runs the commands of README.md and docs/start.md in a shell, with the programs that are already built and with free ports.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::{NamedTempFile, TempDir};

use crate::harness::example::program;
use crate::harness::{PROGRAM, TIMEOUT, eventually, free_port_pair, wait_until};

const README: &str = include_str!("../../../README.md");
const START: &str = include_str!("../../../docs/start.md");
const QUICK_START: &str = "Quick start";
const EXAMPLE: &str = "In your own program";
const BY_HAND: &str = "Three nodes by hand";
/// The commands of all other sections of README.md, which other checks cover.
const NOT_RUN: [&str; 5] = [
    // The release workflow runs these two, and `development.rs` runs the program with the image's variables.
    "docker build -f docs/deploy/Containerfile -t swimring:0.1.7 .",
    "docker run --rm -p 127.0.0.1:6379:6379 -p 127.0.0.1:9090:9090 -e SWIMRING_REDIS_PASSWORD=secret swimring:0.1.7 dev",
    // `sim/tests/command.rs` runs it, and compares the figures of its plan with the table below it.
    "cargo run -p swimring-sim -- demo",
    // `demo.rs` runs demos.
    "cargo run -- demo",
    // That runs this test.
    "cargo test --workspace",
];
/// What replaces the commands that would compile.
const BUILT: [(&str, &str); 4] = [
    ("cargo build", "true"),
    ("cargo run --example hello --", "hello"),
    ("cargo run --", "swimring"),
    ("target/debug/swimring", "swimring"),
];
const PORTS: [u16; 9] = [7946, 7956, 7966, 8001, 8002, 8081, 8082, 8083, 9090];

fn section(title: &str) -> &'static str {
    [README, START]
        .iter()
        .flat_map(|page| page.split("\n## "))
        .find(|section| section.starts_with(title))
        .expect("a page has the section")
}

fn blocks(text: &'static str, language: &str) -> Vec<&'static str> {
    let fenced = text.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// A reader's machine: a home directory with the programs in `bin`, and an empty directory for the `clone`.
struct Laptop {
    home: TempDir,
    /// What replaces each of `PORTS`.
    ports: [u16; PORTS.len()],
}

impl Laptop {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory can be created");
        let laptop = Self { home, ports: PORTS.map(|_| free_port_pair()) };
        for directory in ["bin", "clone"] {
            fs::create_dir(laptop.path_to(directory)).expect("the home is writable");
        }
        symlink(PROGRAM, laptop.path_to("bin/swimring")).expect("the home is writable");
        symlink(program("hello"), laptop.path_to("bin/hello")).expect("the home is writable");
        laptop
    }

    fn path_to(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn substitute(&self, commands: &str) -> String {
        let mut commands = commands.to_owned();
        for (printed, built) in BUILT {
            commands = commands.replace(printed, built);
        }
        for (printed, free) in PORTS.iter().zip(self.ports) {
            commands = commands.replace(&format!(":{printed}"), &format!(":{free}"));
        }
        assert!(!commands.contains("cargo"), "{commands}");
        commands
    }

    /// Starts a shell that ends at the first command that fails.
    fn shell(&self, directory: &str, commands: &str) -> Shell {
        let output = NamedTempFile::new_in(&self.home).expect("the home is writable");
        let append = || File::options().append(true).open(&output).expect("the file exists");
        let path = std::env::var("PATH").expect("PATH is set");
        let process = Command::new("sh")
            .args(["-ec", &self.substitute(commands)])
            .current_dir(self.path_to(directory))
            .env_clear()
            .env("PATH", format!("{}:{path}", self.path_to("bin").display()))
            .env("HOME", self.home.path())
            .env("TMPDIR", self.home.path())
            // The default port has to be replaced too.
            .env("SWIMRING_DEFAULT_LISTEN", self.substitute("127.0.0.1:7946"))
            .stdin(Stdio::null())
            .stdout(append())
            .stderr(append())
            .process_group(0)
            .spawn()
            .expect("the shell starts");
        Shell { process, output }
    }

    fn run(&self, directory: &str, commands: &str) -> String {
        let mut shell = self.shell(directory, commands);
        assert!(shell.succeeds(), "{commands}");
        shell.output()
    }

    /// Creates a file `NAME.token` with the token of a new cluster.
    fn create_token(&self, name: &str) {
        self.run(".", &format!("swimring certs ca --cluster hello --out {name}"));
        self.run(".", &format!("swimring certs token --ca {name} > {name}.token"));
    }

    fn assert_clone_is_clean(&self) {
        let files: Vec<_> = fs::read_dir(self.path_to("clone")).expect("the directory exists").collect();
        assert!(files.is_empty(), "git would add {files:?}");
    }
}

/// A shell with all that it has started. They are killed at the end of the test.
struct Shell {
    process: Child,
    output: NamedTempFile,
}

impl Shell {
    fn output(&self) -> String {
        fs::read_to_string(&self.output).expect("the output is text")
    }

    fn succeeds(&mut self) -> bool {
        let status = || self.process.try_wait().expect("the shell is a child");
        eventually("the shell ends", 3 * TIMEOUT, status).success()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // This fails if all have ended.
        _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}

#[test]
fn the_first_example_is_the_file() {
    let (_header, code) = include_str!("../../examples/hello.rs").split_once("\n\n").unwrap();
    assert_eq!(blocks(README, "rust,no_run")[0], code);
}

#[test]
fn every_command_is_run_or_listed_and_can_be_pasted_into_zsh() {
    let run = [QUICK_START, EXAMPLE].map(|title| blocks(section(title), "sh")).concat();
    let all = blocks(README, "sh");
    let others: Vec<&str> = all.iter().filter(|block| !run.contains(block)).flat_map(|block| block.lines()).collect();
    assert_eq!(others, NOT_RUN);
    assert!(!all.concat().contains('#'), "an interactive zsh takes a comment for arguments");
}

#[test]
fn the_quick_start_stores_a_value() {
    let laptop = Laptop::new();
    let [start, write, read] = blocks(section(QUICK_START), "sh")[..] else { panic!("three blocks are expected") };
    let dev = laptop.shell("clone", start);
    wait_until("the cluster runs", || dev.output().contains("Ctrl-C"));
    laptop.run("clone", write);
    assert_eq!(laptop.run("clone", read).trim(), "hello");
    laptop.assert_clone_is_clean();
}

#[test]
fn both_instances_of_the_example_reach_the_same_owner_also_a_second_time() {
    let laptop = Laptop::new();
    let [starts, requests] = blocks(section(EXAMPLE), "sh")[..] else { panic!("two blocks are expected") };
    for _ in 0..2 {
        let instances = Vec::from_iter(starts.lines().map(|start| laptop.shell("clone", &format!("exec env {start}"))));
        wait_until("both listen", || instances.iter().all(|instance| instance.output().contains("http://")));
        // A reader takes longer to open the next shell than the instances take to meet.
        laptop.run("clone", "for node in n2 n1; do swimring check --wait 30 --admin $node; done");
        let output = laptop.run("clone", requests);
        let answers: Vec<&str> = output.lines().filter(|line| line.ends_with(" owns lobby")).collect();
        assert!(matches!(answers[..], [one, other] if one == other), "{output}");
    }
    laptop.assert_clone_is_clean();
}

#[test]
fn three_nodes_by_hand_share_a_value_also_a_second_time() {
    let laptop = Laptop::new();
    let [setup, a, b, c, usage] = blocks(section(BY_HAND), "sh")[..] else { panic!("five blocks are expected") };
    for _ in 0..2 {
        laptop.run("clone", setup);
        let _nodes = [a, b, c].map(|node| laptop.shell("try-swimring", &format!("exec {node}")));
        // A reader takes longer to open the next shell than the nodes take to join.
        laptop.run("try-swimring", "for node in a b c; do swimring check --wait 30 --admin $node.sock; done");
        let output = laptop.run("try-swimring", usage);
        assert!(output.contains("200 OK") && output.contains("\r\n\r\nhello"), "{output}");
    }
    laptop.assert_clone_is_clean();
}

#[test]
fn the_errors_of_the_example_name_the_way_out() {
    let laptop = Laptop::new();
    laptop.create_token("own");
    let first = "SWIMRING_TOKEN_FILE=own.token SWIMRING_NAME=a SWIMRING_LISTEN=127.0.0.1:7946";
    let _first = laptop.shell(".", &format!("{first} SWIMRING_ADMIN=a.sock hello 127.0.0.1:8001"));
    wait_until("the first instance runs", || laptop.path_to("a.sock").exists());
    for (command, advice) in [
        ("hello".into(), "SWIMRING_DEV=1"),
        ("hello 127.0.0.1:0".into(), "swimring certs token"),
        (format!("{first} hello 127.0.0.1:8001"), "another IP:PORT"),
        (format!("{first} hello 127.0.0.1:0"), "SWIMRING_LISTEN"),
        (format!("{first} SWIMRING_LISTEN=127.0.0.1:0 hello 127.0.0.1:0"), "SWIMRING_NAME"),
    ] {
        let mut shell = laptop.shell(".", &command);
        assert!(!shell.succeeds() && shell.output().contains(advice), "{command}");
    }
}

#[test]
fn an_instance_with_another_token_says_so_without_a_log() {
    let laptop = Laptop::new();
    laptop.create_token("own");
    laptop.create_token("other");
    let _seed = laptop.shell(".", "SWIMRING_TOKEN_FILE=own.token SWIMRING_LISTEN=127.0.0.1:7946 hello 127.0.0.1:0");
    let variables = "SWIMRING_TOKEN_FILE=other.token SWIMRING_LISTEN=127.0.0.1:0 SWIMRING_SEED=127.0.0.1:7946";
    let _stranger = laptop.shell(".", &format!("{variables} SWIMRING_ADMIN=b.sock hello 127.0.0.1:0"));
    let health = || laptop.run(".", "swimring health --admin b.sock || true");
    wait_until("the token is named", || health().contains("the same token"));
}

#[test]
fn an_instance_on_all_addresses_says_without_a_log_that_its_start_waits_for_a_seed() {
    let laptop = Laptop::new();
    laptop.create_token("own");
    let variables = "SWIMRING_TOKEN_FILE=own.token SWIMRING_LISTEN=0.0.0.0:0 SWIMRING_SEED_FILE=absent-seeds";
    let shell = laptop.shell(".", &format!("{variables} hello 127.0.0.1:0"));
    wait_until("the file is named", || shell.output().contains("absent-seeds"));
}

#[test]
fn an_instance_warns_of_a_misspelt_variable_without_a_log() {
    let laptop = Laptop::new();
    let shell = laptop.shell(".", "SWIMRING_DEV=1 SWIMRING_MAJORTY=1 hello");
    wait_until("the variable is named", || shell.output().contains("did you mean SWIMRING_MAJORITY?"));
}
