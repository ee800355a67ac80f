//! Real UDP sockets behind a simulated firewall, which drops packets by address and can limit the bandwidth.

use std::collections::BTreeSet;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, RwLock};
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::time::{Instant, Sleep};

use crate::system::WrappedSockets;

/// Blocks all addresses but a few. A list of blocked ones would let a node through that dials from another port.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) exceptions: BTreeSet<SocketAddr>,
    /// Whether incoming packets still pass.
    pub(crate) is_one_way: bool,
}

pub(crate) type BlockedAddresses = Arc<RwLock<Option<Block>>>;

/// The operating system, with every UDP socket behind the firewall. Sending a byte takes `time_per_byte`; zero means no
/// bandwidth limit.
pub(crate) fn firewalled_sockets(blocked: BlockedAddresses, time_per_byte: Duration) -> WrappedSockets {
    WrappedSockets::new(move |socket| {
        let next_send = Arc::new(Mutex::new(Instant::now()));
        Ok(Arc::new(FirewalledSocket { socket, blocked: Arc::clone(&blocked), time_per_byte, next_send }))
    })
}

#[derive(Debug)]
struct FirewalledSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    blocked: BlockedAddresses,
    time_per_byte: Duration,
    /// When the next packet can be sent.
    next_send: Arc<Mutex<Instant>>,
}

impl FirewalledSocket {
    fn drops_to(&self, address: SocketAddr) -> bool {
        let block = self.blocked.read().expect("no thread panics");
        block.as_ref().is_some_and(|block| !block.exceptions.contains(&address))
    }

    fn drops_from(&self, address: SocketAddr) -> bool {
        let block = self.blocked.read().expect("no thread panics");
        block.as_ref().is_some_and(|block| !block.is_one_way && !block.exceptions.contains(&address))
    }
}

impl AsyncUdpSocket for FirewalledSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        if self.time_per_byte.is_zero() {
            return Arc::clone(&self.socket).create_io_poller();
        }
        Box::pin(BandwidthLimit(Arc::clone(&self.next_send), Box::pin(tokio::time::sleep_until(Instant::now()))))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.drops_to(transmit.destination) {
            return Ok(());
        }
        self.socket.try_send(transmit)?;
        let mut next_send = self.next_send.lock().expect("no thread panics");
        *next_send = Instant::now().max(*next_send) + self.time_per_byte * transmit.contents.len() as u32;
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let received = self.socket.poll_recv(context, buffers, metas);
        if let Poll::Ready(Ok(count)) = received {
            for meta in metas[..count].iter_mut().filter(|meta| self.drops_from(meta.addr)) {
                meta.len = 0;
            }
        }
        received
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

/// Reports a socket as writable once the bandwidth limit allows the next packet.
#[derive(Debug)]
struct BandwidthLimit(Arc<Mutex<Instant>>, Pin<Box<Sleep>>);

impl UdpPoller for BandwidthLimit {
    fn poll_writable(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let next_send = *self.0.lock().expect("no thread panics");
        self.1.as_mut().reset(next_send);
        self.1.as_mut().poll(context).map(Ok)
    }
}
