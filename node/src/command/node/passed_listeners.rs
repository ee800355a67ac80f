//! Listeners that the service manager has opened and passes to each process of the node (`LISTEN_FDS`). They stay open while the
//! node restarts, so new connections wait instead of being refused.

use std::net::{SocketAddr, TcpListener};

use anyhow::Context;
use listenfd::ListenFd;

/// A service of the node that listens at an address.
#[derive(Copy, Clone)]
pub(super) struct Service {
    /// The name of its option, without dashes in front.
    pub(super) name: &'static str,
    /// The value of that option.
    pub(super) address: Option<SocketAddr>,
}

/// A passed listener, with the name of its service.
pub(super) struct Assigned {
    pub(super) service: &'static str,
    pub(super) address: SocketAddr,
    pub(super) listener: TcpListener,
}

pub(super) struct PassedListeners(Vec<Passed>);

struct Passed {
    /// From `LISTEN_FDNAMES`.
    name: String,
    address: SocketAddr,
    listener: TcpListener,
}

impl PassedListeners {
    /// Takes the listeners over. Call this while there is only one thread, because it changes the environment.
    pub(super) fn take() -> anyhow::Result<Self> {
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let mut names = names.split(':');
        let mut sockets = ListenFd::from_env();
        let mut passed = Vec::new();
        while let Some(listener) = sockets.take_tcp_listener(passed.len()).context("LISTEN_FDS")? {
            listener.set_nonblocking(true)?;
            let name = names.next().unwrap_or_default().to_owned();
            passed.push(Passed { name, address: listener.local_addr()?, listener });
        }
        Ok(Self(passed))
    }

    /// Finds the service of each listener. Fails if one has none, because its clients would wait forever.
    pub(super) fn assign(self, services: &[Service]) -> Result<Vec<Assigned>, String> {
        let assign = |Passed { name, address, listener }| match service_of(&name, address, services) {
            Ok(service) => Ok(Assigned { service, address, listener }),
            Err(problem) => Err(format!(
                "the service manager passes a socket that listens on {address}, but {problem}: correct --redis, --redis-tls, --front, \
                 --front-tls, --http or --metrics, or name the socket as the option, without dashes in front (FileDescriptorName=)"
            )),
        };
        self.0.into_iter().map(assign).collect()
    }
}

/// The service that has the socket's name, or else its address, or else its port. It never guesses between two.
fn service_of(name: &str, address: SocketAddr, services: &[Service]) -> Result<&'static str, &'static str> {
    if let Some(service) = services.iter().find(|service| service.name == name) {
        return Ok(service.name);
    }
    let options = services.iter().filter_map(|service| Some((service.name, service.address?)));
    let mut fitting: Vec<_> = options.filter(|(_, option)| option.port() == address.port()).collect();
    if fitting.iter().any(|(_, option)| *option == address) {
        fitting.retain(|(_, option)| *option == address);
    }
    match fitting[..] {
        [] => Err("no option has this port"),
        [("http", option)] if option.ip().is_loopback() && !address.ip().is_loopback() => {
            Err("--http, which has this port, keeps the values to this machine")
        }
        [(service, _)] => Ok(service),
        _ => Err("several options have this port"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_serves_the_option_with_its_name_or_address_or_the_only_one_with_its_port() {
        let options = [("http", "127.0.0.1:80"), ("front", ""), ("redis", "10.0.0.1:90"), ("redis-tls", "10.0.0.2:90")];
        let services = options.map(|(name, address)| Service { name, address: address.parse().ok() });
        for (name, address, expected) in [
            ("front", "127.0.0.1:80", Some("front")),
            ("http", "0.0.0.0:1", Some("http")),
            ("any.socket", "[::1]:80", Some("http")),
            ("any.socket", "10.0.0.2:90", Some("redis-tls")),
            ("any.socket", "0.0.0.0:80", None),
            ("any.socket", "0.0.0.0:90", None),
            ("any.socket", "127.0.0.1:1", None),
        ] {
            assert_eq!(service_of(name, address.parse().unwrap(), &services).ok(), expected, "{name} at {address}");
        }
    }
}
