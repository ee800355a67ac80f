//! Decides which addresses a socket can reach, IPv4 or IPv6, and explains why it cannot reach the others.

use std::net::{Ipv6Addr, SocketAddr};

use quinn::ConnectError;

/// Whether a socket can reach an address. A socket on `[::]` reaches both families, any other one only its own.
pub(crate) fn reaches(local: SocketAddr, address: SocketAddr) -> bool {
    local.is_ipv4() == address.is_ipv4() || local.ip() == Ipv6Addr::UNSPECIFIED
}

/// The addresses of a host that the socket can reach. If it can reach none, returns all of them, so that the dial
/// fails with the reason.
pub(crate) fn reachable(local: SocketAddr, addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let near: Vec<SocketAddr> = addresses.iter().copied().filter(|address| reaches(local, *address)).collect();
    if near.is_empty() { addresses } else { near }
}

/// The seeds to ask. Leaves out seeds of the other family, because dialling them always fails. Keeps them if they are
/// the only other nodes, so that the log contains the reason.
pub(crate) fn seeds_to_ask(local: SocketAddr, own: SocketAddr, mut seeds: Vec<SocketAddr>) -> Vec<SocketAddr> {
    if seeds.iter().any(|seed| *seed != own && reaches(local, *seed)) {
        seeds.retain(|seed| reaches(local, *seed));
    }
    seeds
}

/// Refuses to dial an address that the socket cannot reach. Otherwise no packet would leave, and the dial would end
/// as if the other node were silent.
pub(crate) fn check(local: SocketAddr, address: SocketAddr) -> Result<(), ConnectError> {
    if reaches(local, address) { Ok(()) } else { Err(ConnectError::InvalidRemoteAddress(address)) }
}

/// Names the option to change if all seeds are of the other family.
pub(crate) fn explain_seeds(local: SocketAddr, seeds: &[SocketAddr]) -> Option<String> {
    let family = if seeds.first()?.is_ipv4() { "IPv4" } else { "IPv6" };
    let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, local.port()));
    let text = format!(
        "the seeds have only {family} addresses, and this node listens on {local}: set --listen {both}, or SWIMRING_LISTEN={both}"
    );
    seeds.iter().all(|seed| !reaches(local, *seed)).then_some(text)
}

/// Explains to an operator why an address cannot be dialled.
pub(crate) fn explain(problem: &ConnectError) -> String {
    match problem {
        ConnectError::InvalidRemoteAddress(address) if address.port() == 0 || address.ip().is_unspecified() => {
            "this is an address to listen on; use one at which other nodes can reach this node".into()
        }
        ConnectError::InvalidRemoteAddress(address) => {
            let (theirs, ours) = if address.is_ipv4() { ("IPv4", "IPv6") } else { ("IPv6", "IPv4") };
            format!("this address is {theirs}, and this node listens on {ours} only; listen on [::] to reach both")
        }
        _ => problem.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_dual_stack_socket_reaches_both_families_and_any_other_only_its_own() {
        let four = at("10.0.0.2:1");
        let six = at("[fd00::2]:1");
        for (local, near) in [
            ("0.0.0.0:1", vec![four]),
            ("10.0.0.1:1", vec![four]),
            ("[fd00::1]:1", vec![six]),
            ("[::]:1", vec![four, six]),
        ] {
            assert_eq!(reachable(at(local), vec![four, six]), near, "{local}");
            assert_eq!(
                [four, six].map(|address| check(at(local), address).is_ok()),
                [near.contains(&four), near.contains(&six)]
            );
        }
        assert_eq!(
            reachable(at("0.0.0.0:1"), vec![six]),
            [six],
            "the address is kept, so that the dial fails with the reason"
        );
    }

    #[test]
    fn a_seed_of_the_other_family_is_asked_only_if_no_other_seed_is_reachable() {
        let own = at("10.0.0.1:1");
        let other = at("10.0.0.2:1");
        let far = at("[fd00::2]:1");
        assert_eq!(seeds_to_ask(own, own, vec![own, other, far]), [own, other]);
        assert_eq!(seeds_to_ask(own, own, vec![own, far]), [own, far]);
    }

    #[test]
    fn a_node_whose_seeds_are_all_ipv6_is_told_where_to_listen() {
        let local = at("0.0.0.0:7946");
        assert!(explain_seeds(local, &[at("[fd00::2]:1")]).unwrap().contains("--listen [::]:7946"));
        assert_eq!(explain_seeds(local, &[at("[fd00::2]:1"), at("10.0.0.2:1")]), None);
        assert_eq!(explain_seeds(local, &[]), None);
    }

    #[test]
    fn an_address_that_cannot_be_dialled_is_explained() {
        let said = |address| explain(&ConnectError::InvalidRemoteAddress(at(address)));
        assert!(said("[fd00::2]:1").contains("this address is IPv6, and this node listens on IPv4"));
        assert!(said("10.0.0.2:1").contains("this address is IPv4, and this node listens on IPv6"));
        assert!(said("0.0.0.0:1").contains("an address to listen on") && said("10.0.0.2:0").contains("to listen on"));
    }
}
