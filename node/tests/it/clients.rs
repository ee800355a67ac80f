//! Client libraries of other languages, as the registries have them, at three nodes.
//!
//! `.ci/long clients` runs these tests.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::client_ports::restart;
use crate::harness::redis::{REDIS, talk};
use crate::harness::{Node, Testbed, eventually, wait_until};

/// Sidekiq looks for scheduled jobs only after up to 15 s, and RQ forks for each job.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(120);

/// A program that is killed with its children at the end of the test.
struct ProcessGroup(Child);

impl ProcessGroup {
    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("it is a child")
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        _ = self.0.wait();
    }
}

/// Runs a program in a copy of `tests/clients`, with the ports of two nodes as its last arguments.
struct Clients {
    testbed: Testbed,
    nodes: [Node; 3],
    ports: [String; 2],
}

impl Clients {
    fn new() -> Self {
        Self::with_options(REDIS)
    }

    fn with_majority() -> Self {
        let clients = Self::with_options(&[REDIS, &["--majority", "--expect", "3"]].concat());
        let (code, report) = clients.nodes[0].ask(&["check", "--wait", "60"]);
        assert_eq!(code, Some(0), "{report}");
        clients
    }

    fn with_options(options: &[&str]) -> Self {
        let testbed = Testbed::new();
        let [a, b, c] = testbed.cluster(options);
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

    fn install_for_node_js(&self) {
        self.run("npm", &["install", "--no-audit", "--no-fund", "--loglevel=error"]);
    }

    fn install_for_python(&self) {
        self.run("python3", &["-m", "venv", "venv"]);
        self.run("venv/bin/pip", &["install", "--quiet", "--requirement", "requirements.txt"]);
    }

    /// Runs a script as a producer, and with the argument `work` as a worker. Both use `b`, while the queue's owner `c` is killed.
    ///
    /// The producer checks the library's features, and then adds the jobs 1, 2 and so on until the file `over` exists. It
    /// writes their count to `added`. The job N creates the file `done/N`.
    fn check_queue(&mut self, program: &str, script: &str) {
        let done = self.testbed.path.join("done");
        std::fs::create_dir(&done).expect("the directory can be created");
        let count_done = || std::fs::read_dir(&done).expect("it can be listed").count();
        let tag = format!("{{{}}}", self.nodes[0].key_of("c"));
        let mut command = Command::new(program);
        command.arg(script).current_dir(&self.testbed.path).stdin(Stdio::null()).process_group(0);
        command.env("PORT", &self.ports[0]).env("TAG", &tag).env("RQ_KEY_PREFIX", &tag);
        let mut producer = ProcessGroup(command.spawn().expect("the producer starts"));
        let mut worker = ProcessGroup(command.arg("work").spawn().expect("the worker starts"));
        let mut wait_for_jobs = |count: usize| {
            eventually(&format!("{count} jobs have run"), QUEUE_TIMEOUT, || {
                assert_eq!(worker.exit_status(), None, "the worker has exited");
                (count_done() >= count).then_some(())
            });
        };

        wait_for_jobs(50);
        self.nodes[2].kill();
        wait_for_jobs(count_done() + 50);
        std::fs::write(self.testbed.path.join("over"), "").expect("the file can be written");
        let status = eventually("the producer ends", QUEUE_TIMEOUT, || producer.exit_status());
        assert!(status.success(), "the producer has failed: {status}");
        let added = std::fs::read_to_string(self.testbed.path.join("added")).expect("the producer has written it");
        wait_for_jobs(added.parse().expect("it is a number"));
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
    clients.install_for_node_js();
    let [first, second] = clients.ports.clone();
    clients.run_during_restarts("node", &["restarts.mjs", &first, &second], &format!("redis5:{second}:3"));
}

#[test]
#[ignore = "needs Python and its registry"]
fn restarts_cost_redis_py_no_error() {
    let mut clients = Clients::new();
    clients.install_for_python();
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
    clients.install_for_node_js();
    clients.run("node", &["clients.mjs", &clients.ports[0], &clients.ports[1]]);
}

#[test]
#[ignore = "needs Python and its registry"]
fn libraries_for_python_work_unmodified() {
    let clients = Clients::new();
    clients.install_for_python();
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

#[test]
#[ignore = "needs npm and its registry"]
fn bullmq_works_and_loses_no_job_in_a_crash() {
    let mut clients = Clients::with_majority();
    clients.install_for_node_js();
    clients.check_queue("node", "queue_bullmq.mjs");
}

#[test]
#[ignore = "needs Ruby with Sidekiq"]
fn sidekiq_works_and_loses_no_job_in_a_crash() {
    let mut clients = Clients::with_majority();
    clients.check_queue("ruby", "queue_sidekiq.rb");
}

#[test]
#[ignore = "needs Python and its registry"]
fn celery_works_and_loses_no_job_in_a_crash() {
    let mut clients = Clients::with_majority();
    clients.install_for_python();
    clients.check_queue("venv/bin/python", "queue_celery.py");
}

#[test]
#[ignore = "needs Python and its registry"]
fn rq_works_and_loses_no_job_in_a_crash() {
    let mut clients = Clients::with_majority();
    clients.install_for_python();
    clients.check_queue("venv/bin/python", "queue_rq.py");
}
