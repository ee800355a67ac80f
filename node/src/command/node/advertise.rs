//! The address that `--advertise` stands for, at the start and while the node runs.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use swimring::Swimring;

use super::args::NodeArgs;

/// How often the host name is resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

/// What the host of `--advertise` resolves to.
pub(super) struct Resolved {
    /// At least one. The node advertises the first.
    addresses: Vec<IpAddr>,
    port: Option<u16>,
}

/// Where other nodes reach this node. `None` stands for what the node listens on.
pub(super) struct Advertised {
    pub(super) address: Option<IpAddr>,
    pub(super) ports: Option<Ports>,
}

pub(super) struct Ports {
    pub(super) gossip: u16,
    pub(super) calls: u16,
}

impl Advertised {
    /// Fails if the options contradict each other.
    pub(super) fn new(resolved: Option<Resolved>, args: &NodeArgs) -> Result<Self, &'static str> {
        let address = resolved.as_ref().map(|resolved| resolved.addresses[0]);
        let ports = match (resolved.and_then(|resolved| resolved.port), args.advertise_calls) {
            (None, None) => None,
            (None, Some(_)) => return Err("--advertise-calls needs --advertise HOST:PORT"),
            (Some(gossip), Some(calls)) => Some(Ports { gossip, calls }),
            (Some(_), None) if args.listen_calls.is_some() => {
                return Err("with --listen-calls, --advertise HOST:PORT needs --advertise-calls as well");
            }
            (Some(gossip), None) => {
                let calls = gossip.checked_add(1).ok_or("--advertise: no port for calls comes after 65535")?;
                Some(Ports { gossip, calls })
            }
        };
        Ok(Self { address, ports })
    }
}

/// Resolves the host name periodically, and advertises the node's new address when it changes.
pub(super) async fn follow(node: Swimring, option: String, listen: SocketAddr) {
    let mut known = node.gossip_address().ip();
    loop {
        tokio::time::sleep(RESOLVE_EVERY).await;
        // If the name cannot be resolved now, keep the address.
        let Ok(Resolved { addresses, .. }) = resolve(&option, listen).await else { continue };
        if !addresses.contains(&known) {
            known = addresses[0];
            if let Err(problem) = node.advertise(known).await {
                tracing::warn!(place = option, %problem, "the host of --advertise has a new address that cannot be advertised");
            }
        }
    }
}

/// Resolves HOST or HOST:PORT. Keeps only the address family that this node listens on, if the host has such addresses.
pub(super) async fn resolve(option: &str, listen: SocketAddr) -> anyhow::Result<Resolved> {
    let with_port = option.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = match with_port {
        // An IPv6 address contains colons itself. Its port follows a closing bracket.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (option, None),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let addresses = tokio::net::lookup_host((host, 0)).await.with_context(|| format!("--advertise {option}"))?;
    let mut addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
    anyhow::ensure!(!addresses.is_empty(), "--advertise {option}: the host has no address");
    if addresses.iter().any(|address| address.is_ipv4() == listen.is_ipv4()) {
        addresses.retain(|address| address.is_ipv4() == listen.is_ipv4());
    }
    Ok(Resolved { addresses, port })
}
