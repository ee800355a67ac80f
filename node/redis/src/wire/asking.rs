//! A question to one member, as opposed to the owner of a key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::wire::{Refusal, Scope};
use swimring_forwarder::{Outcome, Why};
use swimring_membership::NodeId;
use swimring_runtime::calls::retries::{Retries, is_refused_for_now};
use swimring_runtime::calls::{CallOptions, CallResponse, Calls};

/// How long a member may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before a member is asked again that has just refused.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Asks one member. `None`: it has gone meanwhile, or runs an earlier release.
pub(crate) async fn ask(
    calls: &Arc<Calls>,
    member: NodeId,
    service: &'static str,
    idempotent: bool,
    body: Bytes,
) -> Option<Outcome<Bytes>> {
    let retries = Retries::constant(RETRY_AFTER, calls.clock.now() + ASK_TIMEOUT);
    let attempt = || {
        CallOptions::new(service, "redis", body.clone(), ASK_TIMEOUT).at(member, Scope::Members).idempotent(idempotent)
    };
    let is_present = || calls.view().member(member).is_some_and(|member| member.is_in_service());
    // A member refuses while it joins or leaves.
    let is_retried = |response: &CallResponse| is_refused_for_now(response) && is_present();
    match calls.call_with_retries(retries, attempt, is_retried).await.outcome {
        Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => None,
        Outcome::NotExecuted(_) | Outcome::Unknown(_) if !is_present() => None,
        outcome => Some(outcome),
    }
}
