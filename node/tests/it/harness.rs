//! What the tests share: nodes, clusters and examples, the clients that talk to them, and waits with deadlines.
//!
//! `node/benches/processes.rs` includes this file, and finds its modules only by their explicit paths.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(crate) use self::http::http_request;
pub(crate) use self::node::{Node, wait_for_agreement};
pub(crate) use self::process::{PROGRAM, Process, run, swimring};
pub(crate) use self::testbed::Testbed;

#[path = "harness/example.rs"]
pub(crate) mod example;
#[path = "harness/http.rs"]
pub(crate) mod http;
#[path = "harness/node.rs"]
pub(crate) mod node;
#[path = "harness/pair.rs"]
pub(crate) mod pair;
#[path = "harness/process.rs"]
pub(crate) mod process;
#[path = "harness/redis.rs"]
pub(crate) mod redis;
#[path = "harness/testbed.rs"]
pub(crate) mod testbed;

/// How long a test waits for something that normally takes a moment. Test machines can be very slow.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Polls `check` until it returns a value. Panics after `timeout`, naming `what` it waited for.
#[track_caller]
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

/// Polls until the condition holds, for at most [`TIMEOUT`].
#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, TIMEOUT, || holds().then_some(()));
}

pub(crate) async fn in_time<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, event).await.expect("it happens in time")
}

/// An address that was free a moment ago.
pub(crate) fn free_tcp_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port is free")
}

pub(crate) fn free_udp_address() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port is free")
}

/// Tells the threads of a test to end, also if the test panics.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
