//! The address that `--advertise` stands for, at the start and while the node runs.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::host::{Host, HostSettings};
use crate::log_event;

/// How often the host name is resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

/// What the host of `--advertise` resolves to.
pub struct Resolved {
    /// At least one. The node advertises the first.
    addresses: Vec<IpAddr>,
    port: Option<u16>,
}

/// Sets where other nodes reach this node, but keeps ports that are set. Fails if the options contradict each other.
pub fn apply(host: &mut HostSettings, resolved: Option<Resolved>, calls: Option<u16>) -> Result<(), &'static str> {
    host.advertise = resolved.as_ref().map(|resolved| resolved.addresses[0]);
    if let Some(ports) = ports(resolved.and_then(|resolved| resolved.port), calls, host.listen_calls)? {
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

/// Resolves the host name periodically, and advertises the node's new address when it changes.
pub async fn follow(node: Host, option: String, listen: SocketAddr) {
    let mut known = node.gossip_address().ip();
    loop {
        tokio::select! {
            biased;
            () = node.ended() => return,
            () = tokio::time::sleep(RESOLVE_EVERY) => {}
        }
        // If the name cannot be resolved now, keep the address.
        let Ok(Resolved { addresses, .. }) = resolve(&option, listen).await else { continue };
        if !addresses.contains(&known) {
            known = addresses[0];
            if let Err(problem) = node.advertise(known).await {
                log_event!(node.log(), WARN, place = option, %problem, "the host of --advertise has a new address that cannot be advertised");
            }
        }
    }
}

/// Resolves HOST or HOST:PORT. Keeps only the address family that this node listens on, if the host has such addresses.
pub async fn resolve(option: &str, listen: SocketAddr) -> Result<Resolved, String> {
    let (host, port) = host_and_port(option);
    let addresses =
        tokio::net::lookup_host((host, 0)).await.map_err(|problem| format!("--advertise {option}: {problem}"))?;
    let mut addresses: Vec<IpAddr> = addresses.map(|address| address.ip()).collect();
    if addresses.is_empty() {
        return Err(format!("--advertise {option}: the host has no address"));
    }
    if addresses.iter().any(|address| address.is_ipv4() == listen.is_ipv4()) {
        addresses.retain(|address| address.is_ipv4() == listen.is_ipv4());
    }
    Ok(Resolved { addresses, port })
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
