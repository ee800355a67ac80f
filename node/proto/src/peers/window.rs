//! Limits how many handshakes a node has in progress, and gives them more time while it is overloaded.
//!
//! When many nodes start at once, each has to connect to all others. If all these handshakes shared the CPU, each would exceed its
//! timeout and be made again. Waiting also saves dials, because the other end often connects first.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use swimring_membership::Instant;

use super::interface::{DialId, Target};
use super::{Need, Peers};
use crate::response_times::ResponseTimes;

/// How many dials have a slot at once: at most, and while it is not known how long they take.
const SLOTS_MAX: u128 = 64;
const SLOTS_AT_FIRST: u128 = 12;
/// The fewest slots for the dials that calls wait for, while no other targets are queued.
const SLOTS_FOR_CALLS: usize = 4;
/// There are only as many slots as dials would fit into this time, one after the other. With round trips of 80 ms that connects 40
/// members a second. On an overloaded machine it leaves one.
const SLOTS_SPAN: Duration = Duration::from_secs(1);
/// A dial is overdue after so many times the typical duration. Its target is then probably dead and costs no CPU time, so it frees its slot.
const OVERDUE_FACTOR: u32 = 3;
const OVERDUE_MIN: Duration = Duration::from_millis(30);
const OVERDUE_MAX: Duration = Duration::from_secs(8);
/// How often a handshake waits for a thread at one of its ends.
const HANDSHAKE_STEPS: u32 = 4;
/// One late timer raises the estimate to this at most, or by this factor. It may be due to a single pause, which slows no later dial.
const AFTER_ONE_PAUSE: Duration = Duration::from_millis(250);
const RISE_FACTOR: u32 = 8;
/// How long a measurement says something about the next dials.
const ESTIMATE_LASTS: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct DialWindow {
    slots: BTreeSet<DialId>,
    /// The targets that wait for a slot. The one that was needed last comes first, so that probes and calls pass planned dials.
    queued: VecDeque<(Target, Need)>,
    /// How long the dials of most live targets take. The estimate rises at once, and falls gradually.
    typical: Duration,
    recent: ResponseTimes<Target>,
    measured_at: Instant,
}

impl DialWindow {
    pub(super) fn is_full(&self) -> bool {
        let slots = SLOTS_SPAN.as_nanos().checked_div(self.typical.as_nanos()).unwrap_or(SLOTS_AT_FIRST);
        self.slots.len() as u128 >= slots.clamp(1, SLOTS_MAX)
    }

    pub(super) fn queued(&self) -> usize {
        self.queued.len()
    }

    pub(super) fn queued_targets(&self) -> impl Iterator<Item = Target> {
        self.queued.iter().map(|(target, _)| *target)
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = DialId> {
        self.slots.iter().copied()
    }

    pub(super) fn queue(&mut self, target: Target, need: Need) {
        self.queued.push_front((target, need));
    }

    /// Moves a target to the front. Returns whether it is queued.
    pub(super) fn hurry(&mut self, target: Target, need: Need) -> bool {
        let position = self.queued.iter().position(|(queued, _)| *queued == target);
        let Some((_, earlier_need)) = position.and_then(|position| self.queued.remove(position)) else { return false };
        self.queue(target, need.max(earlier_need));
        true
    }

    pub(super) fn take_slot(&mut self, dial: DialId) {
        self.slots.insert(dial);
    }

    pub(super) fn free_slot(&mut self, dial: DialId) {
        self.slots.remove(&dial);
    }

    /// How long a dial may take before it is overdue.
    pub(super) fn patience(&mut self, now: Instant) -> Duration {
        self.forget_old_estimate(now);
        (self.typical * OVERDUE_FACTOR).clamp(OVERDUE_MIN, OVERDUE_MAX)
    }

    fn forget_old_estimate(&mut self, now: Instant) {
        if now.since(self.measured_at) > ESTIMATE_LASTS {
            self.typical = Duration::ZERO;
            self.recent = ResponseTimes::default();
        }
    }

    pub(super) fn note_success(&mut self, now: Instant, target: Target, took: Duration) {
        // One quick dial shows that this node is not overloaded. A slow one may be due to its target.
        if let Some(took) = self.recent.add(target, took).or((took <= OVERDUE_MIN).then_some(took)) {
            self.note_duration(now, took);
        }
    }

    fn note_duration(&mut self, now: Instant, took: Duration) {
        self.typical = took.max((self.typical + took) / 2);
        self.measured_at = now;
    }

    /// Notes how late the first of the due timers has fired. That reveals overload even if no dial succeeds.
    pub(super) fn note_lateness(&mut self, now: Instant, late: Duration) {
        self.forget_old_estimate(now);
        let highest = (self.typical * RISE_FACTOR).clamp(AFTER_ONE_PAUSE, OVERDUE_MAX);
        let expected = (late * HANDSHAKE_STEPS).min(highest);
        // Timers are always a little late.
        if expected > self.typical.max(OVERDUE_MIN) {
            self.note_duration(now, expected);
        }
    }
}

impl Peers {
    /// Whether the dial of `target` waits for its turn, or is its first and not overdue yet.
    /// The silence of such a target means nothing.
    pub(crate) fn is_dial_pending(&self, target: Target) -> bool {
        let has_slot = self.dialling.get(&target).is_some_and(|dial| self.window.slots.contains(dial));
        has_slot && !self.failures.contains_key(&target)
            || self.window.queued.iter().any(|(queued, _)| *queued == target)
    }

    /// Whether a dial that has succeeded may have waited for the end of a partition, and so says nothing about load. That is likely
    /// if the dial before it has failed, or if one of the other end has overtaken it.
    pub(super) fn may_have_met_outage(&self, target: Target) -> bool {
        self.failures.contains_key(&target) || self.connection_to(target).is_some()
    }

    /// Whether any target waits for its first dial.
    #[doc(hidden)]
    pub fn has_dials_queued(&self) -> bool {
        self.window.queued.iter().any(|(target, _)| !self.failures.contains_key(target))
    }

    /// Frees the slot of a dial, unless dials have turned out to be slower since it began.
    pub(super) fn on_dial_overdue(&mut self, now: Instant, dial: DialId) {
        let Some(began) = self.dials.get(&dial).map(|dial| dial.began) else { return };
        if began + self.window.patience(now) > now {
            self.set_dial_timers(now, dial, began);
        } else {
            self.window.free_slot(dial);
            self.dial_queued(now);
        }
    }

    /// Dials queued targets while there are free slots.
    pub(super) fn dial_queued(&mut self, now: Instant) {
        while !self.window.is_full() && self.window.queued() > 0 {
            self.dial_next(now);
        }
    }

    /// Lets a call pass a few slow dials. Without a backlog, these are slow because of their targets, and not because this node is
    /// overloaded.
    pub(super) fn dial_lone_target(&mut self, now: Instant) {
        if self.window.queued() == 1 && self.window.slots.len() < SLOTS_FOR_CALLS {
            self.dial_next(now);
        }
    }

    fn dial_next(&mut self, now: Instant) {
        let Some((target, need)) = self.window.queued.pop_front() else { return };
        if need == Need::NewConnection || self.connection_to(target).is_none() {
            self.dial(now, target);
        }
    }
}
