//! Connects the operating system's UDP sockets to quinn.
//!
//! quinn's own adapter for tokio repeats a failed receive until it succeeds (`runtime/tokio.rs` in 0.11.12). A
//! permanent error then keeps a CPU busy and is never reported. This adapter reports errors, including those of ICMP. It also asks for a
//! larger receive buffer for calls.

use std::future::Future;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::udp::{BATCH_SIZE, RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustix::io::Errno;
use swimring_proto::hello::Class;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

#[cfg(target_os = "linux")]
use super::icmp::{ErrorQueue, is_caused_by_icmp};

/// The size of the receive buffer to ask for, in bytes. All connections of a port share the buffer, and one call may
/// have a body of 16 MiB. Linux counts about twice the bytes of a packet, and grants at most `net.core.rmem_max`.
///
/// The send buffer keeps its default size: quinn waits while it is full, so no packet is lost.
const RECEIVE_BUFFER_BYTES: usize = 8 << 20;

/// How often in a row the system may report a readable socket that has no packet. After a shutdown of the socket it
/// does so forever.
const FALSE_ALARMS_MAX: u32 = 32;

/// How soon a full socket is tried again if the system cannot watch it.
const SEND_AGAIN_AFTER: Duration = Duration::from_millis(1);

/// A UDP socket driven by tokio.
#[derive(Debug)]
pub(crate) struct UdpSocket {
    io: Arc<AsyncFd<std::net::UdpSocket>>,
    state: UdpSocketState,
    /// Whether the send buffer was full.
    is_full: AtomicBool,
    #[cfg(target_os = "linux")]
    errors: ErrorQueue,
}

impl UdpSocket {
    /// Must be called within a tokio runtime.
    pub(crate) fn new(socket: std::net::UdpSocket, class: Class) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        // Gossip copes with losses. In a large buffer, probes of an overloaded node would wait for longer than a suspicion lasts.
        if class == Class::Calls {
            let granted = enlarge(&state, &socket)?;
            let address = socket.local_addr()?;
            let wanted = RECEIVE_BUFFER_BYTES;
            // The limit is the same for all sockets, and failed dials open further ones.
            static LOGGED: Once = Once::new();
            if granted < wanted {
                LOGGED.call_once(|| {
                    tracing::info!(%address, granted, wanted, "opened a UDP socket; net.core.rmem_max limits its receive buffer");
                });
            }
        }
        // Linux reports a socket as writable after each packet that it has sent, which would wake the thread for nothing.
        #[expect(deprecated, reason = "its successor is `unsafe`, and the socket owns its descriptor, as that demands")]
        let io = Arc::new(AsyncFd::with_interest(socket, Interest::READABLE)?);
        Ok(Self {
            #[cfg(target_os = "linux")]
            errors: ErrorQueue::open(&io),
            io,
            state,
            is_full: AtomicBool::new(false),
        })
    }

    /// Waits on a duplicate of the socket, which is watched only meanwhile.
    async fn writable(self: Arc<Self>) -> io::Result<()> {
        match self.io.get_ref().try_clone().and_then(tokio::net::UdpSocket::from_std) {
            Ok(duplicate) => duplicate.writable().await?,
            // The process has too many open files.
            Err(_) => tokio::time::sleep(SEND_AGAIN_AFTER).await,
        }
        self.is_full.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.state.try_send((&self.io).into(), transmit) {
            // The interface has dropped the packet, as a router would.
            Err(problem) if Errno::from_io_error(&problem) == Some(Errno::NOBUFS) => Ok(()),
            // An ICMP error about any peer fails the next send. If this one fails again, quinn logs why.
            Err(problem) if problem.kind() != io::ErrorKind::WouldBlock => self.state.send((&self.io).into(), transmit),
            sent => sent,
        }
    }
}

/// Asks for a larger receive buffer, and returns its size afterwards, in bytes.
fn enlarge(state: &UdpSocketState, socket: &std::net::UdpSocket) -> io::Result<usize> {
    let current = state.recv_buffer_size(socket.into())?;
    request_largest(current, |bytes| state.set_recv_buffer_size(socket.into(), bytes));
    state.recv_buffer_size(socket.into())
}

/// Requests ever smaller sizes above `current` until one is accepted. Unlike Linux, macOS and the BSDs may refuse a
/// size above their limit instead of granting the limit.
fn request_largest(current: usize, mut request: impl FnMut(usize) -> io::Result<()>) {
    let mut bytes = RECEIVE_BUFFER_BYTES;
    while bytes > current
        && let Err(problem) = request(bytes)
    {
        tracing::debug!(%problem, bytes, "cannot enlarge the UDP receive buffer");
        bytes = bytes * 3 / 4;
    }
}

/// Whether a receive with this many buffers has emptied the socket. Another one would only report that nothing is left, and
/// be a further system call for nearly every packet. Only on Linux is it known that there are no other reasons to return
/// fewer packets than fit.
fn is_drained(received: usize, buffers: usize) -> bool {
    cfg!(target_os = "linux") && (1..buffers.min(BATCH_SIZE)).contains(&received)
}

impl AsyncUdpSocket for UdpSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.send(transmit).inspect_err(|_| self.is_full.store(true, Ordering::Relaxed))
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        #[cfg(target_os = "linux")]
        if let Poll::Ready(error) = self.errors.poll(context)? {
            return Poll::Ready(Err(error.into()));
        }
        for _ in 0..FALSE_ALARMS_MAX {
            ready!(self.io.poll_read_ready(context))?.retain_ready();
            let mut received = 0;
            let result = self.io.try_io(Interest::READABLE, |_| {
                received = self.state.recv((&self.io).into(), buffers, metas)?;
                // With this error, tokio waits for the system to report the next packet.
                if is_drained(received, buffers.len()) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            match result {
                #[cfg(target_os = "linux")]
                Err(problem) if is_caused_by_icmp(&problem) => {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Err(problem) if problem.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(problem)),
                _ if received > 0 => return Poll::Ready(Ok(received)),
                _ => {}
            }
        }
        Poll::Ready(Err(io::Error::new(io::ErrorKind::BrokenPipe, "the socket was shut down")))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

type Waiting = Pin<Box<dyn Future<Output = io::Result<()>> + Send + Sync>>;

/// Tells one connection when the socket is writable again.
struct Writable {
    socket: Arc<UdpSocket>,
    /// Set only while the socket is not writable: quinn polls before each packet, and this is an allocation.
    waiting: Option<Waiting>,
}

impl UdpPoller for Writable {
    fn poll_writable(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, waiting } = &mut *self;
        if waiting.is_none() && !socket.is_full.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let future = waiting.get_or_insert_with(|| Box::pin(Arc::clone(socket).writable()));
        let writable = ready!(future.as_mut().poll(context));
        *waiting = None;
        Poll::Ready(writable)
    }
}

impl std::fmt::Debug for Writable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writable").field("socket", &self.socket).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_buffer_is_followed_by_smaller_ones_but_never_shrinks() {
        let before = 768 << 10;
        for (limit, expected) in [(16 << 20, RECEIVE_BUFFER_BYTES), (7 << 20, 6 << 20), (before, before)] {
            let mut size = before;
            request_largest(before, |bytes| {
                if bytes > limit {
                    return Err(Errno::NOBUFS.into());
                }
                size = bytes;
                Ok(())
            });
            assert_eq!(size, expected);
        }
    }

    /// Other systems cannot shut down a socket that is not connected.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_receive_on_a_socket_that_was_shut_down_fails_instead_of_spinning() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = UdpSocket::new(socket, Class::Calls).unwrap();
        // Linux reports an error, but does it.
        assert!(rustix::net::shutdown(&socket.io, rustix::net::Shutdown::Both).is_err());
        let mut buffer = [0; 2_000];
        let mut metas = [RecvMeta::default()];
        let received =
            std::future::poll_fn(|context| socket.poll_recv(context, &mut [IoSliceMut::new(&mut buffer)], &mut metas));
        assert_eq!(received.await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_closed_port_is_reported_and_costs_other_peers_no_packet() {
        use super::super::closed_ports::PortUnreachable;

        for (own, other) in [("127.0.0.1", "127.0.0.1"), ("::", "::ffff:127.0.0.1"), ("::1", "::1")] {
            let bind = |host: &str| std::net::UdpSocket::bind((host, 0));
            if own.contains(':') && bind("::1").is_err() {
                continue;
            }
            let socket = UdpSocket::new(bind(own).unwrap(), Class::Gossip).unwrap();
            let healthy = bind(other).unwrap();
            healthy.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            // A connected socket refuses everybody else, and no other test can take its port.
            let closed = bind(other).unwrap();
            closed.connect(healthy.local_addr().unwrap()).unwrap();
            let contents = &[0x41; 30];
            for peer in [&closed, &healthy] {
                let destination = peer.local_addr().unwrap();
                socket
                    .try_send(&Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None })
                    .unwrap();
            }
            assert_eq!(healthy.recv(&mut [0; 100]).unwrap(), contents.len());
            let mut buffer = [0; 100];
            let mut metas = [RecvMeta::default()];
            let received = std::future::poll_fn(|context| {
                socket.poll_recv(context, &mut [IoSliceMut::new(&mut buffer)], &mut metas)
            });
            let problem = tokio::time::timeout(Duration::from_secs(10), received).await.unwrap().unwrap_err();
            let expected = PortUnreachable::new(closed.local_addr().unwrap(), contents);
            assert_eq!(PortUnreachable::within(&problem), Some(&expected), "{own}");
        }
    }

    #[tokio::test]
    async fn all_packets_arrive_even_if_the_socket_was_emptied_in_between() {
        let socket = UdpSocket::new(std::net::UdpSocket::bind("127.0.0.1:0").unwrap(), Class::Calls).unwrap();
        let address = socket.local_addr().unwrap();
        let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut bytes = [[0; 8]; BATCH_SIZE];
        let mut metas = [RecvMeta::default(); BATCH_SIZE];
        for count in [1, BATCH_SIZE - 1, BATCH_SIZE, BATCH_SIZE + 1, 2 * BATCH_SIZE, 1] {
            for _ in 0..count {
                _ = sender.send_to(b"packet", address).unwrap();
            }
            let mut missing = count;
            while missing > 0 {
                let mut buffers = bytes.each_mut().map(|bytes| IoSliceMut::new(bytes));
                let received = std::future::poll_fn(|context| socket.poll_recv(context, &mut buffers, &mut metas));
                let received = tokio::time::timeout(Duration::from_secs(10), received).await;
                missing -= received.expect("no packet is forgotten").unwrap();
                if cfg!(target_os = "linux") && missing == 0 && count % BATCH_SIZE > 0 {
                    let again = socket.io.try_io(Interest::READABLE, |_| -> io::Result<()> { panic!("it is empty") });
                    assert_eq!(again.unwrap_err().kind(), io::ErrorKind::WouldBlock);
                }
            }
        }
    }

    #[tokio::test]
    async fn the_receive_buffer_is_as_large_as_the_system_allows() {
        let plain = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let state = UdpSocketState::new((&plain).into()).unwrap();
        let before = state.recv_buffer_size((&plain).into()).unwrap();
        let most =
            std::fs::read_to_string("/proc/sys/net/core/rmem_max").ok().and_then(|most| most.trim().parse().ok());
        let granted = enlarge(&state, &plain).unwrap();
        // Linux reports twice the size that was requested.
        let expected = most.map_or(before, |most: usize| before.max(2 * most.min(RECEIVE_BUFFER_BYTES)));
        assert!(granted >= expected, "{granted} of {expected}, and {before} before");
    }
}
