//! What a store tells of its gaps, and how an operator ends them at all members.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::join_all;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::Record;
use swimring_ring::KeyHash;

use super::Store;
use crate::api::node::{CALL_TIMEOUT, Swimring};
use crate::runtime::calls::CallOptions;
use crate::runtime::service::{Entry, Request, handler};

/// The service that makes a store give up its gaps.
pub(crate) const SERVICE: &str = "swimring.store.give-up";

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
    /// The names of the lost members that may have values which no present one has: any, or one at `place`. Empty: there is no gap.
    pub(crate) fn awaited_members(&self, place: Option<KeyHash>) -> Vec<String> {
        let names = self.with(|replica| replica.awaited_members(place, self.copies()));
        names.into_iter().flatten().collect()
    }
}

impl Swimring {
    /// Makes all members give up their gaps.
    ///
    /// # Errors
    /// The names of the members that have not answered.
    pub(crate) async fn give_up_gaps(&self) -> Result<(), Vec<String>> {
        let ask = async |member: &Record| {
            let options = CallOptions::new(SERVICE, "store", Bytes::new(), CALL_TIMEOUT).idempotent(true);
            match self.0.calls.call(options.at(member.id(), Scope::Members)).await.outcome {
                Outcome::Ok(_) => None,
                // It runs 0.1.2 or earlier, which knows no gaps.
                Outcome::NotExecuted(no) if no.why() == Why::Refused(Refusal::NoService) => None,
                _ => Some(member.profile().name.to_string()),
            }
        };
        let view = self.view();
        let present = view.members().filter(|member| member.state.is_present());
        let calls: Vec<_> = present.map(|member| ask(&member.record)).collect();
        let silent: Vec<String> = join_all(calls).await.into_iter().flatten().collect();
        if silent.is_empty() { Ok(()) } else { Err(silent) }
    }
}
