//! The configured seeds of a node, as opposed to addresses that it only remembers.
//!
//! The address of a host name or of a list can pass to another machine between two lookups. So if a stranger answers at
//! a seed, the node looks its seeds up again before it believes that they lead there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use swimring_membership::Instant;

/// The result of looking up all seeds.
#[derive(Clone, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Lookup {
    /// `None` while some answers are outstanding.
    pub began: Option<Instant>,
    /// The seeds as they are written. Discovered ones that stand for this node are left out, because any cluster lists them.
    pub names: Vec<String>,
    /// The last known addresses of all seeds.
    pub addresses: BTreeSet<SocketAddr>,
    /// Those of them whose last lookup has failed.
    pub outdated: BTreeSet<SocketAddr>,
    /// This node's gossip address.
    pub own: Option<SocketAddr>,
}

#[derive(Debug)]
pub(super) struct Seeds {
    are_discovered: bool,
    last: Lookup,
    digest: Option<u64>,
    /// The seeds at which a stranger has answered.
    strangers: BTreeMap<SocketAddr, Stranger>,
    wants_lookup: bool,
    has_unpolled_names: bool,
}

#[derive(Copy, Clone, Debug)]
struct Stranger {
    met_at: Instant,
    /// Whether a later lookup has listed its address.
    is_confirmed: bool,
}

impl Seeds {
    pub(super) fn new(are_discovered: bool) -> Self {
        Self {
            are_discovered,
            last: Lookup::default(),
            digest: None,
            strangers: BTreeMap::new(),
            wants_lookup: false,
            has_unpolled_names: false,
        }
    }

    /// Returns the addresses of the strangers that the lookup has confirmed.
    pub(super) fn replace(&mut self, lookup: Lookup) -> Vec<SocketAddr> {
        self.strangers.retain(|address, _| lookup.addresses.contains(address));
        let mut confirmed = Vec::new();
        for (address, stranger) in self.strangers.iter_mut() {
            if lookup.outdated.contains(address) {
                stranger.is_confirmed = false;
            } else if !stranger.is_confirmed && lookup.began >= Some(stranger.met_at) {
                stranger.is_confirmed = true;
                confirmed.push(*address);
            }
        }
        self.digest = digest_of(&lookup.addresses);
        self.has_unpolled_names = !lookup.names.is_empty();
        self.last = lookup;
        confirmed
    }

    pub(super) fn note_stranger(&mut self, now: Instant, addresses: &[SocketAddr]) {
        for address in addresses {
            if self.contains(*address) && !self.strangers.contains_key(address) {
                self.strangers.insert(*address, Stranger { met_at: now, is_confirmed: false });
                self.wants_lookup = true;
            }
        }
    }

    pub(super) fn note_admitted(&mut self, addresses: &[SocketAddr]) {
        self.strangers.retain(|address, _| !addresses.contains(address));
    }

    pub(super) fn poll_lookup(&mut self) -> bool {
        std::mem::take(&mut self.wants_lookup)
    }

    pub(super) fn contains(&self, address: SocketAddr) -> bool {
        self.last.addresses.contains(&address)
    }

    /// Whether a lookup has listed the address since a stranger has answered there.
    pub(super) fn is_confirmed(&self, address: SocketAddr) -> bool {
        self.strangers.get(&address).is_some_and(|stranger| stranger.is_confirmed)
    }

    /// Whether the process at `addresses` is a seed, or has the same seeds.
    pub(super) fn include(&self, addresses: &[SocketAddr], their_digest: Option<u64>) -> bool {
        addresses.iter().any(|address| self.contains(*address)) || self.are_shared_with(addresses, their_digest)
    }

    /// Two nodes with the same seeds are meant for one cluster, even if these are all down. The addresses of the two
    /// prove nothing, because one of them may just have been reused.
    pub(super) fn are_shared_with(&self, addresses: &[SocketAddr], their_digest: Option<u64>) -> bool {
        self.digest == their_digest && self.of_others().any(|seed| !addresses.contains(seed))
    }

    /// Whether this holds for more than half of the seeds of other nodes.
    pub(super) fn are_mostly(&self, holds: impl Fn(&SocketAddr) -> bool) -> bool {
        2 * self.of_others().filter(|seed| holds(seed)).count() > self.of_others().count()
    }

    fn of_others(&self) -> impl Iterator<Item = &SocketAddr> {
        self.last.addresses.iter().filter(|seed| Some(**seed) != self.last.own)
    }

    pub(super) fn digest(&self) -> Option<u64> {
        self.digest
    }

    pub(super) fn names(&self) -> &[String] {
        &self.last.names
    }

    pub(super) fn are_only_this_node(&self) -> bool {
        let Lookup { names, addresses, own, .. } = &self.last;
        !self.are_discovered && names.len() == 1 && addresses.iter().eq(own)
    }

    /// Whether the discovery has failed, or lists no other node.
    pub(super) fn have_failed_to_appear(&self) -> bool {
        self.last.began.is_some() && self.last.names.is_empty()
    }

    /// The names of the last lookup, once. `None` also if it had none.
    pub(super) fn poll_names(&mut self) -> Option<&[String]> {
        std::mem::take(&mut self.has_unpolled_names).then_some(&self.last.names)
    }
}

fn digest_of(addresses: &BTreeSet<SocketAddr>) -> Option<u64> {
    let mut hasher = blake3::Hasher::new_derive_key("swimring 1 seeds");
    for address in addresses {
        hasher.update(format!("{address} ").as_bytes());
    }
    let digest = hasher.finalize().as_bytes().first_chunk().copied().map(u64::from_le_bytes);
    digest.filter(|_| !addresses.is_empty())
}
