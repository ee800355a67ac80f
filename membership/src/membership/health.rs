//! This node's own condition: whether another member's silence may be this node's fault (Lifeguard §IV-A), and whether
//! it is cut off.

use core::time::Duration;

use super::Membership;
use crate::{Instant, NodeId};

/// How many of the longest suspicion timeouts an isolated node waits before it removes members.
const ISOLATION_FACTOR: u32 = 4;

/// The last two different nodes that were heard, and when. Two are enough to tell whether any node besides a given one
/// was heard.
#[derive(Copy, Clone, Debug, Default)]
pub(super) struct LastHeard([Option<(NodeId, Instant)>; 2]);

impl LastHeard {
    pub(super) fn note(&mut self, now: Instant, id: NodeId) {
        if self.0[0].is_some_and(|(last, _)| last != id) {
            self.0[1] = self.0[0];
        }
        self.0[0] = Some((id, now));
    }

    /// The ids, the last one heard first.
    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().flatten().map(|(id, _)| *id)
    }

    pub(super) fn any_since(&self, since: Instant) -> bool {
        self.0.iter().flatten().any(|&(_, at)| at >= since)
    }

    pub(super) fn other_since(&self, id: NodeId, since: Instant) -> bool {
        self.0.iter().flatten().any(|&(heard, at)| heard != id && at >= since)
    }
}

/// What answers to probes prove. An answer to a recent probe shows that this node receives current messages, and not
/// only delayed ones.
#[derive(Copy, Clone, Debug, Default)]
pub(super) struct Answers {
    /// When the last probe of a sequence was sent and when it was answered. Each probe of the sequence was sent after
    /// the answer to the one before.
    last: (Instant, Instant),
    proven: Instant,
    /// Since when answers have arrived in time and without a gap.
    prompt_since: Option<Instant>,
}

impl Answers {
    /// Records an answer to a probe that was sent at `asked`.
    ///
    /// A single answer may have waited in a queue together with others that are still unread. Only two answers in a row
    /// prove that the queue is empty.
    pub(super) fn note(&mut self, now: Instant, asked: Instant, period: Duration) {
        if now.since(asked) > period / 2 {
            self.prompt_since = None;
        } else if self.prompt_since.is_none() || asked.since(self.last.1) > period * 2 {
            self.prompt_since = Some(asked);
        }
        if asked >= self.last.1 {
            self.proven = self.last.0;
            self.last = (asked, now);
        }
    }

    /// Whether two probes in a row were answered that were both sent at `asked` or later. If so, an answer of a silent
    /// member would have arrived as well.
    pub(super) fn two_in_a_row_since(&self, asked: Instant) -> bool {
        self.proven >= asked
    }

    /// Whether answers have arrived in time for at least a period.
    ///
    /// They do not at a node that is paused again and again: it reads answers late, or hears other members only
    /// briefly.
    pub(super) fn are_prompt(&self, now: Instant, period: Duration) -> bool {
        let last = self.last.1;
        self.prompt_since.is_some_and(|since| last.since(since) >= period) && now.since(last) <= period * 2
    }

    /// Whether a probe sent at `since` or later was answered.
    pub(super) fn any_since(&self, since: Instant) -> bool {
        self.last.0 >= since
    }
}

impl Membership {
    /// Raises the health score after silence that may be this node's fault. Returns the increase.
    pub(super) fn worsen(&mut self, by: u32) -> u32 {
        let before = self.health;
        self.health = (before + by).min(self.config.health_max);
        self.health - before
    }

    /// Lowers the health score by one after an answer.
    pub(super) fn improve(&mut self) {
        match self.health {
            0 | 1 => self.reset_health(),
            _ => self.health -= 1,
        }
    }

    /// Resets the health score to 0. Suspicions have no cost left to refund then.
    pub(super) fn reset_health(&mut self) {
        self.health = 0;
        for suspicion in self.suspicions.values_mut() {
            suspicion.cost = 0;
        }
    }

    /// Whether this node seems to be cut off: at most one of the last eight rounds was answered.
    ///
    /// That is more likely than the death of all other members. It does not apply with fewer than three other members,
    /// and it ends after a time limit, so that the node can remove members that are really dead.
    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        let members = self.roster.present_count();
        let longest = self.config.suspicion_timeout(members).max * ISOLATION_FACTOR;
        members > 3 && self.prober.isolated_since.is_some_and(|since| now < since + longest)
    }

    /// Whether silence counts only after other members have answered. Not so once the isolation has lasted for its time
    /// limit, because no answer is expected then.
    pub(super) fn awaits_answers(&self, now: Instant) -> bool {
        self.roster.present_count() > 3 && (self.prober.isolated_since.is_none() || self.is_isolated(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_prompt_after_arriving_in_time_for_a_period() {
        let period = Duration::from_secs(1);
        let mut answers = Answers::default();
        let at = Instant::from_millis;
        answers.note(at(10_010), at(10_000), period);
        assert!(!answers.are_prompt(at(11_100), period), "one answer may have been a brief exception");
        answers.note(at(11_020), at(11_010), period);
        assert!(answers.are_prompt(at(11_100), period));
        assert!(!answers.are_prompt(at(14_000), period), "the last answer is too old");
        answers.note(at(20_000), at(11_100), period);
        assert!(!answers.are_prompt(at(20_000), period), "this answer was read late");
    }
}
