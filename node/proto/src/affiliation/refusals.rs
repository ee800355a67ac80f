//! The recent refusals between this node and other clusters, for `swimring status`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

use super::Objection;

/// A node tries each absent seed at least once a minute, so a refusal that lasts is repeated within this time.
const REPORTED_FOR: Duration = Duration::from_secs(120);
/// A few addresses are enough to find the other cluster, and keep the reports of a large one short.
const REPORTED_MAX: usize = 4;

/// A node that has refused this one, or that this one has refused.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Refused {
    pub address: SocketAddr,
    pub objection: Objection,
}

#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<SocketAddr, (Objection, Instant)>);

impl Refusals {
    pub(super) fn note(&mut self, now: Instant, address: SocketAddr, objection: Objection) {
        self.0.retain(|_, (_, at)| now < *at + REPORTED_FOR);
        let has_room = self.0.len() < REPORTED_MAX || self.0.contains_key(&address);
        if has_room && objection != Objection::Stranger {
            self.0.insert(address, (objection, now));
        }
    }

    pub(super) fn forget(&mut self, addresses: &[SocketAddr]) {
        self.0.retain(|address, _| !addresses.contains(address));
    }

    pub(super) fn recent(&self, now: Instant) -> Vec<Refused> {
        let recent = self.0.iter().filter(|(_, (_, at))| now < *at + REPORTED_FOR);
        recent.map(|(address, (objection, _))| Refused { address: *address, objection: objection.clone() }).collect()
    }
}
