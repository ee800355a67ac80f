//! Values in real processes, read and written over HTTP.
//!
//! The tests that are ignored do what `tests/kit/values.rs` does, at the size of a real service:
//! `.ci/long values`.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, RwLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::harness::testbed::NAMES;
use crate::harness::{Node, PROGRAM, TIMEOUT, Testbed, eventually, http_request, text, wait_for_agreement};

const CLIENTS: usize = 4;
/// How many threads read all values after each step.
const READERS: usize = 8;

/// Clients that read and write all the time, through all nodes that are in their list.
struct Clients {
    /// Each node's name and HTTP address.
    nodes: RwLock<Vec<(&'static str, String)>>,
    /// For each key, the number of the last value that was sent, and of the last one that was acknowledged.
    keys: Vec<(AtomicU64, AtomicU64)>,
    bytes: usize,
    is_over: AtomicBool,
    /// What went wrong.
    faults: Mutex<Vec<String>>,
    /// The writes whose outcome is unknown, and why.
    unknown: Mutex<Vec<String>>,
    took: Mutex<Vec<Duration>>,
}

impl Clients {
    fn value(&self, key: usize, number: u64) -> String {
        let head = format!("{key}:{number}:");
        let padding = self.bytes.saturating_sub(head.len());
        head + &"x".repeat(padding)
    }

    /// Sends a request to one of the nodes, as a load balancer does. Returns the answer's status and body.
    fn ask(&self, method: &str, key: usize, body: &str, turn: usize) -> Result<(u16, String), String> {
        for attempt in turn.. {
            let (name, address) = {
                let nodes = self.nodes.read().expect("no thread panics");
                nodes[attempt % nodes.len()].clone()
            };
            // A node that does not listen has not got the request.
            let Ok(stream) = TcpStream::connect(&address) else { continue };
            let begun = Instant::now();
            let answer = http_request(stream, method, &format!("/kv/k{key}"), &[], body.as_bytes());
            self.took.lock().expect("no thread panics").push(begun.elapsed());
            let is_listed =
                || self.nodes.read().expect("no thread panics").iter().any(|(_, listed)| *listed == address);
            return match answer {
                Some(answer) => Ok((answer.status, text(&answer.body))),
                None if method == "GET" && !is_listed() => continue,
                None => Err(format!("{name} closed the connection")),
            };
        }
        unreachable!("it tries without end")
    }

    fn write(&self, key: usize, turn: usize) {
        let (sent, acknowledged) = &self.keys[key];
        let number = sent.fetch_add(1, SeqCst) + 1;
        match self.ask("PUT", key, &self.value(key, number), turn) {
            Ok((204, _)) => acknowledged.store(number, SeqCst),
            Ok((504, why)) | Err(why) => self.unknown.lock().expect("no thread panics").push(why),
            Ok((status, body)) => self.note(format!("put of key {key}: {status} {body}")),
        }
    }

    fn read(&self, key: usize, turn: usize) {
        let (sent, acknowledged) = &self.keys[key];
        let earliest = acknowledged.load(SeqCst);
        match self.ask("GET", key, "", turn) {
            Ok((200, body)) => {
                let number = body.split(':').nth(1).and_then(|number| number.parse().ok()).unwrap_or(0);
                if number < earliest || number > sent.load(SeqCst) || body != self.value(key, number) {
                    let start: String = body.chars().take(20).collect();
                    self.note(format!("key {key} is {start:?} after value {earliest} was acknowledged"));
                }
            }
            Ok((404, _)) if earliest == 0 => {}
            other => self.note(format!("get of key {key}, last value {earliest}: {other:?}")),
        }
    }

    fn note(&self, fault: String) {
        self.faults.lock().expect("no thread panics").push(fault);
    }

    fn run(&self, client: usize) {
        let mut turn = client;
        let mut state = client as u64 + 1;
        while !self.is_over.load(SeqCst) {
            turn += 1;
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let key = (state >> 33) as usize % self.keys.len();
            if turn.is_multiple_of(3) {
                // Each key has one writer, so that it knows the order of its values.
                self.write(key / CLIENTS * CLIENTS + client, turn);
            } else {
                self.read(key, turn);
            }
            std::thread::park_timeout(Duration::from_millis(2));
        }
    }
}

/// A cluster whose values are read and written all the time.
pub(crate) struct Cluster {
    testbed: Testbed,
    /// The program of the nodes that start from now on.
    program: PathBuf,
    nodes: Vec<(&'static str, Node)>,
    clients: Arc<Clients>,
    threads: Vec<JoinHandle<()>>,
}

impl Cluster {
    /// Starts nodes, and writes all values through the first one. The number of keys is a multiple of [`CLIENTS`].
    fn new(size: usize, keys: usize, bytes: usize) -> Self {
        Self::of_program(Path::new(PROGRAM), size, keys, bytes)
    }

    /// Like [`new`](Self::new), with the program of any release.
    pub(crate) fn of_program(program: &Path, size: usize, keys: usize, bytes: usize) -> Self {
        let clients = Arc::new(Clients {
            nodes: RwLock::default(),
            keys: std::iter::repeat_with(Default::default).take(keys).collect(),
            bytes,
            is_over: AtomicBool::new(false),
            faults: Mutex::default(),
            unknown: Mutex::default(),
            took: Mutex::default(),
        });
        let mut cluster =
            Self { testbed: Testbed::new(), program: program.into(), nodes: Vec::new(), clients, threads: Vec::new() };
        for name in &NAMES[..size] {
            cluster.start(name);
        }
        let listed = cluster.clients.nodes.write().expect("no thread panics").split_off(1);
        for key in 0..keys {
            cluster.clients.write(key, 0);
        }
        cluster.clients.nodes.write().expect("no thread panics").extend(listed);
        let run = |client| {
            let clients = Arc::clone(&cluster.clients);
            std::thread::spawn(move || clients.run(client))
        };
        cluster.threads = (0..CLIENTS).map(run).collect();
        cluster
    }

    /// Nodes run `program` from their next start on.
    pub(crate) fn install(&mut self, program: &Path) {
        self.program = program.into();
    }

    fn start(&mut self, name: &'static str) {
        let seeds: Vec<&Node> = self.nodes.iter().map(|(_, node)| node).take(2).collect();
        let node = self.testbed.start_program(&self.program, name, &seeds, &[]);
        let address = node.http_stream().peer_addr().expect("it is connected").to_string();
        self.nodes.push((name, node));
        self.agree(self.nodes.len());
        self.clients.nodes.write().expect("no thread panics").push((name, address));
    }

    fn agree(&self, owners: usize) {
        wait_for_agreement(&self.nodes.iter().map(|(_, node)| node).collect::<Vec<_>>(), owners);
    }

    /// Takes a node out of the clients' list.
    fn remove(&mut self, name: &str) -> Node {
        self.clients.nodes.write().expect("no thread panics").retain(|(listed, _)| *listed != name);
        let at = self.nodes.iter().position(|(held, _)| *held == name).expect("it runs");
        self.nodes.remove(at).1
    }

    pub(crate) fn restart(&mut self, name: &'static str) {
        self.remove(name).stop();
        self.start(name);
    }

    /// Waits until no values move, and all have their copies.
    fn rest(&self) -> Duration {
        let begun = Instant::now();
        for (name, node) in &self.nodes {
            eventually(&format!("all values of {name} have their copies"), TIMEOUT * 3, || {
                let data = node.admin_get("/data")?;
                ["claiming", "copying", "offering", "checking"].iter().all(|field| data[field] == 0).then_some(())
            });
        }
        begun.elapsed()
    }

    /// Reads all values, and fails if anything went wrong since the last time.
    pub(crate) fn check(&self, step: &str) {
        let mut took = std::mem::take(&mut *self.clients.took.lock().expect("no thread panics"));
        std::thread::scope(|scope| {
            let read = |part| {
                for key in (part..self.clients.keys.len()).step_by(READERS) {
                    self.clients.read(key, key);
                }
            };
            for part in 0..READERS {
                _ = scope.spawn(move || read(part));
            }
        });
        let faults = std::mem::take(&mut *self.clients.faults.lock().expect("no thread panics"));
        took.sort_unstable();
        let of = |part: f64| took.get((took.len() as f64 * part) as usize).copied().unwrap_or_default();
        self.clients.took.lock().expect("no thread panics").clear();
        let unknown = std::mem::take(&mut *self.clients.unknown.lock().expect("no thread panics"));
        println!("{step}: {} calls, 99 % in {:?}, 99.9 % in {:?}", took.len(), of(0.99), of(0.999));
        if !step.starts_with("crash") {
            assert_eq!(unknown, [""; 0], "{step}: no write fails in planned changes");
        }
        assert!(faults.is_empty(), "{step}: {} faults, {:?}", faults.len(), &faults[..faults.len().min(5)]);
    }

    /// Restarts every node in turn, cordons one and takes it back, adds one, and doubles the weight of another.
    fn change_everything(&mut self, size: usize) {
        for name in &NAMES[..size] {
            self.restart(name);
            self.check(&format!("restart of {name}"));
        }
        let admin = |cluster: &Self, path: &str| {
            let (_, node) = cluster.nodes.first().expect("there are nodes");
            let answer = node.admin_http("POST", path, b"");
            assert!([200, 204].contains(&answer.status), "{}", text(&answer.body));
        };
        admin(self, "/cordon");
        self.agree(size - 1);
        self.check("cordon");
        admin(self, "/uncordon");
        self.agree(size);
        self.check("uncordon");
        self.start(NAMES[size]);
        self.check("join");
        admin(self, "/weigh?weight=2");
        self.agree(size + 1);
        self.check("weight");
        self.remove(NAMES[size]).stop();
        admin(self, "/weigh?weight=1");
        self.check("leave");
    }

    /// Kills a node, and starts it again without its memory.
    pub(crate) fn crash(&mut self, name: &'static str) {
        self.rest();
        self.remove(name).kill();
        for (_, other) in &self.nodes {
            other.wait_for_state(name, "down");
        }
        let rest = self.rest();
        self.check(&format!("crash of {name}, copies complete {rest:?} after it was noticed"));
        self.start(name);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.clients.is_over.store(true, SeqCst);
        for thread in self.threads.drain(..) {
            _ = thread.join();
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_new_node_is_ready_once_it_has_the_values_of_its_keys() {
    let mut cluster = Cluster::new(1, 400, 256 << 10);
    let (_, first) = &cluster.nodes[0];
    let second = cluster.testbed.start("b", &[first]);
    let data = eventually("the node is ready", TIMEOUT, || {
        let answer = http_request(second.http_stream(), "GET", "/readyz", &[], b"")?;
        (answer.status == 200).then(|| second.admin_get("/data"))?
    });
    assert_eq!(data["claiming"], 0, "{data}");
    assert!(data["entries"].as_u64() > Some(300), "{data}");
    cluster.nodes.push(("b", second));
}

#[test]
#[ignore = "takes minutes"]
fn planned_changes_three_times_with_10_000_values() {
    let mut cluster = Cluster::new(5, 10_000, 1_024);
    for _ in 0..3 {
        cluster.change_everything(5);
    }
}

#[test]
#[ignore = "takes minutes"]
fn ten_crashes_with_10_000_values() {
    let mut cluster = Cluster::new(5, 10_000, 1_024);
    for crash in 0..10 {
        cluster.crash(NAMES[crash % 5]);
    }
}
