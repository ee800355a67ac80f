//! When a simulated host answers a packet with "port unreachable".

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// Linux sends each host six errors at once, and then one a second (`icmp_ratelimit`).
const BURST: u32 = 6;
const EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Icmp {
    /// The hosts that still run, although their process was killed.
    pub(super) hosts_without_process: BTreeSet<IpAddr>,
    /// By sender and receiver of the errors: when the whole burst is available again.
    refilled_at: BTreeMap<(IpAddr, IpAddr), Duration>,
}

impl Icmp {
    /// Whether the rate limit allows another error, which then counts.
    pub(super) fn may_send(&mut self, now: Duration, from: IpAddr, to: IpAddr) -> bool {
        let refilled_at = self.refilled_at.entry((from, to)).or_default();
        let after = now.max(*refilled_at) + EVERY;
        let may_send = after <= now + EVERY * BURST;
        if may_send {
            *refilled_at = after;
        }
        may_send
    }
}
