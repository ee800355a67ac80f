//! The outcomes of a call, and the proof that a call did not run.

use core::fmt::{self, Debug, Display, Formatter};
use core::time::Duration;

use crate::budget::Repeat;
use crate::wire::Refusal;

/// The outcome of a call. Every call has exactly one, by its deadline.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Outcome<B> {
    /// The handler ran and returned this answer.
    Ok(B),
    /// The handler ran and returned this error. The error can also come from a layer of the service.
    Executed(B),
    /// The call has not run and will not run. It is safe to retry it.
    NotExecuted(NotExecuted),
    /// The call may have run, or may still run. It is safe to retry it only if it may run twice.
    Unknown(Unknown),
}

/// Proof that a call has not run and will not run, with the reason.
#[derive(Copy, Clone, Eq, thiserror::Error)]
pub struct NotExecuted {
    why: Why,
    cause: Option<&'static str>,
}

/// Compares only the [reasons](Self::why).
impl PartialEq for NotExecuted {
    fn eq(&self, other: &Self) -> bool {
        self.why == other.why
    }
}

impl Display for NotExecuted {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "not executed: {}", self.why)?;
        self.cause.map_or(Ok(()), |cause| write!(f, "; {cause}"))
    }
}

impl Debug for NotExecuted {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("NotExecuted");
        fields.field("why", &self.why);
        if let Some(cause) = &self.cause {
            fields.field("cause", cause);
        }
        fields.finish()
    }
}

/// Why a call did not run.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Why {
    /// No member owns keys.
    #[error("no member owns keys")]
    NoOwner,
    /// The call was for a certain node, and that is not a member.
    #[error("the node is no member")]
    Gone,
    /// The deadline passed before the call was handed to the transport.
    #[error("the deadline passed before it could be sent")]
    Deadline,
    /// The last attempt ended before it was handed to the transport.
    #[error(transparent)]
    Unsent(#[from] Unsent),
    /// The owner refused it.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This node has reached its own limit of calls.
    #[error("too many calls are in flight on this node")]
    Overloaded,
    /// This node is leaving, or has lost its name to another process.
    #[error("this node is going away")]
    Leaving,
    /// The key or the body violates a limit. The caller is at fault.
    #[error("{0}")]
    Invalid(&'static str),
}

impl Why {
    /// The kind of retry that this reason leads to.
    pub fn repeat(self) -> Repeat {
        match self {
            Self::Refused(Refusal::NotOwner | Refusal::Unconfirmed)
            | Self::Unsent(Unsent::Replaced | Unsent::Leaving) => Repeat::Moving,
            Self::Unsent(Unsent::Unreachable) => Repeat::Unreached,
            _ => Repeat::Trouble,
        }
    }
}

/// Why an attempt ended before it was handed to the transport.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Unsent {
    /// There is no connection to the owner, and none could be opened in time.
    #[error("the owner cannot be reached")]
    Unreachable,
    /// The owner's process was replaced by a new one.
    #[error("the owner was restarted")]
    Replaced,
    /// The owner is shutting down.
    #[error("the owner is shutting down")]
    Leaving,
    /// Too many calls, or too many bytes, already wait for the owner.
    #[error("too many calls wait for the owner")]
    Full,
    /// The owner has not answered anything for a while.
    #[error("the owner does not answer")]
    Silent,
    /// The deadline passed while the attempt was queued.
    #[error("the deadline passed before it was sent")]
    Late,
}

/// Proof that an attempt was never handed to the transport. Only the owner of the queue can create one.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[must_use = "report it to the call"]
pub struct NeverSent(pub(crate) Unsent);

impl NeverSent {
    /// Asserts that no byte of the attempt was handed to the transport, and that none will be.
    pub fn testify(why: Unsent) -> Self {
        Self(why)
    }
}

impl NotExecuted {
    pub(crate) fn never_sent(proof: NeverSent) -> Self {
        Self::because(Why::Unsent(proof.0))
    }

    /// Asserts that no part of the call has run, and that none will.
    pub fn because(why: Why) -> Self {
        Self { why, cause: None }
    }

    /// Adds a text for people to the message, such as why the caller's node is not ready.
    #[must_use]
    pub fn caused_by(self, cause: &'static str) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// The reason.
    pub fn why(&self) -> Why {
        self.why
    }

    /// How long to wait before a retry, if the owner was overloaded and said so.
    pub fn retry_after(&self) -> Option<Duration> {
        match self.why {
            Why::Refused(Refusal::Overloaded { retry_after_ms }) => {
                Some(Duration::from_millis(u64::from(retry_after_ms)))
            }
            _ => None,
        }
    }
}

/// Why it is not known whether the call ran.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Unknown {
    /// The deadline passed before the answer arrived.
    #[error("the deadline passed without an answer; the call may have run, or may still run")]
    Deadline,
    /// The connection to the owner ended before the answer arrived, or the owner lost the key while the call ran.
    #[error("the connection to the owner ended before the answer; the call may have run")]
    Lost,
}
