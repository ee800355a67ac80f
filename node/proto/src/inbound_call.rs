//! A call of another member, between its admission and its reply. The runtime and the simulator share these steps.

use swimring_forwarder::wire::{Frame, Refusal};
use swimring_forwarder::{Admission, Ownership};
use swimring_membership::codec::Blob;
use swimring_membership::{Instant, NodeId};

/// Why a call does not run. Includes the owner of its key, and the member record that decides so, if that is the reason.
pub type Refused = (Refusal, Option<(NodeId, Blob)>);

/// Decides right before the handler begins whether it still may. Reading the rest of the body, or a layer of the service,
/// can have taken a while.
///
/// `reads_replies` says whether the caller reads its replies. If not, its calls are refused until it does.
///
/// # Errors
/// Why the call does not run.
pub fn begin(
    admission: &mut Admission,
    (now, latest): (Instant, Instant),
    is_confirmed: bool,
    ownership: Ownership,
    reads_replies: bool,
) -> Result<(), Refused> {
    admission.begin(now, latest, is_confirmed, || ownership)?;
    if reads_replies { Ok(()) } else { Err((admission.overloaded(now), None)) }
}

/// The reply to a call that does not run.
pub fn refusal(seq: u64, (why, owner): Refused) -> Frame<'static> {
    let (owner, record) = owner.map_or((None, None), |(owner, record)| (Some(owner), Some(record)));
    Frame::Refused { seq, why, owner, record }
}

/// The reply to a call that has run, and its body.
pub fn reply<B>(seq: u64, fence: u64, result: Result<B, B>) -> (Frame<'static>, B) {
    match result {
        Ok(body) => (Frame::Ok { seq, fence }, body),
        Err(error) => (Frame::Executed { seq, fence }, error),
    }
}
