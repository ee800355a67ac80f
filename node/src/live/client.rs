//! Sends commands to tasks from any node, and routes them again for as long as they have not run.

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_forwarder::Repeat;
use swimring_membership::{Backoff, Instant, OfferId};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::typed::{CallError, decode, encode};
use swimring_runtime::work::letters::{Verdict, enclose, open};
use swimring_runtime::work::shards::Wanted;

use super::Live;
use super::frames::{self, FrameReader, FrameWriter};
use crate::forwarder::wire::Scope;
use crate::{CALL_TIMEOUT_MAX, NodeId, NotExecuted, StreamRequest, Swimring, Unknown, Why};

/// Enough to detect a crash, or for the longest save by default, and then for a load.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));

/// Why a command has no reply.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LiveError {
    /// The task has failed before it asked for a command, with this error.
    #[error("not executed: the task has failed to start: {0}")]
    NotStarted(String),
    /// No task has taken the command before the timeout.
    #[error("not executed: no task takes commands for this key or shard now; `swimring status` says why")]
    NoTask,
    /// See [`Live::mailbox`].
    #[error("not executed: the task's mailbox is full (`Live::mailbox`)")]
    MailboxFull,
    /// See [`Live::at_most`].
    #[error("not executed: the owner has reached its limit of tasks (`Live::at_most`)")]
    TooManyTasks,
    /// The command cannot be sent, or its owner does not understand it.
    #[error("not executed: {0}")]
    Invalid(String),
    /// The task got the command, and has failed or dropped its [`Reply`](crate::Reply).
    #[error("may have run: the task got the command, and has not replied")]
    Unanswered,
    /// The call to the owner has failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl LiveError {
    /// Whether the task has certainly not got the command. One that must not run twice may be repeated only then.
    pub fn is_not_executed(&self) -> bool {
        match self {
            Self::Call(error) => error.is_not_executed(),
            other => *other != Self::Unanswered,
        }
    }

    /// Whether another member is about to take the command.
    fn is_transient(&self) -> bool {
        match self {
            Self::Call(CallError::NotExecuted(proof)) => {
                proof.why() == Why::Gone || proof.why().repeat() != Repeat::Trouble
            }
            other => *other == Self::NoTask,
        }
    }
}

/// Sends commands to the tasks of one [`Live`]. It is cheap to make and to clone.
#[must_use]
pub struct LiveClient<C, R> {
    node: Swimring,
    live: Live<C, R>,
    timeout: Duration,
}

/// One try to get a command to its task.
struct Attempt {
    key: Bytes,
    request: Bytes,
    /// The member with the shard. `None`: the owner of the key.
    at: Option<NodeId>,
    deadline: Instant,
    timeout: Duration,
}

/// # State in memory
impl Swimring {
    /// The tasks of [`Builder::live`](crate::Builder::live). This node need not have registered them.
    pub fn live<C, R>(&self, live: Live<C, R>) -> LiveClient<C, R> {
        LiveClient { node: self.clone(), live, timeout: TIMEOUT }
    }
}

impl<C: Serialize, R: DeserializeOwned> LiveClient<C, R> {
    /// How long a command may take, including a handover and a load. At most 5 min. Default: 15 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(CALL_TIMEOUT_MAX), ..self }
    }

    /// Sends a command to the task of a key, or of the key's shard, and waits for the reply. The task gets it at most once.
    ///
    /// # Errors
    /// Why there is no reply, and whether the command may have run.
    pub async fn call(&self, key: impl AsRef<[u8]>, command: &C) -> Result<R, LiveError> {
        self.route(Wanted::OfKey(key.as_ref()), command, |attempt| self.call_once(attempt)).await
    }

    /// Like [`call`](Self::call), for the shard with this number.
    ///
    /// # Errors
    /// Also if [`Live::shards`] has declared no such shard.
    pub async fn call_shard(&self, number: u32, command: &C) -> Result<R, LiveError> {
        if self.live.shards.is_none_or(|count| number >= count) {
            return Err(LiveError::Invalid(format!("{} has no shard {number}", self.live.name)));
        }
        self.route(Wanted::Number(number), command, |attempt| self.call_once(attempt)).await
    }

    /// Like [`call`](Self::call), and also returns all that the task [publishes](crate::Activation::publish) from this command on. So a
    /// command that reads the state gives a snapshot and its changes, without a gap. A task with subscribers is not idle.
    ///
    /// # Errors
    /// Why there is no reply, and whether the command may have run.
    pub async fn subscribe(&self, key: impl AsRef<[u8]>, command: &C) -> Result<(R, Subscription<R>), LiveError> {
        self.route(Wanted::OfKey(key.as_ref()), command, |attempt| self.subscribe_once(attempt)).await
    }

    async fn route<T, F>(&self, wanted: Wanted<'_>, command: &C, send: impl Fn(Attempt) -> F) -> Result<T, LiveError>
    where
        F: Future<Output = Result<T, LiveError>>,
    {
        let command = encode(command).map_err(|problem| LiveError::Invalid(problem.to_string()))?;
        let clock = self.node.host.clock();
        let mut now = clock.now();
        let deadline = now + self.timeout;
        let mut pause = BACKOFF.pause(0);
        loop {
            let result = match self.attempt(now, deadline, wanted, &command) {
                Some(attempt) => send(attempt).await,
                None => Err(LiveError::NoTask),
            };
            let error = match result {
                // An attempt just before the deadline would end as "may have run".
                Err(error) if error.is_transient() && clock.now() + 2 * pause < deadline => error,
                result => return result,
            };
            tracing::trace!(live = self.live.name, %error, "routing a command again");
            self.node.host.calls().within(clock.wait_until(clock.now() + pause)).await;
            pause = BACKOFF.after(pause);
            now = clock.now();
        }
    }

    /// `None` while no member takes the shard.
    fn attempt(&self, now: Instant, deadline: Instant, wanted: Wanted<'_>, command: &[u8]) -> Option<Attempt> {
        let located = match self.live.shards {
            Some(_) => {
                Some(self.node.host.work().shards.locate(&self.node.view(), OfferId::of(self.live.name), wanted)?)
            }
            None => None,
        };
        let (at, shard) = located.unzip();
        let key = match wanted {
            Wanted::OfKey(key) => Bytes::copy_from_slice(key),
            Wanted::Number(number) => number.to_string().into(),
        };
        Some(Attempt { key, request: enclose(&shard, command), at, deadline, timeout: deadline.since(now) })
    }

    async fn call_once(&self, attempt: Attempt) -> Result<R, LiveError> {
        let mut options = CallOptions::new(self.live.service(), attempt.key, attempt.request, attempt.timeout);
        if let Some(member) = attempt.at {
            options = options.at(member, Scope::Members);
        }
        reply_in(self.node.host.calls().call(options).await.into_result()?)
    }

    async fn subscribe_once(&self, attempt: Attempt) -> Result<(R, Subscription<R>), LiveError> {
        if attempt.request.len() > frames::FRAME_BYTES_MAX {
            return Err(LiveError::Invalid("the command has more than 16 MiB".into()));
        }
        let mut request =
            StreamRequest::new(self.live.service(), attempt.key).timeout(attempt.timeout).idle_timeout(Duration::MAX);
        if let Some(member) = attempt.at {
            request = request.at(member);
        }
        let stream = self.node.open_stream(request).await.map_err(|why| CallError::from(NotExecuted::because(why)))?;
        let (mut reader, mut writer) = frames::split(stream);
        let exchange = async {
            writer.write(attempt.request).await.ok()?;
            reader.read().await
        };
        let host = &self.node.host;
        let response = tokio::select! {
            biased;
            response = exchange => response.ok_or(Unknown::Lost),
            () = host.calls().within(host.clock().wait_until(attempt.deadline)) => Err(Unknown::Deadline),
        };
        let reply = reply_in(response.map_err(CallError::from)?)?;
        Ok((reply, Subscription { stream: Some((reader, writer)), node: self.node.clone(), event: PhantomData }))
    }
}

fn reply_in<R: DeserializeOwned>(response: Bytes) -> Result<R, LiveError> {
    let (verdict, reply) = open(response).ok_or(CallError::Undecodable)?;
    match verdict {
        Verdict::Replied => Ok(decode(&reply).ok_or(CallError::Undecodable)?),
        Verdict::Moved => Err(LiveError::NoTask),
        Verdict::MailboxFull => Err(LiveError::MailboxFull),
        Verdict::TooManyTasks => Err(LiveError::TooManyTasks),
        Verdict::NotStarted(why) => Err(LiveError::NotStarted(why)),
        Verdict::ReplyTooLong => Err(CallError::Executed("the reply has more than 16 MiB".into()).into()),
        Verdict::Unanswered => Err(LiveError::Unanswered),
        Verdict::UnknownCommand => {
            Err(LiveError::Invalid("the owner does not know this command: its `Live` differs".into()))
        }
    }
}

impl<C, R> Clone for LiveClient<C, R> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), ..*self }
    }
}

impl<C, R> Debug for LiveClient<C, R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "LiveClient({})", self.live.name)
    }
}

/// The events that one task publishes.
pub struct Subscription<R> {
    /// `None` once it has ended.
    stream: Option<(FrameReader, FrameWriter)>,
    node: Swimring,
    event: PhantomData<fn() -> R>,
}

impl<R: DeserializeOwned> Subscription<R> {
    /// Waits for the next event. It is safe in `select!`.
    ///
    /// `None`: the task has ended or cannot be reached, this subscriber is too far behind, or this node leaves. Subscribe again then.
    pub async fn next(&mut self) -> Option<R> {
        let (reader, _) = self.stream.as_mut()?;
        let frame = self.node.host.calls().long_streams.leaving.run_until_cancelled(reader.read()).await.flatten();
        let event = frame.as_deref().and_then(decode);
        if event.is_none() {
            if frame.is_some() {
                tracing::warn!("a subscription ends, because an event does not decode: the owner's `Live` differs");
            }
            self.stream = None;
        }
        event
    }
}

impl<R> Debug for Subscription<R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("Subscription")
    }
}
