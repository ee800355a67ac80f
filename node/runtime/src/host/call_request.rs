//! A keyed call as applications describe it.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use swimring_ring::KeyHash;

use crate::bodies::{BodyReader, BodyWriter, DuplexCall};
use crate::calls::{CALL_TIMEOUT_MAX, CallOptions};

/// The default timeout of a call.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A keyed call: a service, a key, a body, and options. Make it with `Swimring::call`.
#[derive(Clone, Debug)]
pub struct CallRequest {
    pub(crate) options: CallOptions,
}

impl CallRequest {
    /// A call of `service` for `key`. By default it is not [idempotent](Self::idempotent) and has a
    /// [timeout](Self::timeout) of 5 s (`CALL_TIMEOUT`).
    ///
    /// The service name has at most 64 bytes, the key 1 to 1,024 bytes, and the body at most 16 MiB unless
    /// `Builder::limits` says otherwise. A call that breaks a limit ends as
    /// [`NotExecuted`](swimring_forwarder::NotExecuted).
    pub fn new(service: impl Into<Cow<'static, str>>, key: impl Into<Bytes>, body: impl Into<Bytes>) -> Self {
        Self { options: CallOptions::new(service, key, body, CALL_TIMEOUT) }
    }

    /// Sets the key's hash, so that it is not computed again. It must come from `Swimring::hash` for the same key:
    /// another hash sends the call to the wrong owner. Builds with debug assertions panic in that case.
    #[must_use]
    pub fn hashed(mut self, hash: KeyHash) -> Self {
        self.options.hash = Some(hash);
        self
    }

    /// How long to wait for the outcome, retries included. Default: 5 s (`CALL_TIMEOUT`). Longer values are cut to
    /// 5 min (`CALL_TIMEOUT_MAX`).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout.min(CALL_TIMEOUT_MAX);
        self
    }

    /// Metadata for the handler, such as a trace context. Default: empty, or with the feature `traces` the current
    /// `traceparent`, and a second line if there is a `tracestate` or baggage. At most
    /// [`CONTEXT_BYTES_MAX`](swimring_forwarder::wire::CONTEXT_BYTES_MAX) (1,024) bytes.
    #[must_use]
    pub fn context(mut self, context: impl Into<Bytes>) -> Self {
        self.options.payload.context = context.into();
        self
    }

    /// Makes this a duplex call: both sides stream more bytes while the handler runs. Use the writer and the reader
    /// while `Swimring::call` is awaited, not after it. A writer waits while the reader at the other end is behind.
    /// The call's own body opens the call and has at most 64 KiB.
    ///
    /// `Swimring::call` returns the outcome only after everything that the handler wrote has been read, or the
    /// reader was dropped.
    ///
    /// Streamed bytes go to one handler only. Once that has started, a lost connection ends the call as `Unknown`,
    /// even if the call is [idempotent](Self::idempotent).
    ///
    /// A duplex call can be made once; a clone of it counts as the same call. At most
    /// `DUPLEX_MAX` (16) are in flight from one node to another; further ones wait.
    #[must_use]
    pub fn duplex(mut self) -> (Self, BodyWriter, BodyReader) {
        let (call, writer, reader) = DuplexCall::new();
        self.options.duplex = Some(call);
        self.options.payload.duplex = true;
        (self, writer, reader)
    }

    /// Allows the call to run more than once. It is then retried after a lost connection, when it may already have
    /// run. By default such a call ends as `Unknown`.
    #[must_use]
    pub fn idempotent(mut self) -> Self {
        self.options.idempotent = true;
        self
    }
}
