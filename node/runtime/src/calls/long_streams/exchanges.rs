//! Exchanges: one request and its response as [messages](super::messages), on a QUIC stream of their own.
//!
//! An exchange counts as a long stream, and has no deadline. But its request leaves with its header, and its ends read and write the
//! QUIC stream themselves. The caller retries, and the service checks who owns the key.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use swimring_forwarder::wire::{ExchangeHeader, Refusal, Scope};
use swimring_forwarder::{Resolution, Unsent, Why};
use swimring_membership::{Formats, Instance, NodeId};
use swimring_proto::link::REMINDED_AFTER;

use super::messages::{Encoded, Message, MessageReader, MessageWriter, NoMessage, ends};
use super::{raise_limits, take_permits};
use crate::calls::Calls;
use crate::calls::connections::Session;

/// The refusal of an exchange that exceeds a limit.
pub const CROWDED: Refusal = Refusal::Overloaded { retry_after_ms: 1_000 };

/// One end of an exchange.
#[non_exhaustive]
pub struct Exchange {
    /// The node at the other end.
    pub peer: NodeId,
    /// The first message of the other end.
    pub first: Message,
    pub reader: MessageReader,
    pub writer: MessageWriter,
}

/// Why no exchange was opened. No request was sent.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum NotOpened {
    /// This node owns the key.
    Here,
    /// The owner knows no exchanges.
    EarlierRelease,
    Failed(Why),
}

const UNREACHABLE: NotOpened = NotOpened::Failed(Why::Unsent(Unsent::Unreachable));

/// An exchange that is ready for its request.
pub struct Opened {
    unanswered: Unanswered,
    /// Empty once it is sent.
    header: Vec<u8>,
    reader: MessageReader,
    writer: MessageWriter,
}

/// Keeps a connection open after the peer's goodbye, so that its refusal still arrives.
struct Unanswered(Session);

impl Unanswered {
    fn count(session: Session) -> Self {
        session.link.unanswered_exchanges.fetch_add(1, Ordering::SeqCst);
        Self(session)
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        let Session { calls, link, .. } = &self.0;
        let was_last = link.unanswered_exchanges.fetch_sub(1, Ordering::SeqCst) == 1;
        if was_last {
            calls.connections.close_finished(link);
        }
    }
}

impl Calls {
    /// Makes one attempt to open an exchange with the owner of `key`, or the member `at`. It waits without a timeout for an owner that has been silent.
    pub async fn open_exchange(
        self: &Arc<Self>,
        service: &str,
        key: &[u8],
        at: Option<NodeId>,
        may_run_twice: bool,
    ) -> Result<Opened, NotOpened> {
        // The owners in its view may be on the other side.
        if !self.has_majority() {
            return Err(NotOpened::Failed(Why::NoOwner));
        }
        let to = self.owner_for_exchange(service, key, at)?;
        let link = self.links.to(to);
        let permits = take_permits(&self.long_streams.permits.opened, Some(&link.long_streams.opened));
        let permits = permits.ok_or(NotOpened::Failed(Why::Overloaded))?;
        let session = self.session_for_stream(to, link).ok_or(UNREACHABLE)?;
        let (send, recv) = session.connection.open_bi().await.map_err(|_| UNREACHABLE)?;
        let (reader, writer) = ends(send, recv, Some(Arc::new(permits)));

        let unanswered = Unanswered::count(session);
        let now = self.clock.now();
        let asks_first = {
            let mut link = unanswered.0.link.lock();
            link.expect_answer(now);
            link.must_ask_first(now, may_run_twice)
        };
        self.deadlines.check_by(now + REMINDED_AFTER, to, &unanswered.0.link);
        let header = ExchangeHeader::new(service, key, asks_first).encode();
        let mut opened = Opened { unanswered, header, reader, writer };
        if asks_first {
            Box::pin(opened.ask()).await?;
        }
        Ok(opened)
    }

    fn owner_for_exchange(&self, service: &str, key: &[u8], at: Option<NodeId>) -> Result<Instance, NotOpened> {
        if self.is_leaving() {
            return Err(NotOpened::Failed(Why::Leaving));
        }
        let view = self.routing.peek();
        let routes = view.routes(service);
        let hash = self.hash(key);
        let owner =
            match at.map_or_else(|| routes.resolve(hash), |member| routes.resolve_at(member, hash, Scope::Members)) {
                Resolution::There(owner) => owner,
                Resolution::Here => return Err(NotOpened::Here),
                Resolution::Nobody | Resolution::Gone => return Err(NotOpened::Failed(Why::NoOwner)),
            };
        let formats = view.member(owner.node).map(|member| member.record.formats()).unwrap_or_default();
        if formats.contains(Formats::EXCHANGES) { Ok(owner) } else { Err(NotOpened::EarlierRelease) }
    }
}

impl Opened {
    /// Sends the header alone, which the owner answers with an empty message.
    async fn ask(&mut self) -> Result<(), NotOpened> {
        self.send(Encoded::default()).await;
        match self.answer().await {
            Ok(_) => Ok(()),
            Err(NoMessage::Refused(why)) => Err(NotOpened::Failed(why.into())),
            Err(NoMessage::Lost | NoMessage::Malformed) => Err(UNREACHABLE),
        }
    }

    /// Sends the first message of the request, and waits for that of the owner. Only a refusal proves that the request has not run.
    pub async fn begin(mut self, request: Encoded, is_complete: bool) -> Result<Exchange, NoMessage> {
        self.send(request).await;
        if is_complete {
            self.writer.finish();
        }
        let first = self.answer().await?;
        Ok(Exchange { peer: self.unanswered.0.from.node, first, reader: self.reader, writer: self.writer })
    }

    async fn send(&mut self, mut message: Encoded) {
        message.prepend(std::mem::take(&mut self.header));
        // An owner that refuses stops reading. Its answer, or the lack of one, says what has happened.
        _ = self.writer.write(message).await;
    }

    async fn answer(&mut self) -> Result<Message, NoMessage> {
        let message = self.reader.read().await?;
        let Session { calls, link, conn, .. } = &self.unanswered.0;
        link.queue(|link| link.hear(calls.clock.now(), *conn));
        Ok(message)
    }
}

/// Serves an exchange of the peer.
pub(in crate::calls) async fn on_exchange(
    session: &Session,
    header: ExchangeHeader<'_>,
    send: SendStream,
    recv: RecvStream,
) {
    raise_limits(session);
    let of_node = &session.calls.long_streams.permits.accepted;
    let permits = take_permits(of_node, Some(&session.link.long_streams.accepted)).map(Arc::new);
    let (reader, writer) = ends(send, recv, permits.clone());
    if permits.is_none() {
        return writer.refuse(CROWDED).await;
    }
    let mut over = pin!(writer.over());
    tokio::select! {
        biased;
        // First, so that a request does not begin if its caller has gone.
        () = &mut over => {}
        // A node that leaves waits for the permits, and so until the response has arrived.
        () = serve(session, header, reader, writer) => over.await,
    }
}

async fn serve(session: &Session, header: ExchangeHeader<'_>, mut reader: MessageReader, mut writer: MessageWriter) {
    let calls = &session.calls;
    let service = calls.long_streams.services.get(header.service);
    let Some(run) = service.and_then(|service| service.on_exchange.as_ref()) else {
        return writer.refuse(Refusal::NoService).await;
    };
    if header.asks_first && writer.write(Encoded::new(&(), [])).await.is_err() {
        return;
    }
    let Ok(first) = reader.read().await else { return writer.refuse(Refusal::Invalid).await };
    if !calls.is_confirmed_for(&session.link, session.conn, &calls.routing.peek(), calls.clock.now()) {
        return writer.refuse(Refusal::Unconfirmed).await;
    }
    run(Bytes::copy_from_slice(header.key.0), Exchange { peer: session.from.node, first, reader, writer }).await;
}
