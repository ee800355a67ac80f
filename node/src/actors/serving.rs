//! The services that put commands into mailboxes. They take a command back if its actor would never reach it in time.

use std::future::pending;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use swimring_membership::{Instant, codec};
use swimring_proto::member_report::TroubleKind;
use swimring_runtime::calls::long_streams::StreamService;
use swimring_runtime::service::Entry;
use swimring_runtime::telemetry::meter::{Ending, Meter};
use swimring_runtime::typed::format::Format;
use swimring_work::handover::mailbox::{ActorId, Subject};
use swimring_work::invocations::{DEFERRED, Envelope, Invocation, RequestHead, Ticket, Verdict, enclose, open};
use swimring_work::keys::KeyOwner;
use swimring_work::mailboxes::ShardMailboxes;
use swimring_work::shards::ShardId;
use tokio::sync::{mpsc, oneshot};

use super::cycles::wait_for_cycle;
use super::frames::{self, FrameWriter};
use super::{Declaration, service_of_actors};
use crate::{Builder, CALL_TIMEOUT_MAX, LongStream, NodeHandle, Request, Swimring};

/// How many events a subscriber may be behind.
const EVENTS_MAX: usize = 1_024;
/// One part in so many of a timeout is left for the response to travel.
const RESERVED_PART: u32 = 10;

pub(super) enum Mailboxes {
    OfKeys(Arc<KeyOwner>),
    OfShards(Arc<ShardMailboxes>),
}

/// Serves the actors of one name.
struct Server {
    declared: Declaration,
    mailboxes: Mailboxes,
    node: NodeHandle,
    /// Made at the first command, when the recorder is installed.
    meter: OnceLock<Meter>,
}

/// How a request has arrived.
struct Incoming {
    key: Bytes,
    timeout: Duration,
    is_forwarded: bool,
    context: Bytes,
    subscriber: Option<mpsc::Sender<Bytes>>,
}

/// A command that its mailbox has taken or refused. It is small, because each call moves it to the heap.
struct Pending {
    key: Bytes,
    envelope: Envelope,
    is_of_0_1_4: bool,
    received: Instant,
    reply_by: Instant,
    ticket: Ticket,
    response: Result<oneshot::Receiver<Response>, Verdict>,
}

enum Begun {
    Answered(Bytes),
    Pending(Arc<Swimring>, Pending),
}

/// The encoded reply, or why there is none.
type Response = Result<Vec<u8>, Verdict>;

impl Builder {
    pub(super) fn serve_mailboxes(self, declared: Declaration, mailboxes: Mailboxes) -> Self {
        let server = Arc::new(Server { declared, mailboxes, node: self.node_handle(), meter: OnceLock::new() });
        let of_streams = Arc::clone(&server);
        let streams = StreamService::new(true, move |stream| Arc::clone(&of_streams).serve_subscription(stream));
        let calls = Entry::built_in(move |request: Request| {
            let timeout = request.timeout();
            let is_forwarded = request.caller != request.view.me();
            let Request { key, body, context, .. } = request;
            let begun = server.begin(Incoming { key, timeout, is_forwarded, context, subscriber: None }, body);
            Arc::clone(&server).respond(begun).map(Ok)
        });
        let service = service_of_actors(declared.name);
        self.add(&service, calls.quick().everywhere()).add_stream_service(&service, streams)
    }
}

impl Server {
    /// Puts a command into its mailbox.
    fn begin(&self, incoming: Incoming, request: Bytes) -> Begun {
        let Incoming { key, timeout, is_forwarded, context, subscriber } = incoming;
        let answered = |verdict, body: &[u8]| Begun::Answered(enclose(&verdict, body));
        let Some(node) = self.node.if_running() else { return answered(Verdict::Moved, &[]) };
        let Some((head, body)) = open(request) else { return answered(Verdict::UnknownCommand, &[]) };
        let is_of_0_1_4 = matches!(head, RequestHead::ForKey | RequestHead::ForShard(_));
        let plain = |shard| Envelope { shard, format: Format::Positional, timeout, sender: None, not_before: None };
        let envelope = match head {
            RequestHead::ForKey => plain(None),
            RequestHead::ForShard(shard) => plain(Some(shard)),
            RequestHead::Command(envelope) => Envelope { timeout: timeout.min(envelope.timeout), ..envelope },
            RequestHead::Blockers(shard) => return answered(Verdict::Replied, &self.encode_blockers(&key, shard)),
        };
        let clock = node.host.clock();
        // An alarm may come from a node whose clock is ahead.
        if envelope.not_before.is_some_and(|due| clock.time_of_day() < due) {
            return answered(Verdict::Moved, &[]);
        }
        let now = clock.now();
        let reply_by = now + (envelope.timeout - envelope.timeout / RESERVED_PART);
        let ticket = Ticket::default();
        let (reply, response) = oneshot::channel();
        let invocation = Invocation {
            key: key.clone(),
            body,
            format: envelope.format,
            deadline: now + envelope.timeout,
            reply_by,
            is_from_actor: envelope.sender.is_some(),
            is_forwarded,
            context,
            ticket: ticket.clone(),
            reply,
            subscriber,
        };
        let response = self.deliver(now, envelope.shard, invocation).map(|()| response);
        Begun::Pending(node, Pending { key, envelope, is_of_0_1_4, received: now, reply_by, ticket, response })
    }

    async fn respond(self: Arc<Self>, mut begun: Begun) -> Bytes {
        let (node, command) = match &mut begun {
            Begun::Answered(response) => return response.clone(),
            Begun::Pending(node, command) => (node, command),
        };
        let meter = self.meter.get_or_init(|| Meter::of_actor(self.declared.name, node.host.calls()));
        let measurement = meter.begin(command.received);
        let response = self.wait_for_actor(node, command).await;
        measurement.end_for(ending_of(&response), &command.key);
        match response {
            Ok(reply) => enclose(&Verdict::Replied, &reply),
            Err(Verdict::Deferred) if !command.is_of_0_1_4 => DEFERRED.into(),
            Err(verdict) => {
                self.note_refusal(node, &command.key, &verdict);
                enclose(&if command.is_of_0_1_4 { verdict.for_0_1_4() } else { verdict }, &[])
            }
        }
    }

    async fn wait_for_actor(&self, node: &Swimring, command: &mut Pending) -> Response {
        let response = command.response.as_mut().map_err(|refusal| refusal.clone())?;
        let giving_up = node.host.calls().within(self.give_up(node, &command.key, &command.envelope, command.reply_by));
        let response = tokio::select! {
            biased;
            response = &mut *response => response,
            verdict = giving_up => if command.ticket.redeem() { Ok(Err(verdict)) } else { response.await },
        };
        response.unwrap_or(Err(Verdict::Moved))
    }

    fn deliver(&self, now: Instant, shard: Option<ShardId>, invocation: Invocation) -> Result<(), Verdict> {
        match (&self.mailboxes, shard) {
            (Mailboxes::OfKeys(owner), None) => owner.deliver(invocation),
            (Mailboxes::OfShards(mailboxes), Some(shard)) => {
                mailboxes.find(shard).ok_or(Verdict::Moved)?.deliver(now, invocation, &self.declared.limits)
            }
            _ => Err(Verdict::Undecodable("only one of caller and owner has declared `Actor::shards`".into())),
        }
    }

    /// Waits until a command should no longer wait for its actor.
    async fn give_up(&self, node: &Swimring, key: &[u8], envelope: &Envelope, reply_by: Instant) -> Verdict {
        let cycle = async {
            let Some(sender) = &envelope.sender else { return pending().await };
            let subject = envelope.shard.map_or_else(|| Subject::Key(key.into()), |shard| Subject::Shard(shard.number));
            Box::pin(wait_for_cycle(node, sender, &ActorId { name: self.declared.name.into(), subject })).await
        };
        tokio::select! {
            biased;
            () = node.host.clock().wait_until(reply_by) => Verdict::Busy,
            names = cycle => Verdict::Cycle(names),
        }
    }

    fn encode_blockers(&self, key: &Bytes, shard: Option<ShardId>) -> Vec<u8> {
        let blockers = match &self.mailboxes {
            Mailboxes::OfKeys(owner) => owner.blockers(key),
            Mailboxes::OfShards(mailboxes) => {
                let inbox = shard.and_then(|shard| mailboxes.find(shard));
                inbox.map(|inbox| inbox.with_mailbox(|mailbox| mailbox.blockers().to_vec())).unwrap_or_default()
            }
        };
        let mut body = Vec::new();
        codec::encode(&blockers, &mut body);
        body
    }

    fn note_refusal(&self, node: &Swimring, key: &[u8], verdict: &Verdict) {
        let (kind, why) = match verdict {
            Verdict::Undecodable(why) => (TroubleKind::Undecodable, format!("a command: {why}")),
            Verdict::Busy | Verdict::MailboxFull => {
                (TroubleKind::Overload, format!("key hash {:016x}", node.hash(key).0))
            }
            Verdict::Cycle(names) => (TroubleKind::Cycle, names.clone()),
            _ => return,
        };
        node.note_trouble(self.declared.name, kind, &why);
    }

    async fn serve_subscription(self: Arc<Self>, stream: LongStream) {
        let key = stream.key.clone();
        let (mut reader, mut writer) = frames::split(stream);
        let Some(request) = reader.read().await else { return };
        let (subscriber, events) = mpsc::channel(EVENTS_MAX);
        let incoming = Incoming {
            key: key.clone(),
            timeout: CALL_TIMEOUT_MAX,
            is_forwarded: false,
            context: Bytes::new(),
            subscriber: Some(subscriber),
        };
        let response = Arc::clone(&self).respond(self.begin(incoming, request));
        let in_use = async {
            match &self.mailboxes {
                Mailboxes::OfKeys(owner) => owner.keep_in_use(&key).await,
                Mailboxes::OfShards(_) => pending().await,
            }
        };
        tokio::select! {
            biased;
            // The subscriber ends the stream once it has read everything. It also sees any error of the stream itself.
            _ = reader.read() => {}
            Err(_) = send_all(&mut writer, response, events) => {}
            () = in_use => {}
        }
    }
}

/// `None`: the caller sends the command again.
fn ending_of(response: &Response) -> Option<Ending> {
    match response {
        Ok(_) => Some(Ending::Ok),
        Err(Verdict::Moved | Verdict::Deferred) => None,
        Err(Verdict::Refused(_)) => Some(Ending::Refused),
        Err(Verdict::Busy | Verdict::MailboxFull | Verdict::TooManyTasks) => Some(Ending::Overloaded),
        Err(_) => Some(Ending::Error),
    }
}

async fn send_all(
    writer: &mut FrameWriter,
    response: impl Future<Output = Bytes>,
    mut events: mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    let response = response.await;
    writer
        .write(if response.len() <= frames::FRAME_BYTES_MAX { response } else { enclose(&Verdict::ReplyTooLong, &[]) })
        .await?;
    while let Some(event) = events.recv().await {
        writer.write(event).await?;
    }
    writer.finish().await
}
