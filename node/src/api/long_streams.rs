//! Streams between nodes that last for as long as they are used.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::Why;
use swimring_forwarder::wire::{SERVICE_BYTES_MAX, Scope, StreamHeader};
use swimring_membership::NodeId;
use swimring_membership::codec::Slice;
use swimring_ring::KEY_BYTES_MAX;

use super::builder::Builder;
use super::node::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, Swimring};
use crate::runtime::calls::long_streams::StreamService;
use crate::runtime::streaming::LongStream;

/// Where to open a long stream, and its limits. See [`Swimring::open_stream`].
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
        let (idle, drain) = (Duration::from_secs(300), Duration::from_secs(5));
        Self { service: service.into(), key: key.into(), at: None, timeout: CALL_TIMEOUT, idle, drain }
    }

    /// Opens the stream to this member, whichever owns the key. Needs [`Builder::stream_service_everywhere`].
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

    /// How long the stream may go on after [`LongStream::ending`], before it is cut off. A node that leaves waits so long for it,
    /// within its grace period. Default: 5 s.
    pub fn drain(self, drain: Duration) -> Self {
        Self { drain, ..self }
    }
}

impl Swimring {
    /// Opens a stream of bytes in both directions, without a deadline. The other node accepts it only if it owns the key.
    ///
    /// # Errors
    /// Why no stream was opened in time. [`Why::Overloaded`] if this node has [`LONG_STREAMS_MAX`](crate::LONG_STREAMS_MAX) (32,768) open
    /// to that node, or 65,536 in all.
    pub async fn open_stream(&self, request: StreamRequest) -> Result<LongStream, Why> {
        let StreamRequest { service, key, at, timeout, idle, drain } = request;
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) || service.len() > SERVICE_BYTES_MAX {
            return Err(Why::Invalid("a key has 1 to 1,024 bytes, and the name of a service at most 64"));
        }
        let [idle_ms, drain_ms] = [idle, drain].map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        let scope = if at.is_some() { Scope::Members } else { Scope::Owner };
        let header = StreamHeader { service: &service, key: Slice(&key), scope, idle_ms, drain_ms };
        self.0.calls.open_stream(header, at, timeout).await
    }
}

impl Builder {
    /// Registers a handler for the long streams to keys that this node owns. Each runs in a task of its own. `name` follows the rules
    /// of [`service`](Self::service).
    pub fn stream_service<F>(self, name: &str, handler: impl Fn(LongStream) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_stream_service(name, StreamService::new(false, handler))
    }

    /// Like [`stream_service`](Self::stream_service), also for streams to this member ([`StreamRequest::at`]).
    pub fn stream_service_everywhere<F>(
        self,
        name: &str,
        handler: impl Fn(LongStream) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_stream_service(name, StreamService::new(true, handler))
    }

    fn add_stream_service(mut self, name: &str, service: StreamService) -> Self {
        let replaced = self.stream_services.insert(name.into(), service);
        self.check_service_name(name, replaced.is_some())
    }
}
