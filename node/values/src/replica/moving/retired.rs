//! What is left of [`Moving`] while epochs are on.

use std::mem::{replace, take};
use std::sync::Arc;

use swimring_ring::KeyHash;

use super::conflicts::Conflicts;
use super::peers::Peers;
use super::requests::Requests;
use super::{Merger, Moving};
use crate::replica::outages::Outages;
use crate::replica::stored::{StoreConfig, Stored};

#[derive(Debug)]
pub(in crate::replica) struct Retired {
    pub(in crate::replica) merger: Option<Arc<dyn Merger>>,
    pub(in crate::replica) conflicts: Conflicts,
    /// It has no gaps, and knows only the last settled ring.
    pub(in crate::replica) outages: Outages,
    /// Both are empty. Their ids continue, because late answers may still arrive.
    peers: Peers,
    requests: Requests,
}

impl<W> Moving<W> {
    /// Forgets all, because epochs take over. Also returns the callers that wait for copies, with their key hashes.
    pub(in crate::replica) fn retire(&mut self, stored: &mut Stored<W>) -> (Retired, Vec<(KeyHash, W)>) {
        let Self { config, merger, conflicts, peers, requests, claims, awaited, .. } =
            replace(self, Self::new(self.config));
        stored.released.extend(claims.into_callers());
        let outages = Self::no_outages(config);
        let retired = Retired { merger, conflicts, outages, peers: peers.emptied(), requests: requests.emptied() };
        (retired, awaited.into_callers().collect())
    }
}

impl Retired {
    /// Leaves this empty.
    pub(in crate::replica) fn resume<W>(&mut self, config: StoreConfig) -> Moving<W> {
        Moving {
            merger: self.merger.take(),
            conflicts: take(&mut self.conflicts),
            outages: replace(&mut self.outages, Moving::<W>::no_outages(config)),
            peers: take(&mut self.peers),
            requests: take(&mut self.requests),
            ..Moving::new(config)
        }
    }
}
