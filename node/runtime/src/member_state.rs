//! Carries the state that members publish, on long streams. `swimring_proto::member_state` decides what is sent and reported.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring_proto::member_state::{Batch, Book, PublishError, WATCHES_MAX};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::codec::LengthDelimitedCodec;

pub(crate) use self::serving::service;
pub use self::watching::StateWatch;
use crate::lock::Lock;

mod serving;
mod watching;

pub(crate) const SERVICE: &str = "swimring.state";

/// An author without changes sends an empty batch so often. A watcher could otherwise not tell that from a stalled connection.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(4);

/// What a node publishes, and the memory of what it watches.
#[derive(Debug)]
pub struct MemberState {
    book: Lock<Book>,
    changed: Notify,
    mirrored_bytes: AtomicUsize,
    watches: Arc<Semaphore>,
}

impl Default for MemberState {
    fn default() -> Self {
        let watches = Arc::new(Semaphore::new(WATCHES_MAX));
        Self { book: Lock::default(), changed: Notify::new(), mirrored_bytes: AtomicUsize::new(0), watches }
    }
}

impl MemberState {
    /// Publishes an encoded value.
    pub fn set(&self, name: &str, key: &str, value: &[u8]) -> Result<(), PublishError> {
        let has_changed = self.book.lock().set(name, key, value)?;
        if has_changed {
            self.changed.notify_waiters();
        }
        Ok(())
    }

    /// Returns whether the key had a value.
    pub fn remove(&self, name: &str, key: &str) -> bool {
        let has_changed = self.book.lock().remove(name, key);
        if has_changed {
            self.changed.notify_waiters();
        }
        has_changed
    }

    /// For a watch of the application. Those of operators end within seconds, and need none.
    pub fn permit_for_watch(&self) -> Result<OwnedSemaphorePermit, PublishError> {
        Arc::clone(&self.watches).try_acquire_owned().map_err(|_| PublishError::TooManyWatches)
    }

    /// The bytes of this node's own state, and of the copies that its watches keep.
    pub fn memory(&self) -> usize {
        self.book.lock().memory() + self.mirrored_bytes.load(Relaxed)
    }
}

/// Each batch has its length in 3 bytes before it.
fn framing() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().length_field_length(3).max_frame_length(Batch::BYTES_MAX).new_codec()
}
