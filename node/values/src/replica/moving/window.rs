//! Limits with how many peers a store moves values at once.
//!
//! After a crash in a large cluster, almost every store has requests for almost every other one. If all were sent at once, the answers
//! would come after the requests have timed out. So the slower answers are, the fewer peers are asked.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instant, NodeId};
use swimring_proto::response_times::ResponseTimes;

/// How many peers have a slot: as many as answers would fit into [`SLOTS_SPAN`], one after the other.
const SLOTS_MIN: u128 = 2;
const SLOTS_MAX: u128 = 12;
const SLOTS_SPAN: Duration = Duration::from_secs(2);
/// A peer that is silent for so many times the typical duration is probably dead or cut off, so its slot no longer counts.
const OVERDUE_FACTOR: u32 = 3;
const OVERDUE_MIN: Duration = Duration::from_secs(1);
/// How long an answer says something about the next ones.
const ESTIMATE_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Window {
    slots: BTreeMap<NodeId, Slot>,
    /// How long an answer takes. Each has a weight of a quarter.
    typical: Duration,
    recent: ResponseTimes<NodeId>,
    measured_at: Instant,
}

#[derive(Debug)]
struct Slot {
    in_flight: usize,
    /// Since when an answer is awaited. `None` once it is overdue.
    silent_since: Option<Instant>,
}

impl Window {
    pub(super) fn has_free_slot(&self) -> bool {
        let slots = SLOTS_SPAN.as_nanos().checked_div(self.typical.as_nanos()).unwrap_or(SLOTS_MAX);
        let taken = self.slots.values().filter(|slot| slot.silent_since.is_some()).count();
        (taken as u128) < slots.clamp(SLOTS_MIN, SLOTS_MAX)
    }

    /// Whether another request may be sent to this peer.
    pub(super) fn admits(&self, node: NodeId) -> bool {
        self.has_free_slot() || self.slots.contains_key(&node)
    }

    pub(super) fn note_sent(&mut self, now: Instant, node: NodeId) {
        if now.since(self.measured_at) > ESTIMATE_LASTS {
            self.forget_estimate();
        }
        self.slots.entry(node).or_insert(Slot { in_flight: 0, silent_since: Some(now) }).in_flight += 1;
    }

    /// Notes that a request was answered or has failed.
    pub(super) fn note_ended(&mut self, now: Instant, node: NodeId) {
        let slot = self.slots.get_mut(&node).expect("a request in flight holds a slot");
        slot.in_flight -= 1;
        slot.silent_since = Some(now);
        if slot.in_flight == 0 {
            self.slots.remove(&node);
        }
    }

    /// Failures say nothing, because the peer may be dead.
    pub(super) fn note_answer(&mut self, now: Instant, node: NodeId, took: Duration) {
        self.typical = (self.typical * 3 + self.recent.add(node, took).unwrap_or_default()) / 4;
        self.measured_at = now;
    }

    pub(super) fn forget_estimate(&mut self) {
        self.typical = Duration::ZERO;
        self.recent = ResponseTimes::default();
    }

    /// If a full window has had no answer at all, answers take at least this long. Without that, a cluster that is too overloaded
    /// to answer in time would be asked at the highest rate, and stay overloaded.
    fn note_silence(&mut self, now: Instant, silent_since: Instant) {
        if !self.has_free_slot() && self.measured_at <= silent_since {
            self.typical = self.patience();
            self.measured_at = now;
        }
    }

    /// When so many peers would have answered one after the other, or the estimate for that expires.
    pub(super) fn end_of_round(&self, began: Instant, peers: usize) -> Instant {
        (began + self.typical * peers as u32).min(self.measured_at + ESTIMATE_LASTS)
    }

    fn patience(&self) -> Duration {
        OVERDUE_MIN.max(self.typical * OVERDUE_FACTOR)
    }

    /// When the next slot is overdue.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        Some(self.longest_silence_began()? + self.patience())
    }

    fn longest_silence_began(&self) -> Option<Instant> {
        self.slots.values().filter_map(|slot| slot.silent_since).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        let patience = self.patience();
        let Some(silent_since) = self.longest_silence_began() else { return };
        if now.since(silent_since) < patience {
            return;
        }
        self.note_silence(now, silent_since);
        for slot in self.slots.values_mut() {
            slot.silent_since = slot.silent_since.filter(|since| now.since(*since) < patience);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const NOW: Instant = Instant::ORIGIN;

    /// A window whose slots are all taken.
    fn full_window(answers_take: Duration) -> Window {
        let mut window = Window::default();
        for node in 0..20 {
            window.note_answer(NOW, NodeId::from_u128(node), answers_take);
        }
        for node in (0..).map(NodeId::from_u128) {
            if !window.admits(node) {
                break;
            }
            window.note_sent(NOW, node);
        }
        window
    }

    #[test]
    fn fewer_peers_are_asked_at_once_while_answers_are_slow() {
        assert_eq!(full_window(Duration::from_millis(80)).slots.len() as u128, SLOTS_MAX);
        let slow = full_window(Duration::from_secs(5));
        assert_eq!(slow.slots.len() as u128, SLOTS_MIN);
        assert!(slow.admits(NodeId::from_u128(0)), "a peer with a slot gets further requests");
    }

    #[test]
    fn two_slow_peers_do_not_delay_the_offers_to_all() {
        let mut window = Window::default();
        for answer in 0..20 {
            window.note_answer(NOW, NodeId::from_u128(answer % 2), Duration::from_secs(9));
        }
        assert_eq!(window.end_of_round(NOW, 200), NOW);
    }

    #[test]
    fn silent_peers_do_not_keep_others_waiting() {
        let mut window = full_window(Duration::from_millis(1));
        assert_eq!(window.poll_timeout(), Some(NOW + OVERDUE_MIN));
        window.handle_timeout(NOW + OVERDUE_MIN);
        assert!(window.has_free_slot());
    }

    #[test]
    fn peers_that_all_answer_too_late_are_asked_less_than_once_a_second() {
        let seconds = 300;
        let mut window = Window::default();
        let mut in_flight = VecDeque::new();
        let mut asked = 0;
        for now in (0..seconds).map(|second| NOW + Duration::from_secs(second)) {
            while let Some((_, node)) = in_flight.front().copied().filter(|(fails_at, _)| *fails_at <= now) {
                in_flight.pop_front();
                window.note_ended(now, node);
            }
            window.handle_timeout(now);
            while window.has_free_slot() {
                asked += 1;
                let node = NodeId::from_u128(asked.into());
                window.note_sent(now, node);
                in_flight.push_back((now + Duration::from_secs(10), node));
            }
        }
        assert!(asked < seconds, "{asked} were asked");
    }

    #[test]
    fn dead_peers_among_prompt_ones_do_not_narrow_the_window() {
        let mut window = full_window(Duration::from_millis(1));
        window.note_answer(NOW + OVERDUE_MIN / 2, NodeId::from_u128(0), Duration::from_millis(1));
        window.handle_timeout(NOW + OVERDUE_MIN);
        assert_eq!(window.patience(), OVERDUE_MIN);
    }
}
