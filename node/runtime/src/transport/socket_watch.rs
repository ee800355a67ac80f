//! Detects a UDP socket that has failed permanently, and replaces it. If no replacement works, the node ends.
//!
//! quinn must not see socket errors: at the first one, version 0.11.12 closes the endpoint with all its connections,
//! and only logs that.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Endpoint, UdpPoller};
use swimring_proto::hello::Class;
use swimring_proto::peers::Goodbye;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::closed_ports::ClosedPorts;
use super::endpoint::close_code;
use super::relay::Relay;
use crate::lock::Lock;
use crate::os::system::System;
use crate::telemetry::metrics;
use crate::transport::udp_filter::{Ids, UdpFilter};

/// The socket is replaced after this many failed receives in a row.
const ERRORS_MAX: u32 = 16;
/// The socket is also replaced if it was polled this often within [`SPIN_PERIOD`] without a packet, because it wakes the
/// endpoint for nothing. Without traffic, an endpoint polls a few times a second.
const POLLS_MAX: u32 = 1 << 16;
const SPIN_PERIOD: Duration = Duration::from_secs(30);
/// A socket that has worked for this long starts a new row of failures.
const STABLE: Duration = Duration::from_secs(60);
/// After this many replacements in a row, the node ends: another socket will not help.
const REPLACEMENTS_MAX: u32 = 5;
/// How long to try to open a socket at the same address. After that time, the other members have removed this node.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two attempts to open it.
const REOPEN_EVERY: Duration = Duration::from_millis(10);

/// Reports that a socket has failed permanently, and why.
pub(crate) type Failure = oneshot::Receiver<String>;

/// Counts the failures of one socket, and reports once if it has failed permanently.
#[derive(Debug)]
pub(crate) struct SocketHealth {
    /// Errors since the last received packet.
    errors: AtomicU32,
    /// Polls without a packet.
    polls: AtomicU32,
    /// When `polls` last reached a multiple of [`POLLS_MAX`].
    checked: Lock<Instant>,
    /// Whether a packet has arrived since `checked`.
    has_received: AtomicBool,
    has_failed: AtomicBool,
    report: Lock<Option<oneshot::Sender<String>>>,
}

impl SocketHealth {
    pub(crate) fn new() -> (Self, Failure) {
        let (report, failure) = oneshot::channel();
        let health = Self {
            errors: AtomicU32::new(0),
            polls: AtomicU32::new(0),
            checked: Lock::new(Instant::now()),
            has_received: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            report: Lock::new(Some(report)),
        };
        (health, failure)
    }

    /// Whether the socket has failed permanently, and must not be used any more.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// A packet was received.
    pub(crate) fn on_received(&self) {
        self.errors.store(0, Ordering::Relaxed);
        self.has_received.store(true, Ordering::Relaxed);
    }

    /// A receive has failed.
    pub(crate) fn on_error(&self, problem: &io::Error) {
        if self.errors.fetch_add(1, Ordering::Relaxed) + 1 >= ERRORS_MAX {
            self.fail(problem.to_string());
        }
    }

    /// The socket was polled, but had no packet.
    pub(crate) fn on_empty_poll(&self) {
        if !(self.polls.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(POLLS_MAX) {
            return;
        }
        let has_received = self.has_received.swap(false, Ordering::Relaxed);
        let mut checked = self.checked.lock();
        if checked.elapsed() < SPIN_PERIOD && !has_received {
            self.fail("it keeps waking the endpoint without a packet".into());
        }
        *checked = Instant::now();
    }

    fn fail(&self, problem: String) {
        self.has_failed.store(true, Ordering::Relaxed);
        let report = self.report.lock().take();
        if let Some(report) = report {
            // This fails only while the endpoint is being closed.
            _ = report.send(problem);
        }
    }
}

/// Watches the socket of one endpoint.
pub(crate) struct SocketWatch {
    pub(crate) class: Class,
    /// The address that the socket is bound to.
    pub(crate) address: SocketAddr,
    pub(crate) ids: Ids,
    pub(crate) relay: Option<Arc<Relay>>,
    pub(crate) closed_ports: Arc<ClosedPorts>,
    pub(crate) system: Arc<dyn System>,
    /// Weak, so that the watch ends with the endpoint.
    pub(crate) endpoint: Weak<Lock<Option<Endpoint>>>,
}

impl SocketWatch {
    /// Replaces the socket whenever it fails, until the endpoint is closed. Closes the endpoint if replacing does not
    /// help.
    pub(crate) async fn run(self, mut failure: Failure) {
        let mut in_a_row = 0;
        loop {
            let opened = Instant::now();
            let Ok(problem) = failure.await else { return };
            in_a_row = if opened.elapsed() < STABLE { in_a_row + 1 } else { 1 };
            metrics::socket_failed(self.class);
            tracing::error!(address = %self.address, problem, "the UDP socket has failed; replacing it");
            let replaced = if in_a_row > REPLACEMENTS_MAX { None } else { self.replace().await };
            match replaced {
                Some(next) => failure = next,
                None => return self.give_up(),
            }
        }
    }

    fn endpoint(&self) -> Option<Endpoint> {
        self.endpoint.upgrade()?.lock().clone()
    }

    /// Opens another socket at the same address, and hands it to the endpoint. Returns `None` if that fails.
    async fn replace(&self) -> Option<Failure> {
        // The address is free only once the old socket is dropped. The endpoint also keeps the previous socket, so
        // replace it twice. The connections drop it a moment later, in their own tasks.
        for _ in 0..2 {
            self.endpoint()?.rebind_abstract(Arc::new(NoSocket(self.address))).ok()?;
        }
        let opening = Instant::now();
        let opened = loop {
            match self.system.bind(self.address) {
                Err(_) if opening.elapsed() < REOPEN_TIMEOUT => tokio::time::sleep(REOPEN_EVERY).await,
                bound => break bound.and_then(|socket| socket.open_for(self.class, self.system.runtime().as_ref())),
            }
        };
        match opened {
            Ok(socket) => {
                let (socket, failure) =
                    UdpFilter::new(socket, self.class, self.ids, self.relay.clone(), Arc::clone(&self.closed_ports));
                self.endpoint()?.rebind_abstract(Arc::new(socket)).ok()?;
                Some(failure)
            }
            Err(problem) => {
                tracing::error!(address = %self.address, %problem, "cannot replace the UDP socket");
                None
            }
        }
    }

    /// Closes the endpoint. The task that accepts connections then ends the node.
    fn give_up(&self) {
        if let Some(endpoint) = self.endpoint() {
            endpoint.close(close_code(Goodbye::Gone), b"the socket has failed");
        }
    }
}

/// Stands in for a socket while there is none. It drops what is sent, and receives nothing.
#[derive(Debug)]
struct NoSocket(SocketAddr);

impl AsyncUdpSocket for NoSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Self(self.0))
    }

    fn try_send(&self, _: &Transmit<'_>) -> io::Result<()> {
        Ok(())
    }

    fn poll_recv(&self, _: &mut Context<'_>, _: &mut [IoSliceMut<'_>], _: &mut [RecvMeta]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }
}

impl UdpPoller for NoSocket {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
