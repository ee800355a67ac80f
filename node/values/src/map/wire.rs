//! The operations of maps and their answers, as the bodies of calls. Variants are only ever added at the end.

use serde::{Deserialize, Serialize};
use swimring_membership::codec::Slice;

use super::encoding::Encoding;
use crate::replica::Basis;
use crate::replica::entity::CallId;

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

/// The copies of a new value. See [`Copies`](super::Copies).
#[derive(Copy, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct CopyPolicy {
    pub(crate) count: u8,
    /// Whether the answer waits for them.
    pub(crate) is_awaited: bool,
    /// Whether the owner refuses the write if there are too few nodes for them.
    pub(crate) is_strict: bool,
}

impl CopyPolicy {
    pub(super) fn behind(count: u8) -> Self {
        Self { count, is_awaited: false, is_strict: false }
    }

    pub(super) fn before(count: u8) -> Self {
        Self { count, is_awaited: true, is_strict: false }
    }

    pub(super) fn exactly(count: u8) -> Self {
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
    /// Sets the expiry anew.
    Touch,
    /// Deletes the value, and returns it.
    Remove,
    /// Replaces the value with this version, and keeps its expiry and its number of copies.
    Rewrite(Encoding, #[serde(borrow)] Slice<'a>, u64),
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
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::encode;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_operation_stay_the_same() {
        let operation = |action| Operation { map: "carts", copies: CopyPolicy::before(1), ttl_ms: Some(1_000), action };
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
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
    }

    const GOLDEN: [&str; 11] = [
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
    ];
}
