//! Detours of packets for calls around broken links: through another member that reaches both ends.
//!
//! A detour lies below the connections. Their packets stay encrypted from end to end, so the owner of a key knows its caller by the
//! caller's own certificate, and the member in between can only drop or delay them. Connections survive the change from
//! one way to another, and so do the calls on them.
//!
//! [`Membership`] finds out which members reach each other. This module decides which way each packet takes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimring_membership::{Instant, Membership};

use self::searches::Searches;

pub mod packet;
pub mod parts;
pub mod searches;

/// How long a node answers through the relay through which it was last asked.
const ANSWERED_FOR: Duration = Duration::from_secs(3);
/// Most nodes that are remembered because they were heard through a relay.
const HEARD_MAX: usize = 4_096;
/// Most bytes per second that a node relays for all others together. Beyond that packets are dropped, and the connections in them slow
/// down. A small part of what a CPU can relay, so that the node's own calls do not suffer.
const RELAYED_BYTES_PER_S: u64 = 32 << 20;

/// Which way a packet takes that does not go directly.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Detour {
    /// The member that passes it on.
    pub relay: SocketAddr,
    /// Whether the other end began to send through this relay, and this end only answers in the same way. The other end must not take
    /// this for a reason to continue, or neither would ever send directly again.
    pub is_answer: bool,
}

/// The detours that the packets of one process take. All addresses are those for calls.
#[derive(Debug, Default)]
pub struct Detours {
    /// The address of this node, once it is known.
    own: Option<SocketAddr>,
    /// The relay for each member that does not answer directly.
    found: BTreeMap<SocketAddr, SocketAddr>,
    /// The relay through which each node was last heard, and when.
    heard: BTreeMap<SocketAddr, (SocketAddr, Instant)>,
    /// For the members of which only the port for calls does not answer.
    searches: Searches,
    /// A token bucket: the bytes that this node could still relay at `refilled_at`.
    relay_bytes_left: u64,
    refilled_at: Instant,
}

impl Detours {
    /// Sets this node's own address, and the relays of the members that do not answer directly, from [`Followed`].
    pub fn set(&mut self, own: SocketAddr, found: BTreeMap<SocketAddr, SocketAddr>) {
        self.own = Some(own);
        let before = std::mem::replace(&mut self.found, found);
        // A new relay was looked for because the last one failed.
        self.heard.retain(|address, _| before.get(address) == self.found.get(address));
    }

    /// The address of this node, as other members know it.
    pub fn own(&self) -> Option<SocketAddr> {
        self.own
    }

    /// Whether no packet takes a detour now.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty() && self.heard.is_empty() && self.searches.is_empty()
    }

    pub fn searches(&mut self) -> &mut Searches {
        &mut self.searches
    }

    /// The detour of a packet to this address. `None` if it goes directly.
    pub fn of(&mut self, now: Instant, to: SocketAddr) -> Option<Detour> {
        let relay = self.found.get(&to).copied().or(self.searches.relay_to(to));
        let found = relay.map(|relay| Detour { relay, is_answer: false });
        match self.heard.get(&to) {
            Some((relay, at)) if now.since(*at) <= ANSWERED_FOR => {
                Some(Detour { relay: *relay, is_answer: found.is_none() })
            }
            Some(_) => {
                self.heard.remove(&to);
                found
            }
            None => found,
        }
    }

    /// Notes that a packet of the node `from` came through `relay`.
    pub fn hear(&mut self, now: Instant, from: SocketAddr, Detour { relay, is_answer }: Detour) {
        if !is_answer && (self.heard.len() < HEARD_MAX || self.heard.contains_key(&from)) {
            self.heard.insert(from, (relay, now));
        }
    }

    /// Notes that a packet of the node `from` came directly. That node has given up its relay, which may leave at any time.
    pub fn hear_directly(&mut self, from: SocketAddr) {
        self.heard.remove(&from);
    }

    /// Whether this node may relay a packet of this length now.
    pub fn may_relay(&mut self, now: Instant, bytes: usize) -> bool {
        let earned = now.since(self.refilled_at).as_micros().min(1_000_000) as u64 * RELAYED_BYTES_PER_S / 1_000_000;
        let left = (self.relay_bytes_left + earned).min(RELAYED_BYTES_PER_S);
        let rest = left.checked_sub(bytes as u64);
        self.relay_bytes_left = rest.unwrap_or(left);
        self.refilled_at = now;
        rest.is_some()
    }
}

/// Follows what membership knows about detours.
#[derive(Copy, Clone, Debug, Default)]
pub struct Followed {
    own: Option<SocketAddr>,
    detours_version: u64,
    roster_version: u64,
    /// Whether there were detours at the last call.
    had_any: bool,
}

impl Followed {
    /// This node's own address, and the relay for each member that does not answer it directly. `None` if that is the same as at the
    /// last call.
    pub fn next(&mut self, membership: &Membership) -> Option<(SocketAddr, BTreeMap<SocketAddr, SocketAddr>)> {
        let own = membership.record().profile().calls;
        let now = Self {
            own: Some(own),
            detours_version: membership.detours_version(),
            roster_version: membership.roster().version(),
            had_any: membership.detours().next().is_some(),
        };
        let before = std::mem::replace(self, now);
        // The addresses of the members may have changed, or some of them are gone.
        let has_moved = now.roster_version != before.roster_version && (now.had_any || before.had_any);
        let calls = |id| membership.member(id).map(|member| member.record.profile().calls);
        let found = || membership.detours().filter_map(|(id, through)| calls(id).zip(calls(through))).collect();
        (has_moved || now.detours_version != before.detours_version || now.own != before.own).then(|| (own, found()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7_947).into()
    }

    fn from_ms(ms: u64) -> Instant {
        Instant::from_millis(ms)
    }

    #[test]
    fn a_node_answers_the_way_it_was_asked_and_the_other_end_does_not_follow() {
        let mut asks = Detours::default();
        let mut answers = Detours::default();
        asks.set(at(1), [(at(3), at(2))].into());
        let there = asks.of(from_ms(0), at(3)).expect("it was found");
        answers.hear(from_ms(0), at(1), there);
        let back = answers.of(from_ms(3_000), at(1)).expect("it was asked through a relay");
        assert_eq!(back.relay, at(2));
        assert!(back.is_answer);
        asks.set(at(1), BTreeMap::new());
        asks.hear(from_ms(3_000), at(3), back);
        assert_eq!(asks.of(from_ms(3_000), at(3)), None, "the link works again");
        assert_eq!(answers.of(from_ms(3_001), at(1)), None);
        assert!(asks.is_empty() && answers.is_empty());
    }

    #[test]
    fn a_node_that_is_asked_directly_again_answers_directly_at_once() {
        let mut detours = Detours::default();
        detours.hear(from_ms(0), at(3), Detour { relay: at(2), is_answer: false });
        detours.hear_directly(at(3));
        assert_eq!(detours.of(from_ms(1), at(3)), None);
    }

    #[test]
    fn a_new_relay_replaces_the_one_through_which_a_node_was_heard() {
        let mut detours = Detours::default();
        detours.set(at(1), [(at(3), at(2))].into());
        detours.hear(from_ms(0), at(3), Detour { relay: at(4), is_answer: false });
        assert_eq!(detours.of(from_ms(1), at(3)), Some(Detour { relay: at(4), is_answer: false }));
        detours.set(at(1), [(at(3), at(5))].into());
        assert_eq!(detours.of(from_ms(2), at(3)), Some(Detour { relay: at(5), is_answer: false }));
    }

    #[test]
    fn a_node_relays_a_limited_number_of_bytes_per_second() {
        let mut detours = Detours::default();
        let mut relayed = |ms| (0..100_000).filter(|_| detours.may_relay(from_ms(ms), 1_000)).count() as u64 * 1_000;
        let first = relayed(5_000);
        let second = relayed(5_500);
        assert!(first.abs_diff(RELAYED_BYTES_PER_S) < 1_000 && second.abs_diff(RELAYED_BYTES_PER_S / 2) < 2_000);
    }
}
