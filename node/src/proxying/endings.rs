//! How a response without a length ends when its key moves, its instance leaves or the node stops.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Frame;
use hyper::header::{CONTENT_ENCODING, HeaderValue};
use hyper::http::response;
use hyper::{HeaderMap, Version};
use tokio::time::{Sleep, sleep};

use super::bodies::{Cut, Piece, Wait};
use super::headers::has_type;

/// What a response consists of, which decides where it can end.
pub(crate) enum Content {
    Events(Events),
    Grpc(Messages),
    Other,
}

impl Content {
    pub(crate) fn of(head: &response::Parts, is_get: bool) -> Self {
        if head.version == Version::HTTP_2 && has_type(&head.headers, "application/grpc") {
            return Self::Grpc(Messages::default());
        }
        // Only these event streams may end early. In a compressed stream, the proxy cannot see where events end. The client of a `POST`
        // does not reconnect, and would take a part of the response for the whole.
        if is_get && has_type(&head.headers, "text/event-stream") && !head.headers.contains_key(CONTENT_ENCODING) {
            return Self::Events(Events::default());
        }
        Self::Other
    }
}

pub(crate) struct Ending {
    /// Ready when the response has to end at its next boundary. Then `None`.
    due: Option<Wait>,
    /// How long it may take to reach that boundary.
    patience: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    content: Content,
}

impl Ending {
    /// The response ends at most `drain` after `asked`.
    pub(crate) fn new(
        asked: impl Future<Output = ()> + Send + Sync + 'static,
        drain: Duration,
        content: Content,
    ) -> Box<Self> {
        // A gRPC call may be about to finish, so it gets most of the time. The rest is for its last message.
        let grace = if matches!(content, Content::Grpc(_)) { drain - drain / 10 } else { Duration::ZERO };
        let due = Box::pin(async move {
            asked.await;
            if !grace.is_zero() {
                sleep(grace).await;
            }
        });
        Box::new(Self { due: Some(due), patience: drain - grace, timer: None, content })
    }

    /// The last piece of the response, once it has to end.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Piece> {
        if let Some(due) = &mut self.due {
            ready!(due.as_mut().poll(context));
            self.due = None;
        }
        let is_at_boundary = match &self.content {
            Content::Events(events) => events.is_between(),
            Content::Grpc(messages) => messages.is_between(),
            Content::Other => false,
        };
        if !is_at_boundary {
            ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(self.patience))).as_mut().poll(context));
        }
        Poll::Ready(match self.content {
            // A client drops an event that is not complete, so that stream may end anywhere.
            Content::Events(_) => None,
            _ => self.broken(),
        })
    }

    /// The last piece of a response that breaks off. gRPC clients take a reset for `INTERNAL`, and connect again only after `UNAVAILABLE`.
    pub(crate) fn broken(&self) -> Piece {
        if !matches!(self.content, Content::Grpc(_)) {
            return Some(Err(Cut));
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("14"));
        trailers.insert("grpc-message", HeaderValue::from_static("The instance no longer serves this call."));
        Some(Ok(Frame::trailers(trailers)))
    }

    /// Follows the next bytes of the response. Removes those behind the last gRPC message.
    pub(crate) fn follow(&mut self, bytes: &mut Bytes) {
        match &mut self.content {
            Content::Events(events) => events.follow(bytes),
            Content::Grpc(messages) => bytes.truncate(messages.follow(bytes, self.due.is_none())),
            Content::Other => {}
        }
    }
}

/// The last bytes of an event stream.
pub(crate) struct Events([u8; 4]);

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

/// Where gRPC messages begin and end. Each has a prefix of one flag and a length of four bytes.
#[derive(Default)]
pub(crate) struct Messages {
    /// The part of the current message's prefix that has arrived.
    prefix: Vec<u8>,
    /// How many bytes of the message are still to come.
    left: usize,
}

impl Messages {
    fn is_between(&self) -> bool {
        self.prefix.is_empty() && self.left == 0
    }

    /// Advances over `bytes`, and returns how many it has consumed. With `stops`, it stops at the end of the current message.
    fn follow(&mut self, bytes: &[u8], stops: bool) -> usize {
        let mut at = 0;
        while at < bytes.len() && !(stops && self.is_between()) {
            let skipped = self.left.min(bytes.len() - at);
            self.left -= skipped;
            if skipped == 0 {
                self.prefix.push(bytes[at]);
            }
            if let [_, a, b, c, d] = self.prefix[..] {
                self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                self.prefix.clear();
            }
            at += skipped.max(1);
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use std::future::{poll_fn, ready};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_grpc_call_ends_as_unavailable_after_its_present_message() {
        let drain = Duration::from_secs(30);
        let mut ending = Ending::new(ready(()), drain, Content::Grpc(Messages::default()));
        let mut passed = Bytes::from_static(b"\0\0\0\0\x01a\0\0\0\0\0\0\0");
        ending.follow(&mut passed);
        assert_eq!(passed.len(), 13);
        assert!(timeout(drain - Duration::from_secs(1), poll_fn(|context| ending.poll(context))).await.is_err());

        let mut passed = Bytes::from_static(b"\0\0\x02bc\0\0\0\0\x01d");
        ending.follow(&mut passed);
        assert_eq!(passed, &b"\0\0\x02bc"[..]);
        let last = timeout(Duration::ZERO, poll_fn(|context| ending.poll(context))).await.unwrap();
        assert_eq!(last.unwrap().unwrap().trailers_ref().unwrap()["grpc-status"], "14");
    }
}
