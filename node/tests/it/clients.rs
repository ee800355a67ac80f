//! Client libraries of other languages, as the registries have them, at three nodes.
//!
//! `.ci/long clients` runs these tests.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::client_ports::restart;
use crate::harness::redis::{REDIS, talk};
use crate::harness::{Node, Testbed, wait_until};

/// Runs a program in a copy of `tests/clients`, with the ports of two nodes as its last arguments.
struct Clients {
    testbed: Testbed,
    nodes: [Node; 3],
    ports: [String; 2],
}

impl Clients {
    fn new() -> Self {
        let testbed = Testbed::new();
        let [a, b, c] = testbed.cluster(REDIS);
        let port =
            |node: &Node| node.redis.as_ref().and_then(|at| at.rsplit(':').next()).expect("it has a port").to_owned();
        let ports = [port(&b), port(&c)];
        for file in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients")).expect("it is there")
        {
            let file = file.expect("it can be listed");
            std::fs::copy(file.path(), testbed.path.join(file.file_name())).expect("it can be copied");
        }
        Self { testbed, nodes: [a, b, c], ports }
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let output = Command::new(program).args(arguments).current_dir(&self.testbed.path).output();
        let output = output.unwrap_or_else(|problem| panic!("{program}: {problem}"));
        let text = [&*output.stdout, &output.stderr].map(String::from_utf8_lossy).concat();
        assert!(output.status.success(), "{program} {arguments:?}: {text}");
        println!("{text}");
        text
    }

    /// Runs a program that uses `key`, and restarts both nodes twice meanwhile.
    fn run_during_restarts(&mut self, program: &str, arguments: &[&str], key: &str) {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(&self.testbed.path).stdout(Stdio::piped()).stderr(Stdio::piped());
        let clients = command.spawn().unwrap_or_else(|problem| panic!("{program}: {problem}"));
        let [a, b, c] = &mut self.nodes;
        wait_until("the clients have begun", || talk(a, &format!("GET {key}")) != "$-1");
        for _ in 0..2 {
            for (node, name) in [(&mut *b, "b"), (&mut *c, "c")] {
                restart(&self.testbed, node, name, &a.gossip);
            }
        }
        std::fs::write(self.testbed.path.join("over"), "").expect("the file can be written");
        let output = clients.wait_with_output().expect("the clients end");
        let text = [&*output.stdout, &output.stderr].map(String::from_utf8_lossy).concat();
        assert!(output.status.success(), "{program} {arguments:?}: {text}");
        println!("{text}");
    }
}

#[test]
#[ignore = "needs npm and its registry"]
fn restarts_cost_libraries_for_node_js_no_error() {
    let mut clients = Clients::new();
    clients.run("npm", &["install", "--no-audit", "--no-fund", "--loglevel=error"]);
    let [first, second] = clients.ports.clone();
    clients.run_during_restarts("node", &["restarts.mjs", &first, &second], &format!("redis5:{second}:3"));
}

#[test]
#[ignore = "needs Python and its registry"]
fn restarts_cost_redis_py_no_error() {
    let mut clients = Clients::new();
    clients.run("python3", &["-m", "venv", "venv"]);
    clients.run("venv/bin/pip", &["install", "--quiet", "--requirement", "requirements.txt"]);
    let [first, second] = clients.ports.clone();
    let key = format!("redis-py:{second}:7");
    clients.run_during_restarts("venv/bin/python", &["restarts.py", &first, &second], &key);
}

#[test]
#[ignore = "needs PHP with its Redis extension"]
fn restarts_cost_phpredis_no_error() {
    let mut clients = Clients::new();
    let port = clients.ports[0].clone();
    clients.run_during_restarts("php", &["restarts.php", &port], &format!("phpredis:{port}:0"));
}

#[test]
#[ignore = "needs npm and its registry"]
fn libraries_for_node_js_work_unmodified() {
    let clients = Clients::new();
    clients.run("npm", &["install", "--no-audit", "--no-fund", "--loglevel=error"]);
    clients.run("node", &["clients.mjs", &clients.ports[0], &clients.ports[1]]);
}

#[test]
#[ignore = "needs Python and its registry"]
fn libraries_for_python_work_unmodified() {
    let clients = Clients::new();
    clients.run("python3", &["-m", "venv", "venv"]);
    clients.run("venv/bin/pip", &["install", "--quiet", "--requirement", "requirements.txt"]);
    clients.run("venv/bin/python", &["clients.py", &clients.ports[0], &clients.ports[1]]);
}

#[test]
#[ignore = "needs PHP with its Redis extension"]
fn sessions_of_php_work_unmodified() {
    let clients = Clients::new();
    for (visit, port) in (1..).zip(clients.ports.iter().cycle().take(4)) {
        let path = format!("session.save_path=tcp://127.0.0.1:{port}");
        let lock = format!("redis.session.locking_enabled={}", visit % 2);
        let visits =
            clients.run("php", &["-d", "session.save_handler=redis", "-d", &path, "-d", &lock, "sessions.php"]);
        assert_eq!(visits.trim(), visit.to_string());
    }
}
