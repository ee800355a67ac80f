//! The gap of a cluster that was founded without some seeds. They may be an older cluster, and have any key.
//!
//! A joiner inherits these seeds with its first claims. At each barrier, the stores keep only those that all of them
//! await. So the gap closes once the values of an older cluster are merged, and never spreads to that cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use swimring_membership::Instant;

use super::gaps::LASTS;

pub(crate) type Seeds = BTreeSet<SocketAddr>;

#[derive(Debug, Default)]
pub(crate) struct SilentSeeds {
    awaited: Seeds,
    ends: Instant,
    /// Whether the store has begun to serve. From then on, it only drops seeds.
    has_begun: bool,
}

impl SilentSeeds {
    pub(crate) fn awaited(&self) -> &Seeds {
        &self.awaited
    }

    /// What the store says in the barrier. `None`: it has served nothing, and cannot know.
    pub(crate) fn told(&self) -> Option<Seeds> {
        self.has_begun.then(|| self.awaited.clone())
    }

    pub(crate) fn inherit(&mut self, now: Instant, seeds: &Seeds) {
        if !self.has_begun {
            self.awaited.extend(seeds);
            self.ends = now + LASTS;
        }
    }

    pub(crate) fn begin(&mut self) {
        self.has_begun = true;
    }

    pub(crate) fn retain(&mut self, is_awaited: impl Fn(&SocketAddr) -> bool) {
        self.awaited.retain(is_awaited);
    }

    pub(super) fn give_up(&mut self, ended_by: Option<Instant>) {
        if ended_by.is_none_or(|now| self.ends <= now) {
            self.awaited.clear();
        }
    }
}
