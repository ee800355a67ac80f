//! A body on its way between two nodes. What is at hand at one node travels in one message, and is at hand at the other.
//!
//! The server there then writes it at once, as it would write a local body. In several writes, it would wait for TCP acknowledgements.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::mem::{replace, take};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::BoxError;
use axum::body::Body;
use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use smallvec::SmallVec;
use swimring_runtime::bodies::Cut;
use swimring_runtime::calls::lanes::yield_once;
use swimring_runtime::calls::long_streams::messages::{
    DATA_BYTES_MAX, Encoded, Message, MessageReader, MessageWriter, NoMessage,
};
use tokio::sync::oneshot;

use super::wire::{End, Head, Part};

/// Most chunks in a message. hyper writes half as many at once.
const CHUNKS_MAX: usize = 32;

type NextFrame<E = BoxError> = Poll<Option<Result<Frame<Bytes>, E>>>;

/// A body at the node that sends it. Until [`send_rest`](Self::send_rest), it can still be sent elsewhere, or read here.
pub(super) struct Outgoing {
    /// Only the last one can reach beyond a message.
    chunks: SmallVec<[Bytes; 1]>,
    /// What follows the chunks, if that is known.
    end: Option<End>,
    rest: Body,
    /// How many bytes are left, if that is known.
    length: Option<u64>,
}

impl Outgoing {
    pub(super) fn new(body: Body) -> Self {
        let end = body.is_end_stream().then_some(End::Complete);
        Self { chunks: SmallVec::new(), end, length: length_of(&body), rest: body }
    }

    pub(super) fn length(&self) -> Option<u64> {
        self.length
    }

    fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// Whether the next message is the last one.
    pub(super) fn is_last(&self) -> bool {
        self.end.is_some() && self.bytes() <= DATA_BYTES_MAX
    }

    fn has_room(&self) -> bool {
        self.end.is_none() && self.chunks.len() < CHUNKS_MAX && self.bytes() < DATA_BYTES_MAX
    }

    /// Reads for as long as the body is ready, up to one message.
    fn fill(&mut self, context: &mut Context<'_>) {
        while self.has_room()
            && let Poll::Ready(frame) = Pin::new(&mut self.rest).poll_frame(context)
        {
            self.end = match frame.map(|frame| frame.map(Frame::into_data)) {
                None => Some(End::Complete),
                Some(Err(error)) => Some(End::of_error(&error)),
                Some(Ok(Err(frame))) => frame.into_trailers().ok().map(End::Trailers),
                Some(Ok(Ok(chunk))) => {
                    self.chunks.push(chunk);
                    self.rest.is_end_stream().then_some(End::Complete)
                }
            };
        }
    }

    /// Reads what is at hand.
    pub(super) async fn gather(&mut self) {
        poll_fn(|context| {
            self.fill(context);
            Poll::Ready(())
        })
        .await;
    }

    /// Reads what a server has received. hyper passes on one chunk for each turn of its task.
    pub(super) async fn gather_from_server(&mut self) {
        self.gather().await;
        while self.has_room() {
            let before = self.chunks.len();
            yield_once().await;
            self.gather().await;
            if self.chunks.len() == before {
                break;
            }
        }
    }

    /// A message with what was gathered.
    pub(super) fn message(&self, part: Part<'_>) -> Encoded {
        let mut room = DATA_BYTES_MAX;
        let data = self.chunks.iter().map(|chunk| {
            let fitting = chunk.slice(..chunk.len().min(room));
            room -= fitting.len();
            fitting
        });
        Encoded::new(&Head::new(part, self.end.as_ref().filter(|_| self.is_last())), data)
    }

    /// Sends what follows the first [`message`](Self::message). Fails if the reader is gone.
    pub(super) async fn send_rest(&mut self, writer: &mut MessageWriter) -> Result<(), Cut> {
        while !self.is_last() {
            self.drop_sent();
            tokio::task::coop::consume_budget().await;
            poll_fn(|context| {
                self.fill(context);
                if self.chunks.is_empty() && self.end.is_none() { Poll::Pending } else { Poll::Ready(()) }
            })
            .await;
            writer.write(self.message(Part::Body)).await?;
        }
        writer.finish();
        Ok(())
    }

    fn drop_sent(&mut self) {
        let unsent = self.bytes().saturating_sub(DATA_BYTES_MAX);
        if let Some(mut last) = take(&mut self.chunks).pop()
            && unsent > 0
        {
            last.advance(last.len() - unsent);
            self.chunks.push(last);
        }
    }
}

impl HttpBody for Outgoing {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        self.fill(context);
        if self.chunks.is_empty() {
            return self.end.as_mut().map_or(Poll::Pending, End::take_frame);
        }
        let chunk = self.chunks.remove(0);
        data_frame(chunk, &mut self.length)
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_empty() && matches!(self.end, Some(End::Complete))
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map(SizeHint::with_exact).unwrap_or_default()
    }
}

/// A body at the node that receives it.
pub(super) struct Incoming {
    data: Bytes,
    rest: Rest,
    /// How many bytes are left, if that is known.
    length: Option<u64>,
    /// Told when the reader wants more than the first message.
    demand: Option<oneshot::Sender<()>>,
}

enum Rest {
    Arriving(MessageReader),
    Ended(End),
}

impl Incoming {
    /// `data` and `end` are those of the first message.
    pub(super) fn new(data: Bytes, end: Option<End>, length: Option<u64>, reader: MessageReader) -> Self {
        Self { data, rest: end.map_or(Rest::Arriving(reader), Rest::Ended), length, demand: None }
    }

    /// Tells when the rest is wanted, or is closed if the body is dropped first. `None` if there is no rest.
    pub(super) fn watch_demand(&mut self) -> Option<oneshot::Receiver<()>> {
        let (demand, demanded) = matches!(self.rest, Rest::Arriving(_)).then(oneshot::channel)?;
        self.demand = Some(demand);
        Some(demanded)
    }
}

impl HttpBody for Incoming {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        let Self { data, rest, length, demand } = self.get_mut();
        while data.is_empty() {
            let reader = match rest {
                Rest::Arriving(reader) => reader,
                Rest::Ended(end) => return end.take_frame(),
            };
            if let Some(demand) = demand.take() {
                // This fails once the response was sent, which has asked for the rest.
                _ = demand.send(());
            }
            let end;
            (*data, end) = ready!(reader.poll_read(context))
                .and_then(decode_part)
                .unwrap_or_else(|problem| (Bytes::new(), Some(End::of_error(&problem))));
            if let Some(end) = end {
                *rest = Rest::Ended(end);
            }
        }
        data_frame(take(data), length)
    }

    fn is_end_stream(&self) -> bool {
        self.length == Some(0) && matches!(self.rest, Rest::Ended(End::Complete))
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map(SizeHint::with_exact).unwrap_or_default()
    }
}

fn decode_part(message: Message) -> Result<(Bytes, Option<End>), NoMessage> {
    match Head::decode(&message.head) {
        Some((Part::Body, end)) => Ok((message.data, end)),
        _ => Err(NoMessage::Malformed),
    }
}

/// Stands in for a body whose data is elsewhere.
pub(super) struct Withheld {
    length: Option<u64>,
}

impl Withheld {
    pub(super) const UNKNOWN: Self = Self { length: None };

    pub(super) fn of(body: &Body) -> Self {
        Self { length: length_of(body) }
    }
}

impl HttpBody for Withheld {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, _context: &mut Context<'_>) -> NextFrame<Infallible> {
        Poll::Ready(None)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map(SizeHint::with_exact).unwrap_or_default()
    }
}

fn length_of(body: &Body) -> Option<u64> {
    if body.is_end_stream() { Some(0) } else { body.size_hint().exact() }
}

fn data_frame(data: Bytes, left: &mut Option<u64>) -> NextFrame {
    *left = left.map(|left| left.saturating_sub(data.len() as u64));
    Poll::Ready(Some(Ok(Frame::data(data))))
}

impl End {
    fn of_error(error: &(dyn Error + 'static)) -> Self {
        let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
        if causes.any(<dyn Error>::is::<LengthLimitError>) { Self::TooLong } else { Self::Broken(error.to_string()) }
    }

    /// The last frame of a body, and from then on none.
    fn take_frame(&mut self) -> NextFrame {
        Poll::Ready(match replace(self, Self::Complete) {
            Self::Complete => None,
            Self::Trailers(trailers) => Some(Ok(Frame::trailers(trailers))),
            Self::Broken(error) => Some(Err(error.into())),
            // Only a limited body can create that error.
            Self::TooLong => Limited::new(Full::from("x"), 0).frame().now_or_never().flatten(),
        })
    }
}
