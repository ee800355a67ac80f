//! The operating system with UDP sockets that a test wraps, to drop packets or to fail, or with a wrong clock.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{AsyncUdpSocket, Runtime, TokioRuntime};
use swimring::system::{OperatingSystem, Socket, System};

type Wrap = dyn Fn(Arc<dyn AsyncUdpSocket>) -> io::Result<Arc<dyn AsyncUdpSocket>> + Send + Sync;

/// The operating system, with each UDP socket wrapped when a node opens it.
pub(crate) struct WrappedSockets {
    wrap: Arc<Wrap>,
}

impl WrappedSockets {
    pub(crate) fn new(
        wrap: impl Fn(Arc<dyn AsyncUdpSocket>) -> io::Result<Arc<dyn AsyncUdpSocket>> + Send + Sync + 'static,
    ) -> Self {
        Self { wrap: Arc::new(wrap) }
    }
}

impl System for WrappedSockets {
    fn bind(&self, address: SocketAddr) -> io::Result<Socket> {
        let socket = OperatingSystem.bind(address)?;
        let wrap = Arc::clone(&self.wrap);
        Ok(Socket::new(socket.local_addr(), move |runtime| wrap(socket.open(runtime)?)))
    }

    fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::new(TokioRuntime)
    }

    fn now(&self) -> swimring::membership::Instant {
        OperatingSystem.now()
    }

    fn seed(&self) -> u64 {
        OperatingSystem.seed()
    }
}

/// The operating system of a machine whose time of day is wrong.
pub(crate) struct WrongClock {
    pub(crate) days_ahead: i64,
}

impl System for WrongClock {
    fn bind(&self, address: SocketAddr) -> io::Result<Socket> {
        OperatingSystem.bind(address)
    }

    fn runtime(&self) -> Arc<dyn Runtime> {
        OperatingSystem.runtime()
    }

    fn now(&self) -> swimring::membership::Instant {
        OperatingSystem.now()
    }

    fn seed(&self) -> u64 {
        OperatingSystem.seed()
    }

    fn time_of_day(&self) -> Duration {
        let right = OperatingSystem.time_of_day();
        let error = Duration::from_secs(self.days_ahead.unsigned_abs() * 86_400);
        if self.days_ahead < 0 { right - error } else { right + error }
    }
}
