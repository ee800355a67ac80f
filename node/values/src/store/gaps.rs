//! What a store tells of its gaps and of lost writes, and how an operator ends the gaps at all members.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::join_all;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::Record;
use swimring_ring::KeyHash;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::host::CALL_TIMEOUT;
use swimring_runtime::log_event;
use swimring_runtime::service::{Entry, Request, handler};
use swimring_runtime::telemetry::metrics;

use super::{Replica, Store};
use crate::node::Values;

/// The service that makes a store give up its gaps.
pub(crate) const SERVICE: &str = "swimring.store.give-up";
/// How many keys with lost writes one line of the log names.
const HASHES_PER_LINE: usize = 100;

/// `store` has the node's store, if there is one.
pub(crate) fn service(store: Arc<OnceLock<Store>>) -> Entry {
    let answer = move |request: Request| {
        if let Some(store) = store.get() {
            let members = store.awaited_members(None).join(",");
            if !members.is_empty() {
                tracing::warn!(members, "an operator has given up the values that only these members have");
            }
            store.change(|replica| replica.give_up_gaps(request.received));
        }
        std::future::ready(Ok(Bytes::new()))
    };
    Entry::new(handler(answer)).everywhere()
}

impl Store {
    /// The names of the lost members that may have values which no present member has. Empty: no value is known to be missing.
    ///
    /// Such a *gap* opens when a key's owner and all nodes with its copies are lost at once, as in a partition.
    pub fn gap_members(&self) -> Vec<String> {
        self.awaited_members(None)
    }

    /// Whether `status` learns from this store that values were lost lately.
    #[doc(hidden)]
    pub fn reports_lost_values(&self) -> bool {
        let now = self.now().unwrap_or_default();
        self.with(|replica| replica.lost_values(now, self.copies())).flatten().is_some()
    }

    /// How many keys have lost acknowledged writes in a merge at this store, because the other side of a partition has written the same key,
    /// or had the value that they took for absent. The owner of a key counts it once for each partition.
    pub fn lost_writes(&self) -> u64 {
        self.with(|replica| replica.lost_writes().count).unwrap_or(0)
    }

    /// Counts and logs the gaps that have ended without their values since the last call.
    pub(super) fn report_lost_values(&self) {
        let mut count = 0;
        while let Some(members) = self.change(|replica| replica.poll_lost_values(self.copies())) {
            let members = Vec::from_iter(members).join(",");
            log_event!(
                self.log(),
                WARN,
                event = "values_lost",
                members,
                "the values that only these members had are lost"
            );
            count += 1;
        }
        metrics::value_losses(count);
    }

    /// Counts and logs the writes that have lost since the last call. Keys can be secrets, so the log has their hashes.
    pub(super) fn report_lost_writes(&self, reported: &mut u64) {
        let total = self.lost_writes();
        let count = total - std::mem::replace(reported, total);
        metrics::lost_writes(count);
        if count > 0 {
            log_event!(
                self.log(),
                WARN,
                event = "writes_lost",
                count,
                "this many keys have lost acknowledged writes against those of the other side"
            );
        }
        for key_hashes in self.change(Replica::poll_lost_writes).chunks(HASHES_PER_LINE) {
            let hashes: Vec<String> = key_hashes.iter().map(|key_hash| format!("{:016x}", key_hash.0)).collect();
            tracing::info!(key_hashes = hashes.join(","), "these keys have lost an acknowledged write");
        }
    }

    /// The names of the lost members that may have values which no present one has: any, or one at `key_hash`. Empty: there is no gap.
    #[doc(hidden)]
    pub fn awaited_members(&self, key_hash: Option<KeyHash>) -> Vec<String> {
        let names = self.with(|replica| replica.awaited_members(key_hash, self.copies()));
        names.into_iter().flatten().collect()
    }
}

impl Values {
    /// Makes all members give up their gaps.
    ///
    /// # Errors
    /// The names of the members that have not answered.
    pub async fn give_up_gaps(&self) -> Result<(), Vec<String>> {
        let ask = async |member: &Record| {
            let options = CallOptions::new(SERVICE, "store", Bytes::new(), CALL_TIMEOUT).idempotent(true);
            match self.calls().call_boxed(options.at(member.id(), Scope::Members)).await.outcome {
                Outcome::Ok(_) => None,
                // It runs 0.1.2 or earlier, which knows no gaps.
                Outcome::NotExecuted(no) if no.why() == Why::Refused(Refusal::NoService) => None,
                _ => Some(member.profile().name.to_string()),
            }
        };
        let view = self.host().view();
        let present = view.members().filter(|member| member.is_in_service());
        let calls: Vec<_> = present.map(|member| ask(&member.record)).collect();
        let silent: Vec<String> = join_all(calls).await.into_iter().flatten().collect();
        if silent.is_empty() { Ok(()) } else { Err(silent) }
    }
}
