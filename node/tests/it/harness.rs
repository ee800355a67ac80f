//! Starts real nodes for a test, and asks them over their admin sockets and HTTP.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use rcgen::{CertificateParams, Issuer, KeyPair, SanType};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::Value;
use swimring_runtime::transport::file_limit;

/// The `swimring` program that was built with these tests.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_swimring");

/// The `swimring` command, without any `SWIMRING_` variable of the caller's environment.
pub(crate) fn swimring() -> Command {
    swimring_at(Path::new(PROGRAM))
}

fn swimring_at(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SWIMRING_")) {
        command.env_remove(name);
    }
    command.env_remove("XDG_RUNTIME_DIR");
    command
}

/// Runs `swimring` with these arguments and waits until it exits.
pub(crate) fn run(arguments: &[&str]) -> Output {
    swimring().args(arguments).stdin(Stdio::null()).output().expect("the command runs")
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Polls `check` until it returns a value. Panics after `timeout`, naming `what` it waited for.
pub(crate) fn eventually<T>(what: &str, timeout: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(seen) = check() {
            return seen;
        }
        assert!(begun.elapsed() < timeout, "waited {timeout:?} for: {what}");
        // Many checks start a process or ask all nodes, so a long wait checks less often.
        std::thread::park_timeout((begun.elapsed() / 5).clamp(Duration::from_millis(20), Duration::from_millis(200)));
    }
}

/// How long a test waits for something that normally takes a moment. Test machines can be very slow.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// The temporary directory, unless it leaves too little room for the paths of sockets, as that of macOS does.
fn short_temp_dir() -> PathBuf {
    let usual = std::env::temp_dir();
    if usual.as_os_str().len() <= 24 { usual } else { "/tmp".into() }
}

/// A temporary directory with a CA in `ca`, in which a test issues identities and starts nodes. Removed at the end of the test.
pub(crate) struct Testbed {
    pub(crate) path: PathBuf,
}

impl Testbed {
    pub(crate) fn new() -> Self {
        // All tests share the limit, and some open hundreds of connections.
        file_limit::raise();
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = short_temp_dir().join(format!("swimring-it-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&path).expect("the directory can be created");
        let testbed = Self { path };
        testbed.create_ca("ca", "test");
        testbed
    }

    pub(crate) fn path_to(&self, name: &str) -> String {
        self.path.join(name).to_string_lossy().into_owned()
    }

    pub(crate) fn create_ca(&self, directory: &str, cluster: &str) {
        let output = run(&["certs", "ca", "--cluster", cluster, "--out", &self.path_to(directory)]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    /// Issues an identity for the node `name` into `directory`.
    pub(crate) fn issue(&self, ca: &str, name: &str, directory: &str, days: &str) {
        let ca = self.path_to(ca);
        let out = self.path_to(directory);
        let output = run(&["certs", "issue", "--ca", &ca, "--name", name, "--out", &out, "--days", days]);
        assert!(output.status.success(), "{}", text(&output.stderr));
    }

    /// Issues an identity for a node of another cluster that uses the same CA.
    pub(crate) fn issue_for_cluster(&self, ca: &str, cluster: &str, name: &str, directory: &str) {
        self.issue(ca, name, directory, "2");
        self.replace_certificate(ca, cluster, name, directory, Duration::from_secs(86_400));
    }

    /// Replaces the certificate in `directory` by one that expires after `valid`.
    pub(crate) fn replace_certificate(&self, ca: &str, cluster: &str, name: &str, directory: &str, valid: Duration) {
        let read = |file: &str| std::fs::read_to_string(self.path.join(ca).join(file)).expect("the file exists");
        let key = KeyPair::from_pem(&read("ca.key")).expect("the key is valid");
        let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), key).expect("the CA certificate is valid");
        let own = std::fs::read_to_string(self.path.join(directory).join("node.key")).expect("the file exists");
        let mut params = CertificateParams::default();
        let uri = format!("swimring://{cluster}/{name}").try_into().expect("a URI is ASCII");
        params.subject_alt_names.push(SanType::URI(uri));
        params.not_after = time::OffsetDateTime::now_utc() + valid;
        let certificate =
            params.signed_by(&KeyPair::from_pem(&own).expect("the key is valid"), &issuer).expect("the CA can sign");
        std::fs::write(self.path.join(directory).join("node.pem"), certificate.pem()).expect("the file is writable");
    }

    /// Starts the node `name` on free ports. Issues its identity first if there is none yet.
    pub(crate) fn start(&self, name: &str, seeds: &[&Node]) -> Node {
        self.start_program(Path::new(PROGRAM), name, seeds, &[])
    }

    /// Like [`start`](Self::start), with the program of any release, and additional arguments.
    pub(crate) fn start_program(&self, program: &Path, name: &str, seeds: &[&Node], more: &[&str]) -> Node {
        if !Path::new(&self.path_to(name)).exists() {
            self.issue("ca", name, name, "2");
        }
        let seeds: Vec<String> = seeds.iter().map(|seed| seed.gossip.clone()).collect();
        let mut command = swimring_at(program);
        command.args(self.node_command(name, name, &seeds, more).get_args()).stdin(Stdio::null());
        let log = self.path.join(format!("{name}.log"));
        Node::start(command, log.clone())
            .unwrap_or_else(|| panic!("{name} does not start: {:?}", std::fs::read_to_string(log)))
    }

    /// Starts a node with additional arguments. Returns `None` if the process exits before it listens.
    pub(crate) fn start_with(&self, identity: &str, socket: &str, seeds: &[String], more: &[&str]) -> Option<Node> {
        Node::start(self.node_command(identity, socket, seeds, more), self.path.join(format!("{socket}.log")))
    }

    /// The command that starts a node.
    pub(crate) fn node_command(&self, identity: &str, socket: &str, seeds: &[String], more: &[&str]) -> Command {
        let mut command = swimring();
        command.args(["node", "--http", "127.0.0.1:0", "--log-format", "json", "--identity", &self.path_to(identity)]);
        if !more.contains(&"--preset") {
            command.args(["--preset", "local"]);
        }
        if !more.contains(&"--admin") {
            command.args(["--admin", &self.path_to(&format!("{socket}.sock"))]);
        }
        if !more.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        } else if !more.contains(&"--listen-calls") {
            // The default is the port after the one for gossip, which another process may have taken.
            command.args(["--listen-calls", "127.0.0.1:0"]);
        }
        for seed in seeds {
            command.args(["--seed", seed]);
        }
        command.args(more).stdin(Stdio::null());
        command
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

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
    pub(crate) process: Child,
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

/// An HTTP response. `head` is the status line and the headers, in lower case.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Node {
    /// Kills the process and waits until it has exited, so that the next one can lock its state directory.
    pub(crate) fn kill(&mut self) {
        self.process.kill().expect("the process can be killed");
        self.process.wait().expect("the process exits");
    }

    /// Starts a process that prints its addresses as a line of JSON, and writes its stderr to `log`. Returns `None` if it exits
    /// before that.
    pub(crate) fn start(mut command: Command, log: PathBuf) -> Option<Self> {
        let file = std::fs::File::create(&log).expect("the log file can be created");
        command.stderr(file);
        Self::start_keeping_stderr(command, log)
    }

    /// Like [`start`](Self::start), but leaves the command's stderr as it is.
    pub(crate) fn start_keeping_stderr(mut command: Command, log: PathBuf) -> Option<Self> {
        let mut process = command.stdout(Stdio::piped()).spawn().expect("the process starts");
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
        eventually(part, TIMEOUT, || self.log().contains(part).then_some(()));
    }

    /// Sends a GET request to the admin socket. Returns `None` if the node does not answer with JSON.
    pub(crate) fn admin_get(&self, path: &str) -> Option<Value> {
        let stream = UnixStream::connect(&self.admin).ok()?;
        serde_json::from_slice(&http_request(stream, "GET", path, &[], b"")?.body).ok()
    }

    /// The sum of all series of the metric `name` that have these labels.
    pub(crate) fn metric(&self, name: &str, labels: &[(&str, &str)]) -> u64 {
        let page =
            UnixStream::connect(&self.admin).ok().and_then(|stream| http_request(stream, "GET", "/metrics", &[], b""));
        let page = text(&page.expect("the admin endpoint answers").body);
        let has = |line: &str, (label, value): &(&str, &str)| line.contains(&format!("{label}=\"{value}\""));
        let of_name = |line: &&str| line.split(['{', ' ']).next() == Some(name);
        let lines = page.lines().filter(of_name).filter(|line| labels.iter().all(|label| has(line, label)));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    }

    /// Waits until [`metric`](Self::metric) is exactly `count`.
    pub(crate) fn wait_for_metric(&self, name: &str, labels: &[(&str, &str)], count: u64) {
        let what = format!("{name}{labels:?} to be {count}");
        eventually(&what, TIMEOUT, || (self.metric(name, labels) == count).then_some(()));
    }

    /// Waits until [`metric`](Self::metric) is above zero.
    pub(crate) fn wait_for_nonzero_metric(&self, name: &str, labels: &[(&str, &str)]) {
        eventually(&format!("{name}{labels:?}"), TIMEOUT, || (self.metric(name, labels) > 0).then_some(()));
    }

    /// A connection to the key-value service over HTTP.
    pub(crate) fn http_stream(&self) -> TcpStream {
        TcpStream::connect(self.http.as_ref().expect("the node serves HTTP"))
            .expect("the HTTP port accepts connections")
    }

    /// Sends a request to the HTTP port or, if the node has none, to the admin socket.
    pub(crate) fn http(&self, method: &str, path: &str, body: &[u8]) -> Response {
        let answer = match &self.http {
            Some(_) => http_request(self.http_stream(), method, path, &[], body),
            None => http_request(
                UnixStream::connect(&self.admin).expect("the admin socket accepts connections"),
                method,
                path,
                &[],
                body,
            ),
        };
        answer.expect("the node answers")
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> u16 {
        self.http("PUT", &format!("/kv/{key}"), value.as_bytes()).status
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let answer = self.http("GET", &format!("/kv/{key}"), b"");
        (answer.status == 200).then(|| text(&answer.body))
    }

    /// State and phase of the member `name`, as this node sees it.
    pub(crate) fn status_of(&self, name: &str) -> Option<(String, String)> {
        let members = self.admin_get("/members")?;
        let member = members["members"].as_array()?.iter().find(|member| member["name"] == name)?.clone();
        Some((member["state"].as_str()?.to_owned(), member["phase"].as_str()?.to_owned()))
    }

    pub(crate) fn incarnation_of(&self, name: &str) -> Option<String> {
        let members = self.admin_get("/members")?;
        let member = members["members"].as_array()?.iter().find(|member| member["name"] == name)?.clone();
        Some(member["incarnation"].as_str()?.to_owned())
    }

    pub(crate) fn wait_for_state(&self, name: &str, state: &str) {
        let what = format!("{name} {state} at {}", self.admin.display());
        eventually(&what, TIMEOUT, || self.status_of(name).filter(|(seen, _)| seen == state));
    }

    /// Sends a signal. After `STOP`, waits until the process is really stopped.
    pub(crate) fn signal(&self, signal: Signal) {
        let process = Pid::from_child(&self.process);
        kill_process(process, signal).expect("the process runs");
        if signal == Signal::STOP {
            waitpid(Some(process), WaitOptions::UNTRACED).expect("the node is a child of this process");
        }
    }

    /// Waits until the process has exited, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        eventually("the process exits", TIMEOUT, || self.process.try_wait().ok().flatten()).code()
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

/// Sends one HTTP request and reads the response. Returns `None` if there is none.
pub(crate) fn http_request(
    stream: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Option<Response> {
    http_request_to_host(stream, "localhost", method, path, headers, body)
}

/// Like [`http_request`], with another `Host` header.
pub(crate) fn http_request_to_host(
    mut stream: impl Read + Write,
    host: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Option<Response> {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}content-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).ok()?;
    // The server may refuse the body and close before it has read all of it.
    let _ = stream.write_all(body);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let split = answer.windows(4).position(|window| window == b"\r\n\r\n")?;
    let head = text(&answer[..split]).to_lowercase();
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some(Response { status, head, body: answer[split + 4..].to_vec() })
}
