//! Streams between nodes that last for as long as they are used.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::Why;
use swimring_forwarder::wire::{SERVICE_BYTES_MAX, Scope, StreamHeader};
use swimring_membership::NodeId;
use swimring_membership::codec::Slice;
use swimring_ring::KEY_BYTES_MAX;

use super::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, Host};
use crate::bodies::LongStream;

/// Where to open a long stream, and its limits. See `Swimring::open_stream`.
#[derive(Clone, Debug)]
#[must_use]
pub struct StreamRequest {
    service: Cow<'static, str>,
    key: Bytes,
    at: Option<NodeId>,
    timeout: Duration,
    idle: Duration,
    drain: Duration,
}

impl StreamRequest {
    /// A stream to `service` at the owner of `key`, which has 1 to 1,024 bytes.
    pub fn new(service: impl Into<Cow<'static, str>>, key: impl Into<Bytes>) -> Self {
        let idle = Duration::from_secs(300);
        let drain = Duration::from_secs(5);
        Self { service: service.into(), key: key.into(), at: None, timeout: CALL_TIMEOUT, idle, drain }
    }

    /// Opens the stream to this member, whichever owns the key. Needs `Builder::stream_service_everywhere`.
    pub fn at(self, member: NodeId) -> Self {
        Self { at: Some(member), ..self }
    }

    /// How long opening may take, at most 5 min. Default: 5 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(CALL_TIMEOUT_MAX), ..self }
    }

    /// After how long without data in either direction the stream is cut off, at most 49 days. Default: 5 min.
    pub fn idle_timeout(self, idle: Duration) -> Self {
        Self { idle, ..self }
    }

    /// How long the stream may continue after [`LongStream::ending`], before it is cut off. A node that leaves waits that long for it,
    /// within its grace period. Default: 5 s.
    pub fn drain(self, drain: Duration) -> Self {
        Self { drain, ..self }
    }
}

impl Host {
    pub async fn open_stream(&self, request: StreamRequest) -> Result<LongStream, Why> {
        let StreamRequest { service, key, at, timeout, idle, drain } = request;
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) || service.len() > SERVICE_BYTES_MAX {
            return Err(Why::Invalid("a key has 1 to 1,024 bytes, and the name of a service at most 64"));
        }
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let scope = if at.is_some() { Scope::Members } else { Scope::Owner };
        let header =
            StreamHeader { service: &service, key: Slice(&key), scope, idle_ms: millis(idle), drain_ms: millis(drain) };
        self.0.calls.open_stream(header, at, timeout).await
    }
}
