//! The rumour queue: which updates to send next within a byte budget, and when each has been sent often enough.
//!
//! Infection-style dissemination (SWIM §4.1): the rumour that was sent least often goes first, then the most severe,
//! then the oldest. Confirmations of one suspicion by different members are separate rumours, so none replaces another.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::codec::Blob;
use crate::wire::{Update, update_bytes};
use crate::{Incarnation, Instant, NodeId, Record};

/// The most rumours in the queue. When it is full, the mildest of those sent most often is dropped and counted.
const RUMOURS_MAX: usize = 4_096;
/// The longest record that is sent in a datagram. A longer one is announced, and peers request it.
pub(crate) const RECORD_DATAGRAM_BYTES_MAX: usize = 320;

/// Identifies a rumour: the subject, the severity and, for a suspicion, the member that reported it.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Key {
    subject: NodeId,
    severity: u8,
    by: NodeId,
}

#[derive(Clone, Debug)]
struct Rumour {
    key: Key,
    update: Update,
    incarnation: Incarnation,
    bytes: usize,
    sends: u32,
}

impl Rumour {
    fn priority(&self, number: u64) -> Priority {
        Priority { sends: self.sends, severity: self.key.severity, number }
    }
}

/// A rumour's position in the queue. The least is sent next.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Priority {
    sends: u32,
    severity: u8,
    number: u64,
}

/// The queue of rumours.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rumours {
    /// By number, in the order of arrival.
    rumours: BTreeMap<u64, Rumour>,
    by_key: BTreeMap<Key, u64>,
    order: BTreeSet<Priority>,
    /// The number of the next rumour.
    next_number: u64,
    /// The rumours in the message that the driver is sending now.
    last_filled: Vec<u64>,
    scratch: Vec<u8>,
    /// When the last rumour round was sent.
    pub(crate) last_round: Instant,
    /// How many rumours were dropped because the queue was full.
    pub(crate) dropped: u64,
}

const SEVERE: u8 = 0;
const SUSPECT: u8 = 1;
const MILD: u8 = 2;
/// How many rumours that do not fit a message are skipped to find shorter ones.
const SKIPPED_MAX: usize = 64;
/// The length of the shortest update.
const SMALLEST_UPDATE_BYTES: usize = 20;

impl Rumours {
    /// Queues an `update` about `subject`. It must be newer than the queued ones about the same subject.
    pub(crate) fn push(&mut self, subject: NodeId, incarnation: Incarnation, update: Update) {
        let key = key_of(subject, &update);
        self.forget_older(key, incarnation);
        let bytes = update_bytes(&update, &mut self.scratch);
        if self.rumours.len() >= RUMOURS_MAX
            && let Some(last) = self.order.last()
        {
            self.remove(last.number);
            self.dropped += 1;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.order.insert(Priority { sends: 0, severity: key.severity, number });
        self.by_key.insert(key, number);
        self.rumours.insert(number, Rumour { key, update, incarnation, bytes, sends: 0 });
    }

    /// Drops the rumours that the new one replaces: older ones about its subject, an equal one, and suspicions and
    /// records of the same incarnation if the member is now down or has left.
    fn forget_older(&mut self, newer: Key, incarnation: Incarnation) {
        let low = Key { subject: newer.subject, severity: 0, by: NodeId::MIN };
        let high = Key { subject: newer.subject, severity: u8::MAX, by: NodeId::MAX };
        let older = |(key, number): &(&Key, &u64)| {
            let rumour = &self.rumours[*number];
            **key == newer
                || rumour.incarnation < incarnation
                || (newer.severity == SEVERE && rumour.incarnation == incarnation)
        };
        let stale = self.by_key.range(low..=high).filter(older).map(|(_, number)| *number);
        let stale: Vec<u64> = stale.collect();
        for number in stale {
            self.remove(number);
        }
    }

    fn remove(&mut self, number: u64) {
        if let Some(rumour) = self.rumours.remove(&number) {
            self.order.remove(&rumour.priority(number));
            self.by_key.remove(&rumour.key);
        }
    }

    /// Returns the next rumours that fit `budget` bytes, at most `most`, and counts them as sent. Rumours that were
    /// sent `limit` times are dropped.
    pub(crate) fn fill(&mut self, budget: usize, most: usize, limit: u32) -> Vec<Update> {
        self.remove_sent(limit);
        self.last_filled.clear();
        let mut updates = Vec::new();
        let mut left = budget;
        for &Priority { number, .. } in self.order.iter().take(most + SKIPPED_MAX) {
            let rumour = &self.rumours[&number];
            if rumour.bytes <= left {
                left -= rumour.bytes;
                updates.push(rumour.update.clone());
                self.last_filled.push(number);
            }
            if left < SMALLEST_UPDATE_BYTES || updates.len() == most {
                break;
            }
        }
        for index in 0..self.last_filled.len() {
            self.count(self.last_filled[index], |sends| sends + 1);
        }
        updates
    }

    /// Drops the rumours that were sent often enough. Runs before a fill, so that a refund after it still finds its
    /// rumours.
    fn remove_sent(&mut self, limit: u32) {
        let first = Priority { sends: limit, severity: SEVERE, number: 0 };
        let sent: Vec<u64> = self.order.range(first..).map(|priority| priority.number).collect();
        for number in sent {
            self.remove(number);
        }
    }

    /// Confirms that the last [`fill`](Self::fill) was sent. It can no longer be refunded.
    pub(crate) fn confirm_sent(&mut self) {
        self.last_filled.clear();
    }

    /// Takes back the last [`fill`](Self::fill), which was not sent.
    pub(crate) fn refund(&mut self) {
        for number in core::mem::take(&mut self.last_filled) {
            self.count(number, |sends| sends.saturating_sub(1));
        }
    }

    fn count(&mut self, number: u64, change: impl Fn(u32) -> u32) {
        if let Some(rumour) = self.rumours.get_mut(&number) {
            self.order.remove(&rumour.priority(number));
            rumour.sends = change(rumour.sends);
            self.order.insert(rumour.priority(number));
        }
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.rumours.is_empty()
    }

    /// Whether any rumour was sent fewer than `limit` times.
    pub(crate) fn has_news(&self, limit: u32) -> bool {
        self.order.first().is_some_and(|first| first.sends < limit)
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.rumours.len() <= RUMOURS_MAX, "rumours have a limit");
        assert_eq!(self.by_key.len(), self.rumours.len(), "each rumour has its own key");
        assert_eq!(self.order.len(), self.rumours.len(), "each rumour is queued once");
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.rumours.len()
    }
}

/// The update for a record: the record itself, or its announcement if it is too long for a datagram.
pub(crate) fn record_update(record: &Record) -> Update {
    if record.bytes().len() <= RECORD_DATAGRAM_BYTES_MAX {
        Update::Alive(Blob(record.bytes().to_vec()))
    } else {
        Update::Notice(record.id(), record.incarnation())
    }
}

fn key_of(subject: NodeId, update: &Update) -> Key {
    let (severity, by) = match update {
        Update::Alive(_) | Update::Notice(..) => (MILD, NodeId::MIN),
        Update::Suspect(_, _, by) => (SUSPECT, *by),
        Update::Down(..) | Update::Left(..) => (SEVERE, NodeId::MIN),
    };
    Key { subject, severity, by }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128) -> NodeId {
        NodeId::from_u128(number)
    }

    fn suspect(subject: u128, count: u32, by: u128) -> (NodeId, Incarnation, Update) {
        let incarnation = Incarnation::new(1, count);
        (node(subject), incarnation, Update::Suspect(node(subject), incarnation, node(by)))
    }

    fn down(subject: u128, count: u32) -> (NodeId, Incarnation, Update) {
        let incarnation = Incarnation::new(1, count);
        (node(subject), incarnation, Update::Down(node(subject), incarnation, Vec::new()))
    }

    fn queue(updates: &[(NodeId, Incarnation, Update)]) -> Rumours {
        let mut rumours = Rumours::default();
        for (id, incarnation, update) in updates.iter().cloned() {
            rumours.push(id, incarnation, update);
        }
        rumours
    }

    #[test]
    fn a_second_accuser_does_not_replace_the_first() {
        let mut rumours = queue(&[suspect(1, 0, 7), suspect(1, 0, 8)]);
        assert_eq!(rumours.fill(1_000, 10, 3).len(), 2);
        let mut newer = queue(&[suspect(1, 0, 7), suspect(1, 0, 8), suspect(1, 1, 9)]);
        assert_eq!(newer.fill(1_000, 10, 3).len(), 1, "a suspicion at a newer incarnation replaces both");
    }

    #[test]
    fn a_down_report_replaces_the_suspicions() {
        let mut rumours = queue(&[suspect(1, 0, 7), suspect(1, 0, 8), down(1, 0)]);
        assert_eq!(rumours.fill(1_000, 10, 3), [down(1, 0).2]);
    }

    #[test]
    fn a_record_does_not_replace_a_suspicion_of_the_same_incarnation() {
        let record = (node(1), Incarnation::new(1, 0), Update::Notice(node(1), Incarnation::new(1, 0)));
        let mut rumours = queue(&[suspect(1, 0, 7), record.clone()]);
        assert_eq!(rumours.fill(1_000, 10, 3), [suspect(1, 0, 7).2, record.2]);
    }

    #[test]
    fn the_least_sent_rumours_come_first_and_severe_ones_before_mild_ones() {
        let mut rumours = queue(&[suspect(1, 0, 7), down(2, 0)]);
        assert_eq!(rumours.fill(1_000, 1, 3), [down(2, 0).2]);
        assert_eq!(rumours.fill(1_000, 1, 3), [suspect(1, 0, 7).2]);
    }

    #[test]
    fn a_rumour_is_sent_up_to_the_limit_and_failed_sends_do_not_count() {
        let mut rumours = queue(&[down(1, 0)]);
        for _ in 0..5 {
            assert_eq!(rumours.fill(1_000, 10, 2).len(), 1);
            rumours.refund();
        }
        assert_eq!(rumours.fill(1_000, 10, 2).len(), 1);
        assert_eq!(rumours.fill(1_000, 10, 2).len(), 1);
        assert!(!rumours.has_news(2));
        assert_eq!(rumours.fill(1_000, 10, 2).len(), 0);
    }

    #[test]
    fn updates_fit_the_byte_budget() {
        let updates: Vec<_> = (0..100).map(|subject| down(subject, 0)).collect();
        let mut rumours = queue(&updates);
        let sent = rumours.fill(200, 128, 3);
        let mut bytes = Vec::new();
        for update in &sent {
            crate::codec::encode(update, &mut bytes);
        }
        assert!(bytes.len() <= 200 && bytes.len() > 160, "{}", bytes.len());
    }

    #[test]
    fn the_queue_is_bounded_and_dropped_rumours_are_counted() {
        let updates: Vec<_> = (0..RUMOURS_MAX as u128 + 10).map(|subject| down(subject, 0)).collect();
        let rumours = queue(&updates);
        assert_eq!(rumours.len(), RUMOURS_MAX);
        assert_eq!(rumours.dropped, 10);
    }
}
