//! Suspicions: how long a suspect has to refute, and its final probe before it is removed.
//!
//! The timeout starts at a maximum and shrinks to a minimum with every independent confirmation (Lifeguard §IV-B).
//! Logarithms are computed in integers, so that every platform gets the same timeout.

use alloc::vec::Vec;
use core::time::Duration;

use super::purpose::Purpose;
use super::{Membership, Timer, overlay};
use crate::roster::Admitted;
use crate::wire::Update;
use crate::{Config, Incarnation, Instant, NodeId, State};

/// How many members probe a new suspect out of turn, on average. Several times the confirmations needed, so that enough
/// arrive.
const CHECKERS: usize = 10;

/// A suspicion of one member at one incarnation.
#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    pub(super) incarnation: Incarnation,
    pub(super) started: Instant,
    timeout: TimeoutBounds,
    /// How much of the timeout had passed when the suspicion started.
    head_start: Duration,
    accusers: Vec<NodeId>,
    /// Whether the final probe is in flight.
    pub(super) final_probe: bool,
    /// When the suspect is removed unless it refutes, because enough of its observers reported it silent.
    pub(super) removal_at: Option<Instant>,
    /// Whether the suspect answered this node's own final probe. Other members' reports do not count then.
    pub(super) answered: bool,
    /// Whether a peer that does not list the suspect probed it in vain. Its observers may not list it either, so this
    /// node probes it itself.
    pub(super) unlisted: bool,
    /// How much this suspicion has raised this node's health score. Refunded once another member confirms the
    /// suspicion.
    pub(super) cost: u32,
}

/// The shortest and the longest suspicion timeout, and how many confirmations lead from the longest to the shortest.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(super) struct TimeoutBounds {
    pub(super) min: Duration,
    pub(super) max: Duration,
    pub(super) confirmations: u32,
}

impl Suspicion {
    pub(super) fn new(now: Instant, incarnation: Incarnation, timeout: TimeoutBounds, by: NodeId) -> Self {
        let mut accusers = Vec::with_capacity(2);
        accusers.push(by);
        Self {
            incarnation,
            started: now,
            timeout,
            head_start: Duration::ZERO,
            accusers,
            final_probe: false,
            removal_at: None,
            answered: false,
            unlisted: false,
            cost: 0,
        }
    }

    /// Counts `by` as another accuser. Returns false if it was counted before or if no more confirmations are needed.
    pub(super) fn confirm(&mut self, by: NodeId) -> bool {
        if self.accusers.contains(&by) || self.is_fully_confirmed() {
            return false;
        }
        self.accusers.push(by);
        true
    }

    /// The members that reported the suspect silent.
    pub(super) fn accusers(&self) -> impl Iterator<Item = &NodeId> {
        self.accusers.iter()
    }

    /// Lowers the number of confirmations needed to at most `others`.
    pub(super) fn limit_confirmations(&mut self, others: u32) {
        self.timeout.confirmations = self.timeout.confirmations.min(others);
    }

    /// Whether a member other than `me` suspects it, and it has not answered the final probe of `me`.
    pub(super) fn has_other_accuser(&self, me: NodeId) -> bool {
        !self.answered && self.accusers.iter().any(|by| *by != me)
    }

    /// Whether further confirmations would not shorten the timeout.
    pub(super) fn is_fully_confirmed(&self) -> bool {
        self.accusers.len() as u32 > self.timeout.confirmations
    }

    /// Whether all confirmations have arrived, in a cluster with enough members to confirm at all.
    pub(super) fn is_confirmed_by_others(&self) -> bool {
        self.timeout.confirmations > 0 && self.is_fully_confirmed()
    }

    /// When the suspicion times out.
    ///
    /// Members that do not list the suspect cannot confirm a suspicion. A report from one of them therefore shortens
    /// the timeout to the minimum at once.
    pub(super) fn deadline(&self) -> Instant {
        let confirmed = self.accusers.len() as u32 - 1;
        let timeout = if self.unlisted { self.timeout.min } else { self.timeout.after(confirmed) };
        self.started + timeout.saturating_sub(self.head_start)
    }
}

impl TimeoutBounds {
    /// The timeout after `confirmed` of `k` confirmations: `max - (max - min) * ln(confirmed + 1) / ln(k + 1)`, and at
    /// least `min`.
    pub(super) fn after(self, confirmed: u32) -> Duration {
        if confirmed >= self.confirmations {
            return self.min;
        }
        let shrink = u64::from(log2_milli(confirmed + 1)) * 1_000 / u64::from(log2_milli(self.confirmations + 1));
        let span = self.max.saturating_sub(self.min).as_nanos() as u64;
        self.max - Duration::from_nanos(span / 1_000 * shrink)
    }
}

impl Config {
    /// The bounds of the suspicion timeout in a cluster of `members`.
    pub(super) fn suspicion_timeout(&self, members: usize) -> TimeoutBounds {
        let scaled = scaled_to_cluster(self.period(members) * self.suspicion_multiplier, members);
        let min = scaled.max(self.suspicion_floor);
        // With too few other members to confirm a suspicion, the minimum applies from the start.
        let others = members.saturating_sub(2);
        let confirmations = if others < self.confirmations as usize { 0 } else { self.confirmations };
        TimeoutBounds { min, max: min.max(scaled * self.suspicion_stretch), confirmations }
    }
}

/// A time grows with the logarithm of the cluster's size, from ten members on.
pub(crate) fn scaled_to_cluster(time: Duration, members: usize) -> Duration {
    let scale = log10_milli(u32::try_from(members).unwrap_or(u32::MAX)).max(1_000);
    time / 1_000 * scale
}

impl Membership {
    pub(super) fn is_suspected(&self, id: NodeId, incarnation: Incarnation) -> bool {
        self.suspicions.get(&id).is_some_and(|suspicion| suspicion.incarnation == incarnation)
    }

    /// Starts a suspicion of `id` at `incarnation`, or confirms the existing one. `by` is the member that reported it.
    pub(super) fn suspect(&mut self, now: Instant, id: NodeId, incarnation: Incarnation, by: NodeId) {
        let update = Update::Suspect(id, incarnation, by);
        if let Some(suspicion) = self.suspicions.get_mut(&id)
            && suspicion.incarnation == incarnation
        {
            if suspicion.confirm(by) {
                // A confirmation clears this node only if its sender is alive and most members answer this node.
                let by_other =
                    by != self.me.id && self.roster.get(by).is_some_and(|member| member.state == State::Alive);
                if by_other && self.prober.is_mostly_answered() && !suspicion.answered {
                    // The silence was not this node's fault.
                    self.health = self.health.saturating_sub(core::mem::take(&mut suspicion.cost));
                }
                self.rumours.push(id, incarnation, update);
                self.arm_suspicion(now, id);
                self.send_rumours_soon(now);
            } else if by == self.me.id && !suspicion.is_fully_confirmed() {
                // The target is still silent and unconfirmed. The members that were told may have died, so spread the
                // suspicion again.
                self.rumours.push(id, incarnation, update);
            }
            return;
        }
        let before = match self.roster.admit_state(now, id, State::Suspect, incarnation) {
            Admitted::Nothing | Admitted::Unknown => return,
            Admitted::Evidence => self.roster.belief(id),
            Admitted::Changed(before) => before,
        };
        let timeout = self.config.suspicion_timeout(self.roster.present_count());
        self.suspicions.insert(id, Suspicion::new(now, incarnation, timeout, by));
        self.rumours.push(id, incarnation, update);
        self.on_member_changed(now, id, before);
        self.arm_suspicion(now, id);
        // A few members are enough to confirm a suspicion. If all of them probed every slow member, the traffic would
        // never end.
        let checks = if self.overlay.is_mesh() {
            self.rng.index(self.roster.count(State::Alive).max(1)) < CHECKERS
        } else {
            self.overlay.observes(id)
        };
        if by != self.me.id {
            if checks {
                self.probe_soon(now, id);
            }
            self.probe_one_more(now, id, incarnation);
        }
    }

    /// Schedules the final probe one period before the suspicion times out, but not before `now`.
    pub(super) fn arm_suspicion(&mut self, now: Instant, id: NodeId) {
        let period = self.config.period(self.roster.present_count());
        let Some(suspicion) = self.suspicions.get(&id) else {
            return;
        };
        if !suspicion.final_probe {
            let at = suspicion.deadline() - period;
            let at = suspicion.removal_at.map_or(at, |removal_at| at.min(removal_at)).max(now);
            self.timers.set(Timer::Suspicion(id), at);
        }
    }

    pub(super) fn on_suspicion_due(&mut self, now: Instant, id: NodeId) {
        if self.overlay.observes(id) || self.must_probe_directly(now, id) {
            self.start_final_probe(now, id);
        }
    }

    /// Calls wait for the suspect. So most of the silence during the probe that failed counts towards its timeout.
    pub(super) fn hasten_suspicion(&mut self, now: Instant, id: NodeId) {
        let period = self.config.period(self.roster.present_count());
        let is_new = |suspicion: &Suspicion| suspicion.head_start.is_zero() && now < suspicion.deadline() - period;
        if self.suspicions.get(&id).is_some_and(is_new) && self.all_expect_quick_removals() {
            self.suspicions.entry(id).and_modify(|suspicion| suspicion.head_start = period * 3 / 5);
            self.arm_suspicion(now, id);
        }
    }

    /// Sends the suspect its final probe. If it does not answer, it is removed.
    pub(super) fn start_final_probe(&mut self, now: Instant, id: NodeId) {
        let Some(peer) = self.roster.get(id).map(|member| member.record.peer()) else {
            return;
        };
        let period = self.config.period(self.roster.present_count());
        let delay = self.removal_delay();
        if let Some(suspicion) = self.suspicions.get_mut(&id)
            && !suspicion.final_probe
        {
            let earliest = suspicion.started + delay.saturating_sub(period);
            if now < earliest {
                self.timers.set(Timer::Suspicion(id), earliest);
                return;
            }
            suspicion.final_probe = true;
            let incarnation = suspicion.incarnation;
            self.timers.cancel(Timer::Suspicion(id));
            self.start_probe(now, peer, Purpose::FinalProbe { incarnation });
        }
    }

    /// Restarts the suspicion with the minimum timeout, because the final probe did not remove the suspect.
    pub(super) fn on_final_probe_inconclusive(&mut self, now: Instant, id: NodeId) {
        let timeout = self.config.suspicion_timeout(self.roster.present_count());
        if let Some(suspicion) = self.suspicions.get_mut(&id) {
            suspicion.final_probe = false;
            suspicion.removal_at = None;
            self.timers.set(Timer::Suspicion(id), now + timeout.min);
        }
    }

    /// Removes the suspect, because it did not answer its final probe.
    pub(super) fn on_final_probe_unanswered(&mut self, now: Instant, id: NodeId, incarnation: Incarnation) {
        match self.suspicions.get(&id) {
            Some(suspicion) if suspicion.incarnation == incarnation => {
                if self.overlay.is_ring_observer_of(id) {
                    self.observer_reports.add(id, incarnation, &[overlay::mark(self.me.id)]);
                }
                self.declare_gone(now, id, State::Down, incarnation);
            }
            // It has refuted since. If it is suspected again, the new suspicion has its own timer.
            _ => {}
        }
    }

    /// Lowers the number of confirmations needed to half of the live members when most members are silent. Otherwise,
    /// the few live ones could not confirm every suspicion.
    pub(super) fn limit_confirmations_to_living(&mut self, now: Instant) {
        let alive = self.roster.count(State::Alive).saturating_sub(1);
        let present = self.roster.present_count() - 1;
        if alive * 2 < present && alive / 2 < self.config.confirmations as usize {
            for id in self.suspicions.keys().copied().collect::<Vec<_>>() {
                self.suspicions.entry(id).and_modify(|suspicion| suspicion.limit_confirmations(alive as u32 / 2));
                self.arm_suspicion(now, id);
            }
        }
    }
}

/// `1000 * log2(value)`, rounded down; 0 for 0 and 1. Uses repeated squaring in integers.
pub(super) fn log2_milli(value: u32) -> u32 {
    let Some(whole) = value.checked_ilog2() else {
        return 0;
    };
    // The mantissa in [1, 2) with 31 fractional bits; each squaring yields one more bit of the logarithm.
    let mut mantissa = u64::from(value) << (31 - whole);
    let mut fraction = 0u64;
    for _ in 0..20 {
        mantissa = (mantissa * mantissa) >> 31;
        fraction <<= 1;
        if mantissa >= 1 << 32 {
            mantissa >>= 1;
            fraction |= 1;
        }
    }
    whole * 1_000 + ((fraction * 1_000) >> 20) as u32
}

/// `1000 * log10(value)`, rounded down.
pub(super) fn log10_milli(value: u32) -> u32 {
    (u64::from(log2_milli(value)) * 30_103 / 100_000) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{MULTIPLIER_MAX, SPAN_MAX};
    use crate::{Preset, Settings};

    const fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn logarithms_match_known_values() {
        for (value, expected) in [(1, 0), (2, 1_000), (3, 1_584), (4, 2_000), (10, 3_321), (1_000, 9_965)] {
            assert_eq!(log2_milli(value), expected, "{value}");
        }
        for (value, expected) in [(10u32, 1_000u32), (50, 1_698), (100, 2_000), (1_000, 3_000)] {
            assert!(log10_milli(value).abs_diff(expected) <= 2, "{value}");
        }
    }

    #[test]
    fn confirmations_shorten_the_timeout_as_in_lifeguard() {
        // Test vectors of hashicorp/memberlist: min 2 s, max 30 s, k 3 -> 30, 16, 7.81 (4.81 left at 3 s), 2 s.
        let timeout = TimeoutBounds { min: secs(2), max: secs(30), confirmations: 3 };
        for (confirmed, expected_ms) in [(0, 30_000), (1, 16_000), (2, 7_810), (3, 2_000), (9, 2_000)] {
            let after = timeout.after(confirmed).as_millis() as u64;
            assert!(after.abs_diff(expected_ms) <= 30, "{confirmed}: {after}");
        }
    }

    #[test]
    fn each_accuser_counts_once_and_only_until_the_suspicion_is_fully_confirmed() {
        let node = |n| NodeId::from_u128(n);
        let timeout = TimeoutBounds { min: secs(2), max: secs(30), confirmations: 2 };
        let mut suspicion = Suspicion::new(Instant::ORIGIN, Incarnation::new(1, 0), timeout, node(1));
        assert!(!suspicion.confirm(node(1)));
        assert!(suspicion.confirm(node(2)));
        assert!(suspicion.confirm(node(3)));
        assert!(!suspicion.confirm(node(4)));
        assert_eq!(suspicion.deadline(), Instant::ORIGIN + secs(2));
    }

    #[test]
    fn the_suspicion_timeout_grows_with_the_logarithm_of_the_members() {
        let settings = Settings {
            probe_period: secs(1),
            suspicion_multiplier: 2,
            suspicion_floor: secs(2),
            confirmations: 2,
            ..Settings::preset(Preset::Lan)
        };
        let config = Config::new(settings).unwrap();
        let min = |members| config.suspicion_timeout(members).min.as_millis();
        assert_eq!(min(3), 2_000);
        assert_eq!(min(10), 2_000);
        assert!((3_990..=4_000).contains(&min(100)), "{}", min(100));
        assert_eq!(config.suspicion_timeout(3).confirmations, 0, "one other member cannot confirm twice");
        assert_eq!(config.suspicion_timeout(4).confirmations, 2);
    }

    #[test]
    fn the_highest_settings_do_not_overflow_the_timeout() {
        let longest = Settings {
            probe_period: SPAN_MAX,
            probe_period_small: SPAN_MAX,
            suspicion_multiplier: MULTIPLIER_MAX,
            suspicion_stretch: MULTIPLIER_MAX,
            ..Settings::preset(Preset::Lan)
        };
        let timeout = Config::new(longest).unwrap().suspicion_timeout(65_535);
        assert!(timeout.max > timeout.min && timeout.min > SPAN_MAX);
    }
}
