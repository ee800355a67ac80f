//! The last rings of a node. They show that a key was away, although the views before and after have the same owner.

use std::collections::VecDeque;

use swimring_ring::{KeyHash, Ranking};
use swimring_runtime::lock::Lock;
use tokio::sync::broadcast::{self, error::TryRecvError};

use crate::{NodeId, RingChange};

/// A handler that has not looked for so many rings has to assume that its key was away.
const RINGS_MAX: usize = 64;

pub(super) struct PastRings(Lock<Rings>);

struct Rings {
    changes: broadcast::Receiver<RingChange>,
    /// With their fences. A ranking takes a small part of a ring's memory.
    last: VecDeque<(u64, Ranking)>,
    /// The rings up to this fence are no longer known.
    forgotten: u64,
}

impl PastRings {
    pub(super) fn new(changes: broadcast::Receiver<RingChange>) -> Self {
        Self(Lock::new(Rings { changes, last: VecDeque::new(), forgotten: 0 }))
    }

    /// Takes the rings that were published since the last call.
    pub(super) fn catch_up(&self) {
        let mut rings = self.0.lock();
        let mut has_missed = false;
        loop {
            let RingChange { ring, fence, passed, .. } = match rings.changes.try_recv() {
                Ok(change) => change,
                Err(TryRecvError::Lagged(_)) => {
                    has_missed = true;
                    continue;
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            };
            // A ring that has passed has the fence of the one before it.
            let fence = fence + u64::from(passed);
            if std::mem::take(&mut has_missed) {
                rings.forgotten = fence;
            }
            rings.last.push_back((fence, ring.ranking_of(ring.members().iter().cloned())));
            if rings.last.len() > RINGS_MAX
                && let Some((fence, _)) = rings.last.pop_front()
            {
                rings.forgotten = rings.forgotten.max(fence);
            }
        }
    }

    /// Whether a ring after the view with this fence may have had another owner.
    pub(super) fn has_moved_since(&self, fence: u64, key: KeyHash, owner: NodeId) -> bool {
        self.catch_up();
        let rings = self.0.lock();
        let mut later = rings.last.iter().rev().take_while(|(of_ring, _)| *of_ring > fence);
        fence < rings.forgotten || later.any(|(_, ring)| ring.owner(key) != Some(owner))
    }
}
