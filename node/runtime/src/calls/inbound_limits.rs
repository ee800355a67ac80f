//! The limits on inbound calls, over all peers: how many run, how many wait for a newer view, and how many bytes of
//! their responses wait to be read.

use std::sync::Arc;

use swimring_forwarder::Admission;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::rank;
use crate::ordered_mutex::{Held, OrderedMutex};

/// Most calls that wait for a member record to be merged. Further calls are decided by the view as it is.
const MERGES_MAX: usize = 256;
/// Most bytes of responses that wait for peers that do not read.
const UNREAD_BYTES_MAX: usize = 256 * 1_024 * 1_024;

/// Bounds the work and the memory that peers can cause at this node.
pub(super) struct InboundLimits {
    admission: OrderedMutex<Admission, { rank::ADMISSION }>,
    merges: Arc<Semaphore>,
    unread_bytes: Semaphore,
}

impl InboundLimits {
    pub(super) fn new(admission: Admission) -> Self {
        Self {
            admission: OrderedMutex::new(admission),
            merges: Arc::new(Semaphore::new(MERGES_MAX)),
            unread_bytes: Semaphore::new(UNREAD_BYTES_MAX),
        }
    }

    pub(super) fn admission(&self) -> Held<'_, Admission, { rank::ADMISSION }> {
        self.admission.lock()
    }

    /// Returns how many inbound calls are running.
    pub(super) fn running(&self) -> usize {
        self.admission().running().calls
    }

    /// Lets one more call wait for the view to catch up, unless too many do.
    pub(super) fn try_reserve_merge(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.merges).try_acquire_owned().ok()
    }

    /// Lets a response of `bytes` wait for a peer that does not read, unless too many bytes do.
    pub(super) fn try_reserve_unread(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.unread_bytes.try_acquire_many(bytes as u32).ok()
    }
}
