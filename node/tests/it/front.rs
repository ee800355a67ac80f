//! The front door at real nodes, with an application inside the test process.

use serde_json::Value;

use self::app::{App, Held};
use crate::harness::http::{Message, Wire};
use crate::harness::testbed::NAMES;
use crate::harness::{Node, Testbed, wait_for_agreement, wait_until};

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

/// A cluster whose nodes all have a front door, and the same options.
struct Site {
    nodes: Vec<Node>,
    /// The instances at the first nodes. Each has the name of its node.
    apps: Vec<App>,
    options: Vec<String>,
    testbed: Testbed,
}

impl Site {
    /// Starts nodes with an instance each.
    fn new(instances: usize, options: &[&str]) -> Self {
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let mut site = Self { nodes: Vec::new(), apps: Vec::new(), options, testbed: Testbed::new() };
        for _ in 0..instances {
            site.start_instance(&[]);
        }
        site.wait_until_ready();
        site
    }

    /// One instance, and two proxies: requests at the second one cross a hop.
    fn near_and_far(options: &[&str]) -> Self {
        let mut site = Self::new(0, options);
        site.start_instance(&[]);
        site.add_node(&[]);
        site
    }

    fn add_instance(&mut self, more: &[&str]) {
        self.start_instance(more);
        self.wait_until_ready();
    }

    fn add_node(&mut self, more: &[&str]) {
        self.start_node(more);
        self.wait_until_ready();
    }

    fn start_instance(&mut self, more: &[&str]) {
        let app = App::start(NAMES[self.nodes.len()]);
        let address = app.address.to_string();
        self.apps.push(app);
        self.start_node(&[&["--app", &address], more].concat());
    }

    fn start_node(&mut self, more: &[&str]) {
        let name = NAMES[self.nodes.len()];
        let common: Vec<&str> = self.options.iter().map(String::as_str).collect();
        let options = [&["--front", "127.0.0.1:0"], &common[..], more].concat();
        self.nodes.push(self.testbed.node(name, &Vec::from_iter(&self.nodes), &options));
    }

    /// Waits until all nodes know each other and all instances.
    fn wait_until_ready(&self) {
        wait_for_agreement(&self.nodes.iter().collect::<Vec<_>>(), self.nodes.len());
        for name in &NAMES[..self.apps.len()] {
            self.wait_for_health(name, "well");
        }
    }

    /// Waits until all nodes know this health of the application at `name`.
    fn wait_for_health(&self, name: &str, health: &str) {
        let says = |member: Value| member["tags"]["swimring.app"] == health;
        for node in &self.nodes {
            wait_until(&format!("the application at {name} is {health}"), || node.member(name).is_some_and(says));
        }
    }

    /// A key that the node `name` owns.
    fn key_of(&self, name: &str) -> String {
        self.nodes[0].key_of(name)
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
