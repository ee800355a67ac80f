//! The front door at real nodes, with an application inside the test process.

use serde_json::Value;

use self::app::{App, Held};
use self::wire::{Message, Wire};
use crate::harness::{Node, TIMEOUT, Testbed, eventually, wait_for_agreement};

mod app;
mod bodies;
mod clients;
mod headers;
mod http2;
mod library;
mod load;
mod logins;
mod operating;
mod outcomes;
mod routing;
mod streams;
mod syntax;
mod wire;

/// A cluster whose nodes all have a front door, and the same options.
struct Site {
    nodes: Vec<Node>,
    /// The instances at the first nodes. Each has the name of its node.
    apps: Vec<App>,
    options: Vec<String>,
    testbed: Testbed,
}

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

impl Site {
    /// Starts nodes with an instance each.
    fn new(instances: usize, options: &[&str]) -> Self {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let mut site = Self { nodes: Vec::new(), apps: Vec::new(), options, testbed: Testbed::new() };
        for _ in 0..instances {
            site.add_instance(&[]);
        }
        site
    }

    /// One instance, and two proxies: requests at the second one cross a hop.
    fn near_and_far(options: &[&str]) -> Self {
        let mut site = Self::new(1, options);
        site.add_node(&[]);
        site
    }

    fn add_instance(&mut self, more: &[&str]) {
        let app = App::start(NAMES[self.nodes.len()]);
        let address = app.address.to_string();
        self.apps.push(app);
        self.add_node(&[&["--app", &address], more].concat());
    }

    /// Starts a node, and waits until all nodes know each other and all instances.
    fn add_node(&mut self, more: &[&str]) {
        let name = NAMES[self.nodes.len()];
        self.testbed.issue("ca", name, name, "2");
        let seeds: Vec<String> = self.nodes.iter().map(|node| node.gossip.clone()).collect();
        let common: Vec<&str> = self.options.iter().map(String::as_str).collect();
        let options = [&["--front", "127.0.0.1:0"], &common[..], more].concat();
        self.nodes.push(self.testbed.start_with(name, name, &seeds, &options).expect("the node starts"));
        wait_for_agreement(&self.nodes.iter().collect::<Vec<_>>(), self.nodes.len());
        for name in &NAMES[..self.apps.len()] {
            self.wait_for_health(name, "well");
        }
    }

    /// Waits until all nodes know this health of the application at `name`.
    fn wait_for_health(&self, name: &str, health: &str) {
        let says = |member: &Value| member["name"] == name && member["tags"]["swimring.app"] == health;
        for node in &self.nodes {
            eventually(&format!("the application at {name} is {health}"), TIMEOUT, || {
                node.admin_get("/members")?["members"].as_array()?.iter().any(says).then_some(())
            });
        }
    }

    /// A key that the node `name` owns.
    fn key_of(&self, name: &str) -> String {
        (0..1_000).map(|number| format!("key{number}")).find(|key| self.owner_of(key) == name).expect("it owns keys")
    }

    fn owner_of(&self, key: &str) -> String {
        let explained = self.nodes[0].admin_get(&format!("/explain?key={key}")).expect("the node answers");
        explained["owner"].as_str().expect("the key has an owner").to_owned()
    }
}

/// The head of a request. `line` is its method and target.
fn head(line: &str, headers: &[&str]) -> String {
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    format!("{line} HTTP/1.1\r\nhost: shop.test\r\n{headers}\r\n")
}

/// Opens a connection to a proxy, and sends these bytes.
fn send(proxy: &Node, bytes: impl AsRef<[u8]>) -> Wire {
    let mut client = Wire::connect(proxy.front.as_ref().expect("the node has a front door"));
    client.send(bytes);
    client
}

/// Sends a request without a body on a new connection, and reads its answer.
fn ask(proxy: &Node, line: &str, headers: &[&str]) -> Message {
    send(proxy, head(line, headers)).message()
}

/// Sends the head of a request that the test answers in place of `app`. Returns the client's end and the application's.
fn hold(proxy: &Node, app: &App, line: &str, headers: &[&str]) -> (Wire, Held) {
    (send(proxy, head(line, &[headers, &[app::HOLD]].concat())), app.held())
}
