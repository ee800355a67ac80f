//! The built-in key-value service. The values of a key follow it from one owner to the next, and survive crashes in copies.

use std::time::Duration;

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::Scope;
use swimring_runtime::sabotage;
use swimring_runtime::service::{self, HandlerError, Request, ServiceError};
use sync_wrapper::SyncFuture;

use crate::replica::WriteOptions;
use crate::replica::stored::entries::Entry;
use crate::store::pool::{OWNER_WAIT_MAX, Permit, SHORT_REPLY_BYTES, Stage};
pub use crate::store::{BYTES_MAX, ENTRIES_MAX, Store, StoredData};
use crate::store::{Mode, Step, content, stored_key};

/// The name of the service.
pub const SERVICE: &str = "kv";
/// Longest time to live in seconds: a century.
const TTL_S_MAX: u64 = 3_155_760_000;

/// What is encoded in a listed key: everything that could end it in a URL, a line or a shell.
pub const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':').remove(b'/').remove(b'@');

/// A command for the service. Encoded as JSON, followed by the value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Command {
    /// Stores the value, optionally with a time to live.
    Put {
        /// The time to live, in seconds.
        ttl_s: Option<u64>,
    },
    /// Returns the value.
    Get,
    /// Removes the value.
    Delete,
}

impl Command {
    /// Encodes the command and its value as the body of a call.
    pub fn encode(&self, value: &[u8]) -> Bytes {
        let head = serde_json::to_vec(self).expect("a command has a fixed shape");
        let mut body = (head.len() as u16).to_le_bytes().to_vec();
        body.extend_from_slice(&head);
        body.extend_from_slice(value);
        body.into()
    }

    fn decode(body: &Bytes) -> Option<(Self, Bytes)> {
        let length = usize::from(u16::from_le_bytes(*body.first_chunk()?));
        let head = body.get(2..2 + length)?;
        Some((serde_json::from_slice(head).ok()?, body.slice(2 + length..)))
    }
}

/// First byte of a response: the key has no value.
pub const ABSENT: u8 = 0;
/// First byte of a response: the command succeeded. For a get, the number of writes (4 bytes) and the value follow.
pub const FOUND: u8 = 1;
/// First byte of a response: the value exceeds the allowance of the get. Its length (4 bytes) follows.
const NEEDS_MEMORY: u8 = 2;
/// Follows a get, and precedes its allowance (4 bytes). Owners up to 0.1.6 ignore both.
const ALLOWANCE: &[u8] = b"\0allowance";
/// Added to the first byte if the view under which the command ran named another owner, so the call was misrouted.
pub const MISROUTED: u8 = 0x80;
/// Added to the first byte if the key moved to another node after the call was admitted, and its value is not kept there: by
/// 0.1.0, and by a store that is not the first one of its node.
pub const MOVED: u8 = 0x40;

/// The body of a get whose caller has memory for a value of so many bytes.
#[doc(hidden)]
pub fn get_within(allowance: usize) -> Bytes {
    Command::Get.encode(&[ALLOWANCE, &(allowance as u32).to_le_bytes()].concat())
}

/// The length of a value that has exceeded the allowance of its get.
#[doc(hidden)]
pub fn needed_bytes(response: &[u8]) -> Option<usize> {
    number_after(&[NEEDS_MEMORY], response)
}

fn number_after(prefix: &[u8], bytes: &[u8]) -> Option<usize> {
    let number = bytes.strip_prefix(prefix)?.try_into().ok()?;
    Some(u32::from_le_bytes(number) as usize)
}

/// Some keys whose values a node owns.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Keys {
    /// The keys, percent-encoded as in `/kv/KEY`, in no particular order.
    pub keys: Vec<String>,
    /// What to ask for next (`/keys?from=N`), if there are more.
    #[serde(default)]
    pub next: Option<usize>,
}

impl Store {
    /// Runs a command for a key.
    ///
    /// # Errors
    /// If the body is not a command, or the store is full.
    #[doc(hidden)]
    pub async fn serve(self, request: Request) -> Result<Bytes, ServiceError> {
        match self.serve_as_service(request).await {
            Ok(body) => Ok(body),
            Err(HandlerError::Failed(error)) => Err(ServiceError(error)),
            // The application's handler may have had effects of its own, or may wrap the error. Only the deadline says safely
            // that the outcome is unknown.
            Err(HandlerError::NotOwner | HandlerError::Unknown) => std::future::pending().await,
        }
    }

    /// The service whose whole handler is [`serve`](Self::serve). It refuses a key that has moved.
    #[doc(hidden)]
    pub fn service(self) -> service::Entry {
        service::Entry::built_in(move |request| self.clone().serve_as_service(request)).quick()
    }

    async fn serve_as_service(self, request: Request) -> Result<Bytes, HandlerError> {
        let Some((command, value)) = Command::decode(&request.body) else {
            return Err("the body is not a command".into());
        };
        let allowance = number_after(ALLOWANCE, &value).filter(|_| command == Command::Get);
        let (permit, allowance) = self.reserve_for_value(allowance).await;
        let key_hash = request.hash;
        let key = stored_key(SERVICE, &request.key);
        // Copied before the lock is taken: a value may be long.
        let mut new = matches!(command, Command::Put { .. }).then(|| content(&key, &value));
        // A service that only some members have gets keys whose values are elsewhere. Those are passed on like keys that have moved.
        let is_at_its_owner = request.scope == Scope::Owner && !sabotage::calls_are_misrouted();
        let misrouted = !is_at_its_owner && request.view.value_ring().owner(key_hash) != Ok(request.view.me().node);
        let mode = if misrouted { Mode::Anywhere } else { Mode::Normal };
        let flag = if misrouted { MISROUTED } else { 0 };
        let options = WriteOptions { expires: None, copies: self.copies(), awaits_copies: true };
        let keys = [&*key];
        let step = self.run(&request, &keys, mode, |replica, now| match (&command, new.take()) {
            _ if replica.is_missing(key_hash) => Err(HandlerError::Failed(Bytes::from_static(MAY_BE_MISSING))),
            (Command::Put { .. }, Some(_))
                if sabotage::reads_are_stale() && replica.get(now, key_hash, &key).is_some() =>
            {
                Ok(answer(FOUND | flag, &[]))
            }
            (Command::Put { ttl_s }, Some(content)) => {
                let expires = ttl_s.map(|seconds| now + Duration::from_secs(seconds.min(TTL_S_MAX)));
                let stored = replica.put(now, key_hash, content, WriteOptions { expires, ..options });
                stored.map(|_| answer(FOUND | flag, &[])).map_err(|_| HandlerError::Failed(Bytes::from_static(FULL)))
            }
            _ if replica.refuses(key_hash, &key, options.copies) => {
                Err(HandlerError::Failed(Bytes::from_static(MAY_BE_MISSING)))
            }
            (Command::Get, _) => Ok(match replica.get(now, key_hash, &key) {
                Some(entry) if entry.whole_bytes() > allowance => {
                    answer(NEEDS_MEMORY, &[&(entry.whole_bytes() as u32).to_le_bytes()])
                }
                Some(entry) => answer(FOUND | flag, &[&Entry::writes(entry).to_le_bytes(), entry.content().value()]),
                None => answer(ABSENT | flag, &[]),
            }),
            _ => Ok(answer(if replica.delete(now, key_hash, &key, options) { FOUND } else { ABSENT } | flag, &[])),
        });
        match step.await {
            Step::Done((result, copied)) => {
                let answer = result?;
                copied.wait_or_refuse(|| command == Command::Get).await?;
                Ok(Permit::attach(permit, answer))
            }
            Step::Elsewhere => {
                // The future of this function is `Sync`, as in 0.1.0.
                let answered = SyncFuture::new(self.pass_on(SERVICE, &request, command == Command::Get)).await?;
                let first = if matches!(command, Command::Put { .. }) { FOUND } else { ABSENT };
                Ok(answered.unwrap_or_else(|| answer(first | MOVED, &[])))
            }
        }
    }

    /// Waits for the memory of a long response. Returns how long its value may be.
    async fn reserve_for_value(&self, allowance: Option<usize>) -> (Option<Permit>, usize) {
        let Some(bytes) = allowance.filter(|bytes| *bytes > SHORT_REPLY_BYTES) else {
            return (None, allowance.unwrap_or(usize::MAX));
        };
        let permit = self.client_memory().pool.permit(Stage::Serving);
        let is_reserved = Box::pin(permit.reserve_within(bytes, OWNER_WAIT_MAX)).await;
        if is_reserved { (Some(permit), bytes) } else { (None, SHORT_REPLY_BYTES) }
    }

    /// Some of the keys whose values this node owns, beginning with [`Keys::next`] of the last answer, or 0.
    pub fn list(&self, from: usize) -> Keys {
        let (keys, next) = self.keys(SERVICE, from);
        Keys { keys: keys.iter().map(|key| percent_encode(key, ENCODED).to_string()).collect(), next }
    }
}

fn answer(first: u8, rest: &[&[u8]]) -> Bytes {
    let mut answer = Vec::with_capacity(1 + rest.iter().map(|part| part.len()).sum::<usize>());
    answer.push(first);
    for part in rest {
        answer.extend_from_slice(part);
    }
    answer.into()
}

/// The error for a key in a gap, under the majority rule.
pub const MAY_BE_MISSING: &[u8] = b"the value may be at members that cannot be reached";
/// The error for a value that does not fit.
pub const FULL: &[u8] = b"the store is full";
