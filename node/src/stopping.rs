//! The graceful shutdown of a node with clients. `swimring node` and `serve` both run it. [`Swimring::leave`] runs its first and its
//! last step, within one grace period.

use futures_util::future::BoxFuture;
use swimring_proto::winding_down::Others;
pub use swimring_proto::winding_down::StopPolicy;

use crate::{Swimring, Unfinished};

/// What a server adds to the shutdown of its node.
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Stop<'a> {
    pub policy: StopPolicy,
    /// Whether the hand-over waits for members that are down, if no other one owns keys.
    pub awaits_absent_owners: bool,
    /// Ends when the clients have finished their requests.
    pub finish_requests: BoxFuture<'a, ()>,
    /// Closes the connections of clients that are served to the last.
    pub disconnect: BoxFuture<'a, ()>,
}

/// How a shutdown has ended.
#[derive(Debug)]
#[non_exhaustive]
pub struct Stopped {
    /// See [`Swimring::hand_over`].
    pub is_handed_over: bool,
    pub unfinished: Unfinished,
}

impl Stop<'_> {
    /// A shutdown without clients.
    pub fn new(policy: StopPolicy) -> Self {
        Self { policy, awaits_absent_owners: true, finish_requests: Box::pin(async {}), disconnect: Box::pin(async {}) }
    }

    pub async fn run(self, node: &Swimring) -> Stopped {
        let wound_down = node.host.wind_down(self.policy, self.finish_requests).await;
        let is_handed_over = tokio::select! {
            biased;
            _ = node.wait_for(|view| !Others::of(view).own_keys), if !self.awaits_absent_owners => true,
            is_handed_over = node.values.hand_over() => is_handed_over,
        };
        self.disconnect.await;
        if !is_handed_over && node.values.store().is_some_and(|store| store.is_missed_only_if_dead()) {
            // The other members then consider this node dead, and count on its files.
            node.close().await;
            return Stopped { is_handed_over, unfinished: Unfinished::default() };
        }
        Stopped { is_handed_over, unfinished: node.host.depart(wound_down).await }
    }
}
