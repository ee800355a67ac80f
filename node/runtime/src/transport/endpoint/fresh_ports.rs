//! Dials from another source port, if the packets from the usual one do not reach their target.
//!
//! Connection tracking chooses the destination of a UDP flow once, and each packet renews that choice. So the retries from one
//! port would keep a flow alive that leads to a replaced container, or back to this node.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quinn::{ClientConfig, Connection, Endpoint};
use swimring_membership::Instant;
use swimring_proto::hello::Class;
use tokio::time::{sleep, timeout};

use super::{DialError, TransportKeys, endpoint_config};
use crate::lock::Lock;
use crate::os::system::System;
use crate::transport::closed_ports::ClosedPorts;
use crate::transport::udp_filter::UdpFilter;

/// How long the usual port may take before a fresh one is tried, and again after that one has succeeded.
const HEAD_START: Duration = Duration::from_millis(250);
/// Most failed dials are for dead members, and must not cost a socket each.
const TRIED_EVERY: Duration = Duration::from_secs(2);
/// Most addresses whose failures are remembered.
const FAILED_MAX: usize = 4_096;

/// Where a dial goes.
pub(super) struct Destination {
    pub(super) address: SocketAddr,
    pub(super) config: ClientConfig,
}

impl Destination {
    pub(super) async fn connect_from(&self, endpoint: &Endpoint) -> Result<Connection, DialError> {
        Ok(endpoint.connect_with(self.config.clone(), self.address, "node.swimring")?.await?)
    }
}

pub(super) struct FreshPorts {
    pub(super) class: Class,
    /// The address on which the usual port listens.
    pub(super) ip: IpAddr,
    pub(super) keys: TransportKeys,
    pub(super) system: Arc<dyn System>,
    pub(super) closed_ports: Arc<ClosedPorts>,
    pub(super) history: Lock<History>,
}

#[derive(Default)]
pub(super) struct History {
    /// The addresses whose last dial has not succeeded.
    failed: BTreeSet<SocketAddr>,
    next_try_at: Instant,
}

impl FreshPorts {
    /// Prefers the usual port: firewalls may allow only that one, and relays and quick failovers need it.
    pub(super) async fn connect(&self, usual: &Endpoint, to: &Destination) -> Result<Connection, DialError> {
        // A dial that takes too long is aborted, so it counts as failed from its beginning.
        let has_failed_before = self.note_failure(to.address);
        let connection = tokio::select! {
            biased;
            connected = to.connect_from(usual) => connected?,
            Some(fresh) = self.connect_in_turn(to), if has_failed_before => {
                // A partition may just have ended.
                timeout(HEAD_START, to.connect_from(usual)).await.unwrap_or(Ok(fresh))?
            }
        };
        self.history.lock().failed.remove(&to.address);
        Ok(connection)
    }

    /// Returns whether the last dial has failed too.
    fn note_failure(&self, address: SocketAddr) -> bool {
        let mut history = self.history.lock();
        if history.failed.len() >= FAILED_MAX {
            history.failed.clear();
        }
        !history.failed.insert(address)
    }

    async fn connect_in_turn(&self, to: &Destination) -> Option<Connection> {
        sleep(HEAD_START).await;
        if self.take_turn() { self.connect_from_fresh(to).await } else { None }
    }

    fn take_turn(&self) -> bool {
        let now = self.system.now();
        let mut history = self.history.lock();
        let is_due = history.next_try_at <= now;
        if is_due {
            history.next_try_at = now + TRIED_EVERY;
        }
        is_due
    }

    /// The caller reports the failure of the usual port instead of this one. The socket closes with the connection.
    pub(super) async fn connect_from_fresh(&self, to: &Destination) -> Option<Connection> {
        let endpoint = self.open().inspect_err(|problem| tracing::debug!(%problem, "cannot open another port")).ok()?;
        to.connect_from(&endpoint).await.ok()
    }

    fn open(&self) -> std::io::Result<Endpoint> {
        let runtime = self.system.runtime();
        let socket = self.system.bind(SocketAddr::new(self.ip, 0))?.open_for(self.class, runtime.as_ref())?;
        // If this socket fails, its connection becomes silent, and is replaced.
        let (socket, _failure) =
            UdpFilter::new(socket, self.class, self.keys.ids, None, Arc::clone(&self.closed_ports));
        let config = endpoint_config(self.class, self.keys, &self.system)?;
        Endpoint::new_with_abstract_socket(config, None, Arc::new(socket), runtime)
    }
}
