//! A group of processes with one token and random names grows and shrinks under load.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use swimring::system::{OperatingSystem, System};

use crate::harness::example::profile;
use crate::harness::http::Message;
use crate::harness::node::stop_all;
use crate::harness::{Node, SetOnDrop, Testbed, http_request, text, wait_for_agreement};
use crate::tokens::{start, token_of};

const CHECK_PASSES_WITHIN: Duration = Duration::from_secs(15);
/// The pause of the client between two writes, so that it leaves the CPUs to the nodes.
const CLIENT_PAUSE: Duration = Duration::from_millis(10);

/// Without optimisation, the handshakes and rings of nine new nodes are too much for two cores.
fn join_at_once() -> usize {
    if profile() == "test" { 1 } else { 9 }
}

fn random_below(count: usize) -> usize {
    OperatingSystem.seed() as usize % count
}

/// A client that writes new keys through any node, and reads earlier ones. Each value equals its key.
#[derive(Default)]
struct Client {
    /// The HTTP addresses of the nodes, as a load balancer would have them.
    addresses: Mutex<Vec<String>>,
    is_stopped: AtomicBool,
}

#[derive(Default)]
struct Results {
    acknowledged: Vec<String>,
    /// Acknowledged keys that were absent or had another value.
    lost: Vec<String>,
}

impl Client {
    fn addresses(&self) -> MutexGuard<'_, Vec<String>> {
        self.addresses.lock().expect("nothing panics under the lock")
    }

    fn use_nodes(&self, nodes: &[Node]) {
        *self.addresses() = nodes.iter().filter_map(|node| node.http.clone()).collect();
    }

    fn request(&self, method: &str, key: &str, body: &str) -> Option<Message> {
        let addresses = self.addresses().clone();
        let stream = TcpStream::connect(&addresses[random_below(addresses.len())]).ok()?;
        http_request(stream, method, &format!("/kv/{key}"), &[], body.as_bytes())
    }

    fn run(&self) -> Results {
        let mut results = Results::default();
        while !self.is_stopped.load(Ordering::Relaxed) {
            std::thread::park_timeout(CLIENT_PAUSE);
            let key = format!("{:016x}", OperatingSystem.seed());
            if self.request("PUT", &key, &key).is_none_or(|response| response.status != 204) {
                continue;
            }
            results.acknowledged.push(key);
            let earlier = &results.acknowledged[random_below(results.acknowledged.len())];
            if let Some(response) = self.request("GET", earlier, "")
                && (response.status == 404 || response.status == 200 && text(&response.body) != *earlier)
            {
                results.lost.push(earlier.clone());
            }
        }
        results
    }
}

struct Group {
    nodes: Vec<Node>,
    token: String,
    testbed: Testbed,
}

impl Group {
    /// Starts nodes until there are `count`. The first one is the seed.
    fn grow_to(&mut self, count: usize) {
        while self.nodes.len() < count {
            let name = format!("web-{:08x}", OperatingSystem.seed() as u32);
            let mut arguments = vec!["--http", "127.0.0.1:0"];
            if let Some(seed) = self.nodes.first() {
                arguments.extend(["--seed", &seed.gossip, "--listen", "0.0.0.0:0"]);
            }
            let node = start(&self.testbed, &name, |node| node.env("SWIMRING_TOKEN", &self.token).args(arguments));
            self.nodes.push(node);
        }
    }

    fn remove_any(&mut self) -> Node {
        self.nodes.remove(random_below(self.nodes.len()))
    }

    /// Makes a change, and waits until all nodes know of it and `check` and `status` pass.
    fn step(&mut self, what: &str, client: &Client, change: impl FnOnce(&mut Self)) {
        let begun = Instant::now();
        change(self);
        client.use_nodes(&self.nodes);
        wait_for_agreement(&Vec::from_iter(&self.nodes), self.nodes.len());
        let asked = &self.nodes[random_below(self.nodes.len())];
        let (code, output) = asked.ask(&["check", "--wait", "15"]);
        let took = begun.elapsed();
        eprintln!("{what}: {} nodes, `check` ended after {took:.1?}", self.nodes.len());
        assert!(code == Some(0) && took < CHECK_PASSES_WITHIN, "{what}: {output}");
        let (code, output) = asked.ask(&["status"]);
        assert_eq!(code, Some(0), "{what}: {output}");
    }

    fn kill_any(&mut self) {
        self.remove_any().kill();
    }

    fn stop_at_once(&mut self, count: usize) {
        let mut leaving: Vec<Node> = (0..count).map(|_| self.remove_any()).collect();
        stop_all(&mut leaving);
    }
}

#[test]
#[ignore = "twelve processes for about a minute"]
fn a_group_grows_from_three_nodes_to_twelve_and_shrinks_again_without_losing_a_value() {
    let testbed = Testbed::new();
    let mut group = Group { nodes: Vec::new(), token: token_of(&testbed, "ca"), testbed };
    let client = Client::default();
    group.step("start", &client, |group| group.grow_to(3));
    let results = std::thread::scope(|scope| {
        let stopping = SetOnDrop(&client.is_stopped);
        let threads = [(); 2].map(|()| scope.spawn(|| client.run()));
        while group.nodes.len() < 12 {
            group.step("grow", &client, |group| group.grow_to(group.nodes.len() + join_at_once()));
        }
        // Values have one copy, so only one node at a time may crash.
        group.step("kill -9", &client, Group::kill_any);
        group.step("seven leave at once", &client, |group| group.stop_at_once(7));
        group.step("kill -9", &client, Group::kill_any);
        drop(stopping);
        threads.map(|thread| thread.join().expect("the client does not panic"))
    });
    assert_eq!(group.nodes.len(), 3);
    for Results { acknowledged, lost } in results {
        eprintln!("a client has written {} values", acknowledged.len());
        assert!(acknowledged.len() > 100, "the load was too small");
        assert_eq!(lost, [""; 0]);
        for key in acknowledged {
            assert_eq!(group.nodes[0].get(&key).as_ref(), Some(&key));
        }
    }
}
