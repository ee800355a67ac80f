//! Limits how many handshakes a port has in progress, in total and for each address. Each costs a signature, and an
//! unknown peer can be slow on purpose.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use crate::lock::Lock;

/// The most handshakes at once.
const HANDSHAKES_MAX: usize = 256;
/// From this number on, a peer must prove its address first, and an address may have at most half as many handshakes
/// as are still free.
const PROOF_FROM: usize = HANDSHAKES_MAX / 2;

/// The number of handshakes in progress for each address. All peers with an unproven address count as one (`None`).
#[derive(Debug, Default)]
pub(crate) struct HandshakeLimiter(Lock<HashMap<Option<IpAddr>, usize>>);

/// What to do with a new connection attempt.
#[derive(Debug)]
pub(crate) enum Decision {
    /// Start the handshake. It counts until the permit is dropped.
    Start(HandshakePermit),
    /// Ask the peer to prove its address, with a QUIC retry.
    ProveAddress,
    /// Refuse: there are too many handshakes.
    Refuse,
}

/// Permission for one handshake.
#[derive(Debug)]
pub(crate) struct HandshakePermit {
    limiter: Arc<HandshakeLimiter>,
    network: Option<IpAddr>,
}

impl HandshakeLimiter {
    /// Decides about a connection attempt `from` an address. `has_proven`: whether the peer has proven that the
    /// address is its own.
    pub(crate) fn decide(self: &Arc<Self>, from: IpAddr, has_proven: bool) -> Decision {
        let network = has_proven.then(|| network(from));
        let mut in_progress = self.0.lock();
        let total: usize = in_progress.values().sum();
        let from_network = in_progress.get(&network).copied().unwrap_or_default();
        if total >= HANDSHAKES_MAX {
            return Decision::Refuse;
        }
        if total >= PROOF_FROM && !has_proven {
            return Decision::ProveAddress;
        }
        if total >= PROOF_FROM && from_network >= (HANDSHAKES_MAX - total) / 2 {
            return Decision::Refuse;
        }
        in_progress.insert(network, from_network + 1);
        Decision::Start(HandshakePermit { limiter: Arc::clone(self), network })
    }
}

impl Drop for HandshakePermit {
    fn drop(&mut self) {
        let mut in_progress = self.limiter.0.lock();
        match in_progress.get_mut(&self.network) {
            Some(held) if *held > 1 => *held -= 1,
            _ => _ = in_progress.remove(&self.network),
        }
    }
}

/// The network that one party usually controls: an IPv4 address, or an IPv6 /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_started(limiter: &Arc<HandshakeLimiter>, from: &str, permits: &mut Vec<HandshakePermit>) -> bool {
        match limiter.decide(from.parse().unwrap(), true) {
            Decision::Start(permit) => {
                permits.push(permit);
                true
            }
            _ => false,
        }
    }

    #[test]
    fn peers_with_unproven_addresses_leave_room_for_others() {
        let limiter = Arc::new(HandshakeLimiter::default());
        let mut permits = Vec::new();
        while let Decision::Start(permit) = limiter.decide("10.0.0.1".parse().unwrap(), false) {
            permits.push(permit);
        }
        assert_eq!(permits.len(), PROOF_FROM);
        assert!((0..PROOF_FROM / 3).all(|_| is_started(&limiter, "10.0.0.1", &mut permits)));
    }

    #[test]
    fn one_address_leaves_room_for_others_and_releases_its_permits() {
        let limiter = Arc::new(HandshakeLimiter::default());
        let mut permits = Vec::new();
        let crowd = (0..2 * HANDSHAKES_MAX).filter(|_| is_started(&limiter, "10.0.0.1", &mut permits)).count();
        assert_eq!(crowd, PROOF_FROM, "below the threshold, one address may have all of them");
        assert!(matches!(limiter.decide("10.0.0.2".parse().unwrap(), false), Decision::ProveAddress));
        let others = (0..2 * HANDSHAKES_MAX).filter(|_| is_started(&limiter, "10.0.0.2", &mut permits)).count();
        assert_eq!(others, 43, "a third of those that are free");
        let network = (0..HANDSHAKES_MAX as u64)
            .filter(|host| is_started(&limiter, &format!("2001:db8::{host:x}"), &mut permits));
        assert_eq!(network.count(), 28, "all addresses of an IPv6 /64 count as one");
        for host in 3..10 {
            let address = format!("10.0.0.{host}");
            while is_started(&limiter, &address, &mut permits) {}
        }
        assert!(is_started(&limiter, "10.0.1.0", &mut permits), "a few addresses cannot take all handshakes");
        permits.clear();
        assert!(limiter.0.lock().is_empty());
    }
}
