//! UDP sockets that fail permanently: the node replaces them, and exits if the replacements fail as well.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use swimring::{CallRequest, Outcome, Request, Swimring, handler};

use crate::harness::pair::Pair;
use crate::harness::{TIMEOUT, eventually, in_time, wait_until};
use crate::system::WrappedSockets;

/// How a broken socket behaves when it is read.
#[derive(Copy, Clone, Debug)]
enum Failure {
    Error(ErrorKind),
    WakesForNothing,
}

/// What the sockets of a test share.
#[derive(Debug)]
struct Breakage {
    failure: Failure,
    opened: AtomicUsize,
    /// How many sockets are broken, counted in the order in which they were opened.
    broken: AtomicUsize,
}

#[derive(Debug)]
struct BreakableSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    number: usize,
    breakage: Arc<Breakage>,
}

impl AsyncUdpSocket for BreakableSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        match self.breakage.failure {
            _ if self.number >= self.breakage.broken.load(Ordering::Relaxed) => {
                self.socket.poll_recv(context, buffers, metas)
            }
            Failure::Error(kind) => Poll::Ready(Err(kind.into())),
            Failure::WakesForNothing => {
                context.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }
}

/// Two nodes whose sockets break as `failure` says once `Breakage::broken` is raised.
fn pair(failure: Failure) -> (Pair, Arc<Breakage>) {
    let breakage = Arc::new(Breakage { failure, opened: AtomicUsize::new(0), broken: AtomicUsize::new(0) });
    let pair = Pair::new(|builder| {
        let echo = handler(async |request: Request| Ok(request.body));
        let breakage = Arc::clone(&breakage);
        let sockets = WrappedSockets::new(move |socket| {
            let number = breakage.opened.fetch_add(1, Ordering::Relaxed);
            Ok(Arc::new(BreakableSocket { socket, number, breakage: Arc::clone(&breakage) }))
        });
        builder.service("echo", echo).system(Arc::new(sockets))
    });
    (pair, breakage)
}

#[test]
fn a_broken_socket_is_replaced_and_calls_go_on() {
    let ignored_by_quinn = Failure::Error(ErrorKind::ConnectionReset);
    for failure in [Failure::Error(ErrorKind::BrokenPipe), ignored_by_quinn, Failure::WakesForNothing] {
        let (pair, breakage) = pair(failure);
        let call = |from: &Swimring, to: &Swimring| {
            let request = CallRequest::new("echo", pair.key_owned_by(to), "x").timeout(Duration::from_secs(1));
            pair.runtime.block_on(from.call(request)).outcome == Outcome::Ok("x".into())
        };
        assert!(call(&pair.one, &pair.two) && call(&pair.two, &pair.one));
        let opened = breakage.opened.load(Ordering::Relaxed);
        breakage.broken.store(opened, Ordering::Relaxed);
        let replaced = || (breakage.opened.load(Ordering::Relaxed) >= 2 * opened).then_some(());
        // An idle endpoint reads its socket only when a packet is sent.
        eventually("both nodes have new sockets", TIMEOUT, || {
            call(&pair.one, &pair.two);
            replaced()
        });
        for (from, to) in [(&pair.one, &pair.two), (&pair.two, &pair.one)] {
            wait_until("calls succeed again", || call(from, to));
        }
    }
}

#[test]
fn a_node_ends_when_the_replacement_sockets_fail_as_well() {
    let (pair, breakage) = pair(Failure::Error(ErrorKind::BrokenPipe));
    breakage.broken.store(usize::MAX, Ordering::Relaxed);
    for node in [&pair.one, &pair.two] {
        pair.runtime.block_on(in_time(node.ended()));
    }
}
