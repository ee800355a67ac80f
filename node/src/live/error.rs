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
pub enum LiveError {
    /// The task has failed before it asked for a command, with this error.
    #[error("not executed: the task has failed to start: {0}")]
    NotStarted(String),
    /// No task has taken the command before the timeout.
    #[error("not executed: no task takes commands for this key or shard now; `swimring status` says why")]
    NoTask,
    /// See [`Live::mailbox`](crate::Live::mailbox).
    #[error("not executed: the task's mailbox is full (`Live::mailbox`)")]
    MailboxFull,
    /// See [`Live::at_most`](crate::Live::at_most).
    #[error("not executed: the owner has reached its limit of tasks (`Live::at_most`)")]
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

impl LiveError {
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
    use axum::http::StatusCode;
    use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
    use axum::response::{IntoResponse, Response};

    use super::{CallError, LiveError, Why};

    impl LiveError {
        /// The status, a word for programs, and a sentence for people.
        fn describe(&self) -> (StatusCode, &'static str, &'static str) {
            match self {
                _ if !self.is_not_executed() => {
                    (StatusCode::BAD_GATEWAY, "no_answer", "The command may have run, and has no valid reply.")
                }
                Self::Call(CallError::NotExecuted(proof)) if matches!(proof.why(), Why::Invalid(_)) => {
                    (StatusCode::BAD_REQUEST, "invalid", "The key is empty, or the key or the command is too long.")
                }
                Self::Invalid(_) => (
                    StatusCode::INTERNAL_SERVER_ERROR,
                    "unknown_command",
                    "The application does not know this command.",
                ),
                Self::Refused(_) => (StatusCode::CONFLICT, "refused", "The application has refused the command."),
                Self::Busy | Self::MailboxFull | Self::TooManyTasks => {
                    (StatusCode::SERVICE_UNAVAILABLE, "busy", "The application is too busy at the moment.")
                }
                _ => {
                    (StatusCode::SERVICE_UNAVAILABLE, "unavailable", "The application is not available at the moment.")
                }
            }
        }
    }

    impl IntoResponse for LiveError {
        fn into_response(self) -> Response {
            let (status, kind, detail) = self.describe();
            let problem = serde_json::json!({
                "status": status.as_u16(),
                "title": status.canonical_reason(),
                "detail": detail,
                "kind": kind,
                "outcome": if self.is_not_executed() { "not_executed" } else { "unknown" },
            });
            let headers = [(CONTENT_TYPE, "application/problem+json"), (CACHE_CONTROL, "no-store")];
            let retry = (status == StatusCode::SERVICE_UNAVAILABLE).then_some([(RETRY_AFTER, "1")]);
            // A layer can log the error.
            (status, headers, retry, axum::Extension(self), format!("{problem}\n")).into_response()
        }
    }
}
