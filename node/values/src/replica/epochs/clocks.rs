//! What the clocks of other stores show. Entries travel with deadlines by their sender's clock, so any delay that goes
//! unnoticed makes a value expire later, and each further move adds to that.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_membership::{Instance, Instant};

use crate::replica::stored::requests::{HELD_UP_FOR, held_up_for};

/// Another clock may fall behind by one part in so many.
const DRIFT_ONE_IN: u32 = 100;

/// For each process, the reading of its clock that has arrived most promptly.
#[derive(Debug, Default)]
pub(super) struct Clocks(BTreeMap<Instance, Reading>);

#[derive(Copy, Clone, Debug)]
struct Reading {
    shown: Duration,
    heard_at: Instant,
}

impl Reading {
    fn advanced_to(self, now: Instant) -> Duration {
        let elapsed = now.since(self.heard_at);
        self.shown + elapsed - elapsed / DRIFT_ONE_IN
    }
}

impl Clocks {
    /// Returns what the sender's clock shows now, at least. A message has brought the reading `shown`, and an HLC time
    /// that is `behind` this store's.
    pub(super) fn hear(&mut self, now: Instant, from: Instance, shown: Duration, behind: Duration) -> Duration {
        let reading = Reading { shown, heard_at: now };
        let promptest = self.0.entry(from).or_insert(reading);
        let delay = promptest.advanced_to(now).saturating_sub(shown);
        if delay.is_zero() {
            *promptest = reading;
        }
        // HLCs differ a little, and the clock of a suspended machine stops. So a short delay has to show in both.
        let confirmed_delay = if behind < HELD_UP_FOR.end { delay.min(behind) } else { Duration::ZERO };
        shown + confirmed_delay.max(held_up_for(behind))
    }

    pub(super) fn retain(&mut self, is_present: impl Fn(Instance) -> bool) {
        self.0.retain(|process, _| is_present(*process));
    }
}

#[cfg(test)]
mod tests {
    use swimring_membership::NodeId;

    use super::*;

    /// The estimate for a message that arrives a second after a prompt one, which has shown 7 s. All in milliseconds.
    fn estimate(shown: u64, behind: u64) -> u128 {
        let sender = Instance { node: NodeId::MAX, life: 1 };
        let mut clocks = Clocks::default();
        clocks.hear(Instant::from_millis(1_000), sender, Duration::from_secs(7), Duration::ZERO);
        let [shown, behind] = [shown, behind].map(Duration::from_millis);
        clocks.hear(Instant::from_millis(2_000), sender, shown, behind).as_millis()
    }

    #[test]
    fn a_short_delay_counts_only_if_both_clocks_show_it() {
        assert_eq!(estimate(7_600, 400), 7_990);
        assert_eq!(estimate(8_000, 400), 8_000, "the sender's HLC is behind");
        assert_eq!(estimate(7_600, 0), 7_600, "the sender's clock has stopped for a while");
    }
}
