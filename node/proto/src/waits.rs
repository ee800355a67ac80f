//! For how much of the time a node waits for one other member, or for its own disk.
//!
//! A member that is slow but never silent passes all failure detectors. Only answers that need no third member count here, so
//! a member is not blamed for one that it waits for itself.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::Instant;

use crate::requests::SLOW_FROM;

const PERIOD: Duration = Duration::from_secs(4);
/// So many whole periods have to agree, so that a hiccup raises no alarm.
const PERIODS: u64 = 3;

fn period_of(time: Instant) -> u64 {
    time.as_nanos() / PERIOD.as_nanos() as u64
}

/// The time in which at least one slow answer was outstanding.
#[derive(Copy, Clone, Debug, Default)]
pub struct WaitingTime {
    counted_until: Instant,
    /// The number of each recent period, and the waiting that has ended in it.
    periods: [(u64, Duration); PERIODS as usize + 1],
}

impl WaitingTime {
    pub fn add(&mut self, began: Instant, now: Instant) {
        let period = period_of(now);
        let (number, waited) = &mut self.periods[(period % (PERIODS + 1)) as usize];
        if std::mem::replace(number, period) != period {
            *waited = Duration::ZERO;
        }
        *waited += now.since(began.max(self.counted_until));
        self.counted_until = now;
    }

    /// Its share of the best of the last periods.
    pub fn percent(&self, now: Instant) -> u8 {
        let waited_in =
            |wanted| self.periods.iter().find(|(number, _)| Some(*number) == wanted).map(|(_, waited)| *waited);
        let least = (1..=PERIODS).map(|ago| waited_in(period_of(now).checked_sub(ago)).unwrap_or_default()).min();
        (100 * least.unwrap_or_default().min(PERIOD).as_millis() / PERIOD.as_millis()) as u8
    }
}

/// The waits for one process.
#[derive(Debug, Default)]
pub struct Waits {
    /// The quickest answer so far. A member is not slow just because it is far away.
    distance: Option<Duration>,
    for_process: WaitingTime,
    for_store: WaitingTime,
}

impl Waits {
    fn is_slow(&self, took: Duration) -> bool {
        self.distance.is_some_and(|distance| took >= SLOW_FROM + 2 * distance)
    }

    /// A link asks for the clock whenever answers are late, and the answer needs no handler.
    pub(crate) fn note_clock_answer(&mut self, asked: Instant, now: Instant) {
        let took = now.since(asked);
        self.distance = Some(self.distance.map_or(took, |distance| distance.min(took)));
        if self.is_slow(took) {
            self.for_process.add(asked, now);
        }
    }

    pub fn note_store_answer(&mut self, asked: Instant, now: Instant) {
        if self.is_slow(now.since(asked)) {
            self.for_store.add(asked, now);
        }
    }

    /// `None` unless the waiting lasts.
    pub fn report(&self, now: Instant, member: &str) -> Option<PeerWait> {
        let process_percent = self.for_process.percent(now);
        let store_percent = self.for_store.percent(now);
        (process_percent > 0 || store_percent > 0).then(|| PeerWait {
            member: member.into(),
            process_percent,
            store_percent,
        })
    }
}

/// For how much of the time a member waits for another one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct PeerWait {
    pub member: String,
    /// For any answer of its process.
    pub process_percent: u8,
    /// For its store, to confirm replicas.
    pub store_percent: u8,
}

impl PeerWait {
    /// A process that stalls counts twice. It also waits for all others itself, and has to stand out from those.
    pub fn weight(&self) -> u32 {
        u32::from(self.process_percent) + u32::from(self.store_percent)
    }
}

/// For how much of the time the synced writes of a member wait for its own disk.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct DiskWait {
    pub percent: u8,
    /// How long a write takes, with its sync.
    pub write_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten answers a second, each of which takes so long.
    fn store_percent(distance_ms: u64, took_ms: u64, seconds: u64) -> u8 {
        let at = |ms: u64| Instant::from_millis(100_000 + ms);
        let mut waits = Waits::default();
        waits.note_clock_answer(at(0), at(distance_ms));
        for asked in (0..1_000 * seconds).step_by(100) {
            waits.note_store_answer(at(asked), at(asked + took_ms));
        }
        waits.report(at(1_000 * seconds + took_ms), "b").map_or(0, |wait| wait.store_percent)
    }

    #[test]
    fn only_lasting_delays_beyond_the_distance_count() {
        assert!(store_percent(1, 200, 17) >= 95);
        assert_eq!(store_percent(1, 200, 5), 0, "a hiccup");
        assert_eq!(store_percent(1, 90, 17), 0);
        assert_eq!(store_percent(150, 200, 17), 0, "another region");
    }
}
