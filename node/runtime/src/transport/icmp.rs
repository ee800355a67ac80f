//! Reads the ICMP errors that other hosts send about a socket's packets. Only Linux passes them to a socket that is not
//! connected (`IP_RECVERR` in ip(7)).
//!
//! Each error waits in a queue, which takes room in the receive buffer. It also fails the next send or receive once.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use nix::errno::Errno;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::closed_ports::{PortUnreachable, QUOTED_BYTES};
use crate::lock::Lock;

/// Room for the error, and for the other control messages that quinn has asked for.
const CONTROL_BYTES: usize = 512;

type Arrival = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

/// The queue of one socket.
pub(super) struct ErrorQueue {
    socket: Arc<AsyncFd<UdpSocket>>,
    arrival: Lock<Arrival>,
}

impl ErrorQueue {
    /// If the system refuses the option, the queue stays empty.
    pub(super) fn open(socket: &Arc<AsyncFd<UdpSocket>>) -> Self {
        // A socket for IPv6 needs both options, because it may send to IPv4 addresses too.
        let mut enabled = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
        if socket.get_ref().local_addr().is_ok_and(|address| address.is_ipv6()) {
            enabled = setsockopt(socket, sockopt::Ipv6RecvErr, &true).and(enabled);
        }
        if let Err(problem) = enabled {
            tracing::info!(%problem, "cannot receive ICMP errors, so only timeouts reveal a crashed process");
        }
        Self { socket: Arc::clone(socket), arrival: Lock::new(next_arrival(socket)) }
    }

    /// Takes one error from the queue. Errors of other kinds are dropped.
    pub(super) fn poll(&self, context: &mut Context<'_>) -> Poll<io::Result<PortUnreachable>> {
        let mut arrival = self.arrival.lock();
        let arrived = ready!(arrival.as_mut().poll(context));
        *arrival = next_arrival(&self.socket);
        arrived?;
        context.waker().wake_by_ref();
        match self.socket.try_io(Interest::ERROR, |_| self.read()) {
            Ok(Some(error)) => Poll::Ready(Ok(error)),
            Err(problem) if problem.kind() != io::ErrorKind::WouldBlock => Poll::Ready(Err(problem)),
            _ => Poll::Pending,
        }
    }

    /// `None` unless the destination's own host says that the port is closed.
    fn read(&self) -> io::Result<Option<PortUnreachable>> {
        let mut quoted = [0; QUOTED_BYTES];
        let mut buffers = [IoSliceMut::new(&mut quoted)];
        let mut control = vec![0; CONTROL_BYTES];
        let descriptor = self.socket.as_raw_fd();
        let message = recvmsg::<SockaddrStorage>(descriptor, &mut buffers, Some(&mut control), MsgFlags::MSG_ERRQUEUE)?;
        let refusing_host = message.cmsgs()?.find_map(refusing_host);
        let destination = message.address.as_ref().and_then(socket_address);
        let address = destination.filter(|address| Some(address.ip()) == refusing_host);
        Ok(address.map(|address| PortUnreachable::new(address, &quoted)))
    }
}

impl std::fmt::Debug for ErrorQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ErrorQueue").finish_non_exhaustive()
    }
}

fn next_arrival(socket: &Arc<AsyncFd<UdpSocket>>) -> Arrival {
    let socket = Arc::clone(socket);
    Box::pin(async move { socket.ready(Interest::ERROR).await.map(drop) })
}

/// The sender of a "port unreachable". No other ICMP error has its number.
fn refusing_host(message: ControlMessageOwned) -> Option<IpAddr> {
    let (error, host) = match message {
        ControlMessageOwned::Ipv4RecvErr(error, host) => (error, IpAddr::from(host?.sin_addr.s_addr.to_ne_bytes())),
        ControlMessageOwned::Ipv6RecvErr(error, host) => (error, IpAddr::from(host?.sin6_addr.s6_addr)),
        _ => return None,
    };
    (error.ee_errno == Errno::ECONNREFUSED as u32).then_some(host)
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let four = address.as_sockaddr_in().map(|address| SocketAddr::from(*address));
    four.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::from(*address)))
}

/// Whether a receive has failed because of an ICMP error, and not because of the socket. The numbers are those of Linux's
/// `udp_err` and `icmpv6_err_convert`.
pub(super) fn is_caused_by_icmp(problem: &io::Error) -> bool {
    use Errno::{
        EACCES, ECONNREFUSED, EHOSTDOWN, EHOSTUNREACH, EMSGSIZE, ENETUNREACH, ENONET, ENOPROTOOPT, EOPNOTSUPP, EPROTO,
    };
    let numbers =
        [EACCES, ECONNREFUSED, EHOSTDOWN, EHOSTUNREACH, EMSGSIZE, ENETUNREACH, ENONET, ENOPROTOOPT, EOPNOTSUPP, EPROTO];
    problem.raw_os_error().is_some_and(|number| numbers.contains(&Errno::from_raw(number)))
}
