//! Bodies on their way through the door, piece by piece. One that was cut off never ends as if it were complete.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::connections::Lease;
use super::fields::tells_of_client;
use super::guarded::Running;
use super::pages::Problem;

/// How long a client may send nothing of its body. Each byte gives it some of that time back, so it has to send 250 bytes a second.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const TIME_PER_BYTE: Duration = Duration::from_millis(4);
/// How long the body of a request with `Expect` waits for the instance to ask for it. Some never do.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

type Wait = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;
type Piece = Option<Result<Frame<Bytes>, Cut>>;

/// A body has ended early.
#[derive(Debug, thiserror::Error)]
#[error("the body was cut off")]
pub(super) struct Cut;

/// What has become of the body of a request.
#[derive(Debug, Default)]
pub(super) struct Uploaded {
    /// Set if the client has not sent all of it.
    pub(super) problem: OnceLock<Problem>,
    /// When the instance last took a piece.
    last: std::sync::Mutex<Option<Instant>>,
}

impl Uploaded {
    pub(super) fn last_piece(&self) -> Option<Instant> {
        self.last.lock().ok().and_then(|last| *last)
    }
}

/// The body of a request. `None`: it has none.
#[derive(Default)]
pub(super) struct Upload(Option<Box<Uploading>>);

impl std::fmt::Debug for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Upload")
    }
}

struct Uploading {
    body: Incoming,
    /// Reading the body would tell the client to send it.
    held_back: Option<Wait>,
    may_pause: bool,
    is_http2: bool,
    /// How long the client may still be silent.
    patience: Duration,
    /// Runs while the client sends nothing.
    silence: Option<Pin<Box<Sleep>>>,
    uploaded: Arc<Uploaded>,
}

impl Upload {
    /// Gives a request the body of its client. `may_pause`: the body is a stream of messages.
    pub(super) fn attach(
        request: &mut Request<Self>,
        body: Incoming,
        may_pause: bool,
        is_http2: bool,
    ) -> Arc<Uploaded> {
        let held_back = request.headers().contains_key(hyper::header::EXPECT).then(|| {
            let continues = Arc::new(Notify::new());
            let wanted = Arc::clone(&continues);
            hyper::ext::on_informational(request, move |answer| {
                if answer.status() == hyper::StatusCode::CONTINUE {
                    continues.notify_one();
                }
            });
            Box::pin(async move { _ = timeout(CONTINUE_TIMEOUT, wanted.notified()).await }) as Wait
        });
        let uploaded = Arc::new(Uploaded::default());
        request.body_mut().0 = Some(Box::new(Uploading {
            body,
            held_back,
            may_pause,
            is_http2,
            patience: BODY_TIMEOUT,
            silence: None,
            uploaded: Arc::clone(&uploaded),
        }));
        uploaded
    }
}

impl Uploading {
    fn fail(&self, problem: Problem) -> Poll<Piece> {
        self.uploaded.problem.get_or_init(|| problem);
        Poll::Ready(Some(Err(Cut)))
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Cut;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Piece> {
        let Some(upload) = &mut self.0 else { return Poll::Ready(None) };
        if let Some(held_back) = &mut upload.held_back {
            ready!(held_back.as_mut().poll(context));
            upload.held_back = None;
        }
        let Poll::Ready(piece) = Pin::new(&mut upload.body).poll_frame(context) else {
            if upload.may_pause {
                return Poll::Pending;
            }
            ready!(upload.silence.get_or_insert_with(|| Box::pin(sleep(upload.patience))).as_mut().poll(context));
            return upload.fail(Problem::SlowBody);
        };
        if let Some(silence) = upload.silence.take() {
            upload.patience = silence.deadline().saturating_duration_since(Instant::now());
        }
        upload.uploaded.last.lock().iter_mut().for_each(|last| **last = Some(Instant::now()));
        let Ok(mut piece) = piece.transpose() else { return upload.fail(Problem::BrokenBody) };
        // hyper takes a reset with the code NO_ERROR for the end of the body.
        if piece.is_none() && upload.is_http2 && !upload.body.is_end_stream() {
            return upload.fail(Problem::BrokenBody);
        }
        let bytes = piece.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        upload.patience = (upload.patience + TIME_PER_BYTE * bytes as u32).min(BODY_TIMEOUT);
        // Some servers add trailers to the fields of the head.
        if let Some(trailers) = piece.as_mut().and_then(Frame::trailers_mut) {
            trailers
                .keys()
                .filter(|name| tells_of_client(name.as_str()) || name.as_str().starts_with("x-swimring-"))
                .cloned()
                .collect::<Vec<_>>()
                .iter()
                .for_each(|name| _ = trailers.remove(name));
        }
        Poll::Ready(piece.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|upload| upload.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |upload| upload.body.size_hint())
    }
}

/// How an answer without a length ends early.
pub(super) struct Ending {
    /// Ready when it has to end. Then `None`.
    asked: Option<Wait>,
    /// How long it may go on after that, and the timer.
    drain: (Duration, Option<Pin<Box<Sleep>>>),
    /// Set for an event stream, which can end between two events.
    events: Option<Events>,
}

impl Ending {
    pub(super) fn new(
        asked: impl Future<Output = ()> + Send + Sync + 'static,
        drain: Duration,
        is_event_stream: bool,
    ) -> Box<Self> {
        Box::new(Self {
            asked: Some(Box::pin(asked)),
            drain: (drain, None),
            events: is_event_stream.then(Events::default),
        })
    }

    /// The end, once it has come.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Piece> {
        if let Some(asked) = &mut self.asked {
            ready!(asked.as_mut().poll(context));
            self.asked = None;
        }
        if self.events.as_ref().is_some_and(Events::is_between) {
            return Poll::Ready(None);
        }
        let (drain, timer) = &mut self.drain;
        ready!(timer.get_or_insert_with(|| Box::pin(sleep(*drain))).as_mut().poll(context));
        // A client drops an event that is not complete, so that stream may end anywhere.
        Poll::Ready(self.events.is_none().then_some(Err(Cut)))
    }
}

/// The last bytes of an event stream.
struct Events([u8; 4]);

impl Default for Events {
    fn default() -> Self {
        Self([b'\n'; 4])
    }
}

impl Events {
    fn follow(&mut self, bytes: &[u8]) {
        for byte in &bytes[bytes.len().saturating_sub(self.0.len())..] {
            self.0.rotate_left(1);
            self.0[3] = *byte;
        }
    }

    /// Whether the last line was empty.
    fn is_between(&self) -> bool {
        matches!(&self.0, [.., b'\n', b'\n'] | [.., b'\r', b'\r'] | [.., b'\n', b'\r', b'\n'])
    }
}

/// The body of an answer.
#[derive(Default)]
pub(super) struct Answer {
    own: Option<Bytes>,
    passed: Option<(Incoming, Lease)>,
    ending: Option<Box<Ending>>,
    pub(super) running: Option<Running>,
}

impl Answer {
    /// One that the door has made.
    pub(super) fn own(body: Bytes) -> Self {
        Self { own: Some(body).filter(|body| !body.is_empty()), ..Self::default() }
    }

    /// That of an instance.
    pub(super) fn passed(body: Incoming, lease: Lease, ending: Option<Box<Ending>>) -> Self {
        if body.is_end_stream() {
            lease.give_back();
            return Self::default();
        }
        Self { passed: Some((body, lease)), ending, ..Self::default() }
    }
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Cut;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Piece> {
        let answer = self.get_mut();
        let piece = answer.poll_piece(context);
        answer.running.iter_mut().for_each(|running| running.note_waits_for_client(piece.is_ready()));
        piece
    }

    fn is_end_stream(&self) -> bool {
        self.own.is_none() && self.passed.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        match &self.passed {
            Some((body, _)) => body.size_hint(),
            None => SizeHint::with_exact(self.own.as_ref().map_or(0, Bytes::len) as u64),
        }
    }
}

impl Answer {
    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Piece> {
        let Self { own, passed, ending, .. } = self;
        let Some((body, _)) = passed else { return Poll::Ready(own.take().map(|body| Ok(Frame::data(body)))) };
        if let Some(Poll::Ready(end)) = ending.as_mut().map(|ending| ending.poll(context)) {
            *passed = None;
            return Poll::Ready(end);
        }
        let piece = ready!(Pin::new(&mut *body).poll_frame(context)).transpose().map_err(|_| Cut)?;
        if let Some((events, bytes)) =
            ending.as_mut().and_then(|ending| ending.events.as_mut()).zip(piece.as_ref().and_then(Frame::data_ref))
        {
            events.follow(bytes);
        }
        if piece.as_ref().is_none_or(Frame::is_trailers) || body.is_end_stream() {
            passed.take().into_iter().for_each(|(_, lease)| lease.give_back());
        }
        Poll::Ready(piece.map(Ok))
    }
}
