//! Limits how many connections or requests one client address has at once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::settings::{FrontSettings, Network};
use crate::proxying::pages::Problem;

/// The bits of an IPv6 address that name its /64 network. One machine can use any address in it.
const IPV6_NETWORK: u128 = !0 << 64;

#[derive(Debug)]
pub(super) struct ClientLimit {
    max: Option<usize>,
    /// The trusted proxies, each of which carries many clients.
    exempt: Vec<Network>,
    /// Has only the clients that hold a permit.
    counts: Mutex<HashMap<IpAddr, usize>>,
}

/// Counts against the limit of a client until it is dropped.
#[derive(Debug)]
pub(super) struct ClientPermit {
    limit: Arc<ClientLimit>,
    client: IpAddr,
}

impl ClientLimit {
    pub(super) fn new(max: Option<usize>, settings: &FrontSettings) -> Arc<Self> {
        Arc::new(Self { max, exempt: settings.trusted_proxies.clone(), counts: Mutex::default() })
    }

    fn counts(&self) -> MutexGuard<'_, HashMap<IpAddr, usize>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` if no limit applies to the address.
    pub(super) fn admit(self: &Arc<Self>, address: IpAddr) -> Result<Option<ClientPermit>, Problem> {
        let Some(max) = self.max else { return Ok(None) };
        if self.exempt.iter().any(|network| network.contains(address)) {
            return Ok(None);
        }
        let client = match address {
            IpAddr::V4(_) => address,
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & IPV6_NETWORK).into(),
        };
        let mut counts = self.counts();
        let count = counts.get(&client).copied().unwrap_or(0);
        if count >= max {
            return Err(Problem::ClientLimit);
        }
        counts.insert(client, count + 1);
        Ok(Some(ClientPermit { limit: Arc::clone(self), client }))
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.limit.counts().entry(self.client) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_network_is_one_client_and_a_client_without_permits_takes_no_memory() {
        let limit = ClientLimit::new(Some(1), &FrontSettings::default());
        let admit = |address: &str| limit.admit(address.parse().unwrap());
        let permits = ["2001:db8::1", "2001:db8:0:1::1", "192.0.2.1", "192.0.2.2"].map(|client| admit(client).unwrap());
        assert!(admit("2001:db8::2").is_err());
        assert!(admit("192.0.2.1").is_err());
        drop(permits);
        assert!(limit.counts().is_empty());
    }
}
