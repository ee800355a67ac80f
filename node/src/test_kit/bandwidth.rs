//! The time that bytes take on the link of a node, and the bounded queues in which packets wait for it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// A queue holds what its link carries in this time, as the buffer of a switch does.
const QUEUE_TIME: Duration = Duration::from_millis(10);
/// The queue of a slow link still holds the first flights of two QUIC connections.
const QUEUE_BYTES_MIN: usize = 32 << 10;

pub(super) fn transfer_time(bytes: usize, bytes_per_s: u64) -> Duration {
    Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / bytes_per_s)
}

/// The full-duplex link of one node. All its connections share it.
pub(super) struct LimitedLink {
    outgoing: Queue,
    incoming: Queue,
    /// When the last packet for each receiver arrives.
    last_arrivals: BTreeMap<IpAddr, Duration>,
}

#[derive(Copy, Clone)]
struct Queue {
    bytes_per_s: u64,
    empty_at: Duration,
}

impl LimitedLink {
    pub(super) fn new(bytes_per_s: u64) -> Self {
        let queue = Queue { bytes_per_s, empty_at: Duration::ZERO };
        Self { outgoing: queue, incoming: queue, last_arrivals: BTreeMap::new() }
    }

    /// When a packet reaches the link of its receiver. `None` if the queue is full.
    ///
    /// It overtakes no earlier one. QUIC would take that for a loss, so jitter would limit the rate instead of the link.
    pub(super) fn send(&mut self, now: Duration, to: IpAddr, bytes: usize, latency: Duration) -> Option<Duration> {
        let earliest = self.outgoing.push(now, bytes)? + latency;
        let arrival = self.last_arrivals.entry(to).or_default();
        *arrival = earliest.max(*arrival);
        Some(*arrival)
    }

    /// When a packet reaches its socket. `None` if the queue is full.
    pub(super) fn receive(&mut self, now: Duration, bytes: usize) -> Option<Duration> {
        self.incoming.push(now, bytes)
    }
}

impl Queue {
    fn push(&mut self, now: Duration, bytes: usize) -> Option<Duration> {
        let wait_max = QUEUE_TIME.max(transfer_time(QUEUE_BYTES_MIN, self.bytes_per_s));
        if self.empty_at >= now + wait_max {
            return None;
        }
        self.empty_at = self.empty_at.max(now) + transfer_time(bytes, self.bytes_per_s);
        Some(self.empty_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_kit::addresses::address_of;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_burst_waits_for_the_link_and_loses_what_exceeds_the_queue() {
        let mut link = LimitedLink::new(1_024_000);
        let arrivals = Vec::from_iter((0..100).filter_map(|_| link.receive(Duration::ZERO, 1_024)));
        assert_eq!(arrivals, Vec::from_iter((1..=32).map(|place| MS * place)));
        assert_eq!(link.send(Duration::ZERO, address_of(1), 1_024, MS), Some(2 * MS), "the other direction is free");
        assert_eq!(link.receive(100 * MS, 1_024), Some(101 * MS));
    }

    #[test]
    fn packets_keep_their_order_for_each_receiver() {
        let mut link = LimitedLink::new(1_024_000);
        let mut send = |to, latency| link.send(Duration::ZERO, address_of(to), 1_024, latency).unwrap();
        assert_eq!([send(1, 9 * MS), send(1, MS), send(2, MS)], [10 * MS, 10 * MS, 4 * MS]);
    }
}
