//! What is sent to the other process, and what comes back.

use std::borrow::Cow;
use std::sync::Arc;

use swimring_forwarder::NeverSent;
use swimring_forwarder::wire::{CallHeader, Refusal, Scope};
use swimring_membership::codec::Blob;
use swimring_membership::{Instant, NodeId};

use crate::backlog::Large;

/// The content of a call, which is the same in all its attempts. `B` holds bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Payload<B> {
    /// The name of the service.
    pub service: Cow<'static, str>,
    /// The key.
    pub key: B,
    /// The request, or its beginning if the call is `duplex`.
    pub body: B,
    /// The members at which the call may run.
    pub scope: Scope,
    /// Data for observability, such as a trace context. At most
    /// [`CONTEXT_BYTES_MAX`](swimring_forwarder::wire::CONTEXT_BYTES_MAX).
    pub context: B,
    /// Whether the call streams: more request chunks follow once the handler has begun, and several answer chunks come
    /// back.
    pub duplex: bool,
}

/// An attempt to send, before it has a number and a deadline on the other's clock.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Outbound<B> {
    /// The content of the call.
    pub payload: Arc<Payload<B>>,
    /// The deadline on this process's clock.
    pub deadline: Instant,
    /// Whether the call may run more than once.
    pub idempotent: bool,
    /// 1 for the first process that is asked, 2 for the owner that it has named.
    pub hop: u8,
    /// The member record by which the previous process refused the call.
    pub record: Option<Blob>,
}

/// What a frame from the other process means. `T` is the caller's token of an attempt, `P` holds the frame's body.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Arrival<'a, T, P> {
    /// The other process calls this one.
    Call(CallHeader<'a>, P),
    /// The other process ran an attempt of this one: the answer or the handler's error, and the fence.
    Ran(T, Result<P, P>, u64),
    /// The other process refused an attempt of this one. It may have named the owner, and the member record that decides
    /// so.
    Refused(T, Refusal, Option<NodeId>, Option<Blob>),
    /// The other process no longer waits for the attempt with this number.
    Cancel(u64),
    /// The other process has begun this attempt, and expects the further request chunks.
    Begun(u64),
    /// The other process is leaving and accepts no more calls. These attempts were not sent.
    Goodbye(Vec<(T, NeverSent)>),
    /// Nothing that the driver has to handle.
    Nothing,
}

/// Attempts that end without an answer, because their connection has ended or their deadline has passed.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CutOff<T> {
    /// These were handed to the transport, so they may have run.
    pub lost: Vec<T>,
    /// These were not handed to the transport, and will not be.
    pub unsent: Vec<(T, NeverSent)>,
}

/// The beginning of a streaming attempt. The driver writes it on a stream of its own.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Opening<B> {
    /// The attempt's number.
    pub seq: u64,
    /// The encoded header, and the body.
    pub frame: Large<B>,
}
