//! Takes all values out of a cluster, and puts values into it, each at its owner. Knows nothing of files.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use swimring_forwarder::wire::Refusal;
use swimring_forwarder::{Outcome, Why};
use swimring_membership::{NodeId, codec};
use swimring_proto::view::View;
use swimring_runtime::host::Host;

pub mod export;
pub mod import;

pub use crate::wire::parcels::PARCEL_TIMEOUT;

/// How long one page or batch is tried again, while members change or do not answer.
pub const PATIENCE: Duration = Duration::from_secs(20);
/// How long an owner may take for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before the next attempt.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Why an attempt has failed, in words for the operator.
enum Failed {
    /// Another attempt may work.
    ForNow(String),
    ForGood(String),
}

impl Failed {
    fn no_owner() -> Self {
        Self::ForNow("no member owns keys; wait until one is ready, or uncordon one".into())
    }

    fn ring_changes() -> Self {
        Self::ForNow("the members do not agree on the owners of keys; try again when `swimring check` passes".into())
    }

    /// Waits until the next attempt, or gives up.
    async fn pause(self, give_up: tokio::time::Instant) -> Result<(), String> {
        match self {
            Self::ForNow(_) if tokio::time::Instant::now() < give_up => tokio::time::sleep(RETRY_AFTER).await,
            Self::ForNow(why) | Self::ForGood(why) => return Err(why),
        }
        Ok(())
    }
}

/// Decodes the answer of a member.
fn answer_of<T: DeserializeOwned>(node: &Host, member: NodeId, outcome: Outcome<Bytes>) -> Result<T, Failed> {
    answer_with_appendix(node, member, outcome).map(|(answer, ())| answer)
}

/// Also decodes a field that later releases append.
fn answer_with_appendix<T: DeserializeOwned, A: DeserializeOwned + Default>(
    node: &Host,
    member: NodeId,
    outcome: Outcome<Bytes>,
) -> Result<(T, A), Failed> {
    let about = |what: &str| format!("the member {} {what}", name_of(&node.view(), member));
    match outcome {
        Outcome::Ok(body) => match codec::decode_huge_prefix(&body) {
            Ok((answer, mut appended)) => Ok((answer, codec::decode_appended(&mut appended))),
            Err(_) => Err(Failed::ForGood(about("runs another release"))),
        },
        Outcome::Executed(why) => Err(Failed::ForGood(about(&format!("failed: {}", String::from_utf8_lossy(&why))))),
        Outcome::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)) => {
            Err(Failed::ForGood(about(
                "runs 0.1.1 or earlier, has no store, or was built without the feature `runtime`; upgrade or cordon it",
            )))
        }
        Outcome::NotExecuted(why) => Err(Failed::ForNow(about(&format!("does not answer: {why}")))),
        Outcome::Unknown(why) => Err(Failed::ForNow(about(&format!("does not answer: {why}")))),
    }
}

fn name_of(view: &View, member: NodeId) -> String {
    view.member(member).map_or_else(|| member.to_string(), |member| member.record.profile().name.to_string())
}

#[cfg(test)]
mod tests {
    use swimring_membership::codec::Blob;
    use swimring_values::encode;

    use super::export::{Part, Position, Question, Until};
    use super::import::{Batch, Verdict};
    use crate::rdb::{Reason, Record};
    use crate::wire::parcels::Slip;
    use swimring_membership::{Instance, NodeId};

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let record = Record { key: Blob(b"k".into()), value: Blob(b"v".into()), expires_ms: Some(1), copies: Some(2) };
        let from = Position(3, b"k".into());
        let question = Question { ring: 1, from: from.clone(), bytes_max: 4, unix_ms: 5 };
        assert_eq!(*encode(&question), *b"\x01\x03\x01k\x04\x0a");
        let part = Part { records: vec![(3, record.clone())], until: Until::Before(from) };
        assert_eq!(
            *encode(&(part, Until::End, Until::AfterFirst)),
            *b"\x01\x03\x01k\x01v\x01\x02\x01\x02\x01\x03\x01k\0\x02"
        );
        let batch = Batch { replace: true, unix_ms: 5, records: vec![record] };
        assert_eq!(*encode(&batch), *b"\x01\x0a\x01\x01k\x01v\x01\x02\x01\x02");
        let slip = Slip { sender: Instance { node: NodeId::from_u128(1), life: 2 }, number: 3, bytes: 4 };
        assert_eq!(encode(&slip), encode(&(slip.sender, 3_u8, 4_u8)));
        let verdicts = [Verdict::Stored, Verdict::Kept, Verdict::Expired, Verdict::Skipped(Reason::Full)];
        assert_eq!(*encode(&verdicts), *b"\0\x01\x02\x03\x0a");
    }
}
