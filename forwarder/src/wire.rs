//! The frames of calls and replies.
//!
//! A frame consists of: the length of the rest (4 bytes, little endian), kind (1), version (1), header length (2), header, body.
//! The body belongs to the application and is not interpreted. Frames of unknown kinds are skipped by their length. Frames with
//! a body of up to [`LANE_BODY_BYTES_MAX`] share a lane, which is a long-lived stream. A longer one has a stream of its own.
//!
//! # What a later release may change
//!
//! - **A new kind of frame** may be sent on a lane to every node, because releases that do not know it skip it. The stream of a
//!   single call carries only the kinds of 0.1.0, in their order.
//! - **A new field** is appended to a header and read with [`codec::decode_appended`]. Only nodes whose hello offers protocol
//!   version 2 or later skip fields that they do not know. 0.1.0 offers version 1: it refuses the frame and closes
//!   the connection.
//! - **A new value** of [`Refusal`] or [`Scope`] must not be sent to a node that may not know it. Every release refuses such a
//!   frame, because it cannot tell how long the value is.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Malformed, Slice};
use swimring_membership::{Instant, NodeId};

/// The version in the prefix of every frame. It is independent of the versions in a hello.
pub const VERSION: u8 = 1;
/// The length of a frame's prefix, in bytes.
pub const PREFIX_BYTES: usize = 8;
/// The longest header, in bytes. It has room for the longest key, a member record, and the other fields.
pub const HEADER_BYTES_MAX: usize = 8 * 1_024;
/// The length that is reserved for a header. Most are shorter.
const USUAL_HEADER_BYTES: usize = 64;
/// The longest body of a frame that shares a stream with others, in bytes. Frames behind a longer one would wait too
/// long.
pub const LANE_BODY_BYTES_MAX: usize = 64 * 1_024;
/// The longest name of a service, in bytes.
pub const SERVICE_BYTES_MAX: usize = 64;
/// The longest context of a call, in bytes.
pub const CONTEXT_BYTES_MAX: usize = 1_024;

/// Why a process refuses a call. The call has not run there.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Refusal {
    /// The process was stalled, and does not know yet whether other members have removed it in the meantime.
    #[error("the owner does not know yet whether it still is the owner")]
    Unconfirmed,
    /// The deadline had passed.
    #[error("the deadline had passed")]
    Expired,
    /// The process does not own the key.
    #[error("the members do not agree yet on who owns the key")]
    NotOwner,
    /// The process has reached a limit of its running calls.
    #[error("the owner is overloaded")]
    Overloaded {
        /// When to retry, in milliseconds. Estimated from how soon calls have ended there lately.
        retry_after_ms: u32,
    },
    /// The process has no such service.
    #[error("the owner has no such service")]
    NoService,
    /// The key or the body violates a limit. The caller is at fault.
    #[error("the call breaks a limit")]
    Invalid,
}

impl Refusal {
    /// Whether the refusal is transient: a retry a little later may succeed.
    pub fn is_passing(self) -> bool {
        match self {
            Self::Unconfirmed | Self::NotOwner | Self::Overloaded { .. } => true,
            Self::Expired | Self::NoService | Self::Invalid => false,
        }
    }
}

/// The members at which a call may run.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Scope {
    /// The owner of the key.
    #[default]
    Owner,
    /// Any one of this many first owners of the key.
    Owners(u8),
    /// Any member.
    Members,
}

/// The header of a call. Borrows from the bytes of its frame, or from the values to send.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallHeader<'a> {
    /// The number of the attempt. Each caller numbers its attempts at each process.
    pub seq: u64,
    /// The lowest number that the caller still waits for.
    pub floor: u64,
    /// The process that the call is meant for.
    pub process_id: u64,
    /// The time until which the call may begin, in nanoseconds of the receiver's clock as the caller estimates it.
    pub deadline: u64,
    /// The largest possible error of that estimate, in microseconds.
    pub error_us: u32,
    /// 1 for the first process that is asked, 2 for the owner that it has named.
    pub hop: u8,
    /// The name of the service.
    pub service: &'a str,
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The member record by which the previous process refused the call.
    #[serde(borrow)]
    pub record: Option<Slice<'a>>,
    /// The members at which the call may run.
    pub scope: Scope,
    /// Data for observability, such as a trace context.
    #[serde(borrow)]
    pub context: Slice<'a>,
}

impl CallHeader<'_> {
    /// The latest time at which the call may begin, on the receiver's clock. Includes the possible error of the estimate,
    /// so that a call is not refused too early.
    pub fn latest(&self) -> Instant {
        Instant::from_nanos(self.deadline) + Duration::from_micros(u64::from(self.error_us))
    }
}

/// The approximate length of a frame with a body of this length, in bytes.
pub const fn usual_frame_bytes(body_bytes: usize) -> usize {
    PREFIX_BYTES + USUAL_HEADER_BYTES + body_bytes
}

/// A frame without its body.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Frame<'a> {
    /// Run this call. The body is the request.
    Call(CallHeader<'a>),
    /// The handler ran. The body is its answer.
    Ok {
        /// The number of the attempt.
        seq: u64,
        /// The fence under which the owner holds the key.
        fence: u64,
    },
    /// The handler ran and failed. The body is its error.
    Executed {
        /// The number of the attempt.
        seq: u64,
        /// The fence under which the owner holds the key.
        fence: u64,
    },
    /// The call did not run.
    Refused {
        /// The number of the attempt.
        seq: u64,
        /// The reason.
        why: Refusal,
        /// The owner of the key, if that is another member.
        owner: Option<NodeId>,
        /// The member record that decides so.
        record: Option<Blob>,
    },
    /// The caller no longer waits for this attempt.
    Cancel {
        /// The number of the attempt.
        seq: u64,
    },
    /// Asks what the receiver's clock shows.
    Clock {
        /// The sender's clock, in nanoseconds.
        sent: u64,
    },
    /// Answers [`Clock`](Self::Clock).
    ClockIs {
        /// The `sent` of the question.
        sent: u64,
        /// The clock of the process that answers, in nanoseconds.
        clock: u64,
    },
    /// The sender is leaving and accepts no more calls. A receiver that has all its answers closes the connection.
    Goodbye,
    /// The handler of a streaming call has begun, so the caller can send further request chunks. Only on the stream of
    /// that call.
    Begun {
        /// The number of the attempt.
        seq: u64,
    },
    /// The body is the next chunk of a streaming call, in either direction. An empty one is the last. Only on the stream
    /// of that call.
    Piece,
}

impl<'a> Frame<'a> {
    /// Appends the frame, including its `body`.
    pub fn encode(&self, body: &[u8], out: &mut Vec<u8>) {
        out.reserve(usual_frame_bytes(body.len()));
        self.encode_head(body.len(), out);
        out.extend_from_slice(body);
    }

    /// Appends the prefix and the header of a frame whose body has this length.
    pub fn encode_head(&self, body_bytes: usize, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0; PREFIX_BYTES]);
        let kind = match self {
            Self::Call(header) => put(1, header, out),
            Self::Ok { seq, fence } => put(2, &(seq, fence), out),
            Self::Executed { seq, fence } => put(3, &(seq, fence), out),
            Self::Refused { seq, why, owner, record } => put(4, &(seq, why, owner, record), out),
            Self::Cancel { seq } => put(5, seq, out),
            Self::Clock { sent } => put(6, sent, out),
            Self::ClockIs { sent, clock } => put(7, &(sent, clock), out),
            Self::Goodbye => put(8, &(), out),
            Self::Begun { seq } => put(9, seq, out),
            Self::Piece => put(10, &(), out),
        };
        write_prefix(kind, start, body_bytes, out);
    }

    /// The length of the frame that begins with `bytes`. `None` if its prefix is not complete yet.
    ///
    /// # Errors
    /// If the prefix is malformed, or announces a header that is too long or a body longer than `body_max`.
    pub fn length(bytes: &[u8], body_max: usize) -> Result<Option<usize>, Malformed> {
        let Some(prefix) = bytes.first_chunk() else {
            return Ok(None);
        };
        let prefix = Prefix::read(prefix, body_max)?;
        Ok(Some(PREFIX_BYTES + prefix.header_bytes + prefix.body_bytes))
    }

    /// Decodes one whole frame. Returns it with its body, or `None` if its kind is unknown and it has to be skipped.
    ///
    /// # Errors
    /// If the bytes are not a frame. The peer is at fault.
    pub fn decode(bytes: &'a [u8]) -> Result<Option<(Self, &'a [u8])>, Malformed> {
        let (prefix, header, body) = Prefix::split(bytes)?;
        Ok(prefix.frame(header)?.map(|frame| (frame, body)))
    }
}

/// The first frame of a long stream. Only for members with [`LONG_STREAMS`](swimring_membership::Formats::LONG_STREAMS): earlier
/// releases close the connection.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct StreamHeader<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The members at which the stream may end.
    pub scope: Scope,
    /// After how long without data the stream is cut off, in milliseconds.
    pub idle_ms: u32,
    /// How long the stream may continue once it has been asked to end, in milliseconds.
    pub drain_ms: u32,
}

impl<'a> StreamHeader<'a> {
    const KIND: u8 = 11;

    /// The whole frame.
    pub fn encode(&self) -> Vec<u8> {
        encode_without_body(Self::KIND, self)
    }

    /// Decodes the header of a frame. `None` if the frame has another kind.
    ///
    /// # Errors
    /// If the header is malformed. The peer is at fault.
    pub fn decode(prefix: &Prefix, header: &'a [u8]) -> Result<Option<Self>, Malformed> {
        (prefix.kind == Self::KIND).then(|| codec::decode_known_borrowed(header)).transpose()
    }
}

/// The first frame of an exchange, which is a stream for one request without a deadline. Only for members with
/// [`EXCHANGES`](swimring_membership::Formats::EXCHANGES): earlier releases close the connection.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ExchangeHeader<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// Whether the request follows only once the other end has shown that it is alive.
    pub asks_first: bool,
}

impl<'a> ExchangeHeader<'a> {
    const KIND: u8 = 12;

    /// The header of an exchange with the owner of `key`.
    pub fn new(service: &'a str, key: &'a [u8], asks_first: bool) -> Self {
        Self { service, key: Slice(key), asks_first }
    }

    /// The whole frame.
    pub fn encode(&self) -> Vec<u8> {
        encode_without_body(Self::KIND, self)
    }

    /// Decodes the header of a frame. `None` if the frame has another kind.
    ///
    /// # Errors
    /// If the header is malformed. The peer is at fault.
    pub fn decode(prefix: &Prefix, header: &'a [u8]) -> Result<Option<Self>, Malformed> {
        (prefix.kind == Self::KIND).then(|| codec::decode_known_borrowed(header)).transpose()
    }
}

/// The reply to an attempt that may have had an effect, and must not be acknowledged. It is sent on a lane. Earlier
/// releases skip it, and wait until the call's deadline.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InDoubt {
    /// The number of the attempt.
    pub seq: u64,
}

impl InDoubt {
    const KIND: u8 = 13;

    /// The reply to the attempt with this number.
    pub fn new(seq: u64) -> Self {
        Self { seq }
    }

    /// The whole frame.
    pub fn encode(&self) -> Vec<u8> {
        encode_without_body(Self::KIND, self)
    }

    /// Decodes a whole frame. `None` if it has another kind.
    ///
    /// # Errors
    /// If the frame is malformed. The peer is at fault.
    pub fn decode(frame: &[u8]) -> Result<Option<Self>, Malformed> {
        let (prefix, header, _) = Prefix::split(frame)?;
        (prefix.kind == Self::KIND).then(|| codec::decode_known(header)).transpose()
    }
}

fn encode_without_body(kind: u8, header: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::with_capacity(usual_frame_bytes(0));
    out.resize(PREFIX_BYTES, 0);
    codec::encode(header, &mut out);
    write_prefix(kind, 0, 0, &mut out);
    out
}

/// What precedes the header of a frame: lengths, kind and version.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Prefix {
    kind: u8,
    /// The length of the header, in bytes.
    pub header_bytes: usize,
    /// The length of the body, in bytes.
    pub body_bytes: usize,
}

impl Prefix {
    /// Decodes a prefix.
    ///
    /// # Errors
    /// If it is malformed, has another version, or announces a header that is too long or a body longer than `body_max`.
    pub fn read(bytes: &[u8; PREFIX_BYTES], body_max: usize) -> Result<Self, Malformed> {
        let [a, b, c, d, kind, version, low, high] = *bytes;
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        if version != VERSION {
            return Err(Malformed::Version(version));
        }
        let header_bytes = usize::from(u16::from_le_bytes([low, high]));
        let body_bytes = length.checked_sub(PREFIX_BYTES - 4 + header_bytes).ok_or(Malformed::Truncated)?;
        if header_bytes > HEADER_BYTES_MAX || body_bytes > body_max {
            return Err(Malformed::TooLong);
        }
        Ok(Self { kind, header_bytes, body_bytes })
    }

    /// Splits one whole frame into its prefix, its header and its body.
    ///
    /// # Errors
    /// If the bytes are not exactly one frame.
    #[inline]
    pub fn split(bytes: &[u8]) -> Result<(Self, &[u8], &[u8]), Malformed> {
        let (prefix, rest) = bytes.split_first_chunk().ok_or(Malformed::Truncated)?;
        let prefix = Self::read(prefix, rest.len())?;
        let (header, body) = rest.split_at_checked(prefix.header_bytes).ok_or(Malformed::Truncated)?;
        if body.len() == prefix.body_bytes { Ok((prefix, header, body)) } else { Err(Malformed::Truncated) }
    }

    /// Decodes the header. `None` if the frame's kind is unknown and it has to be skipped.
    ///
    /// # Errors
    /// If the header is malformed. The peer is at fault.
    #[inline]
    pub fn frame<'a>(&self, header: &'a [u8]) -> Result<Option<Frame<'a>>, Malformed> {
        Ok(Some(match self.kind {
            1 => Frame::Call(call_header(header)?),
            2 => codec::decode_known(header).map(|(seq, fence)| Frame::Ok { seq, fence })?,
            3 => codec::decode_known(header).map(|(seq, fence)| Frame::Executed { seq, fence })?,
            4 => refused(header)?,
            5 => codec::decode_known(header).map(|seq| Frame::Cancel { seq })?,
            6 => codec::decode_known(header).map(|sent| Frame::Clock { sent })?,
            7 => codec::decode_known(header).map(|(sent, clock)| Frame::ClockIs { sent, clock })?,
            8 => codec::decode_known(header).map(|()| Frame::Goodbye)?,
            9 => codec::decode_known(header).map(|seq| Frame::Begun { seq })?,
            10 => codec::decode_known(header).map(|()| Frame::Piece)?,
            _ => return Ok(None),
        }))
    }
}

/// Fills in the prefix at `start`, which the header follows.
#[inline]
fn write_prefix(kind: u8, start: usize, body_bytes: usize, out: &mut [u8]) {
    let header = out.len() - start - PREFIX_BYTES;
    assert!(header <= HEADER_BYTES_MAX, "every field of a header is limited");
    let length = u32::try_from(out.len() - start - 4 + body_bytes).expect("bodies are limited far below 4 GiB");
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    out[start + 4] = kind;
    out[start + 5] = VERSION;
    out[start + 6..start + 8].copy_from_slice(&(header as u16).to_le_bytes());
}

fn put<T: Serialize>(kind: u8, header: &T, out: &mut Vec<u8>) -> u8 {
    codec::encode(header, out);
    kind
}

fn refused(bytes: &[u8]) -> Result<Frame<'static>, Malformed> {
    let (seq, why, owner, record): (_, _, _, Option<Blob>) = codec::decode_known(bytes)?;
    if record.as_ref().is_some_and(|record| record.0.len() > swimring_membership::RECORD_BYTES_MAX) {
        return Err(Malformed::OutOfRange("record"));
    }
    Ok(Frame::Refused { seq, why, owner, record })
}

fn call_header(bytes: &[u8]) -> Result<CallHeader<'_>, Malformed> {
    let header: CallHeader<'_> = codec::decode_known_borrowed(bytes)?;
    if header.service.len() > SERVICE_BYTES_MAX {
        return Err(Malformed::OutOfRange("service"));
    }
    if header.key.0.len() > swimring_ring::KEY_BYTES_MAX {
        return Err(Malformed::OutOfRange("key"));
    }
    if header.record.as_ref().is_some_and(|record| record.0.len() > swimring_membership::RECORD_BYTES_MAX) {
        return Err(Malformed::OutOfRange("record"));
    }
    if header.context.0.len() > CONTEXT_BYTES_MAX {
        return Err(Malformed::OutOfRange("context"));
    }
    Ok(header)
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn frames() -> Vec<Frame<'static>> {
        vec![
            Frame::Call(CallHeader {
                seq: 1,
                floor: 1,
                process_id: 9,
                deadline: 5_000_000_000,
                error_us: 200,
                hop: 1,
                service: "kv",
                key: Slice(b"user:42"),
                record: Some(Slice(&[1, 2, 3])),
                scope: Scope::Owners(3),
                context: Slice(b"00-1-2-01"),
            }),
            Frame::Ok { seq: 1, fence: 3 },
            Frame::Executed { seq: 1, fence: 3 },
            Frame::Refused { seq: 1, why: Refusal::NotOwner, owner: Some(NodeId::MAX), record: None },
            Frame::Cancel { seq: 1 },
            Frame::Clock { sent: 7 },
            Frame::ClockIs { sent: 7, clock: 8 },
            Frame::Goodbye,
            Frame::Begun { seq: 1 },
            Frame::Piece,
        ]
    }

    #[test]
    fn frames_round_trip_with_their_bodies() {
        for frame in frames() {
            let mut bytes = Vec::new();
            frame.encode(b"body", &mut bytes);
            assert_eq!(Frame::length(&bytes, 100), Ok(Some(bytes.len())));
            assert_eq!(Frame::decode(&bytes), Ok(Some((frame, &b"body"[..]))));
        }
    }

    #[test]
    fn truncated_and_corrupted_frames_cause_no_panic() {
        for frame in frames() {
            let mut bytes = Vec::new();
            frame.encode(b"body", &mut bytes);
            for end in 0..bytes.len() {
                assert!(Frame::decode(&bytes[..end]).is_err());
            }
            for at in 0..bytes.len() {
                for bit in 0..8 {
                    let mut flipped = bytes.clone();
                    flipped[at] ^= 1 << bit;
                    let _ = Frame::decode(&flipped);
                    let _ = Frame::length(&flipped, 100);
                }
            }
        }
    }

    #[test]
    fn frames_that_violate_a_limit_are_refused() {
        assert_eq!(Frame::length(&[255, 255, 255, 255, 1, VERSION, 0, 0], 1_000), Err(Malformed::TooLong));
        let Frame::Call(header) = frames().remove(0) else { unreachable!("the first one is a call") };
        let long = CallHeader { key: Slice(&[0; swimring_ring::KEY_BYTES_MAX + 1]), ..header };
        let mut bytes = Vec::new();
        Frame::Call(long).encode(b"", &mut bytes);
        assert_eq!(Frame::decode(&bytes), Err(Malformed::OutOfRange("key")));
    }

    #[test]
    fn a_reply_in_doubt_keeps_its_bytes_and_is_skipped_as_a_frame() {
        let bytes = InDoubt::new(7).encode();
        assert_eq!(bytes, [5, 0, 0, 0, 13, VERSION, 1, 0, 7]);
        assert_eq!(InDoubt::decode(&bytes), Ok(Some(InDoubt::new(7))));
        assert_eq!(Frame::decode(&bytes), Ok(None));
    }

    #[test]
    fn an_unknown_kind_is_skipped_and_another_version_is_refused() {
        let mut bytes = Vec::new();
        Frame::Goodbye.encode(b"", &mut bytes);
        bytes[4] = 99;
        assert_eq!(Frame::decode(&bytes), Ok(None));
        bytes[5] = 2;
        assert_eq!(Frame::decode(&bytes), Err(Malformed::Version(2)));
    }
}
