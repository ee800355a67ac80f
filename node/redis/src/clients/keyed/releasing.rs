//! Tells owners which long replies have arrived, so that the receipts of their writes no longer keep them.

use std::sync::Arc;

use bytes::Bytes;
use swimring_values::replica::stored::receipts::WriteId;
use tokio::sync::Semaphore;

use super::batches::Part;
use super::{ANSWER_BYTES_MAX, Keyed, Origin, Progress};
use crate::clients::repeating::Repetition;
use crate::wire::Ticket;

/// Most releases that run at the same time. They pile up only while owners do not answer.
const RELEASES_MAX: usize = 1_024;

/// A permit for each release that may begin.
pub(crate) struct Releases(Arc<Semaphore>);

impl Default for Releases {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(RELEASES_MAX)))
    }
}

/// A write whose receipt may have a long reply.
pub(super) struct LongReply {
    pub(super) tag: Bytes,
    pub(super) id: WriteId,
}

/// Sends each slot a command that changes nothing. The owner replaces the receipt with that of this command. No client waits for it.
pub(super) fn release(origin: Origin<'_>, writes: Vec<LongReply>) {
    if writes.is_empty() {
        return;
    }
    // The receipts of further writes keep their replies until they expire, and count towards the memory budget.
    let Ok(permit) = Arc::clone(&origin.redis.common.releases.0).try_acquire_owned() else { return };
    let redis = origin.redis.clone();
    let database = origin.database;
    origin.redis.calls().spawn(async move {
        let _permit = permit;
        let commands = Vec::from_iter(writes.iter().map(|write| Keyed::version_of(&write.tag)));
        let mut parts = Vec::new();
        for (write, of) in writes.iter().zip(&commands) {
            let ticket = Ticket { id: write.id.of_release(), is_repeated: false };
            let key_hash = redis.host().hash(&write.tag);
            let repetition = Repetition::With(ticket);
            parts.push(Part { repetition, ..Part::new(of, 0, key_hash, parts.len(), false) });
        }
        let origin = Origin { redis: &redis, database, client: None };
        if let Err(error) = Progress::new(origin, &[], parts, ANSWER_BYTES_MAX).run().await {
            tracing::debug!(?error, "receipts keep their replies until they expire");
        }
    });
}
