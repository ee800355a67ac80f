//! How an HTTP client learns of a failed call, command or operation on a map. A response has no texts of the application.

pub use axum_core::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use swimring_forwarder::Why;

use crate::typed::CallError;

#[derive(Copy, Clone)]
#[non_exhaustive]
pub enum Problem {
    NoAnswer,
    Failed,
    Invalid,
    UnknownCommand,
    Mistake,
    Refused,
    Conflict,
    NoValue,
    Full,
    Busy,
    Unavailable,
}

impl Problem {
    pub fn of_call(error: &CallError) -> Self {
        match error {
            CallError::Executed(_) => Self::Failed,
            CallError::NotExecuted(proof) if matches!(proof.why(), Why::Invalid(_)) => Self::Invalid,
            CallError::NotExecuted(_) => Self::Unavailable,
            CallError::Unknown(_) | CallError::Undecodable => Self::NoAnswer,
        }
    }

    /// The status, a word for programs, and a sentence for people.
    fn describe(self) -> (u16, &'static str, &'static str) {
        match self {
            Self::NoAnswer => (502, "no_answer", "The command may have run, and has no valid reply."),
            Self::Failed => (500, "failed", "The command has run, and has failed."),
            Self::Invalid => (400, "invalid", "The key is empty, or the key or the command is too long."),
            Self::UnknownCommand => (500, "unknown_command", "The application does not know this command."),
            Self::Mistake => (500, "mistake", "The application cannot carry out this command."),
            Self::Refused => (409, "refused", "The application has refused the command."),
            Self::Conflict => (409, "conflict", "Another request has changed the value."),
            Self::NoValue => (404, "no_value", "The key has no value."),
            Self::Full => (507, "full", "The application has no room for the value."),
            Self::Busy => (503, "busy", "The application is too busy at the moment."),
            Self::Unavailable => (503, "unavailable", "The application is not available at the moment."),
        }
    }

    fn outcome(self) -> &'static str {
        match self {
            Self::NoAnswer => "unknown",
            Self::Failed => "executed",
            _ => "not_executed",
        }
    }

    /// The error becomes an extension of the response, so that a layer can log it.
    pub fn respond(self, error: impl Clone + Send + Sync + 'static) -> Response {
        let (status, kind, detail) = self.describe();
        let status = StatusCode::from_u16(status).expect("it has three digits");
        let problem = serde_json::json!({
            "status": status.as_u16(),
            "title": status.canonical_reason(),
            "detail": detail,
            "kind": kind,
            "outcome": self.outcome(),
        });
        let headers = [(CONTENT_TYPE, "application/problem+json"), (CACHE_CONTROL, "no-store")];
        let retry = (status == StatusCode::SERVICE_UNAVAILABLE).then_some([(RETRY_AFTER, "1")]);
        let mut response = (status, headers, retry, format!("{problem}\n")).into_response();
        response.extensions_mut().insert(error);
        response
    }
}

impl IntoResponse for CallError {
    fn into_response(self) -> Response {
        Problem::of_call(&self).respond(self)
    }
}
