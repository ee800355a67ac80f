//! What a member that wins shards asks the others, and what they answer. Both travel as the bodies of calls.

use serde::{Deserialize, Serialize};
use swimring_membership::OfferId;

/// The service that answers [`Question`]s.
pub const SERVICE: &str = "swimring.work";

/// Asks a member which shards it still runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Question {
    /// The work.
    pub work: OfferId,
    /// The digest of the plan by which the asking member has won shards.
    pub plan: u128,
    /// The fence under which it wants to run them.
    pub fence: u64,
}

/// The answer to a [`Question`]. Variants are only ever added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// The member has the same plan. Its tasks for these shards have not ended, and it runs no others that are not its own.
    Stopping(Vec<u32>),
    /// The member has another plan, or still runs shards of another count.
    NotYet,
    /// An earlier owner may have had this fence, so the new one has to be higher.
    FenceTooLow(u64),
}

#[cfg(test)]
pub(super) mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;
    use swimring_membership::codec;

    use super::*;

    #[track_caller]
    pub(in crate::handover) fn assert_golden<T: Serialize + DeserializeOwned + PartialEq + Debug>(
        message: T,
        bytes: &[u8],
    ) {
        let mut written = Vec::new();
        codec::encode(&message, &mut written);
        assert_eq!(written, bytes);
        assert_eq!(codec::decode::<T>(bytes), Ok(message));
    }

    #[test]
    fn messages_have_the_same_bytes_in_every_release() {
        assert_eq!(SERVICE, "swimring.work");
        assert_golden(Question { work: OfferId::of("a"), plan: 7, fence: 9 }, &[0xe4, 0x0c, 0x29, 0x2c, 7, 9]);
        assert_golden(Answer::Stopping(vec![3, 300]), &[0, 2, 3, 251, 44, 1]);
        assert_golden(Answer::NotYet, &[1]);
        assert_golden(Answer::FenceTooLow(9), &[2, 9]);
    }
}
