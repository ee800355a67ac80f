//! Real processes whose sockets drop datagrams, for tests of the command. The tests of cuts themselves are in
//! `tests/kit/cuts.rs`.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use swimring::server::admin::{Admin, AdminAddress};
use swimring::server::kv::{SERVICE, Store};
use swimring::server::readiness::Departure;
use swimring::{Event, Preset, Settings, StoreLimits, Swimring, handler};

use crate::firewall::{Block, BlockedAddresses, firewalled_sockets};
use crate::harness::{Node, Testbed, wait_until};

const REAP_AFTER: Duration = Duration::from_secs(3);
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// A process logs this once it has applied a command.
const APPLIED: &str = "applied:";
/// A process logs this about a member that was removed from its ring.
const LEFT_RING: &str = "left the ring";

/// Sends a command to the stdin of a node's process, and waits until it is applied.
pub(crate) fn send_command(node: &Node, command: &str) {
    let done = || node.log().matches(APPLIED).count();
    let before = done();
    let mut stdin = node.process.stdin.as_ref().expect("stdin is piped");
    writeln!(stdin, "{command}").expect("the process runs");
    wait_until("the process applies the command", || done() > before);
}

/// Starts a process that runs [`a_node_that_can_be_cut_off`].
pub(crate) fn start(testbed: &Testbed, name: &str, seed: &Node) -> Node {
    let mut command = Command::new(std::env::current_exe().expect("the test binary has a path"));
    command
        .args(["--exact", "cuts::a_node_that_can_be_cut_off", "--ignored", "--nocapture"])
        .env("IDENTITY", testbed.identity(name))
        .env("ADMIN", testbed.path_to(&format!("{name}.sock")))
        .env("SEED", &seed.gossip)
        .stdin(Stdio::piped());
    testbed.spawn(name, command)
}

#[test]
#[ignore = "not a test: other tests start it as a process"]
fn a_node_that_can_be_cut_off() {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    if variable("IDENTITY").is_empty() {
        return;
    }
    let blocked = BlockedAddresses::default();
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let _within = runtime.enter();
    runtime.spawn(run(variable("IDENTITY"), variable("ADMIN"), variable("SEED"), Arc::clone(&blocked)));
    for line in io::stdin().lock().lines() {
        let line = line.expect("commands are text");
        let mut words = line.split(' ');
        let command = words.next();
        let exceptions: BTreeSet<SocketAddr> =
            words.map(|address| address.parse().expect("the address is valid")).collect();
        *blocked.write().expect("no thread panics") = match command {
            Some("cut-except") => Some(Block { exceptions, is_one_way: false }),
            Some("mute-except") => Some(Block { exceptions, is_one_way: true }),
            Some("heal") => None,
            _ => panic!("unknown command: {line}"),
        };
        eprintln!("{APPLIED} {line}");
    }
}

async fn run(identity: String, admin: String, seed: String, blocked: BlockedAddresses) {
    let counted = PrometheusBuilder::new().install_recorder().expect("there is no other recorder");
    let settings = Settings { reap_after: REAP_AFTER, ..Settings::preset(Preset::Local) };
    // Copies would travel in the direction that still works, and show that the other process is alive.
    let store = Store::new(StoreLimits::default(), 0);
    let serving = store.clone();
    let builder = Swimring::builder(identity)
        .listen(SocketAddr::from(([127, 0, 0, 1], 0)))
        .settings(settings)
        .idle_timeout(IDLE_TIMEOUT)
        .service(SERVICE, handler(move |request| serving.clone().serve(request)))
        .system(Arc::new(firewalled_sockets(blocked, Duration::ZERO)));
    let node = builder.seed(seed).start().await.expect("the node starts");
    let mut events = node.events();
    tokio::spawn(store.follow(node.clone()));
    let address = AdminAddress::Socket(admin.into());
    let serving = Admin::new(node.clone(), 1, Departure::default());
    let serving = serving.metrics(Arc::new(move || counted.render()));
    let listener = address.bind().await.expect("the admin socket can be bound");
    let admin = serving.serve(listener, "".as_ref()).expect("a Unix socket needs no token");
    let gossip = node.gossip_address();
    let calls = node.calls_address();
    println!(
        "\n{}",
        serde_json::json!({ "gossip": gossip.to_string(), "calls": calls.to_string(), "admin": admin.to_string() })
    );
    while let Ok(event) = events.recv().await {
        if let Event::Changed { id, before: Some((before, _)), state, .. } = event
            && before.is_present()
            && !state.is_present()
        {
            eprintln!("{id} {LEFT_RING}");
        }
    }
    panic!("the process missed events because it read them too slowly");
}
