//! Slows gossip down while this node lacks CPU time.
//!
//! Overloaded nodes answer late, and are suspected. Each suspicion causes probes, rumours and rings on all nodes, which overload them further.
//! So a node whose timers are late gives probes more time and sends rumours less often, until its timers are punctual again.

use core::time::Duration;

use super::Membership;
use crate::Instant;

/// The highest factor by which a node slows down.
const SLOWDOWN_MAX: u32 = 8;
/// Each further factor needs this many members. A small cluster causes little gossip, and keeps its detection time.
const MEMBERS_PER_FACTOR: usize = 16;
/// Each further factor needs this many late timers, so that a single pause changes nothing.
const LATE_TIMERS_PER_FACTOR: u32 = 2;

/// A timer is late after this part of the shortest step of a probe: 5 ms in a LAN. With hundreds of nodes on one machine, rumours take
/// all of its CPU time when timers are about 15 ms late.
const LATE_PARTS_OF_STEP: u32 = 6;
/// Timers of an idle machine are a millisecond or two late.
const LATE_MIN: Duration = Duration::from_millis(5);

/// By how many the recent late timers outnumber the punctual ones.
#[derive(Copy, Clone, Debug, Default)]
pub(super) struct Overload(u32);

impl Membership {
    /// Notes how late the first timer is, if one is due.
    pub(super) fn note_lateness(&mut self, now: Instant) {
        let Some(due) = self.timers.next().filter(|due| *due <= now) else { return };
        let Overload(score) = &mut self.overload;
        if now.since(due) > LATE_MIN.max(self.config.probe_step_floor / LATE_PARTS_OF_STEP) {
            *score = (*score + 1).min(SLOWDOWN_MAX * LATE_TIMERS_PER_FACTOR);
        } else {
            *score = score.saturating_sub(1);
        }
    }

    /// How many times as long probes and rumours may take. 1 unless this node is overloaded.
    pub(super) fn slowdown(&self) -> u32 {
        let wanted = 1 + self.overload.0 / LATE_TIMERS_PER_FACTOR;
        let allowed = (self.roster.present_count() / MEMBERS_PER_FACTOR) as u32;
        wanted.min(allowed).clamp(1, SLOWDOWN_MAX)
    }

    /// Whether this node lacks CPU time, by how late its timers are. Never true in a cluster of fewer than 32 members.
    pub fn is_overloaded(&self) -> bool {
        self.slowdown() > 1
    }

    /// The time between two rounds of rumours.
    pub(super) fn rumour_period(&self) -> Duration {
        self.config.rumour_period * self.slowdown()
    }

    /// How long a rumour may take to reach all members, if they are as overloaded as this node.
    pub(super) fn dissemination(&self) -> Duration {
        self.config.dissemination(self.roster.present_count()) * self.slowdown()
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::Event;
    use crate::testing::node;

    const LATE: Duration = Duration::from_millis(100);

    fn node_among(members: usize) -> Membership {
        let mut local = node("local");
        for number in 1..members {
            let other = node(&format!("n{number}"));
            local.merge_record(Instant::ORIGIN, other.id(), other.record().bytes()).unwrap();
        }
        local
    }

    /// Handles the next timers, and sends what they cause. Returns the time.
    fn handle_next_timer(local: &mut Membership, lateness: Duration) -> Instant {
        let now = local.poll_timeout().unwrap() + lateness;
        local.handle_timeout(now);
        while local.poll_transmit(&mut alloc::vec::Vec::new()).is_some() {}
        now
    }

    /// When a node first finds one of its silent members unresponsive.
    fn first_failed_probe(members: usize, lateness: Duration) -> Duration {
        let mut local = node_among(members);
        loop {
            let now = handle_next_timer(&mut local, lateness);
            if core::iter::from_fn(|| local.poll_event()).any(|event| matches!(event, Event::ProbeFailed { .. })) {
                return now.since(Instant::ORIGIN);
            }
        }
    }

    #[test]
    fn an_overloaded_node_of_a_large_cluster_suspects_later() {
        assert!(first_failed_probe(200, LATE) > first_failed_probe(200, Duration::ZERO) + Duration::from_secs(1));
    }

    #[test]
    fn a_node_slows_down_only_while_its_timers_are_late_again_and_again() {
        let mut local = node_among(200);
        handle_next_timer(&mut local, LATE);
        assert_eq!(local.slowdown(), 1);
        for _ in 0..20 {
            handle_next_timer(&mut local, LATE);
        }
        assert_eq!(local.slowdown(), SLOWDOWN_MAX);
        for _ in 0..20 {
            handle_next_timer(&mut local, Duration::ZERO);
        }
        assert_eq!(local.slowdown(), 1);
    }

    #[test]
    fn an_overloaded_node_searches_for_no_detour() {
        let searches = |lateness| {
            let mut local = node_among(200);
            let mut now = Instant::ORIGIN;
            for _ in 0..20 {
                now = handle_next_timer(&mut local, lateness);
            }
            local.find_detour(now, node("n1").id());
            local.poll_transmit(&mut alloc::vec::Vec::new()).is_some()
        };
        assert!(searches(Duration::ZERO));
        assert!(!searches(LATE));
    }

    #[test]
    fn a_small_cluster_never_slows_down() {
        let mut local = node_among(31);
        for _ in 0..20 {
            handle_next_timer(&mut local, LATE);
        }
        assert_eq!(local.slowdown(), 1);
    }
}
