//! What a client gets when no instance has answered: a page for people, or JSON for programs. Each says whether the request may have run.

use bytes::Bytes;
use hyper::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, Response, StatusCode};

use super::headers::Protocol;

pub(crate) const OUTCOME: HeaderName = HeaderName::from_static("x-swimring-outcome");

/// Why the proxy sends an error of its own.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Problem {
    LongHead,
    BareLineFeed,
    UnclearLength,
    Host,
    Target,
    LongKey,
    Method,
    Loop,
    ClientLimit,
    NoInstance,
    /// With the reason.
    NotReady(&'static str),
    Busy,
    // After the following ones, the request may have run.
    BrokenBody,
    SlowBody,
    NoAnswer,
    LateAnswer,
}

struct Description {
    status: StatusCode,
    /// A word for programs.
    kind: &'static str,
    /// A sentence for people.
    sentence: &'static str,
}

impl Problem {
    pub(crate) fn may_have_run(self) -> bool {
        matches!(self, Self::BrokenBody | Self::SlowBody | Self::NoAnswer | Self::LateAnswer)
    }

    /// Whether the request is at fault. The rest of its connection cannot be trusted then.
    pub(crate) fn is_client_fault(self) -> bool {
        self.describe().status.is_client_error() || self == Self::Method
    }

    /// A word for programs.
    pub(crate) fn kind(self) -> &'static str {
        self.describe().kind
    }

    fn describe(self) -> Description {
        let bad = StatusCode::BAD_REQUEST;
        let (status, kind, sentence) = match self {
            Self::LongHead => (
                StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                "head_too_long",
                "The head of the request has more than 64 KiB. Deleting the cookies of this site may help.",
            ),
            Self::BareLineFeed => (bad, "line_end", "A line of the request does not end with CR LF."),
            Self::UnclearLength => {
                (bad, "body_length", "A request may have one Content-Length, or Transfer-Encoding: chunked.")
            }
            Self::Host => (bad, "host", "The request needs exactly one valid Host."),
            Self::Target => (bad, "target", "The target of the request is not a path."),
            Self::LongKey => (bad, "key_too_long", "The key in the request has more than 1,024 bytes."),
            Self::Method => (StatusCode::NOT_IMPLEMENTED, "method", "This server does not take CONNECT."),
            Self::Loop => (StatusCode::LOOP_DETECTED, "loop", "The request has come back to this site too often."),
            Self::ClientLimit => {
                (StatusCode::TOO_MANY_REQUESTS, "client_limit", "Your address has too many requests at once.")
            }
            Self::NoInstance => {
                (StatusCode::SERVICE_UNAVAILABLE, "no_instance", "The application is not available at the moment.")
            }
            Self::NotReady(reason) => (StatusCode::SERVICE_UNAVAILABLE, "no_instance", reason),
            Self::Busy => (
                StatusCode::SERVICE_UNAVAILABLE,
                "busy",
                "The application is too busy, or cannot be reached at the moment.",
            ),
            Self::BrokenBody => (bad, "body_broken", "The body of the request is incomplete or not valid."),
            Self::SlowBody => {
                (StatusCode::REQUEST_TIMEOUT, "body_too_slow", "The body of the request has stopped arriving.")
            }
            Self::NoAnswer => (StatusCode::BAD_GATEWAY, "no_answer", "The application has given no valid answer."),
            Self::LateAnswer => {
                (StatusCode::GATEWAY_TIMEOUT, "answer_too_late", "The application has not answered in time.")
            }
        };
        Description { status, kind, sentence }
    }

    /// The error response. It repeats nothing that the client has sent.
    pub(crate) fn response<B: From<Bytes>>(self, format: ErrorFormat) -> Response<B> {
        let Description { status, kind, sentence } = self.describe();
        let is_transient = matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS);
        let outcome = if self.may_have_run() { "unknown" } else { "not_executed" };
        let advice = if self.may_have_run() {
            "Your request may have been carried out. Check that before you send it again."
        } else if is_transient {
            "Your request was not carried out. Please try again in a moment."
        } else {
            "Your request was not carried out."
        };
        let detail = match self {
            Self::NotReady(_) => format!("This instance is not ready, because {sentence}."),
            _ => sentence.to_owned(),
        };
        let code = status.as_u16();
        let title = status.canonical_reason().unwrap_or_default();
        let (content_type, body) = match format {
            ErrorFormat::Page => {
                let page = include_str!("page.html").replace("{title}", &format!("{code} {title}"));
                ("text/html; charset=utf-8", page.replace("{sentence}", &detail).replace("{advice}", advice))
            }
            ErrorFormat::Json => {
                let problem = serde_json::json!({ "status": code, "title": title, "detail": detail, "kind": kind, "outcome": outcome });
                ("application/problem+json", format!("{problem}\n"))
            }
            ErrorFormat::Grpc => ("application/grpc", String::new()),
        };
        let mut response = Response::new(B::from(Bytes::from(body)));
        let mut set = |name, value| _ = response.headers_mut().insert(name, HeaderValue::from_static(value));
        set(CONTENT_TYPE, content_type);
        set(CACHE_CONTROL, "no-store");
        set(OUTCOME, outcome);
        if is_transient {
            set(RETRY_AFTER, "1");
        }
        if format == ErrorFormat::Grpc {
            // UNKNOWN and UNAVAILABLE. Clients would take a 502 for the latter, which they may repeat.
            set(HeaderName::from_static("grpc-status"), if self.may_have_run() { "2" } else { "14" });
            set(HeaderName::from_static("grpc-message"), sentence);
        } else {
            *response.status_mut() = status;
        }
        response
    }
}

/// The format of error responses that a client can read.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) enum ErrorFormat {
    Page,
    /// As in RFC 9457.
    Json,
    Grpc,
}

impl ErrorFormat {
    pub(crate) fn of(protocol: Protocol, headers: &HeaderMap) -> Self {
        let is_html =
            |accepted: &HeaderValue| accepted.as_bytes().windows(9).any(|part| part.eq_ignore_ascii_case(b"text/html"));
        match protocol {
            Protocol::Grpc => Self::Grpc,
            _ if headers.get(ACCEPT).is_some_and(is_html) => Self::Page,
            _ => Self::Json,
        }
    }
}
