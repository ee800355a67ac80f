//! Finds a relay to a member that answers gossip, but not on its port for calls. Since 0.1.6.
//!
//! Probes travel between the ports for calls, in the envelopes of relayed packets. They leave only along with other packets
//! for that member, so an idle link needs neither probes nor timers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimring_membership::Instant;

/// How often the ways to a member are probed: while calls wait for it, and once they take a relay.
const URGENT_PAUSE: Duration = Duration::from_millis(200);
const USUAL_PAUSE: Duration = Duration::from_secs(1);
/// A search ends after so long without waiting calls and without an answer through a relay.
const KEPT_FOR: Duration = Duration::from_secs(10);
/// A shorter detour may be due to packet loss.
const BLOCKED_AFTER: Duration = Duration::from_secs(6);

/// The whole content of an envelope. No QUIC packet is so short.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Signal {
    DirectProbe = 0x15,
    DirectAnswer = 0x16,
    RelayedProbe = 0x17,
    RelayedAnswer = 0x18,
}

impl Signal {
    pub fn decode(content: &[u8]) -> Option<Self> {
        let all = [Self::DirectProbe, Self::DirectAnswer, Self::RelayedProbe, Self::RelayedAnswer];
        all.into_iter().find(|signal| content == signal.encode())
    }

    pub fn encode(self) -> [u8; 1] {
        [self as u8]
    }
}

#[derive(Debug)]
struct Search {
    began: Instant,
    /// The members that may be able to relay. Empty once one has.
    candidates: Vec<SocketAddr>,
    relay: Option<SocketAddr>,
    probe_at: Instant,
    ends_at: Instant,
}

/// By the address of the member.
#[derive(Debug, Default)]
pub struct Searches {
    all: BTreeMap<SocketAddr, Search>,
    expire_at: Instant,
}

impl Searches {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn relay_to(&self, member: SocketAddr) -> Option<SocketAddr> {
        self.all.get(&member)?.relay
    }

    /// Calls wait for a member. A relay that it has stays in use until another one answers.
    pub fn begin(&mut self, now: Instant, member: SocketAddr, candidates: Vec<SocketAddr>) {
        let new = Search { began: now, candidates: Vec::new(), relay: None, probe_at: now, ends_at: now };
        let search = self.all.entry(member).or_insert(new);
        search.candidates = candidates;
        search.ends_at = now + KEPT_FOR;
    }

    /// A packet leaves for a member. If probes are due, one goes directly, and one through each of the returned members.
    pub fn poll_probes(&mut self, now: Instant, member: SocketAddr) -> Option<Vec<SocketAddr>> {
        if self.expire_at <= now {
            self.expire_at = now + USUAL_PAUSE;
            self.all.retain(|_, search| now < search.ends_at);
        }
        let search = self.all.get_mut(&member).filter(|search| search.probe_at <= now)?;
        if search.candidates.is_empty() {
            search.probe_at = now + USUAL_PAUSE;
            return Some(Vec::from_iter(search.relay));
        }
        search.probe_at = now + URGENT_PAUSE;
        Some(search.candidates.clone())
    }

    pub fn handle_direct_answer(&mut self, member: SocketAddr) {
        self.all.remove(&member);
    }

    pub fn handle_relayed_answer(&mut self, now: Instant, member: SocketAddr, relay: SocketAddr) {
        if let Some(search) = self.all.get_mut(&member) {
            search.candidates.clear();
            search.relay = Some(relay);
            search.ends_at = now + KEPT_FOR;
        }
    }

    /// The members that have answered only through a relay for a while.
    pub fn blocked(&self, now: Instant) -> impl Iterator<Item = SocketAddr> {
        let is_blocked = move |search: &Search| {
            search.relay.is_some() && (search.began + BLOCKED_AFTER..search.ends_at).contains(&now)
        };
        self.all.iter().filter(move |(_, search)| is_blocked(search)).map(|(member, _)| *member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7_947).into()
    }

    #[test]
    fn calls_take_a_relay_that_has_answered_until_the_member_answers_directly() {
        let ms = Instant::from_millis;
        let mut searches = Searches::default();
        searches.begin(ms(0), at(9), vec![at(2), at(3)]);
        assert_eq!(searches.poll_probes(ms(0), at(9)), Some(vec![at(2), at(3)]));
        assert_eq!(searches.poll_probes(ms(100), at(9)), None);
        assert_eq!(searches.relay_to(at(9)), None);

        searches.handle_relayed_answer(ms(101), at(9), at(3));
        assert_eq!(searches.relay_to(at(9)), Some(at(3)));
        assert_eq!(searches.poll_probes(ms(200), at(9)), Some(vec![at(3)]));
        assert_eq!([5_000, 7_000].map(|time| searches.blocked(ms(time)).count()), [0, 1]);

        searches.handle_direct_answer(at(9));
        searches.handle_relayed_answer(ms(201), at(9), at(3));
        assert!(searches.is_empty());
    }

    #[test]
    fn the_signals_keep_their_bytes() {
        assert_eq!(Signal::decode(&[0x15]), Some(Signal::DirectProbe));
        assert_eq!(Signal::decode(&[0x16]), Some(Signal::DirectAnswer));
        assert_eq!(Signal::decode(&[0x17]), Some(Signal::RelayedProbe));
        assert_eq!(Signal::decode(&[0x18]), Some(Signal::RelayedAnswer));
        assert_eq!(Signal::decode(&[0x15, 0]), None);
    }
}
