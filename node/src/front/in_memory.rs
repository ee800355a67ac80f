//! Connections in memory, so that the front door runs in the test kit, which has no TCP.

use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::sync::Arc;

use tokio::io::{DuplexStream, duplex};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};

use super::guarded::{ConnectionState, Socket};
use super::headers::Client;
use super::{Door, Front, listener};

const BUFFER_BYTES: usize = 16 << 10;

/// Where an application accepts its connections.
#[derive(Debug)]
pub(super) struct Server(mpsc::UnboundedSender<DuplexStream>);

impl Server {
    pub(super) fn connect(&self) -> io::Result<DuplexStream> {
        let (near, far) = duplex(BUFFER_BYTES);
        self.0.send(far).map_err(|_| ErrorKind::ConnectionRefused)?;
        Ok(near)
    }
}

impl Socket for DuplexStream {
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

impl Front {
    /// The connections that would go to the application's address. Only the first call gets them.
    #[doc(hidden)]
    pub fn accept_in_memory(&self) -> mpsc::UnboundedReceiver<DuplexStream> {
        let (server, connections) = mpsc::unbounded_channel();
        if let Some(application) = &self.application {
            application.in_memory.get_or_init(|| Server(server));
        }
        connections
    }
}

impl Door {
    /// The connection of a new client.
    #[doc(hidden)]
    pub fn connect_in_memory(&self) -> DuplexStream {
        let (near, far) = duplex(BUFFER_BYTES);
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("the semaphore is new");
        let client = Client::new(Ipv4Addr::LOCALHOST.into(), false, false);
        let serving = listener::serve_http(Arc::clone(&self.0), Box::new(far), client, ConnectionState::new(permit));
        self.0.clients.spawn(serving);
        near
    }
}
