//! Streams the bodies of requests and responses through the proxy. A body that was cut off never ends as if it were complete.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING};
use hyper::{HeaderMap, Method, Request, StatusCode};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::endings::Ending;
use super::headers::{Protocol, has_type, is_forbidden_trailer, remove_where};
use super::pages::Problem;

/// How long a client may send nothing of its body. Each byte gives it some of that time back, so it has to send 250 bytes a second.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const TIME_PER_BYTE: Duration = Duration::from_millis(4);
/// How long the body of a request with `Expect` waits for the instance to ask for it. Some never do.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);
/// Most bytes of a body that are read before an instance gets the request.
const AHEAD_BYTES_MAX: usize = 64 << 10;
/// The same for all requests of a node. Further bodies are passed on as they arrive.
pub(crate) const ALL_AHEAD_BYTES_MAX: usize = 64 << 20;
/// Content types that are never streams, even without a length.
const FORMS: [&str; 2] = ["application/x-www-form-urlencoded", "multipart/form-data"];
/// How long an HTTP/2 request without a length waits for its first byte. Some clients end an empty body in a frame of its own.
const EMPTY_BODY_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) type Wait = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;
pub(crate) type Piece = Option<Result<Frame<Bytes>, Cut>>;

/// A body has ended early.
#[derive(Debug, thiserror::Error)]
#[error("the body was cut off")]
pub(crate) struct Cut;

/// How the upload of a request's body is going. The request's task reads it while hyper sends the body.
#[derive(Debug, Default)]
pub(crate) struct UploadStatus {
    /// Set if the client has not sent all of it.
    pub(crate) problem: OnceLock<Problem>,
    /// When the instance last took a piece.
    last: std::sync::Mutex<Option<Instant>>,
}

impl UploadStatus {
    pub(crate) fn last_piece(&self) -> Option<Instant> {
        self.last.lock().ok().and_then(|last| *last)
    }
}

/// The body of a request. `None`: it has none.
pub(crate) struct Upload<B = Incoming>(Option<Box<Uploading<B>>>);

impl<B> Default for Upload<B> {
    fn default() -> Self {
        Self(None)
    }
}

impl<B> std::fmt::Debug for Upload<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Upload")
    }
}

struct Uploading<B> {
    body: B,
    /// The data that was read ahead.
    ahead: Vec<u8>,
    /// What followed that data, if it was read too: trailers, an error or the end.
    after: Option<Piece>,
    /// With `Expect`: waits until the instance asks for the body. Reading it earlier would send `100 Continue` to the client.
    held_back: Option<Wait>,
    /// Whether the body is a stream of messages, which has no timeout.
    may_pause: bool,
    is_http2: bool,
    /// How long the client may still be silent.
    patience: Duration,
    /// Runs while the client sends nothing.
    silence: Option<Pin<Box<Sleep>>>,
    uploaded: Arc<UploadStatus>,
}

impl<B: Body<Data = Bytes> + Unpin> Upload<B> {
    /// Gives a request the body of its client. `may_pause`: the body is a stream of messages.
    pub(crate) fn attach(request: &mut Request<Self>, body: B, may_pause: bool, is_http2: bool) -> Arc<UploadStatus> {
        let held_back = request.headers().contains_key(EXPECT).then(|| wait_for_continue(request));
        let uploaded = Arc::new(UploadStatus::default());
        request.body_mut().0 = Some(Box::new(Uploading {
            body,
            ahead: Vec::new(),
            after: None,
            held_back,
            may_pause,
            is_http2,
            patience: BODY_TIMEOUT,
            silence: None,
            uploaded: Arc::clone(&uploaded),
        }));
        uploaded
    }

    /// A copy to send once more if the server fails. Only an idempotent request has one, and only without a body, because bodies are
    /// not kept.
    pub(crate) fn spare(request: &Request<Self>, protocol: Protocol) -> Option<Request<Self>> {
        let has_body = request.body().0.is_some();
        if has_body || !request.method().is_idempotent() || protocol == Protocol::Grpc {
            return None;
        }
        let mut copy = Request::new(Self::default());
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.version_mut() = request.version();
        *copy.headers_mut() = request.headers().clone();
        // The extensions hold the letter case of the header names.
        *copy.extensions_mut() = request.extensions().clone();
        Some(copy)
    }

    /// Reads the beginning of a body before an instance is chosen. A request whose whole body has arrived by then gets its length.
    ///
    /// Small bodies and forms are read completely, so that a slow client does not occupy a worker of the application. Other bodies may be
    /// streams whose client waits for the response. `budget` has a permit for each byte that the node may still read ahead.
    pub(crate) async fn read_ahead(request: &mut Request<Self>, budget: &Semaphore) -> Result<(), Problem> {
        let is_form = FORMS.iter().any(|form| has_type(request.headers(), form));
        let Some(upload) = &mut request.body_mut().0 else {
            // Some servers insist on a length, which HTTP/2 clients leave out.
            if [Method::POST, Method::PUT, Method::PATCH].contains(request.method()) {
                set_length(request.headers_mut(), 0);
            }
            return Ok(());
        };
        let length = upload.body.size_hint().exact();
        let permit = budget.try_acquire_many(length.unwrap_or(u64::MAX).min(AHEAD_BYTES_MAX as u64) as u32);
        match length {
            _ if upload.held_back.is_some() || permit.is_err() => {}
            Some(length) if length <= AHEAD_BYTES_MAX as u64 => upload.read_ahead(AHEAD_BYTES_MAX).await,
            None if is_form => upload.read_ahead(AHEAD_BYTES_MAX).await,
            None if upload.is_http2 => _ = timeout(EMPTY_BODY_TIMEOUT, upload.read_ahead(0)).await,
            _ => {}
        }
        if let Some(problem) = upload.uploaded.problem.get() {
            return Err(*problem);
        }
        if matches!(upload.after, Some(None)) {
            let length = upload.ahead.len();
            set_length(request.headers_mut(), length);
        }
        Ok(())
    }
}

/// Ends when the instance answers `request` with `100 Continue`, or after [`CONTINUE_TIMEOUT`].
fn wait_for_continue<B>(request: &mut Request<B>) -> Wait {
    let continued = Arc::new(Notify::new());
    let waiting = Arc::clone(&continued);
    hyper::ext::on_informational(request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            continued.notify_one();
        }
    });
    Box::pin(async move { _ = timeout(CONTINUE_TIMEOUT, waiting.notified()).await })
}

fn set_length(headers: &mut HeaderMap, length: usize) {
    headers.remove(TRANSFER_ENCODING);
    headers.insert(CONTENT_LENGTH, length.into());
}

impl<B: Body<Data = Bytes> + Unpin> Uploading<B> {
    fn fail(&self, problem: Problem) -> Poll<Piece> {
        self.uploaded.problem.get_or_init(|| problem);
        Poll::Ready(Some(Err(Cut)))
    }

    /// Reads until the data ends, or more than `bytes` have arrived. Cancel-safe.
    async fn read_ahead(&mut self, bytes: usize) {
        while self.after.is_none() && self.ahead.len() <= bytes {
            let piece = poll_fn(|context| self.poll_client(context)).await;
            match piece.as_ref().and_then(|piece| piece.as_ref().ok()?.data_ref()) {
                Some(data) => self.ahead.extend_from_slice(data),
                None => self.after = Some(piece),
            }
        }
    }

    fn poll_client(&mut self, context: &mut Context<'_>) -> Poll<Piece> {
        if let Some(held_back) = &mut self.held_back {
            ready!(held_back.as_mut().poll(context));
            self.held_back = None;
        }
        let Poll::Ready(piece) = Pin::new(&mut self.body).poll_frame(context) else {
            if self.may_pause {
                return Poll::Pending;
            }
            ready!(self.silence.get_or_insert_with(|| Box::pin(sleep(self.patience))).as_mut().poll(context));
            return self.fail(Problem::SlowBody);
        };
        if let Some(silence) = self.silence.take() {
            self.patience = silence.deadline().saturating_duration_since(Instant::now());
        }
        if let Ok(last) = &mut self.uploaded.last.lock() {
            **last = Some(Instant::now());
        }
        let Ok(mut piece) = piece.transpose() else { return self.fail(Problem::BrokenBody) };
        // hyper takes a reset with the code NO_ERROR for the end of the body.
        if piece.is_none() && self.is_http2 && !self.body.is_end_stream() {
            return self.fail(Problem::BrokenBody);
        }
        let bytes = piece.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        self.patience = (self.patience + TIME_PER_BYTE * bytes as u32).min(BODY_TIMEOUT);
        if let Some(trailers) = piece.as_mut().and_then(Frame::trailers_mut) {
            remove_where(trailers, is_forbidden_trailer);
        }
        Poll::Ready(piece.map(Ok))
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Upload<B> {
    type Data = Bytes;
    type Error = Cut;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Piece> {
        let Some(upload) = &mut self.0 else { return Poll::Ready(None) };
        if !upload.ahead.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut upload.ahead).into()))));
        }
        match upload.after.take() {
            Some(piece) => Poll::Ready(piece),
            None => upload.poll_client(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        let Some(upload) = &self.0 else { return true };
        if !upload.ahead.is_empty() {
            return false;
        }
        match &upload.after {
            Some(piece) => piece.is_none(),
            None => upload.body.is_end_stream(),
        }
    }
}

/// What the body of a response needs until it ends. It is dropped if the body is cut off.
pub(crate) trait Carrier {
    /// The response is complete.
    fn give_back(self);
}

/// A body that needs no connection.
impl Carrier for () {
    fn give_back(self) {}
}

/// The body of a server's response, on its way to the client.
pub(crate) struct Download<B, C> {
    /// `None` once the body has ended.
    source: Option<Source<B, C>>,
    ending: Option<Box<Ending>>,
}

struct Source<B, C> {
    body: B,
    carrier: C,
}

impl<B: Body, C: Carrier> Download<B, C> {
    pub(crate) fn new(body: B, carrier: C, ending: Option<Box<Ending>>) -> Self {
        if body.is_end_stream() {
            carrier.give_back();
            return Self { source: None, ending: None };
        }
        Self { source: Some(Source { body, carrier }), ending }
    }
}

impl<B: Body<Data = Bytes> + Unpin, C: Carrier + Unpin> Body for Download<B, C> {
    type Data = Bytes;
    type Error = Cut;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Piece> {
        let Self { source, ending } = self.get_mut();
        let Some(Source { body, .. }) = source else { return Poll::Ready(None) };
        if let Some(ending) = ending
            && let Poll::Ready(end) = ending.poll(context)
        {
            *source = None;
            return Poll::Ready(end);
        }
        let Ok(mut piece) = ready!(Pin::new(&mut *body).poll_frame(context)).transpose() else {
            *source = None;
            return Poll::Ready(ending.as_ref().map_or(Some(Err(Cut)), |ending| ending.broken()));
        };
        if let Some(ending) = ending
            && let Some(bytes) = piece.as_mut().and_then(Frame::data_mut)
        {
            ending.follow(bytes);
        }
        let is_last = piece.as_ref().is_none_or(Frame::is_trailers) || body.is_end_stream();
        if is_last && let Some(source) = source.take() {
            source.carrier.give_back();
        }
        Poll::Ready(piece.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.as_ref().map_or(SizeHint::with_exact(0), |source| source.body.size_hint())
    }
}
