//! What the tests share: nodes, clusters and examples, the clients that talk to them, and waits with deadlines.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::{Duration, Instant};

pub(crate) use self::http::http_request;
pub(crate) use self::node::{Node, wait_for_agreement};
pub(crate) use self::process::{PROGRAM, Process, run, swimring};
pub(crate) use self::testbed::Testbed;

pub(crate) mod example;
pub(crate) mod http;
pub(crate) mod node;
pub(crate) mod pair;
pub(crate) mod process;
pub(crate) mod redis;
pub(crate) mod testbed;

/// How long a test waits for something that normally takes a moment. Test machines can be very slow, or busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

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

/// A free port with a free one after it. Both are below those that the system gives to other tests.
pub(crate) fn free_port_pair() -> u16 {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    let first = 20_000 + (std::process::id() % 25) as u16 * 400;
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok();
    loop {
        let port = first + TRIED.fetch_add(2, Ordering::Relaxed);
        if is_free(port) && is_free(port + 1) {
            return port;
        }
    }
}

pub(crate) fn free_tcp_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port_pair()))
}

pub(crate) fn free_udp_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port_pair()))
}

/// Tells the threads of a test to end, also if the test panics.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
