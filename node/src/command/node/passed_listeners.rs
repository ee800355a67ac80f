//! Listeners that the service manager has opened and passes to each process of the node (`LISTEN_FDS`). They stay open while the
//! node restarts, so new connections wait instead of being refused.

use std::net::{SocketAddr, TcpListener};

use anyhow::Context;
use listenfd::ListenFd;

/// The names that say what a socket is for.
const SERVICES: [&str; 4] = ["redis", "redis-tls", "http", "metrics"];

/// The listeners that were passed and not used yet.
pub(super) struct PassedListeners(Vec<Passed>);

struct Passed {
    /// From `LISTEN_FDNAMES`.
    name: String,
    address: SocketAddr,
    listener: TcpListener,
}

impl PassedListeners {
    /// Takes them over. Call this while there is only one thread, because it changes the environment.
    pub(super) fn take() -> anyhow::Result<Self> {
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let (mut names, mut sockets) = (names.split(':'), ListenFd::from_env());
        let mut passed = Vec::new();
        while let Some(listener) = sockets.take_tcp_listener(passed.len()).context("LISTEN_FDS")? {
            listener.set_nonblocking(true)?;
            let name = names.next().unwrap_or_default().to_owned();
            passed.push(Passed { name, address: listener.local_addr()?, listener });
        }
        Ok(Self(passed))
    }

    /// Returns the listener for a service: the one with its name, or with the address or the port of its option. A listener with the
    /// name of another service is never taken: one that is meant for TLS must not be served without.
    pub(super) fn find(&mut self, service: &str, option: Option<SocketAddr>) -> Option<TcpListener> {
        let is_free = |passed: &Passed| !SERVICES.contains(&&*passed.name);
        let has_address = |passed: &Passed| is_free(passed) && option == Some(passed.address);
        let has_port =
            |passed: &Passed| is_free(passed) && option.is_some_and(|option| option.port() == passed.address.port());
        let named = self.0.iter().position(|passed| passed.name == service);
        let found =
            named.or_else(|| self.0.iter().position(has_address)).or_else(|| self.0.iter().position(has_port))?;
        Some(self.0.swap_remove(found).listener)
    }

    /// Fails if a listener was not used. Its clients would wait for ever.
    pub(super) fn check_all_used(&self) -> Result<(), String> {
        match self.0.first() {
            Some(Passed { address, .. }) => Err(format!(
                "the service manager passes a socket that listens on {address}, but no option has this port: correct --redis, \
                 --redis-tls, --front, --front-tls, --http or --metrics, or name the socket as the option, without dashes in front (FileDescriptorName=)"
            )),
            None => Ok(()),
        }
    }
}
