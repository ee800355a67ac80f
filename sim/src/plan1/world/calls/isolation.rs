//! Checks that faults elsewhere do not slow down a call between two healthy nodes. Its duration is bounded by its
//! handler and the network, whatever happens to other nodes and however large the bodies of other calls are.

use std::sync::Arc;
use std::time::Duration;

use swimring::forwarder::Unsent;
use swimring::forwarder::wire::LANE_BODY_BYTES_MAX;
use swimring::{Outcome, Unknown, Why};
use swimring_membership::{Instance, Instant};

use super::Active;
use crate::checks::Property;
use crate::plan;
use crate::world::World;

/// How long both nodes and their link must have been healthy before such a call. A broken connection is closed only
/// after a while, and a failed dial is repeated only after its delay.
const HEALTHY_FOR: Duration = Duration::from_secs(20);
/// How long they must have been healthy before a closed connection counts as an error. This exceeds the longest
/// retransmission timeout.
const HEALTHY_FOR_LONG: Duration = Duration::from_secs(180);
/// Limit on the round trips of a call, including a new connection and a congestion window that is small after losses.
const ROUND_TRIPS: u32 = 10;
/// Additional round trips for each window that the body of another call on the same path takes.
const ROUND_TRIPS_SHARED: u32 = 2;
/// Allowance for delayed acknowledgements and busy processes. It applies once more for every `WINDOW_BYTES` of the
/// body, which waits for acknowledgements while the window is small.
const ALLOWANCE: Duration = Duration::from_millis(50);
const WINDOW_BYTES: usize = 16 << 10;

/// QUIC considers packets lost that are reordered by more than this. The window then stays small and a few large bodies
/// fill the link, so calls behind them have no time limit.
const REORDERING_MAX: Duration = Duration::from_millis(10);

/// Above this rate of body bytes a second, several large bodies are always ahead of a small one.
const OFFERED_MAX: u64 = 8 << 20;

/// The highest rate of body bytes a second, overload included.
fn offered(load: &plan::Load, steps: &[plan::Step]) -> u64 {
    let times = steps
        .iter()
        .filter_map(|step| if let plan::Action::Overload(times) = step.action { Some(times) } else { None });
    u64::from(load.rate) * u64::from(times.max().unwrap_or(1)) * load.body as u64
}

/// Limit on the round trips of a call if bodies of this `load` may take the same path.
pub(super) fn round_trips(load: Option<&plan::Load>) -> u32 {
    ROUND_TRIPS + ROUND_TRIPS_SHARED * windows(load)
}

/// The number of windows that a body of this `load` takes.
fn windows(load: Option<&plan::Load>) -> u32 {
    load.map_or(0, |load| load.body / WINDOW_BYTES) as u32
}

impl World {
    /// Checks the duration of a call that was answered or timed out at its first hop, if both nodes and their link were
    /// healthy.
    pub(super) fn check_isolation(&mut self, index: usize, id: u64, active: &Active, outcome: &Outcome<Arc<[u8]>>) {
        let body = active.call.payload().body.len();
        let has_waited = match outcome {
            Outcome::Ok(_) | Outcome::Executed(_) | Outcome::Unknown(Unknown::Deadline) => true,
            Outcome::NotExecuted(no) => matches!(no.why(), Why::Deadline | Why::Unsent(Unsent::Silent)),
            Outcome::Unknown(Unknown::Lost) => false,
        };
        let Some(entry) = self.ledger.get(id).filter(|entry| !entry.ignored) else { return };
        if active.call.repeats() > 0 || active.call.hops() > 1 || body > LANE_BODY_BYTES_MAX || !has_waited {
            return;
        }
        let made = entry.made;
        let took = self.now.since(entry.made);
        let handled = entry.handled;
        let other = match (active.sent, outcome) {
            (Some((to, _)), _) => self.host_of(to),
            (None, Outcome::Ok(_) | Outcome::Executed(_)) => Some(index),
            (None, _) => None,
        };
        let Some(other) = other.filter(|other| self.are_healthy(index, *other, made, HEALTHY_FOR)) else { return };
        let Some(way) = self.network.round_trip(index, other) else { return };
        let allowance = ALLOWANCE * (1 + body / WINDOW_BYTES) as u32;
        let load = self.plan.load.as_ref();
        let is_full = load.is_some_and(|load| offered(load, &self.plan.steps) > OFFERED_MAX);
        if windows(load) > 0 && (is_full || self.network.overtaking(index, other) > REORDERING_MAX) {
            return;
        }
        let longest = handled + way * round_trips(load) + allowance;
        self.check(index, Property::F14, took <= longest, || {
            format!(
                "call {id} took {took:?}, its handler {handled:?} of it, though n{} and n{} and their link of {way:?} are healthy",
                index + 1,
                other + 1
            )
        });
    }

    /// Checks that a connection was not closed for silence although both nodes and their link have long been healthy.
    pub(super) fn check_given_up(&mut self, index: usize, to: Instance) {
        let other = self.host_of(to).filter(|other| self.network.round_trip(index, *other).is_some());
        let is_wrong = other.is_some_and(|other| self.are_healthy(index, other, self.now, HEALTHY_FOR_LONG));
        self.check(index, Property::F16, !is_wrong, || format!("gives up a connection to {to:?}, which is healthy"));
    }

    /// The host on which a process runs, if it still runs.
    pub(super) fn host_of(&self, process: Instance) -> Option<usize> {
        let host = self.host_by_process_id.get(&process.life).copied()?;
        self.hosts[host].app.as_ref().is_some_and(|app| app.me == process).then_some(host)
    }

    /// Whether two hosts and their link had been healthy for the time `long` at the moment `at`.
    fn are_healthy(&self, one: usize, other: usize, at: Instant, long: Duration) -> bool {
        let since = [self.healthy_since(one), self.healthy_since(other), self.network.undisturbed_since(one, other)];
        since.into_iter().all(|since| since.is_some_and(|since| at > since + long))
    }

    /// Since when a host has been a member without trouble, or `None` if it has trouble.
    pub(super) fn healthy_since(&self, index: usize) -> Option<Instant> {
        let host = &self.hosts[index];
        let is_healthy = host.is_up() && !host.is_stalled() && host.slow == 1;
        let joined = host.joined.filter(|at| is_healthy && *at >= host.started)?;
        Some(joined.max(host.troubled.unwrap_or(Instant::ORIGIN)))
    }
}
