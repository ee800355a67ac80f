//! Which address each simulated machine has, and whether its VPN is up.
//!
//! Nodes reach each other at one address per machine. In a plan with a VPN, that address belongs to the VPN's interface,
//! and the default route leads to another interface, which no other machine can reach.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

pub(super) const VPN_INTERFACE: &str = "tun0";
/// It has the addresses of all nodes.
pub(super) const VPN_NETWORK: &str = "10.0.0.0/8";
pub(super) const OUTER_INTERFACE: &str = "eth0";

const FIRST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
const FIRST_OUTER: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 1);

/// The address with which the node with this number begins.
pub(super) fn address_of(number: usize) -> IpAddr {
    Ipv4Addr::from(u32::from(FIRST) + number as u32).into()
}

/// The number of the node that begins with this address, if it can be one.
pub(super) fn number_of(address: IpAddr) -> Option<usize> {
    let IpAddr::V4(address) = address else { return None };
    u32::from(address).checked_sub(u32::from(FIRST)).map(|number| number as usize)
}

/// The address of a machine with a VPN on its default route.
pub(super) fn outer_address_of(number: usize) -> IpAddr {
    Ipv4Addr::from(u32::from(FIRST_OUTER) + number as u32).into()
}

#[derive(Default)]
pub(super) struct Addresses {
    /// Those that have changed, by the numbers of their nodes.
    swapped: BTreeMap<usize, IpAddr>,
    /// How many faults keep the VPN of each node down.
    vpn_faults: BTreeMap<usize, usize>,
}

impl Addresses {
    pub(super) fn of(&self, number: usize) -> IpAddr {
        self.swapped.get(&number).copied().unwrap_or_else(|| address_of(number))
    }

    pub(super) fn node_at(&self, address: IpAddr) -> Option<usize> {
        let swapped = self.swapped.iter().find(|(_, swapped)| **swapped == address);
        swapped.map(|(number, _)| *number).or_else(|| number_of(address))
    }

    pub(super) fn swap(&mut self, one: usize, other: usize) {
        let swapped = [(one, self.of(other)), (other, self.of(one))];
        self.swapped.extend(swapped);
    }

    pub(super) fn is_vpn_up(&self, number: usize) -> bool {
        self.vpn_faults.get(&number).is_none_or(|faults| *faults == 0)
    }

    pub(super) fn begin_vpn_fault(&mut self, number: usize) {
        *self.vpn_faults.entry(number).or_default() += 1;
    }

    pub(super) fn end_vpn_fault(&mut self, number: usize) {
        *self.vpn_faults.entry(number).or_default() -= 1;
    }
}
