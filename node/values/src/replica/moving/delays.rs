//! Keeps a value from outliving its expiry because a partition has held up the message that brought it.
//!
//! A message has the lifetimes of its entries, and the HLC time at which it was sent. The receiver deducts by how much that time is behind.

use std::time::Duration;

use swimring_membership::Instant;

use crate::replica::stored::encoding::Item;
use crate::replica::stored::requests::{HELD_UP_FOR, held_up_for};
use crate::replica::stored::{Stored, VersionRef};

/// Shortens the lifetimes in a message whose time is so far behind.
pub(super) fn deduct_delay(items: &mut [Item<'_>], delay: Duration) {
    for ttl_ms in items.iter_mut().filter_map(|item| item.ttl_ms.as_mut()) {
        *ttl_ms = ttl_ms.saturating_sub(held_up_for(delay).as_millis() as u64);
    }
}

/// The deadlines that a new store has taken before it could tell their delay. Its clock begins with the time of its first message, which
/// may itself be late. Only a prompt response shows the right time.
#[derive(Debug, Default)]
pub(super) struct FirstDeadlines {
    is_clock_checked: bool,
    taken: Vec<TakenDeadline>,
}

#[derive(Debug)]
struct TakenDeadline {
    entry: VersionRef,
    /// The HLC time of its message.
    sent: u64,
    received: Instant,
    lifetime: Duration,
}

impl FirstDeadlines {
    /// Notes the items of a message that was sent at this HLC time, before their lifetimes are shortened.
    pub(super) fn note<W>(&mut self, now: Instant, stored: &mut Stored<W>, sent: u64, items: &[Item<'_>]) {
        // A store that sends no requests gets no responses. Copies have set its clock by now.
        if self.taken.first().is_some_and(|first| now.since(first.received) > HELD_UP_FOR.end) {
            self.correct(now, stored);
        }
        if self.is_clock_checked {
            return;
        }
        for item in items.iter().filter(|item| !item.is_deleted) {
            let Some(lifetime) = item.ttl_ms.map(Duration::from_millis) else { continue };
            let group = stored.group(item.key_hash());
            let entry = VersionRef { group, key: stored.entries.key_number(item.key.0), version: item.version };
            self.taken.push(TakenDeadline { entry, sent, received: now, lifetime });
        }
    }

    /// The clock has heard this HLC time in a response.
    pub(super) fn on_response<W>(&mut self, now: Instant, stored: &mut Stored<W>, time: u64, round_trip: Duration) {
        if time > 0 && round_trip < HELD_UP_FOR.start {
            self.correct(now, stored);
        }
    }

    fn correct<W>(&mut self, now: Instant, stored: &mut Stored<W>) {
        self.is_clock_checked = true;
        for TakenDeadline { entry, sent, received, lifetime } in std::mem::take(&mut self.taken) {
            let delay = held_up_for(Duration::from_nanos(stored.time(received).saturating_sub(sent)));
            if !delay.is_zero() {
                let deadline = received + lifetime.saturating_sub(delay);
                stored.entries.expire_by(entry.group.into(), entry.key, entry.version, deadline.max(now));
            }
        }
    }
}
