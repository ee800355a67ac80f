//! A forwarded request at the owner of its key: runs it, and sends its response back in the same exchange.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::Method;
use swimring_runtime::bodies::Cut;
use swimring_runtime::calls::long_streams::exchanges::{CROWDED, Exchange};
use swimring_runtime::calls::long_streams::messages::{Encoded, Message, MessageReader, MessageWriter};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::Wrapped;
use super::application::{panic_message, traced};
use super::bodies::{Incoming, Outgoing, Withheld};
use super::context::RequestContext;
use super::wire::{Head, Part, ResponseHead};
use crate::forwarder::wire::Refusal;
use crate::proxying::headers::asks_for_events;

struct Arrived {
    request: Request,
    context: RequestContext,
    /// See [`Incoming::watch_demand`].
    demand: Option<oneshot::Receiver<()>>,
}

impl Arrived {
    fn decode(message: Message, reader: MessageReader) -> Option<Self> {
        let (Part::Request(head), end) = Head::decode(&message.head)? else { return None };
        let mut body = Incoming::new(message.data, end, head.length, reader);
        let demand = body.watch_demand();
        let request = head.to_request(&message.head, Body::new(body))?;
        Some(Self { request, context: head.context.into_owned(), demand })
    }
}

/// `wrapped` is `None` until the application has wrapped its router. The other node then asks again.
///
/// No async function, whose future would keep several copies of the request.
pub(super) fn serve(wrapped: Option<Arc<Wrapped>>, key: Bytes, exchange: Exchange) -> BoxFuture<'static, ()> {
    let Exchange { peer, first, reader, mut writer, .. } = exchange;
    let Some(wrapped) = wrapped else { return writer.refuse(Refusal::NotOwner).boxed() };
    let Some(owned) = wrapped.ownership.claim(&key) else { return writer.refuse(Refusal::NotOwner).boxed() };
    let Some(Arrived { request, context, demand }) = Arrived::decode(first, reader) else {
        return writer.refuse(Refusal::Invalid).boxed();
    };
    let permit = Arc::clone(&wrapped.served).try_acquire_owned();
    if permit.is_err() && asks_for_events(request.method(), request.headers()) {
        return writer.refuse(CROWDED).boxed();
    }
    let is_head = request.method() == Method::HEAD;
    let running = wrapped.application.run(request, &context, owned);
    let mut handler =
        Box::pin(AssertUnwindSafe(running.then(move |response| begin_response(response, is_head))).catch_unwind());
    let responding = Box::pin(async move {
        let _permit = permit;
        // This fails only if the other node no longer wants the response.
        _ = respond(handler.as_mut(), demand, &mut writer).await;
    });
    traced(&context, peer, responding).boxed()
}

/// Returns the first message of the response, and its body.
async fn begin_response(response: Response, is_head: bool) -> (Encoded, Outgoing) {
    let (head, mut body) = response.into_parts();
    if is_head {
        body = Body::new(Withheld::of(&body));
    }
    let mut body = Outgoing::new(body);
    body.gather().await;
    (body.message(Part::Response(ResponseHead::of(&head, body.length()))), body)
}

async fn respond(
    handler: Pin<&mut impl Future<Output = std::thread::Result<(Encoded, Outgoing)>>>,
    demand: Option<oneshot::Receiver<()>>,
    writer: &mut MessageWriter,
) -> Result<(), Cut> {
    let outcome = match demand {
        Some(demand) => Box::pin(fetch_body_for(handler, demand, writer)).await?,
        None => handler.await,
    };
    match outcome {
        Ok((first, mut body)) => {
            writer.write(first).await?;
            body.send_rest(writer).await
        }
        Err(panic) => writer.write(notice(Part::Panicked(panic_message(&*panic)))).await,
    }
}

/// Runs the handler, and asks for the rest of the request's body if the handler reads it, or keeps it beyond its response.
async fn fetch_body_for<F: Future>(
    mut handler: Pin<&mut F>,
    mut demand: oneshot::Receiver<()>,
    writer: &mut MessageWriter,
) -> Result<F::Output, Cut> {
    let (outcome, is_wanted) = tokio::select! {
        biased;
        outcome = &mut handler => (Some(outcome), demand.try_recv() != Err(TryRecvError::Closed)),
        demanded = &mut demand => (None, demanded.is_ok()),
    };
    if is_wanted {
        writer.write(notice(Part::Continue)).await?;
    }
    match outcome {
        Some(outcome) => Ok(outcome),
        None => Ok(handler.await),
    }
}

fn notice(part: Part<'_>) -> Encoded {
    Encoded::new(&Head::new(part, None), [])
}
