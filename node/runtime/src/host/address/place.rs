//! An interface or a network, of which a node advertises the address that its machine has there.

use std::fmt::{self, Display, Formatter};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use swimring_proto::guessed_address::is_link_local;
use tokio::time::{Instant, sleep};

use crate::host::StartError;
use crate::os::system::{InterfaceAddress, System};
use crate::telemetry::event_log::tell_user;
use crate::transport::families::reaches;

/// How long a node that starts waits for the address: as long as for a route to its seeds.
const AWAITED_FOR: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(500);

#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Place {
    Interface(String),
    Network(IpNet),
}

impl Display for Place {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interface(name) => name.fmt(f),
            Self::Network(network) => network.fmt(f),
        }
    }
}

impl Place {
    /// The address to advertise for a socket at `listen`, or why there is none.
    pub fn address(&self, system: &dyn System, listen: SocketAddr) -> Result<IpAddr, String> {
        let all = system.interfaces().map_err(|problem| format!("cannot list the interfaces: {problem}"))?;
        self.choose(&all, listen).ok_or_else(|| self.explain_absence(&all, listen))
    }

    /// Waits for a VPN or a DHCP lease that comes after the node's start.
    pub(in crate::host) async fn await_address(
        &self,
        system: &dyn System,
        listen: SocketAddr,
    ) -> Result<IpAddr, StartError> {
        let mut found = self.address(system, listen);
        if let Err(why) = &found {
            tell_user(&format!(
                "waiting for up to {} s for the address of --advertise {self} ({why})",
                AWAITED_FOR.as_secs()
            ));
        }
        let end = Instant::now() + AWAITED_FOR;
        while found.is_err() && Instant::now() < end {
            sleep(RETRY_AFTER).await;
            found = self.address(system, listen);
        }
        let address = found.map_err(|why| StartError::NoAddress { place: self.to_string(), why })?;
        tracing::info!(%address, place = %self, "advertising the address that this machine has there");
        Ok(address)
    }

    fn choose(&self, all: &[InterfaceAddress], listen: SocketAddr) -> Option<IpAddr> {
        let here = all.iter().filter(|candidate| self.has(candidate)).map(|candidate| candidate.address);
        let usable = here.filter(|address| covers(listen, *address));
        usable.min_by_key(|address| {
            (address.is_loopback(), is_link_local(*address), address.is_ipv4() != listen.is_ipv4())
        })
    }

    fn has(&self, candidate: &InterfaceAddress) -> bool {
        match self {
            Self::Interface(name) => candidate.interface == *name,
            Self::Network(network) => network.contains(&candidate.address),
        }
    }

    fn explain_absence(&self, all: &[InterfaceAddress], listen: SocketAddr) -> String {
        if let Some(other) = all.iter().find(|candidate| self.has(candidate)) {
            return format!("it has the address {}, which --listen {listen} does not cover", other.address);
        }
        match self {
            Self::Interface(_) => "no host and no interface of that name has an address".into(),
            Self::Network(_) => "this machine has no address in that network".into(),
        }
    }
}

/// Whether a socket at `listen` gets the packets for this address.
fn covers(listen: SocketAddr, address: IpAddr) -> bool {
    if listen.ip().is_unspecified() {
        reaches(listen, SocketAddr::new(address, listen.port()))
    } else {
        address == listen.ip()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(place: Place, listen: &str) -> Option<String> {
        let addresses = [
            ("lo", "127.0.0.1"),
            ("eth0", "192.0.2.7"),
            ("wg0", "fe80::7"),
            ("wg0", "10.1.0.7"),
            ("wg1", "10.2.0.7"),
            ("wg1", "fd00::7"),
        ];
        let all = addresses.map(|(name, address)| InterfaceAddress::new(name.into(), address.parse().unwrap()));
        place.choose(&all, listen.parse().unwrap()).map(|address| address.to_string())
    }

    #[test]
    fn an_interface_gives_an_address_that_the_socket_covers_and_a_link_local_one_last() {
        let of = |name: &str, listen| chosen(Place::Interface(name.into()), listen);
        assert_eq!(of("wg1", "0.0.0.0:1").as_deref(), Some("10.2.0.7"));
        assert_eq!(of("wg1", "[::]:1").as_deref(), Some("fd00::7"));
        assert_eq!(of("wg0", "[::]:1").as_deref(), Some("10.1.0.7"));
        assert_eq!(of("wg2", "0.0.0.0:1"), None);
        assert_eq!(of("wg1", "192.0.2.7:1"), None);
    }

    #[test]
    fn a_network_gives_the_address_that_the_node_listens_on_or_else_the_first() {
        let of = |network: &str, listen| chosen(Place::Network(network.parse().unwrap()), listen);
        assert_eq!(of("0.0.0.0/0", "0.0.0.0:1").as_deref(), Some("192.0.2.7"));
        assert_eq!(of("10.0.0.0/8", "0.0.0.0:1").as_deref(), Some("10.1.0.7"));
        assert_eq!(of("10.0.0.0/8", "10.2.0.7:1").as_deref(), Some("10.2.0.7"));
        assert_eq!(of("fd00::/8", "0.0.0.0:1"), None);
    }
}
