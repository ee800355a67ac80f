//! Takes an encoded command to its actor from any node, and routes it again for as long as it has not run.

use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Backoff, Instant, OfferId, StopStage, codec};
use swimring_runtime::calls::CallOptions;
use swimring_runtime::typed::CallError;
use swimring_runtime::typed::format::{BY_POSITION, Format};
use swimring_work::handover::keys::starts_tasks;
use swimring_work::handover::mailbox::{ActorId, Subject};
use swimring_work::invocations::{DEFERRED, Envelope, RequestHead, Verdict, enclose, open};
use swimring_work::shards::{ShardId, Wanted};

use super::cycles::Waiting;
use super::frames::{self, FrameReader, FrameWriter};
use super::{ActorError, service_of_actors};
use crate::forwarder::wire::Scope;
use crate::{NodeId, NotExecuted, StreamRequest, Swimring, Unknown};

/// Enough to detect a crash, or for the longest save by default, and then for a load.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// Thousands of commands may wait for one actor, and their attempts must leave it time to work.
const BACKOFF_IF_DEFERRED: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(800));

/// The way of one command.
pub(super) struct Route<'a> {
    pub(super) node: &'a Swimring,
    pub(super) name: &'a str,
    pub(super) has_shards: bool,
    pub(super) wanted: Wanted<'a>,
    pub(super) format: Format,
    pub(super) timeout: Duration,
    pub(super) not_before: Option<Duration>,
    /// Whether the command is sent again while the actor has too much to do.
    pub(super) waits_for_room: bool,
}

/// Encodes a command.
pub(super) trait Encode: Fn(Format) -> Result<Vec<u8>, ActorError> {}

impl<F: Fn(Format) -> Result<Vec<u8>, ActorError>> Encode for F {}

/// An actor's reply.
pub(super) struct Replied {
    pub(super) format: Format,
    pub(super) body: Bytes,
}

pub(super) type EventStream = (FrameReader, FrameWriter);

/// Where an actor runs now.
#[derive(Copy, Clone)]
struct Destination {
    /// `None`: the owner of the key.
    member: Option<NodeId>,
    shard: Option<ShardId>,
}

/// One request to an owner.
struct Attempt {
    to: Destination,
    request: Bytes,
    deadline: Instant,
}

impl<'a> Route<'a> {
    pub(super) fn new(node: &'a Swimring, name: &'a str, has_shards: bool, wanted: Wanted<'a>) -> Self {
        Self {
            node,
            name,
            has_shards,
            wanted,
            format: Format::Named,
            timeout: TIMEOUT,
            not_before: None,
            waits_for_room: false,
        }
    }

    pub(super) fn to_actor(node: &'a Swimring, actor: &'a ActorId) -> Self {
        match &actor.subject {
            Subject::Key(key) => Self::new(node, &actor.name, false, Wanted::OfKey(key)),
            Subject::Shard(number) => Self::new(node, &actor.name, true, Wanted::Number(*number)),
        }
    }

    pub(super) async fn call(&self, encode: impl Encode) -> Result<Replied, ActorError> {
        let send = |attempt| async { Ok((self.call_once(attempt).await?, ())) };
        Ok(self.deliver(encode, send).await?.0)
    }

    pub(super) async fn subscribe(&self, encode: impl Encode) -> Result<(Replied, EventStream), ActorError> {
        self.deliver(encode, |attempt| self.subscribe_once(attempt)).await
    }

    /// The actors that this one waits for. `None` if its owner does not tell.
    pub(super) async fn ask_for_blockers(&self, deadline: Instant) -> Option<Vec<ActorId>> {
        let to = self.locate()?;
        let request = enclose(&RequestHead::Blockers(to.shard), &[]);
        let response = self.call_once(Attempt { to, request, deadline }).await.ok()?;
        codec::decode_long(&reply_in(response).ok()??).ok()
    }

    /// `send` returns the response, and whatever else belongs to it.
    async fn deliver<T, F>(&self, encode: impl Encode, send: impl Fn(Attempt) -> F) -> Result<(Replied, T), ActorError>
    where
        F: Future<Output = Result<(Bytes, T), ActorError>>,
    {
        let clock = self.node.host.clock();
        let deadline = clock.now() + self.timeout;
        let mut pause = Duration::ZERO;
        loop {
            let (error, backoff) = match self.deliver_once(deadline, &encode, &send).await {
                Ok(Some(replied)) => return Ok(replied),
                Ok(None) => (ActorError::Busy, BACKOFF_IF_DEFERRED),
                Err(error) if self.is_retried(&error) => (error, BACKOFF),
                Err(error) => return Err(error),
            };
            pause = backoff.after(pause);
            // An attempt just before the deadline would end as "may have run".
            if clock.now() + 2 * pause >= deadline {
                return Err(error);
            }
            tracing::trace!(live = self.name, %error, "routing a command again");
            self.node.host.calls().within(clock.wait_until(clock.now() + pause)).await;
        }
    }

    fn is_retried(&self, error: &ActorError) -> bool {
        let lacks_room = matches!(error, ActorError::MailboxFull | ActorError::Busy);
        (error.is_transient() || lacks_room && self.waits_for_room) && !self.is_in_vain()
    }

    /// Whether this node and all members with the actor stop. A task that waited for the actor would hold up their shutdown.
    fn is_in_vain(&self) -> bool {
        if self.node.host.stop_stage() < StopStage::EndsTasks {
            return false;
        }
        let service = OfferId::of(&service_of_actors(self.name));
        !self.node.view().members().any(|member| starts_tasks(member, service))
    }

    /// `None`: the owner has deferred the command.
    async fn deliver_once<T, F>(
        &self,
        deadline: Instant,
        encode: &impl Encode,
        send: &impl Fn(Attempt) -> F,
    ) -> Result<Option<(Replied, T)>, ActorError>
    where
        F: Future<Output = Result<(Bytes, T), ActorError>>,
    {
        let to = self.locate().ok_or(ActorError::NoTask)?;
        let waiting = Waiting::begin(|| self.callee(to));
        let envelope = Envelope {
            shard: to.shard,
            format: self.format,
            timeout: self.time_until(deadline),
            sender: waiting.as_ref().map(Waiting::caller),
            not_before: self.not_before,
        };
        let for_0_1_4 = to.shard.map_or(RequestHead::ForKey, RequestHead::ForShard);
        for (head, format) in [(RequestHead::Command(envelope), self.format), (for_0_1_4, Format::Positional)] {
            let command = encode(format)?;
            let lacks_names = format == Format::Named && command.starts_with(&[BY_POSITION]);
            let request = enclose(&head, &command);
            drop(command);
            let (response, rest) = send(Attempt { to, request, deadline }).await?;
            if response == DEFERRED {
                return Ok(None);
            }
            match reply_in(response) {
                Ok(Some(body)) => return Ok(Some((Replied { format, body }, rest))),
                Ok(None) => {}
                // 0.1.5 takes such a command only in the request of 0.1.4.
                Err(ActorError::Invalid(_)) if lacks_names => {}
                Err(error) => return Err(error),
            }
        }
        Err(ActorError::Invalid("the owner cannot decode this command without field names: it runs 0.1.4 with other types, or the command is too long for names".into()))
    }

    /// `None` while no member takes the shard.
    fn locate(&self) -> Option<Destination> {
        if !self.has_shards {
            return Some(Destination { member: None, shard: None });
        }
        let shards = &self.node.work.shards;
        let (member, shard) = shards.locate(&self.node.view(), OfferId::of(self.name), self.wanted)?;
        Some(Destination { member: Some(member), shard: Some(shard) })
    }

    fn key(&self) -> Bytes {
        match self.wanted {
            Wanted::OfKey(key) => Bytes::copy_from_slice(key),
            Wanted::Number(number) => number.to_string().into(),
        }
    }

    fn callee(&self, at: Destination) -> ActorId {
        let subject = at.shard.map_or_else(|| Subject::Key(self.key().into()), |shard| Subject::Shard(shard.number));
        ActorId { name: self.name.into(), subject }
    }

    fn time_until(&self, deadline: Instant) -> Duration {
        deadline.since(self.node.host.clock().now())
    }

    async fn call_once(&self, attempt: Attempt) -> Result<Bytes, CallError> {
        let timeout = self.time_until(attempt.deadline);
        let mut options = CallOptions::new(service_of_actors(self.name), self.key(), attempt.request, timeout);
        if let Some(member) = attempt.to.member {
            options = options.at(member, Scope::Members);
        }
        self.node.host.calls().call(options).await.into_result()
    }

    async fn subscribe_once(&self, attempt: Attempt) -> Result<(Bytes, EventStream), ActorError> {
        if attempt.request.len() > frames::FRAME_BYTES_MAX {
            return Err(ActorError::Invalid("the command has more than 16 MiB".into()));
        }
        let timeout = self.time_until(attempt.deadline);
        let mut request =
            StreamRequest::new(service_of_actors(self.name), self.key()).timeout(timeout).idle_timeout(Duration::MAX);
        if let Some(member) = attempt.to.member {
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
        Ok((response.map_err(CallError::from)?, (reader, writer)))
    }
}

/// `None`: the owner has not understood the request.
fn reply_in(response: Bytes) -> Result<Option<Bytes>, ActorError> {
    let (verdict, reply) = open(response).ok_or(CallError::Undecodable)?;
    match verdict {
        Verdict::Replied => Ok(Some(reply)),
        Verdict::UnknownCommand => Ok(None),
        Verdict::Moved => Err(ActorError::NoTask),
        Verdict::MailboxFull => Err(ActorError::MailboxFull),
        Verdict::TooManyTasks => Err(ActorError::TooManyTasks),
        Verdict::NotStarted(why) => Err(ActorError::NotStarted(why)),
        Verdict::ReplyTooLong => Err(CallError::Executed("the reply has more than 16 MiB".into()).into()),
        Verdict::Unanswered => Err(ActorError::Unanswered),
        Verdict::Undecodable(why) => Err(ActorError::Invalid(format!("the owner cannot decode this command: {why}"))),
        Verdict::Busy | Verdict::Deferred => Err(ActorError::Busy),
        Verdict::Cycle(names) => Err(ActorError::Cycle(names)),
        Verdict::Refused(why) => Err(ActorError::Refused(why)),
    }
}
