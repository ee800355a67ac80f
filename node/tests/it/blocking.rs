//! A node keeps answering probes while its application blocks all worker threads, or while its log is not read.

use std::process::Stdio;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use swimring::{CallRequest, Request, handler};

use crate::harness::{Node, TIMEOUT, Testbed, eventually, wait_for_agreement, wait_until};

const BLOCK: Duration = Duration::from_secs(5);
const WORKERS: usize = 2;

#[test]
#[ignore = "slow"]
fn a_node_stays_alive_while_handlers_block_all_its_worker_threads() {
    let testbed = Testbed::new();
    let [a, b] = testbed.cluster(&[]);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .enable_all()
        .build()
        .expect("the runtime starts");
    // Nothing is ever sent on this channel. Waiting for it blocks the worker thread.
    let (started, starts) = mpsc::channel();
    let blocking = handler(move |request: Request| {
        let started = started.clone();
        async move {
            let _ = started.send(());
            let (_keep, silent) = mpsc::channel::<()>();
            let _ = silent.recv_timeout(BLOCK);
            Ok(request.body)
        }
    });
    let builder = testbed.builder("app").seed(&a.gossip);
    let app = runtime.block_on(builder.service("block", blocking).start()).expect("the node starts");
    wait_for_agreement(&[&a, &b], 3);
    wait_until("the node of the application is ready", || app.is_ready());
    let me = app.view().me().node;
    let own = |key: &String| app.owner(key.as_bytes()) == Ok(me);
    let keys: Vec<String> = (0..).map(|number| format!("k{number}")).filter(own).take(WORKERS).collect();
    for key in keys {
        let app = app.clone();
        runtime.spawn(async move { app.call(CallRequest::new("block", key, "x").timeout(BLOCK * 4)).await });
    }
    for _ in 0..WORKERS {
        starts.recv_timeout(TIMEOUT).expect("every worker runs a handler");
    }
    assert_stays_alive("app", &[&a, &b]);
    runtime.shutdown_background();
}

#[test]
#[ignore = "slow"]
fn a_node_whose_log_is_not_read_stays_alive_and_counts_the_dropped_lines() {
    let testbed = Testbed::new();
    let a = testbed.start("a", &[]);
    // The test never reads this pipe. Once it is full, a write to it blocks.
    let mut command = testbed.node_command("b", "b", std::slice::from_ref(&a.gossip), &["--log", "trace"]);
    command.stderr(Stdio::piped());
    let mut b =
        Node::start_keeping_stderr(command, testbed.path_to("b.log").into()).expect("the node prints its addresses");
    wait_for_agreement(&[&a, &b], 2);
    eventually("the node drops log lines", TIMEOUT, || {
        for key in 0..20 {
            _ = a.put(&format!("k{key}"), "v");
        }
        (b.metric("swimring_log_lines_dropped_total", &[]) > 0).then_some(())
    });
    assert_stays_alive("b", &[&a]);
    b.signal(Signal::TERM);
    assert_eq!(b.wait_for_exit(), Some(0), "the unread log does not delay the exit");
}

/// Checks for the time [`BLOCK`] that the nodes consider `name` alive. A suspicion may arise when the machine stalls,
/// but the suspect has to refute it soon.
fn assert_stays_alive(name: &str, nodes: &[&Node]) {
    let begun = Instant::now();
    while begun.elapsed() < BLOCK {
        for node in nodes {
            let is_alive = || node.status_of(name).filter(|(state, _)| state == "alive");
            eventually("the node is alive, or refutes a suspicion", BLOCK * 2 / 5, is_alive);
        }
        std::thread::park_timeout(Duration::from_millis(20));
    }
}
