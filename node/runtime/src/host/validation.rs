//! The rules for the settings of a node that need neither files nor sockets. A start, `swimring config check` and the
//! options of a plan all go through them.

use std::io;
use std::net::{IpAddr, SocketAddr};

use swimring_membership::{Name, Profile};
use swimring_proto::link::LinkLimits;

use super::{Advertise, FenceTooHigh, HostSettings, StartError, is_seed};
use crate::log_event;

pub fn check_syncing(syncs: bool, saves: bool, has_majority_rule: bool) -> Result<(), StartError> {
    if syncs && !(saves && has_majority_rule) { Err(StartError::SyncAlone) } else { Ok(()) }
}

impl HostSettings {
    pub fn check(&self) -> Result<(), StartError> {
        if self.limits.body_bytes_max > LinkLimits::default().bytes_max {
            return Err(StartError::Bodies(self.limits.body_bytes_max));
        }
        if self.is_for_development() {
            self.check_development()?;
        }
        FenceTooHigh::check(self.fence_above)?;
        if let Some(seed) = self.seeds.iter().find(|seed| !is_seed(seed)) {
            return Err(StartError::Seed(seed.clone()));
        }
        let listen_calls = self.calls_listen_address()?;
        self.check_advertised([self.listen, listen_calls])?;
        let any_name = Name::new("node").expect("the name is valid");
        Ok(self.profile(any_name, self.listen, listen_calls).validate()?)
    }

    pub(super) fn calls_listen_address(&self) -> Result<SocketAddr, StartError> {
        match (self.listen_calls, self.listen.port()) {
            (Some(address), _) => Ok(address),
            // The system chooses both ports. They need not be neighbours, because members tell each other both.
            (None, 0) => Ok(self.listen),
            (None, u16::MAX) => {
                let source = io::Error::new(io::ErrorKind::InvalidInput, "no port for calls comes after it");
                Err(StartError::Listen { address: self.listen, source })
            }
            (None, port) => Ok(SocketAddr::new(self.listen.ip(), port + 1)),
        }
    }

    /// Whether the node advertises its address on the route to its seeds, in place of `0.0.0.0` or `::`.
    pub(super) fn advertises_route(&self) -> bool {
        let has_seeds = !self.seeds.is_empty() || self.discover.is_some();
        self.advertise == Advertise::Listening && self.listen.ip().is_unspecified() && has_seeds
    }

    /// `listening` has the addresses for gossip and for calls.
    fn check_advertised(&self, listening: [SocketAddr; 2]) -> Result<(), StartError> {
        for (index, local) in listening.into_iter().enumerate() {
            let ip = self.advertise.address().unwrap_or(local.ip());
            let is_found_later = self.advertises_route() || matches!(self.advertise, Advertise::Place(_));
            let mapped_port = self.advertise_ports.map(|ports| ports[index]);
            if ip.is_unspecified() && !is_found_later || mapped_port == Some(0) {
                return Err(StartError::Unspecified(SocketAddr::new(ip, mapped_port.unwrap_or(local.port()))));
            }
        }
        Ok(())
    }

    pub(super) fn profile(&self, name: Name, gossip: SocketAddr, calls: SocketAddr) -> Profile {
        let mut tags = self.tags.clone();
        tags.sort();
        Profile { name, gossip, calls, zone: self.zone.clone(), weight: self.weight, tags }
    }

    pub(super) fn warn_if_unreachable(&self, named: Option<IpAddr>) {
        let is_elsewhere = |seed: &&String| seed.parse().is_ok_and(|seed: SocketAddr| !seed.ip().is_loopback());
        let listens_here = self.listen.ip().is_loopback();
        if let Some(address) = named.filter(|address| address.is_loopback() != listens_here) {
            log_event!(
                self.log, WARN,
                listen = %self.listen,
                advertise = %address,
                "only one of the two addresses is on loopback: other machines cannot reach this node"
            );
        } else if listens_here && let Some(seed) = self.seeds.iter().find(is_elsewhere) {
            log_event!(self.log, WARN, listen = %self.listen, seed, "this node listens on loopback only: its seed on another machine cannot reach it");
        }
    }
}
