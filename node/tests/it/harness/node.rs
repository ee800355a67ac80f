//! A node in its own process, and how a test asks it: over its admin socket, over HTTP, and with the command.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use super::http::Message;
use super::process::outcome;
use super::{Process, TIMEOUT, eventually, http_request, run, swimring, text, wait_until};

/// A node in its own process, which is killed at the end of the test.
pub(crate) struct Node {
    pub(crate) admin: PathBuf,
    pub(crate) gossip: String,
    /// The addresses where it listens for other nodes: gossip, then calls.
    pub(crate) addresses: Vec<String>,
    pub(crate) http: Option<String>,
    /// The address of `--redis`.
    pub(crate) redis: Option<String>,
    /// The address of `--redis-tls`.
    pub(crate) redis_tls: Option<String>,
    /// The addresses of `--front` and `--front-tls`.
    pub(crate) front: Option<String>,
    pub(crate) front_tls: Option<String>,
    /// The address of `--metrics`.
    pub(crate) metrics: Option<String>,
    log: PathBuf,
    pub(crate) process: Process,
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // A process survives most panics of its tasks, and the test may not notice them otherwise.
        let log = self.log();
        assert!(std::thread::panicking() || !log.contains(" panicked at "), "a node has panicked:\n{log}");
    }
}

impl Node {
    /// Kills the process and waits until it has exited, so that the next one can lock its state directory.
    pub(crate) fn kill(&mut self) {
        self.process.kill().expect("the process can be killed");
        self.process.wait().expect("the process exits");
    }

    /// Starts a process that prints its addresses as a line of JSON, and writes its stderr to `log`. Returns `None` if
    /// it exits before that.
    pub(crate) fn start(mut command: Command, log: PathBuf) -> Option<Self> {
        let file = std::fs::File::create(&log).expect("the log file can be created");
        command.stderr(file);
        Self::start_keeping_stderr(command, log)
    }

    /// Like [`start`](Self::start), but leaves the command's stderr as it is.
    pub(crate) fn start_keeping_stderr(mut command: Command, log: PathBuf) -> Option<Self> {
        let mut process = Process::spawn(command.stdout(Stdio::piped()));
        let output = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let mut lines = output.lines().map_while(Result::ok);
        let Some(announced) = lines.find_map(|line| serde_json::from_str::<Value>(&line).ok()) else {
            let _ = process.wait();
            return None;
        };
        // Keeps reading, so that the process never blocks on a full pipe.
        std::thread::spawn(move || for _line in lines {});
        let field = |key: &str| announced[key].as_str().map(str::to_owned);
        let gossip = field("gossip").expect("every node listens for gossip");
        Some(Self {
            admin: PathBuf::from(field("admin").expect("every node has an admin endpoint")),
            addresses: [Some(gossip.clone()), field("calls")].into_iter().flatten().collect(),
            gossip,
            http: field("http"),
            redis: field("redis"),
            redis_tls: field("redis_tls"),
            front: field("front"),
            front_tls: field("front_tls"),
            metrics: field("metrics"),
            log,
            process,
        })
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until the log contains `part`.
    pub(crate) fn wait_for_log(&self, part: &str) {
        wait_until(part, || self.log().contains(part));
    }

    /// Runs a `swimring` command at this node.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        run(&[arguments, &["--admin", &self.admin.to_string_lossy()]].concat())
    }

    /// The exit code of a command at this node, and everything that it prints.
    pub(crate) fn ask(&self, arguments: &[&str]) -> (Option<i32>, String) {
        outcome(swimring().args(arguments).arg("--admin").arg(&self.admin))
    }

    pub(crate) fn stdout(&self, arguments: &[&str]) -> String {
        text(&self.run(arguments).stdout)
    }

    /// What a command prints with `--json`.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let output = self.run(&[arguments, &["--json"]].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("the output is not JSON: {output:?}"))
    }

    pub(crate) fn admin_http(&self, method: &str, path: &str, body: &[u8]) -> Message {
        let stream = UnixStream::connect(&self.admin).expect("the admin socket accepts connections");
        http_request(stream, method, path, &[], body).expect("the node answers")
    }

    /// Sends a GET request to the admin socket. Returns `None` if the node does not answer with JSON.
    pub(crate) fn admin_get(&self, path: &str) -> Option<Value> {
        let stream = UnixStream::connect(&self.admin).ok()?;
        serde_json::from_slice(&http_request(stream, "GET", path, &[], b"")?.body).ok()
    }

    /// The sum of all series of the metric `name` that have these labels.
    pub(crate) fn metric(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        let page = text(&self.admin_http("GET", "/metrics", b"").body);
        let has = |line: &str, (label, value): &(&str, &str)| line.contains(&format!("{label}=\"{value}\""));
        let of_name = |line: &&str| line.split(['{', ' ']).next() == Some(name);
        let lines = page.lines().filter(of_name).filter(|line| labels.iter().all(|label| has(line, label)));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    /// Waits until [`metric`](Self::metric) is exactly `count`.
    pub(crate) fn wait_for_metric(&self, name: &str, labels: &[(&str, &str)], count: u64) {
        let what = format!("{name}{labels:?} to be {count}");
        wait_until(&what, || self.metric(name, labels) == count);
    }

    /// Waits until [`metric`](Self::metric) is above zero.
    pub(crate) fn wait_for_nonzero_metric(&self, name: &str, labels: &[(&str, &str)]) {
        wait_until(&format!("{name}{labels:?}"), || self.metric(name, labels) > 0);
    }

    /// A connection to the key-value service over HTTP.
    pub(crate) fn http_stream(&self) -> TcpStream {
        TcpStream::connect(self.http.as_ref().expect("the node serves HTTP"))
            .expect("the HTTP port accepts connections")
    }

    /// Sends a request to the HTTP port or, if the node has none, to the admin socket.
    pub(crate) fn http(&self, method: &str, path: &str, body: &[u8]) -> Message {
        if self.http.is_none() {
            return self.admin_http(method, path, body);
        }
        http_request(self.http_stream(), method, path, &[], body).expect("the node answers")
    }

    /// Waits until `/readyz` answers with this status.
    pub(crate) fn wait_for_readyz(&self, status: u16) {
        wait_until(&format!("/readyz answers {status}"), || self.http("GET", "/readyz", b"").status == status);
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> u16 {
        self.http("PUT", &format!("/kv/{key}"), value.as_bytes()).status
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let answer = self.http("GET", &format!("/kv/{key}"), b"");
        (answer.status == 200).then(|| text(&answer.body))
    }

    /// A key that the member `name` owns, as this node sees it.
    pub(crate) fn key_of(&self, name: &str) -> String {
        let lookup = |key: &str| self.admin_get(&format!("/lookup?key={key}")).expect("the node answers");
        (0..1_000).map(|number| format!("key{number}")).find(|key| lookup(key)["owner"] == name).expect("it owns keys")
    }

    /// The member `name` in this node's list.
    pub(crate) fn member(&self, name: &str) -> Option<Value> {
        self.admin_get("/members")?["members"].as_array()?.iter().find(|member| member["name"] == name).cloned()
    }

    /// State and phase of the member `name`, as this node sees it.
    pub(crate) fn status_of(&self, name: &str) -> Option<(String, String)> {
        let member = self.member(name)?;
        Some((member["state"].as_str()?.to_owned(), member["phase"].as_str()?.to_owned()))
    }

    pub(crate) fn incarnation_of(&self, name: &str) -> Option<String> {
        let member = self.member(name)?;
        Some(member["incarnation"].as_str()?.to_owned())
    }

    pub(crate) fn wait_for_state(&self, name: &str, state: &str) {
        let what = format!("{name} {state} at {}", self.admin.display());
        eventually(&what, TIMEOUT, || self.status_of(name).filter(|(seen, _)| seen == state));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.wait_for_exit()
    }

    /// Stops the node gracefully, which has to succeed.
    pub(crate) fn stop(&mut self) {
        stop_all(std::slice::from_mut(self));
    }
}

/// Waits until all nodes have the same view, with exactly `count` members that are alive and ready.
pub(crate) fn wait_for_agreement(nodes: &[&Node], count: usize) {
    eventually(&format!("{} nodes agree on {count} members", nodes.len()), TIMEOUT, || {
        let views: Vec<Value> = nodes.iter().filter_map(|node| node.admin_get("/members")).collect();
        let ready = |view: &Value| {
            let members = view["members"].as_array().map(Vec::as_slice).unwrap_or_default();
            members.iter().filter(|member| member["state"] == "alive" && member["phase"] == "ready").count()
        };
        let same = views.len() == nodes.len()
            && views.iter().all(|view| view["view"] == views[0]["view"] && ready(view) == count);
        same.then_some(())
    });
}

/// Stops all nodes gracefully at the same time, which has to succeed.
pub(crate) fn stop_all(nodes: &mut [Node]) {
    for node in nodes.iter() {
        node.signal(Signal::TERM);
    }
    for node in nodes.iter_mut() {
        assert_eq!(node.wait_for_exit(), Some(0), "{}", node.log());
    }
}
