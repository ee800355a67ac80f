//! Decides whether the next round of shared calls waits for the answers to this one.
//!
//! A round costs the same packets whether it has few commands or many, so fewer rounds save CPU time. But while a round waits,
//! the network does nothing for it. So rounds take turns only while they are large and their owners near.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};

/// With fewer clients for each owner, a node is not busy, or has too many members for sharing to save much.
const CLIENTS_PER_OWNER_MIN: usize = 4;
/// About how long a node needs to read a client's command and to write the answer. It does that for the next round while this one
/// is on the network.
const WORK_PER_CLIENT: Duration = Duration::from_micros(5);
/// The next round waits no longer, even if an owner does not answer.
const TURN_MAX: Duration = Duration::from_millis(2);

/// The turns of the rounds of one node.
#[derive(Default)]
pub(super) struct Turns(Mutex<()>);

/// While a round has it, the next one waits.
pub(super) struct Turn<'a>(Option<MutexGuard<'a, ()>>);

impl Turns {
    pub(super) async fn next(&self) -> Turn<'_> {
        Turn(Some(self.0.lock().await))
    }
}

impl Turn<'_> {
    /// Passes the turn on at once, unless the round is large and its owners near. `round_trips`: to each of them, if it is known.
    pub(super) fn keep_if_busy(
        self,
        clients: usize,
        mut round_trips: impl ExactSizeIterator<Item = Option<Duration>>,
    ) -> Self {
        let work = WORK_PER_CLIENT.saturating_mul(clients.try_into().unwrap_or(u32::MAX));
        let is_large = clients >= CLIENTS_PER_OWNER_MIN * (round_trips.len() + 1);
        let is_near = |round_trip: Option<Duration>| round_trip.is_some_and(|time| time <= work);
        if is_large && round_trips.all(is_near) { self } else { Self(None) }
    }

    /// Runs the calls of a round, and passes the turn on.
    pub(super) async fn run<T>(self, calls: impl Future<Output = T>) -> T {
        let mut calls = pin!(calls);
        if let Some(_turn) = self.0
            && let Ok(answers) = tokio::time::timeout(TURN_MAX, &mut calls).await
        {
            return answers;
        }
        calls.await
    }
}

// They need the paused clock of tokio.
#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// How many milliseconds the next round waits after one with these clients and round trips (in µs) that takes `milliseconds`.
    async fn wait_after(clients: usize, round_trips: &[Option<u64>], milliseconds: u64) -> u128 {
        let turns = Turns::default();
        let begun = Instant::now();
        let turn =
            turns.next().await.keep_if_busy(clients, round_trips.iter().map(|time| time.map(Duration::from_micros)));
        let next = async {
            turns.next().await;
            begun.elapsed().as_millis()
        };
        tokio::join!(turn.run(sleep(Duration::from_millis(milliseconds))), next).1
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_large_round_to_near_owners_keeps_the_next_one_waiting() {
        assert_eq!(wait_after(12, &[Some(50), Some(60)], 1).await, 1);
        assert_eq!(wait_after(11, &[Some(50), Some(50)], 1).await, 0, "few clients");
        assert_eq!(wait_after(50, &[Some(50); 20], 1).await, 0, "many owners");
        assert_eq!(wait_after(50, &[Some(50), Some(500)], 1).await, 0, "an owner in another zone");
        assert_eq!(wait_after(50, &[Some(50), None], 1).await, 0, "an owner without a connection");
    }

    #[tokio::test(start_paused = true)]
    async fn an_owner_that_does_not_answer_keeps_the_next_round_waiting_only_for_a_moment() {
        assert_eq!(wait_after(50, &[Some(50)], 5_000).await, TURN_MAX.as_millis());
    }
}
