//! A floor for fences, which an application takes from its database.

use swimring_membership::FENCE_MAX;
use tokio::sync::oneshot;

use super::Host;
use crate::gossip::ControlRequest;

/// A floor for fences is above 2^48.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "fences cannot be raised above {0}: the limit is {FENCE_MAX} (2^48). Lower the fences in the database while no node runs"
)]
pub struct FenceTooHigh(u64);

impl FenceTooHigh {
    pub(super) fn check(floor: u64) -> Result<(), Self> {
        if floor <= FENCE_MAX { Ok(()) } else { Err(Self(floor)) }
    }
}

impl Host {
    pub async fn raise_fences_above(&self, floor: u64) -> Result<(), FenceTooHigh> {
        FenceTooHigh::check(floor)?;
        let (done, published) = oneshot::channel();
        self.ask(ControlRequest::RaiseFence(floor, done)).await;
        // This fails only if the node has ended.
        _ = published.await;
        Ok(())
    }
}
