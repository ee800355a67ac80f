//! Which cluster a node belongs to. `CLUSTERS.md` in this package has the rules and their reasons.
//!
//! The token only says who *may* be a member. A cluster also has an identity, which the two ends of each gossip connection
//! compare in their hellos. This file keeps the node's own; `admission` decides whom it connects to.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, Name};

pub(crate) use self::admission::Meeting;
pub use self::admission::Objection;
pub(crate) use self::introduction::Affiliated;
pub use self::introduction::{ClusterId, Introduction, Label};
use self::introduction::{Presented, Standing};
use self::refusals::Refusals;
pub use self::refusals::Refused;
pub use self::seeds::Lookup;
use self::seeds::Seeds;
use crate::peers::ConnId;

mod admission;
mod introduction;
mod refusals;
mod seeds;
#[cfg(test)]
mod tests;

/// How long a node with new seeds waits for them before it returns to the members that it remembers. New nodes wait as
/// long for silent seeds.
const NEW_SEEDS_AWAITED_FOR: Duration = Duration::from_secs(30);
/// How long a node that starts refuses other clusters that have it as a seed, so that its own seeds can answer first.
const OWN_SEEDS_PREFERRED_FOR: Duration = Duration::from_secs(2);

/// What a node has to remember of its cluster across restarts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// `None`: the node has never been a member.
    id: Option<ClusterId>,
    /// Whether that cluster has ever had a value.
    has_values: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<Label>,
    /// The seeds that it had in that cluster, as they were written.
    seeds: Vec<String>,
    /// The cluster from which it has last moved away.
    #[serde(skip_serializing_if = "Option::is_none")]
    left: Option<ClusterId>,
}

/// What a process starts with.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Start {
    /// `None`: a release without identities has written the state directory.
    pub memory: Option<Memory>,
    /// Whether the last process knew other members.
    pub had_members: bool,
    pub files: Files,
    pub label: Option<Name>,
    /// Those of `--seed`.
    pub fixed_seeds: Vec<String>,
    /// Whether further seeds come from a file or a function.
    pub discovers_seeds: bool,
    /// The identity of a cluster that this process founds.
    pub own_founding: ClusterId,
}

/// What a process has found in its data directory.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Files {
    /// It saves no values.
    Unused,
    WithoutValues,
    WithValues,
}

/// Whether the votes, job records and values that a node has stored belong to its present cluster.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Past {
    Kept,
    /// It has new seeds, and has not joined yet.
    InDoubt,
    /// Its new seeds have led to another cluster.
    Abandoned,
}

/// The process at the other end of an admitted connection.
#[derive(Clone, Debug)]
struct Acquaintance {
    /// See [`Meeting::addresses`].
    addresses: Vec<SocketAddr>,
    introduction: Introduction,
}

/// One node's knowledge of which cluster it is in.
#[derive(Debug)]
pub(crate) struct Affiliation {
    standing: Standing,
    /// Whether its cluster has ever had a value.
    has_values: bool,
    /// It has lost its state directory but not its files, so these may be of a cluster that has yet to return.
    has_values_of_unknown_origin: bool,
    /// It has no seeds, and has never met a member, so nothing ties it to any cluster.
    is_unattached: bool,
    label: Option<Label>,
    memory: Memory,
    seeds: Seeds,
    past: Past,
    own_founding: ClusterId,
    /// Until when a displaced node admits only its seeds.
    awaits_seeds_until: Instant,
    prefers_seeds_until: Instant,
    acquaintances: BTreeMap<ConnId, Acquaintance>,
    refusals: Refusals,
    /// Whether the remembered addresses are those of another cluster, and the driver has not heard that yet.
    has_obsolete_contacts: bool,
    outbox: VecDeque<(ConnId, Affiliated)>,
}

impl Affiliation {
    pub(crate) fn new(now: Instant, start: Start) -> Self {
        let Start { memory, had_members, files, label, fixed_seeds, discovers_seeds, own_founding } = start;
        let has_seeds = discovers_seeds || !fixed_seeds.is_empty();
        let standing = match &memory {
            None => Standing::Unknown,
            Some(Memory { id: None, .. }) => Standing::New,
            Some(memory @ Memory { id: Some(id), .. }) => {
                let was_alone = memory.seeds.is_empty() && !had_members;
                let has_new_seeds = has_seeds && !was_alone && !memory.has_any_of(&fixed_seeds);
                if has_new_seeds { Standing::Displaced(*id) } else { Standing::Returning(*id) }
            }
        };
        let memory = memory.unwrap_or_default();
        let label = label.map(Label);
        let is_displaced = matches!(standing, Standing::Displaced(_));
        let has_other_label = memory.label.as_ref().zip(label.as_ref()).is_some_and(|(before, now)| before != now);
        // A list of running machines changes by itself, so new entries do not mean that an operator has moved the node.
        let may_have_moved = is_displaced && (!discovers_seeds || has_other_label);
        let leaves_values_behind = is_displaced && (files == Files::WithoutValues || has_other_label);
        Self {
            standing,
            has_values: memory.has_values && !leaves_values_behind,
            has_values_of_unknown_origin: standing == Standing::New && files == Files::WithValues,
            is_unattached: standing == Standing::New && !has_seeds,
            label,
            memory,
            seeds: Seeds::new(discovers_seeds),
            past: if may_have_moved { Past::InDoubt } else { Past::Kept },
            own_founding,
            awaits_seeds_until: now + NEW_SEEDS_AWAITED_FOR,
            prefers_seeds_until: if has_seeds { now + OWN_SEEDS_PREFERRED_FOR } else { now },
            acquaintances: BTreeMap::new(),
            refusals: Refusals::default(),
            has_obsolete_contacts: false,
            outbox: VecDeque::new(),
        }
    }

    /// What this node says of itself to the process at these addresses.
    pub(crate) fn introduction(&self, addresses: &[SocketAddr]) -> Introduction {
        Introduction {
            standing: self.standing,
            has_values: self.has_values,
            label: self.presented_label(),
            seeds_digest: self.seeds.digest(),
            follows_seed: self.follows_seed_to(addresses),
        }
    }

    /// A node without a label shows that of a peer, so that it cannot connect two clusters with different ones.
    fn presented_label(&self) -> Option<Presented> {
        let of_peer = || {
            let mut labels = self.acquaintances.values().filter_map(|peer| peer.introduction.label.as_ref());
            let of_peer = labels.find(|presented| presented.is_own)?;
            Some(Presented { is_own: false, ..of_peer.clone() })
        };
        self.label.clone().map(|label| Presented { label, is_own: true }).or_else(of_peer)
    }

    /// A node that has a cluster to lose relies only on a lookup from after it has met the stranger.
    fn follows_seed_to(&self, addresses: &[SocketAddr]) -> bool {
        // A founder that has lost its state has no other way back.
        if self.is_unattached {
            return true;
        }
        addresses.iter().any(|address| match self.standing {
            Standing::Unknown | Standing::New | Standing::Displaced(_) => self.seeds.contains(*address),
            Standing::Returning(_) | Standing::Stray(_) | Standing::Member(_) => self.seeds.is_confirmed(*address),
        })
    }

    /// Returns the seeds with strangers that the lookup has confirmed.
    pub(crate) fn handle_lookup(&mut self, lookup: Lookup) -> Vec<SocketAddr> {
        let confirmed = self.seeds.replace(lookup);
        let are_familiar = self.memory.has_any_of(self.seeds.names()) || self.seeds.are_only_this_node();
        match self.standing {
            Standing::Displaced(id) if are_familiar => {
                self.standing = Standing::Returning(id);
                self.past = Past::Kept;
            }
            Standing::Displaced(_) if self.seeds.have_failed_to_appear() => self.awaits_seeds_until = Instant::ORIGIN,
            Standing::Stray(id) if are_familiar => self.standing = Standing::Member(id),
            _ => self.end_straying_if_seeds_agree(),
        }
        confirmed
    }

    /// Adds a connection that [`judge`](Self::judge) has accepted.
    pub(crate) fn handle_admitted(&mut self, conn: ConnId, meeting: Meeting) {
        self.seeds.note_admitted(&meeting.addresses);
        self.refusals.forget(&meeting.addresses);
        self.is_unattached = false;
        let cluster = meeting.introduction.affiliated();
        let acquaintance = Acquaintance { addresses: meeting.addresses, introduction: meeting.introduction };
        self.acquaintances.insert(conn, acquaintance);
        if let Some(cluster) = cluster {
            self.meet_cluster(cluster);
        }
        self.tell_acquaintances();
    }

    /// A peer has become a member of a cluster, or its cluster has merged with another one, or has got its first value.
    pub(crate) fn handle_message(&mut self, conn: ConnId, cluster: Affiliated) {
        let Some(sender) = self.acquaintances.get_mut(&conn) else { return };
        sender.introduction.note(cluster);
        self.meet_cluster(cluster);
        self.tell_acquaintances();
    }

    /// Membership has joined a cluster, or founded one.
    pub(crate) fn handle_joined(&mut self) {
        if self.standing.joined_cluster().is_none() {
            let of_peers = self.acquaintances.values().filter_map(|peer| peer.introduction.claim());
            let remembered = of_peers.chain(self.introduction(&[]).claim()).min();
            let founded = Affiliated { id: self.own_founding, has_values: false };
            self.meet_cluster(remembered.map_or(founded, Affiliated::from));
            self.tell_acquaintances();
        }
        if self.past == Past::InDoubt {
            let has_moved = matches!(self.standing, Standing::Member(id) if Some(id) != self.memory.id);
            self.past = if has_moved { Past::Abandoned } else { Past::Kept };
        }
    }

    /// The node's store has a value.
    pub(crate) fn handle_stored_value(&mut self) {
        self.has_values |= !self.has_values_of_unknown_origin;
        self.tell_acquaintances();
    }

    /// A node that has not joined a cluster yet enters this one. Two clusters merge.
    fn meet_cluster(&mut self, cluster: Affiliated) {
        let id = cluster.id;
        let merged_with = |own| cluster.merged_id(Affiliated { id: own, has_values: self.has_values });
        self.standing = match self.standing {
            Standing::Member(own) => Standing::Member(merged_with(own)),
            Standing::Stray(own) => Standing::Stray(merged_with(own)),
            Standing::Displaced(_) if !self.acquaintances.is_empty() && !self.has_met_seed() => Standing::Stray(id),
            // These are new seeds for its cluster, which have started on empty directories.
            Standing::Displaced(own) if self.has_values && !cluster.has_values => {
                self.past = Past::Kept;
                Standing::Member(own)
            }
            Standing::Displaced(own) => {
                if own != id {
                    self.memory.left = Some(own);
                }
                self.has_obsolete_contacts = true;
                Standing::Member(id)
            }
            Standing::Returning(own) => {
                self.has_obsolete_contacts |= own != id;
                Standing::Member(id)
            }
            Standing::Unknown | Standing::New => Standing::Member(id),
        };
        self.has_values |= cluster.has_values;
        self.end_straying_if_seeds_agree();
    }

    /// Whether one of its seeds is connected, and has not strayed itself.
    fn has_met_seed(&self) -> bool {
        let mut peers = self.acquaintances.values().filter(|peer| !peer.introduction.standing.is_stray());
        peers.any(|peer| self.seeds.include(&peer.addresses, peer.introduction.seeds_digest))
    }

    /// All members may have strayed together, because their new seeds were unreachable at first.
    fn end_straying_if_seeds_agree(&mut self) {
        let Standing::Stray(id) = self.standing else { return };
        let is_connected = |seed: &SocketAddr| self.acquaintances.values().any(|peer| peer.addresses.contains(seed));
        if self.has_met_seed() || self.seeds.are_mostly(is_connected) {
            self.standing = Standing::Member(id);
        }
    }

    fn tell_acquaintances(&mut self) {
        let Some(id) = self.standing.joined_cluster() else { return };
        let cluster = Affiliated { id, has_values: self.has_values };
        let knows_identities = |peer: &Acquaintance| peer.introduction != Introduction::default();
        for (conn, peer) in self.acquaintances.iter_mut().filter(|(_, peer)| knows_identities(peer)) {
            if peer.introduction.affiliated() != Some(cluster) {
                peer.introduction.note(cluster);
                self.outbox.push_back((*conn, cluster));
            }
        }
    }

    /// Forgets the connections that have ended.
    pub(crate) fn retain_connections(&mut self, is_open: impl Fn(ConnId) -> bool) {
        self.acquaintances.retain(|conn, _| is_open(*conn));
    }

    /// One of the two ends has refused a connection with the process at these addresses.
    pub(crate) fn handle_objection(&mut self, now: Instant, addresses: &[SocketAddr], objection: Objection) {
        self.seeds.note_stranger(now, addresses);
        if let Some(address) = addresses.first() {
            self.refusals.note(now, *address, objection);
        }
    }

    /// The recent refusals that an operator has to resolve.
    pub(crate) fn refusals(&self, now: Instant) -> Vec<Refused> {
        self.refusals.recent(now)
    }

    pub(crate) fn past(&self) -> Past {
        self.past
    }

    /// What the next process has to know, if that has changed. To be called once the node has joined.
    pub(crate) fn poll_unstored(&mut self) -> Option<Memory> {
        let Standing::Member(id) = self.standing else { return None };
        let stored = &self.memory;
        let new_seeds = self.seeds.poll_names().filter(|names| *names != stored.seeds);
        let is_same_cluster =
            stored.id == Some(id) && stored.has_values == self.has_values && stored.label == self.label;
        if is_same_cluster && new_seeds.is_none() {
            return None;
        }
        let seeds = new_seeds.unwrap_or(&stored.seeds).to_vec();
        self.memory = Memory { id: Some(id), has_values: self.has_values, label: self.label.clone(), seeds, ..*stored };
        Some(self.memory.clone())
    }

    /// Whether the driver should look the seeds up now.
    pub(crate) fn poll_lookup(&mut self) -> bool {
        self.seeds.poll_lookup()
    }

    /// Whether membership should forget the members that an earlier process has known.
    pub(crate) fn poll_obsolete_contacts(&mut self) -> bool {
        std::mem::take(&mut self.has_obsolete_contacts)
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<(ConnId, Affiliated)> {
        self.outbox.pop_front()
    }
}

impl Memory {
    fn has_any_of(&self, seeds: &[String]) -> bool {
        seeds.iter().any(|seed| self.seeds.iter().any(|known| known.eq_ignore_ascii_case(seed)))
    }
}
