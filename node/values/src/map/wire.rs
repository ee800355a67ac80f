//! The operations of maps and their answers, as the bodies of calls. Variants are only ever added at the end.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_membership::Instance;
use swimring_membership::codec::Slice;

use super::Copies;
use super::encoding::Encoding;
use crate::encode;
use crate::replica::Basis;
use crate::replica::stored::entity::CallId;
use crate::replica::stored::outbox::{Address, EffectNumber, Inquiry, StoredEffect};

/// The service of all maps.
pub(crate) const SERVICE: &str = "swimring.map";

/// The longest name of a map, in bytes.
pub const MAP_NAME_BYTES_MAX: usize = 64;

/// An operation on a key of a map.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Operation<'a> {
    /// The name of the map.
    pub(crate) map: &'a str,
    pub(crate) copies: CopyPolicy,
    /// When a new value expires.
    pub(crate) ttl_ms: Option<u64>,
    #[serde(borrow)]
    pub(crate) action: Action<'a>,
}

/// How the values of a map are kept. Stored messages carry the policy of their receiver's map.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Policy {
    pub(crate) copies: CopyPolicy,
    pub(crate) ttl_ms: Option<u64>,
    pub(crate) in_gap: InGap,
}

impl Policy {
    pub(super) const DEFAULT: Self = Self { copies: CopyPolicy::before(1), ttl_ms: None, in_gap: InGap::Guess };

    pub(super) const fn with_copies(self, copies: Copies) -> Self {
        let copies = match copies {
            Copies::None => CopyPolicy::behind(0),
            Copies::Behind(count) => CopyPolicy::behind(count),
            Copies::Before(count) => CopyPolicy::before(count),
            Copies::Exactly(count) => CopyPolicy::exactly(count),
        };
        Self { copies, ..self }
    }

    pub(super) const fn with_ttl(self, ttl: Duration) -> Self {
        let ttl_ms = if ttl.as_millis() > u64::MAX as u128 { u64::MAX } else { ttl.as_millis() as u64 };
        Self { ttl_ms: Some(ttl_ms), ..self }
    }

    /// The body of a call.
    pub(super) fn encode_operation(self, map: &str, action: Action<'_>) -> Bytes {
        encode(&(Operation { map, copies: self.copies, ttl_ms: self.ttl_ms, action }, self.in_gap))
    }
}

/// The copies of a new value. See [`Copies`].
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct CopyPolicy {
    pub(crate) count: u8,
    /// Whether the answer waits for them.
    pub(crate) is_awaited: bool,
    /// Whether the owner refuses the write if there are too few nodes for them.
    pub(crate) is_strict: bool,
}

impl CopyPolicy {
    pub(super) const fn behind(count: u8) -> Self {
        Self { count, is_awaited: false, is_strict: false }
    }

    pub(super) const fn before(count: u8) -> Self {
        Self { count, is_awaited: true, is_strict: false }
    }

    pub(super) const fn exactly(count: u8) -> Self {
        Self { count, is_awaited: true, is_strict: true }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Action<'a> {
    Get,
    /// Stores the value: in any case, or if the present one has this version. 0: if there is none.
    Put(#[serde(borrow)] Slice<'a>, Option<u64>),
    Delete,
    /// Runs the function with this name on the value.
    Update(&'a str, #[serde(borrow)] Slice<'a>),
    // The following ones are only sent once all members understand entities.
    /// Like `Put` and `Update`, for values with field names.
    PutNamed(#[serde(borrow)] Slice<'a>, Option<u64>),
    UpdateNamed(&'a str, #[serde(borrow)] Slice<'a>),
    /// Runs a method, unless this call has run before.
    Call(&'a str, #[serde(borrow)] Slice<'a>, CallId),
    /// Runs a method that must not change anything. If it returns `None`, the reply is `NotYet`.
    Peek(&'a str, #[serde(borrow)] Slice<'a>),
    /// Like `Get`. If the value still has this version, the reply is `NotYet`.
    GetUnless(u64),
    /// Runs the first timer that is due.
    RunTimer,
    /// Sets the expiry again.
    Touch,
    /// Deletes the value, and returns it.
    Remove,
    /// Replaces the value with this version, and keeps its expiry and its number of copies.
    Rewrite(Encoding, #[serde(borrow)] Slice<'a>, u64),
    /// Since 0.1.3.
    Effect(#[serde(borrow)] EffectStep<'a>),
}

/// A step of an effect or a message. Each may be repeated.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum EffectStep<'a> {
    /// Starts an attempt at `process`, unless another process has started one after the first `attempts`.
    Begin {
        number: EffectNumber,
        attempts: u32,
        process: Instance,
        lease_ns: u64,
    },
    /// Stores the outcome of the last of `attempts`.
    Finish {
        number: EffectNumber,
        attempts: u32,
        #[serde(borrow)]
        outcome: Outcome<'a>,
    },
    /// Runs the method of a message at its receiver.
    Deliver(#[serde(borrow)] Delivery<'a>),
    /// Asks the sender of a message whether it may still repeat it.
    Inquire(EffectNumber),
    /// Closes the receipts of messages that their senders have dropped.
    NoteInquiries(#[serde(borrow)] Vec<Inquiry<'a>>),
    /// What an operator does with an effect that has failed permanently.
    Retry(EffectNumber),
    Discard(EffectNumber),
}

/// How an attempt has ended.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome<'a> {
    Done,
    /// Done, and this method has to run with this argument.
    Then(&'a str, #[serde(borrow)] Slice<'a>),
    /// It has to be tried again, for this reason.
    Error(&'a str),
    /// It has failed permanently.
    Failure(&'a str),
    /// The handler has succeeded, but the argument for its method cannot be stored.
    Unstored,
}

/// One attempt to deliver a message.
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Delivery<'a> {
    #[serde(borrow)]
    pub(crate) from: Address<'a>,
    pub(crate) number: EffectNumber,
    /// By the hybrid logical clock.
    pub(crate) valid_until: u64,
    pub(crate) method: &'a str,
    #[serde(borrow)]
    pub(crate) argument: Slice<'a>,
}

/// What an operation does if its key is in a gap. It follows the [`Operation`], since 0.1.3.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum InGap {
    #[default]
    Guess,
    Refuse,
}

impl Action<'_> {
    /// What its result depends on.
    pub(super) fn basis(&self) -> Basis {
        match self {
            Self::Put(_, None) | Self::PutNamed(_, None) | Self::Delete => Basis::Nothing,
            _ => Basis::EarlierValue,
        }
    }

    /// Whether it runs a method for a caller or for another entity.
    pub(super) fn is_call(&self) -> bool {
        matches!(self, Self::Call(..) | Self::Effect(EffectStep::Deliver(_)))
    }

    /// Whether it follows from what the entity has stored earlier. Then the entity keeps its expiry and its copies.
    pub(super) fn is_follow_up(&self) -> bool {
        matches!(self, Self::RunTimer | Self::Effect(_)) && !self.is_call()
    }

    /// Whether it may be sent again, and its caller must still learn whether it has changed the value.
    pub(super) fn is_repeatable_write(&self) -> bool {
        matches!(self, Self::Call(..) | Self::Touch)
    }

    /// Whether its caller need not know how often it has run.
    pub(super) fn is_read(&self) -> bool {
        self.is_repeatable() && !self.is_repeatable_write()
    }

    /// Whether it may be sent again if its outcome is not known.
    pub(super) fn is_repeatable(&self) -> bool {
        !matches!(
            self,
            Self::Put(..) | Self::PutNamed(..) | Self::Update(..) | Self::UpdateNamed(..) | Self::Delete | Self::Remove
        )
    }
}

/// The answer to an [`Operation`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Reply<'a> {
    /// There is no value, or was none.
    Absent,
    /// The version and the value.
    Found(u64, #[serde(borrow)] Slice<'a>),
    /// The version of the new value.
    Stored(u64),
    Deleted,
    /// What the function returned.
    Updated(#[serde(borrow)] Slice<'a>),
    /// The store is full. Nothing has changed.
    Full,
    /// There are too few nodes for the copies. Nothing has changed.
    TooFewCopies,
    /// The present value has another version. Nothing has changed.
    OtherVersion,
    /// The owner has no function with this name.
    UnknownFunction,
    /// Like `Found`, for a value with field names.
    FoundNamed(u64, #[serde(borrow)] Slice<'a>),
    /// The caller has to wait until the entry has another version than this one, or expires in so many milliseconds.
    NotYet(u64, Option<u64>),
    /// A method has no result.
    Failed(Failure),
    /// The entry has timers or remembered calls, which a value without field names would erase. Nothing has changed.
    NeedsNames,
    // The following ones answer an `EffectStep`.
    /// The step has been taken, now or earlier.
    Done,
    /// The attempt has begun at this time.
    Begun(u64, #[serde(borrow)] StoredEffect<'a>),
    /// The effect stays with its entity as a failed one.
    FailedForGood,
    /// The message will never take effect, for this reason.
    Rejected(&'a str),
    /// Nothing has changed, for this reason. A later try may succeed.
    NotNow(&'a str),
    /// The sender no longer had the message at this time.
    Dropped(u64),
}

/// Why a method has no result. See the variants of [`MapError`](super::MapError) with these names.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Failure {
    UnknownMethod(String),
    OtherType(String),
    Unencodable(String),
    Panicked,
    NotReadOnly,
    TooManyTimers,
    Busy,
    AnswerLost,
    /// Only for [`InGap::Refuse`].
    MayBeMissing,
    // Callers of 0.1.2 cannot decode the following ones.
    NoValue,
    TooManyEffects,
    UnknownEffect(String),
    EarlierRelease(String),
    /// The value would leave no room for the records of its effects.
    TooLarge,
}

impl Failure {
    /// Whether the same method may succeed later, or at an owner that runs another build.
    pub(super) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::UnknownMethod(_)
                | Self::OtherType(_)
                | Self::TooManyEffects
                | Self::UnknownEffect(_)
                | Self::EarlierRelease(_)
        )
    }

    pub(super) fn is_known_to_earlier_releases(&self) -> bool {
        !matches!(
            self,
            Self::NoValue | Self::TooManyEffects | Self::UnknownEffect(_) | Self::EarlierRelease(_) | Self::TooLarge
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_operation_stay_the_same() {
        let operation = |action| Operation { map: "carts", copies: CopyPolicy::before(1), ttl_ms: Some(1_000), action };
        let number = EffectNumber { time: 1, index: 2 };
        let from = Address { map: "m", key: Slice(b"k") };
        let bytes = [
            encode(&operation(Action::Get)),
            encode(&operation(Action::Put(Slice(b"value"), Some(5)))),
            encode(&operation(Action::Delete)),
            encode(&operation(Action::Update("add", Slice(b"item")))),
            encode(&Reply::Found(5, Slice(b"value"))),
            encode(&Reply::UnknownFunction),
            encode(&(Action::PutNamed(Slice(b"v"), None), Action::UpdateNamed("f", Slice(b"a")))),
            encode(&Action::Call("m", Slice(b"a"), CallId { process: 1, slot: 2, number: 3 })),
            encode(&(
                Action::Peek("m", Slice(b"a")),
                Action::GetUnless(5),
                Action::RunTimer,
                Action::Touch,
                Action::Remove,
            )),
            encode(&Action::Rewrite(Encoding::Named, Slice(b"v"), 5)),
            encode(&(Reply::FoundNamed(5, Slice(b"v")), Reply::NotYet(5, Some(6)), Reply::Failed(Failure::AnswerLost))),
            encode(&Action::Effect(EffectStep::Finish {
                number,
                attempts: 3,
                outcome: Outcome::Then("m", Slice(b"a")),
            })),
            encode(&EffectStep::Deliver(Delivery { from, number, valid_until: 3, method: "m", argument: Slice(b"a") })),
            encode(&(EffectStep::Inquire(number), Reply::Rejected("r"), Reply::Dropped(3), Failure::NoValue)),
            encode(&Policy::DEFAULT.with_ttl(Duration::from_millis(5))),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
    }

    const GOLDEN: [&str; 15] = [
        "05636172747301010001fbe80300",
        "05636172747301010001fbe803010576616c75650105",
        "05636172747301010001fbe80302",
        "05636172747301010001fbe8030303616464046974656d",
        "01050576616c7565",
        "08",
        "040176000501660161",
        "06016d0161010203",
        "07016d01610805090a0b",
        "0c00017605",
        "090501760a0501060b07",
        "0d0101020301016d0161",
        "02016d016b010203016d0161",
        "030102100172120309",
        "010100010500",
    ];
}
