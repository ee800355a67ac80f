//! Why an operation on a map has no result.

use swimring_runtime::typed::CallError;

use super::wire::{Failure, Reply};

/// Why an operation on a map has no result. With the feature `router` or `admin`, it is also a response of axum.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// The owner of the key has no memory left for values. Nothing has changed.
    #[error("the store of the key's owner is full, or the value is too long to be copied")]
    Full,
    /// There are too few nodes for [`Copies::Exactly`](super::Copies::Exactly). Nothing has changed.
    #[error("there are too few other nodes to keep copies")]
    TooFewCopies,
    /// The value has another version than [`Map::put_if`](super::Map::put_if) expected. Nothing has changed.
    #[error("another caller has changed the value")]
    OtherVersion,
    /// The owner of the key has no function with this name. Nothing has changed.
    #[error("the key's owner has no function {0:?}")]
    UnknownFunction(String),
    /// The value cannot be encoded.
    #[error("{0}")]
    Unencodable(String),
    /// The call has failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The owner of the key has no method with this name. Nothing has changed.
    #[error("the key's owner has no method {0:?}: register a method in one deploy, and call it in the next")]
    UnknownMethod(String),
    /// The stored value, or the argument or the answer of a method, has another type, for this reason. Nothing has changed.
    #[error("the value or the argument has another type: {0}")]
    OtherType(String),
    /// The method has panicked. Nothing has changed.
    #[error("the method has panicked")]
    Panicked,
    /// The method of [`Map::wait_for`](super::Map::wait_for) tried to change something. Nothing has changed.
    #[error("a method for `wait_for` must only read")]
    NotReadOnly,
    /// The value would have more than 1,024 timers. Nothing has changed.
    #[error("a value can have at most 1,024 timers")]
    TooManyTimers,
    /// The value remembers 4,096 calls that may still be repeated, or this node has 262,144 different waits. Nothing has changed.
    #[error("too many calls or waits are in flight")]
    Busy,
    /// The method has run once, and its answer was lost with its owner. A value remembers 1 MiB of answers.
    #[error("the method has run, but its answer was too long to be remembered")]
    AnswerLost,
    /// The operation needs all members to be upgraded, and the member with this name is not. Nothing has changed.
    #[error("the member {0} runs an earlier release, which lacks this operation: upgrade all members first")]
    EarlierRelease(String),
    /// The value may be at members that are dead or cut off, and the map [refuses](super::MapOf::guessing) to take it for absent.
    /// Nothing has changed.
    #[error("the value may be at members that are dead or cut off")]
    MayBeMissing,
    /// The key has no value, and the method needs one. Nothing has changed.
    #[error("the key has no value")]
    NoValue,
    /// The value would have more than 1,024 effects and messages that have not ended. Nothing has changed.
    #[error("a value can have at most 1,024 effects and messages that have not ended")]
    TooManyEffects,
    /// The method has asked for an effect for which its node has no handler. Nothing has changed.
    #[error("the key's owner has no effect {0:?}: register it with `Builder::effect`")]
    UnknownEffect(String),
}

impl MapError {
    /// Whether the operation has definitely changed nothing.
    pub fn is_not_executed(&self) -> bool {
        match self {
            Self::Call(error) => error.is_not_executed(),
            other => *other != Self::AnswerLost,
        }
    }
}

impl From<Failure> for MapError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::UnknownMethod(name) => Self::UnknownMethod(name),
            Failure::OtherType(why) => Self::OtherType(why),
            Failure::Unencodable(why) => Self::Unencodable(why),
            Failure::Panicked => Self::Panicked,
            Failure::NotReadOnly => Self::NotReadOnly,
            Failure::TooManyTimers => Self::TooManyTimers,
            Failure::Busy => Self::Busy,
            Failure::AnswerLost => Self::AnswerLost,
            Failure::MayBeMissing => Self::MayBeMissing,
            Failure::NoValue => Self::NoValue,
            Failure::TooManyEffects => Self::TooManyEffects,
            Failure::UnknownEffect(name) => Self::UnknownEffect(name),
            Failure::EarlierRelease(member) => Self::EarlierRelease(member),
            Failure::TooLarge => Self::Full,
        }
    }
}

/// Why there is no result.
pub(super) fn refusal(reply: Reply<'_>) -> MapError {
    match reply {
        Reply::Full => MapError::Full,
        Reply::TooFewCopies => MapError::TooFewCopies,
        Reply::OtherVersion => MapError::OtherVersion,
        Reply::Failed(failure) => failure.into(),
        // The owner runs another release, and has understood something else.
        _ => MapError::Call(CallError::Undecodable),
    }
}

#[cfg(feature = "responses")]
mod response {
    use swimring_runtime::responses::{IntoResponse, Problem, Response};

    impl IntoResponse for super::MapError {
        fn into_response(self) -> Response {
            let problem = match &self {
                Self::Call(error) => Problem::of_call(error),
                Self::AnswerLost => Problem::NoAnswer,
                Self::Full => Problem::Full,
                Self::OtherVersion => Problem::Conflict,
                Self::NoValue => Problem::NoValue,
                Self::Busy | Self::TooManyTimers | Self::TooManyEffects => Problem::Busy,
                Self::TooFewCopies | Self::MayBeMissing | Self::EarlierRelease(_) => Problem::Unavailable,
                Self::UnknownFunction(_) | Self::UnknownMethod(_) | Self::UnknownEffect(_) => Problem::UnknownCommand,
                Self::Unencodable(_) | Self::OtherType(_) | Self::Panicked | Self::NotReadOnly => Problem::Mistake,
            };
            problem.respond(self)
        }
    }
}
