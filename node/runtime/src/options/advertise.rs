//! What the text of `--advertise` stands for: an address, a host name, an interface or a network, with or without a port.

use std::net::{IpAddr, SocketAddr};

use crate::host::{Advertise, HostSettings, Place};
use crate::os::system::{OperatingSystem, System};

/// `IFNAMSIZ` of Linux and the BSDs, without the final zero.
const INTERFACE_NAME_BYTES_MAX: usize = 15;

/// What `--advertise` stands for on this machine.
#[derive(Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Resolved {
    pub advertise: Advertise,
    pub port: Option<u16>,
}

/// Sets where other nodes reach this node, but keeps ports that are set. Fails if the options contradict each other.
pub fn apply(host: &mut HostSettings, resolved: Resolved, calls: Option<u16>) -> Result<(), &'static str> {
    host.advertise = resolved.advertise;
    if let Some(ports) = ports(resolved.port, calls, host.listen_calls)? {
        host.advertise_ports.get_or_insert(ports);
    }
    Ok(())
}

/// The advertised ports for gossip and for calls, if the options name any.
pub(super) fn ports(
    gossip: Option<u16>,
    calls: Option<u16>,
    listen_calls: Option<SocketAddr>,
) -> Result<Option<[u16; 2]>, &'static str> {
    match (gossip, calls) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err("--advertise-calls needs --advertise HOST:PORT"),
        (Some(gossip), Some(calls)) => Ok(Some([gossip, calls])),
        (Some(_), None) if listen_calls.is_some() => {
            Err("with --listen-calls, --advertise HOST:PORT needs --advertise-calls as well")
        }
        (Some(gossip), None) => {
            let calls = gossip.checked_add(1).ok_or("--advertise: no port for calls comes after 65535")?;
            Ok(Some([gossip, calls]))
        }
    }
}

/// A name is that of a host if it resolves, and otherwise that of an interface.
pub async fn resolve(option: &str, listen: SocketAddr) -> Result<Resolved, String> {
    let (host, port) = host_and_port(option);
    let explain = |problem| format!("--advertise {option}: {problem}");
    let advertise = match literal(host).map_err(explain)? {
        Some(literal) => literal,
        None => match resolve_host(host, listen).await {
            Ok(addresses) => Advertise::HostName(host.into(), addresses[0]),
            Err(_) if may_be_interface(host) => Advertise::Place(Place::Interface(host.into())),
            Err(problem) => return Err(explain(problem)),
        },
    };
    Ok(Resolved { advertise, port })
}

/// An address or a network. `None` for a name.
pub(super) fn literal(host: &str) -> Result<Option<Advertise>, String> {
    if !host.contains('/') {
        return Ok(host.parse().ok().map(Advertise::Given));
    }
    let network = host.parse().map_err(|_| "write a network as IP/BITS, such as 10.0.0.0/8 or fd00::/8")?;
    Ok(Some(Advertise::Place(Place::Network(network))))
}

/// An interface may appear only after the node has started. Their names usually end with a digit, so a start waits for
/// such a name, and fails at once for any other that it does not know.
fn may_be_interface(name: &str) -> bool {
    let exists = OperatingSystem.interfaces().is_ok_and(|all| all.iter().any(|local| local.interface == name));
    let looks_like_one = name.len() <= INTERFACE_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.ends_with(|last: char| last.is_ascii_digit())
        && !name.contains(['.', ':']);
    exists || looks_like_one
}

/// Returns at least one address. Keeps only the address family that this node listens on, if the host has such addresses.
pub async fn resolve_host(host: &str, listen: SocketAddr) -> Result<Vec<IpAddr>, String> {
    let addresses = tokio::net::lookup_host((host, 0)).await.map_err(|problem| problem.to_string())?;
    let mut addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
    if addresses.is_empty() {
        return Err("the host has no address".into());
    }
    if addresses.iter().any(|address| address.is_ipv4() == listen.is_ipv4()) {
        addresses.retain(|address| address.is_ipv4() == listen.is_ipv4());
    }
    Ok(addresses)
}

pub(super) fn host_and_port(option: &str) -> (&str, Option<u16>) {
    let with_port = option.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = match with_port {
        // An IPv6 address contains colons itself. Its port follows a closing bracket.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (option, None),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (host, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn resolved(option: &str) -> Result<(Advertise, Option<u16>), String> {
        let Resolved { advertise, port } = resolve(option, ([0; 4], 7_946).into()).await?;
        Ok((advertise, port))
    }

    #[tokio::test]
    async fn a_network_may_have_a_port() {
        for (option, network, port) in [
            ("10.0.0.0/8", "10.0.0.0/8", None),
            ("10.0.0.0/8:7000", "10.0.0.0/8", Some(7_000)),
            ("fd00::/8", "fd00::/8", None),
            ("[fd00::/8]:7000", "fd00::/8", Some(7_000)),
        ] {
            let place = Advertise::Place(Place::Network(network.parse().unwrap()));
            assert_eq!(resolved(option).await, Ok((place, port)));
        }
        assert!(resolved("10.0.0.0/33").await.unwrap_err().contains("IP/BITS"));
    }

    #[tokio::test]
    async fn an_address_is_given_and_a_name_that_resolves_is_that_of_a_host() {
        let here = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(resolved("127.0.0.1").await, Ok((Advertise::Given(here), None)));
        assert_eq!(resolved("localhost:9").await, Ok((Advertise::HostName("localhost".into(), here), Some(9))));
    }

    #[test]
    fn only_a_name_like_that_of_an_interface_is_awaited() {
        assert!(["tailscale0", "wg0", "utun12"].into_iter().all(may_be_interface));
        assert!(
            !["no-such-host", "a.example.c0", "10.0.0.300", "a-rather-long-name-1"].into_iter().any(may_be_interface)
        );
    }
}
