//! For how long a leaving node waits until other members have its values.

use std::time::Duration;

use swimring_membership::Instant;

use super::Rebalancing;

/// The node gives up after this time without progress at any member.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// After this time without progress, the node asks the other members about theirs. That leaves time for a second try.
const ASKS_AFTER: Duration = Duration::from_secs(2);
/// Bytes that free none of its values for this long are retries or other moves, which must not keep the node for ever.
const FRUITLESS_MAX: Duration = Duration::from_secs(900);
/// An owner of 0.1.6 never gives up on a full holder, and each of its retries may move a few bytes. So many answers that show a
/// standstill, without a value freed in between, tell that from a transfer.
const STANDSTILLS_MAX: u32 = 12;

/// The wait of one leaving node.
#[derive(Debug)]
pub struct Patience {
    leftovers: usize,
    freed_at: Instant,
    until: Instant,
    standstills: u32,
}

impl Patience {
    pub fn new(now: Instant) -> Self {
        Self { leftovers: usize::MAX, freed_at: now, until: now + IDLE_MAX, standstills: 0 }
    }

    /// Notes how many entries or groups the node still keeps for others. Each epoch counts them again, so there a rise is progress too.
    pub fn note_leftovers(&mut self, now: Instant, leftovers: usize, follows_epochs: bool) {
        if leftovers < self.leftovers || leftovers > self.leftovers && follows_epochs {
            *self = Self { leftovers, ..Self::new(now) };
        }
    }

    /// Notes the progress of this node or of others. It may be waiting for a transfer between two of them.
    pub fn note_progress(&mut self, now: Instant, progress: Option<Rebalancing>) {
        let idle = progress.and_then(|progress| progress.idle_s).map(Duration::from_secs);
        if let Some(rest) = idle.and_then(|idle| IDLE_MAX.checked_sub(idle)) {
            self.until = self.until.max(now + rest);
        }
    }

    /// Notes what the other members have said of their progress, if one of them may retry for ever.
    pub fn note_answer_beside_retries(&mut self, progress: Option<Rebalancing>) {
        let idle = progress.and_then(|progress| progress.idle_s).map(Duration::from_secs);
        self.standstills += u32::from(idle.is_some_and(|idle| idle >= ASKS_AFTER));
    }

    pub fn should_ask_others(&self, now: Instant) -> bool {
        now + IDLE_MAX >= self.until + ASKS_AFTER
    }

    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.until.min(self.freed_at + FRUITLESS_MAX) || self.standstills >= STANDSTILLS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which a node gives up whose leftovers fall, and whose peers move bytes, until these seconds.
    fn gives_up_at(freed_until: u64, flows_until: u64) -> Option<u64> {
        let mut patience = Patience::new(Instant::from_millis(0));
        (0..10_000_u64).find(|&second| {
            let now = Instant::from_millis(second * 1_000);
            patience.note_leftovers(now, 10_000 - second.min(freed_until) as usize, false);
            if patience.should_ask_others(now) {
                let idle_s = Some(second.saturating_sub(flows_until));
                patience.note_progress(now, Some(Rebalancing { idle_s, ..Rebalancing::default() }));
            }
            patience.is_over(now)
        })
    }

    #[test]
    fn a_node_waits_while_its_values_go_or_bytes_flow_between_others() {
        assert_eq!(gives_up_at(0, 0), Some(5));
        assert_eq!(gives_up_at(2_000, 0), Some(2_005));
        assert_eq!(gives_up_at(0, 120), Some(125));
    }

    #[test]
    fn beside_an_owner_that_retries_for_ever_only_steady_progress_keeps_a_node() {
        let gives_up_at = |moves_every_s: u64| {
            let mut patience = Patience::new(Instant::from_millis(0));
            (0..10_000_u64).find(|&second| {
                let now = Instant::from_millis(second * 1_000);
                let progress = Some(Rebalancing { idle_s: Some(second % moves_every_s), ..Rebalancing::default() });
                patience.note_progress(now, progress);
                patience.note_answer_beside_retries(progress);
                patience.is_over(now)
            })
        };
        assert_eq!(gives_up_at(5), Some(19));
        assert_eq!(gives_up_at(2), Some(900));
    }

    #[test]
    fn endless_retries_do_not_keep_a_node_for_ever() {
        assert_eq!(gives_up_at(10, u64::MAX), Some(910));
    }
}
