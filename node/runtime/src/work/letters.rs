//! A command on its way to the task of a key or a shard, and what comes back.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_membership::codec;
use tokio::sync::{mpsc, oneshot};

/// A command in a mailbox. If it is dropped, it has not run, and its sender gets [`Verdict::Moved`].
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Letter {
    pub key: Bytes,
    pub body: Bytes,
    /// Takes a [`Verdict`] in the form of [`enclose`].
    pub reply: oneshot::Sender<Bytes>,
    /// Gets what the task publishes from this command on.
    pub subscriber: Option<mpsc::Sender<Bytes>>,
}

impl Letter {
    pub fn is_stale(&self) -> bool {
        self.reply.is_closed()
    }

    pub fn refuse(self, verdict: &Verdict) {
        // This fails only if the sender no longer waits.
        _ = self.reply.send(enclose(verdict, &[]));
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
}

/// A head, after its length in two bytes, and a body.
pub fn enclose(head: &impl Serialize, body: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(3 + body.len());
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

    #[test]
    fn a_response_has_the_same_bytes_in_every_release() {
        assert_eq!(enclose(&Verdict::Replied, b"r"), [1, 0, 0, b'r'][..]);
        assert_eq!(enclose(&Verdict::NotStarted("e".into()), b""), [3, 0, 4, 1, b'e'][..]);
        assert_eq!(open(vec![2, 0, 6, 9, b'r'].into()), Some((Verdict::UnknownCommand, "r".into())));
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
        ] {
            assert_eq!(enclose(&verdict, b""), [1, 0, number][..]);
            assert_eq!(open(vec![1, 0, number].into()), Some((verdict, Bytes::new())));
        }
    }
}
