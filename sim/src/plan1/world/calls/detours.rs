//! Calls between nodes that cannot reach each other, and checks that they take a detour through a third one.

use std::sync::Arc;
use std::time::Duration;

use swimring::forwarder::Repeat;
use swimring::proto::control::Control;
use swimring::{Outcome, Why};
use swimring_membership::Instant;

use super::{Active, CallEvent};
use crate::checks::Property;
use crate::world::draws::For;
use crate::world::{World, WorldEvent};

/// How long after a cut calls have to take a detour.
const FOUND_AFTER: Duration = Duration::from_secs(5);
/// How long a call may take in addition to its handler: the first one after a silence finds out that its owner does not answer.
const DETOUR_MAX: Duration = Duration::from_secs(4);
/// How often two such nodes call each other, and how many pairs are tried each time.
const ACROSS_EVERY: Duration = Duration::from_secs(1);
const PAIRS_TRIED: usize = 16;

impl World {
    /// The time that the handler of a call may take.
    fn longest_handler(&self) -> Duration {
        self.plan.load.as_ref().map_or(Duration::ZERO, |load| load.handler.longest())
    }

    /// Makes a call between two hosts that cannot reach each other, if some are found, and schedules the next one.
    pub(super) fn call_across(&mut self) {
        if self.core.is_some() {
            return;
        }
        self.schedule(self.now + ACROSS_EVERY, WorldEvent::Call(CallEvent::Across));
        let mut rng = self.draws(For::Apart, 0);
        let count = self.hosts.len();
        let pairs = (0..PAIRS_TRIED).map(|_| (rng.index(count), rng.index(count)));
        let is_apart = |(one, other): &(usize, usize)| {
            self.apart_since(*one, *other).is_some_and(|since| self.now > since + FOUND_AFTER)
        };
        if let Some((one, other)) = pairs.filter(|(one, other)| one != other).find(is_apart) {
            let within = self.longest_handler() + DETOUR_MAX;
            self.make_call_to(one, other, rng.chance(500_000), within);
        }
    }

    /// Checks the outcome of a call between two hosts that could not reach each other.
    pub(super) fn check_detour(&mut self, index: usize, id: u64, active: &Active, outcome: &Outcome<Arc<[u8]>>) {
        let Some(other) = active.sent.and_then(|(to, _)| self.host_of(to)) else { return };
        let Some(entry) = self.ledger.get(id).filter(|entry| !entry.ignored) else { return };
        let made = entry.made;
        let within = entry.deadline.since(entry.made);
        let is_delayed = active.call.repeats_for(Repeat::Trouble) + active.call.repeats_for(Repeat::Moving) > 0;
        // A later release may refuse a call even after its handler has begun.
        if is_delayed || entry.begun || within < self.longest_handler() + DETOUR_MAX {
            return;
        }
        let Some(since) = self.apart_since(index, other).filter(|since| made > *since + FOUND_AFTER) else { return };
        let failed = match outcome {
            Outcome::Ok(_) | Outcome::Executed(_) => false,
            Outcome::NotExecuted(no) => matches!(no.why(), Why::Deadline | Why::Unsent(_)),
            Outcome::Unknown(_) => true,
        };
        self.check(index, Property::F20, !failed, || {
            let apart = made.since(since);
            format!("call {id} to n{} ended {outcome:?}, though a third node has reached both for {apart:?}", other + 1)
        });
    }

    /// Since when two hosts have been unable to reach each other although a third one reaches both, and all three are healthy.
    fn apart_since(&self, one: usize, other: usize) -> Option<Instant> {
        let ends = self.healthy_since(one)?.max(self.healthy_since(other)?);
        // In a large cluster, a node asks only its neighbours for a way.
        let knows = |host: usize, third: usize| {
            let control = self.hosts[host].control.as_ref();
            let third = self.hosts[third].id;
            control.map(Control::membership).is_some_and(|membership| {
                membership.roster().present(third).is_some()
                    && (membership.is_mesh() || membership.neighbours().any(|neighbour| neighbour.id == third))
            })
        };
        let thirds = (0..self.hosts.len()).filter(|third| ![one, other].contains(third));
        let since = thirds.filter_map(|third| {
            let since = self.network.apart_since(one, other, third)?.max(self.healthy_since(third)?);
            (knows(one, third) && knows(other, third)).then(|| since.max(ends))
        });
        since.min()
    }
}
