//! Why a command has no reply, and how an HTTP client learns that.

use swimring_forwarder::Repeat;
use swimring_runtime::typed::{CallError, Unencodable};

use crate::{MapError, Why};

/// Why a command has no reply.
///
/// With the feature `router` or `admin`, it is also a response of axum: 503 if the command has not run and may be repeated, 502 if
/// it may have run, 409 if the actor has refused it, 400 for an invalid key or size, and 500 for a mistake of the program.
/// The response has no texts of the application.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ActorError {
    /// The task has failed before it asked for a command, with this error.
    #[error("not executed: the task has failed to start: {0}")]
    NotStarted(String),
    /// No task has taken the command before the timeout.
    #[error("not executed: no task takes commands for this key or shard now; `swimring status` says why")]
    NoTask,
    /// See [`Actor::mailbox`](crate::Actor::mailbox).
    #[error("not executed: the task's mailbox is full (`Actor::mailbox`)")]
    MailboxFull,
    /// See [`Actor::at_most`](crate::Actor::at_most).
    #[error("not executed: the owner has reached its limit of tasks (`Actor::at_most`)")]
    TooManyTasks,
    /// The command cannot be sent, or its owner cannot decode it.
    #[error("not executed: {0}")]
    Invalid(String),
    /// The task got the command, and has failed or dropped its [`Reply`](crate::Reply).
    #[error("may have run: the task got the command, and has not replied")]
    Unanswered,
    /// The call to the owner has failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The actor would not have replied before the timeout.
    #[error("not executed: the actor is busy with earlier commands or with its load, and would reply too late")]
    Busy,
    /// The actor waits for the caller, perhaps through others. The text has their names.
    #[error("not executed: these actors wait for each other in a cycle: {0}")]
    Cycle(String),
    /// See [`Reply::refuse`](crate::Reply::refuse).
    #[error("not executed: {0}")]
    Refused(String),
    /// The command has run, and its reply has another type. The text is the decoder's reason.
    #[error("the command has run, but its reply does not decode: {0}")]
    UndecodableReply(String),
    /// An alarm could not be stored or removed.
    #[error("the store has not confirmed the alarm: {0}")]
    Alarm(#[source] MapError),
}

impl ActorError {
    /// Whether the command has certainly had no effect. One that must not run twice may be repeated only then.
    pub fn is_not_executed(&self) -> bool {
        match self {
            Self::Call(error) => error.is_not_executed(),
            Self::Alarm(error) => error.is_not_executed(),
            Self::Unanswered | Self::UndecodableReply(_) => false,
            _ => true,
        }
    }

    pub(super) fn unencodable(problem: Unencodable) -> Self {
        Self::Invalid(problem.to_string())
    }

    /// Whether another member is about to take the command.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Call(CallError::NotExecuted(proof)) => {
                proof.why() == Why::Gone || proof.why().repeat() != Repeat::Trouble
            }
            other => *other == Self::NoTask,
        }
    }
}

#[cfg(any(feature = "router", feature = "admin"))]
mod response {
    use swimring_runtime::responses::{IntoResponse, Problem, Response};

    impl IntoResponse for super::ActorError {
        fn into_response(self) -> Response {
            let problem = match &self {
                _ if !self.is_not_executed() => Problem::NoAnswer,
                Self::Call(error) => Problem::of_call(error),
                Self::Invalid(_) => Problem::UnknownCommand,
                Self::Refused(_) => Problem::Refused,
                Self::Busy | Self::MailboxFull | Self::TooManyTasks => Problem::Busy,
                _ => Problem::Unavailable,
            };
            problem.respond(self)
        }
    }
}
