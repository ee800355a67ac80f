//! The connection attempts that wait for their handshake.
//!
//! When many nodes start at once, they all dial the seeds. A seed that answered them in order would only answer those that have given
//! up, and would have no time left for probes.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use quinn::{Endpoint, Incoming};
use swimring_membership::Instant;

use crate::os::system::Clock;

/// An attempt that has waited for longer is dropped. If its dialler still waits, it repeats its first packet.
const STALE_AFTER: Duration = Duration::from_secs(1);
/// If the other tasks take longer for one turn, the node is overloaded. It then leaves them as much time again, up to a limit.
const SLOW_TURN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// quinn limits how many attempts there are.
#[derive(Default)]
pub(crate) struct Backlog(VecDeque<(Instant, Incoming)>);

impl Backlog {
    /// The newest attempt. `None` once the endpoint is closed.
    pub(super) async fn next(&mut self, endpoint: &Endpoint, clock: &Clock) -> Option<Incoming> {
        if !self.0.is_empty() {
            let began = clock.now();
            tokio::task::yield_now().await;
            let turn = clock.now().since(began);
            if turn > SLOW_TURN {
                tokio::time::sleep(turn.min(PAUSE_MAX)).await;
            }
        }
        self.drop_stale(clock.now());
        if self.0.is_empty() {
            let incoming = endpoint.accept().await?;
            self.0.push_back((clock.now(), incoming));
        }
        let now = clock.now();
        while let Some(incoming) = endpoint.accept().now_or_never().flatten() {
            self.0.push_back((now, incoming));
        }
        self.0.pop_back().map(|(_, incoming)| incoming)
    }

    fn drop_stale(&mut self, now: Instant) {
        let stale = self.0.partition_point(|(since, _)| now.since(*since) > STALE_AFTER);
        for (_, incoming) in self.0.drain(..stale) {
            incoming.ignore();
        }
    }
}
