//! A command on its way to the task of a key or a shard, and what comes back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_membership::{Instant, codec};
use swimring_runtime::typed::format::Format;
use tokio::sync::{mpsc, oneshot};

use super::shards::ShardId;
use crate::handover::mailbox::{ActorId, Overload, Posted};

/// The head of a request. 0.1.4 has the first two variants, and answers the others with [`Verdict::UnknownCommand`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum RequestHead {
    /// A command in bincode follows.
    ForKey,
    ForShard(ShardId),
    Command(Envelope),
    /// Asks which actors this one waits for.
    Blockers(Option<ShardId>),
}

/// What travels with a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Envelope {
    pub shard: Option<ShardId>,
    /// Of the command, and so of its reply and its events.
    pub format: Format,
    /// A stream has no deadline of its own.
    pub timeout: Duration,
    /// The actor that waits for the reply.
    pub sender: Option<ActorId>,
    /// The time of day of an alarm, since 1970.
    pub not_before: Option<Duration>,
}

/// Decides whether a task gets an invocation, or its sender takes it back.
#[derive(Clone, Debug, Default)]
pub struct Ticket(Arc<AtomicBool>);

impl Ticket {
    /// True for the first caller only.
    pub fn redeem(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }
}

/// A command in a mailbox. If it is dropped, it has not run, and its sender gets [`Verdict::Moved`].
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Invocation {
    pub key: Bytes,
    pub body: Bytes,
    pub format: Format,
    pub deadline: Instant,
    pub reply_by: Instant,
    pub is_from_actor: bool,
    pub is_forwarded: bool,
    /// Of its trace.
    pub context: Bytes,
    pub ticket: Ticket,
    pub reply: oneshot::Sender<Result<Vec<u8>, Verdict>>,
    /// Gets what the task publishes from this command on.
    pub subscriber: Option<mpsc::Sender<Bytes>>,
}

impl Invocation {
    pub fn refuse(self, verdict: Verdict) {
        // This fails only if the sender no longer waits.
        _ = self.reply.send(Err(verdict));
    }
}

impl Posted for Invocation {
    fn is_stale(&self) -> bool {
        self.reply.is_closed()
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn reply_by(&self) -> Instant {
        self.reply_by
    }

    fn is_from_actor(&self) -> bool {
        self.is_from_actor
    }

    fn is_forwarded(&self) -> bool {
        self.is_forwarded
    }

    fn bytes(&self) -> usize {
        self.body.len()
    }
}

/// The head of a response. Variants are only ever added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Verdict {
    /// The task's reply follows.
    Replied,
    /// No task takes the command here and now.
    Moved,
    MailboxFull,
    TooManyTasks,
    NotStarted(String),
    /// The task got the command, and has dropped it.
    Unanswered,
    UnknownCommand,
    ReplyTooLong,
    /// With the decoder's reason.
    Undecodable(String),
    /// The task would reply too late.
    Busy,
    /// With the names of the actors that wait for each other.
    Cycle(String),
    /// With the task's reason.
    Refused(String),
    /// It travels as [`DEFERRED`].
    #[serde(skip)]
    Deferred,
}

/// The response that tells a caller to keep its command for a while. 0.1.5 reads it as [`Verdict::Busy`].
pub const DEFERRED: &[u8] = &[2, 0, 9, 1];

impl Verdict {
    /// The closest one that 0.1.4 knows.
    #[must_use]
    pub fn for_0_1_4(self) -> Self {
        match self {
            Self::Undecodable(_) => Self::UnknownCommand,
            Self::Busy | Self::Deferred | Self::Cycle(_) => Self::MailboxFull,
            Self::Refused(why) => Self::NotStarted(why),
            known => known,
        }
    }
}

impl From<Overload> for Verdict {
    fn from(overload: Overload) -> Self {
        match overload {
            Overload::Full => Self::MailboxFull,
            Overload::Behind => Self::Busy,
            Overload::Deferred => Self::Deferred,
        }
    }
}

/// A head, after its length in two bytes, and a body.
pub fn enclose(head: &impl Serialize, body: &[u8]) -> Bytes {
    const USUAL_HEAD_BYTES: usize = 24;
    let mut bytes = Vec::with_capacity(USUAL_HEAD_BYTES + body.len());
    bytes.extend([0; 2]);
    codec::encode(head, &mut bytes);
    let length = u16::try_from(bytes.len() - 2).expect("heads are short");
    bytes[..2].copy_from_slice(&length.to_le_bytes());
    bytes.extend_from_slice(body);
    bytes.into()
}

/// The reverse of [`enclose`]. A later release may append fields to a head.
pub fn open<H: serde::de::DeserializeOwned>(mut bytes: Bytes) -> Option<(H, Bytes)> {
    let (length, rest) = bytes.split_first_chunk()?;
    let length = usize::from(u16::from_le_bytes(*length));
    let head = codec::decode_known(rest.get(..length)?).ok()?;
    bytes::Buf::advance(&mut bytes, 2 + length);
    Some((head, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handover::mailbox::Subject;

    #[test]
    fn a_request_has_the_same_bytes_in_every_release_and_0_1_4_refuses_the_later_ones() {
        let command = RequestHead::Command(Envelope {
            shard: None,
            format: Format::Named,
            timeout: Duration::new(3, 4),
            sender: Some(ActorId { name: "a".into(), subject: Subject::Key(b"k".into()) }),
            not_before: Some(Duration::new(5, 6)),
        });
        assert_eq!(enclose(&RequestHead::ForKey, b"c"), [1, 0, 0, b'c'][..]);
        assert_eq!(enclose(&command, b""), [14, 0, 2, 0, 0, 3, 4, 1, 1, b'a', 0, 1, b'k', 1, 5, 6][..]);
        assert_eq!(enclose(&RequestHead::Blockers(None), b""), [2, 0, 3, 0][..]);
        assert_eq!(open::<Option<ShardId>>(enclose(&command, b"c")), None);
    }

    #[test]
    fn a_response_has_the_same_bytes_in_every_release() {
        assert_eq!(enclose(&Verdict::Replied, b"r"), [1, 0, 0, b'r'][..]);
        assert_eq!(enclose(&Verdict::NotStarted("e".into()), b""), [3, 0, 4, 1, b'e'][..]);
        assert_eq!(enclose(&Verdict::Undecodable("e".into()), b""), [3, 0, 8, 1, b'e'][..]);
        assert_eq!(enclose(&Verdict::Cycle("e".into()), b""), [3, 0, 10, 1, b'e'][..]);
        assert_eq!(enclose(&Verdict::Refused("e".into()), b""), [3, 0, 11, 1, b'e'][..]);
        assert_eq!(open(vec![2, 0, 6, 9, b'r'].into()), Some((Verdict::UnknownCommand, "r".into())));
        assert_eq!(open(DEFERRED.into()), Some((Verdict::Busy, Bytes::new())));
        assert_eq!(open::<Verdict>(vec![2, 0, 1].into()), None);
    }

    #[test]
    fn each_verdict_has_the_same_number_in_every_release() {
        for (verdict, number) in [
            (Verdict::Moved, 1),
            (Verdict::MailboxFull, 2),
            (Verdict::TooManyTasks, 3),
            (Verdict::Unanswered, 5),
            (Verdict::UnknownCommand, 6),
            (Verdict::ReplyTooLong, 7),
            (Verdict::Busy, 9),
        ] {
            assert_eq!(enclose(&verdict, b""), [1, 0, number][..]);
            assert_eq!(open(vec![1, 0, number].into()), Some((verdict, Bytes::new())));
        }
    }
}
