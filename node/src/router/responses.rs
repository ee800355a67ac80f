//! A response at the node that has accepted its request: makes a local one like a forwarded one, and ends streams that have to move.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::Body as _;
use hyper::ext::ReasonPhrase;
use hyper::header::CONTENT_LENGTH;
use hyper::http::request::Parts;
use hyper::{Method, Version};

use super::Wrapped;
use super::bodies::Withheld;
use crate::NodeId;
use crate::proxying::bodies::Download;
use crate::proxying::endings::{Content, Ending};
use crate::proxying::headers::{Protocol, has_type, remove_where};
use crate::proxying::pages::OUTCOME;

/// What the handling of a response needs to know of its request.
pub(super) struct Asked {
    key: Option<Bytes>,
    method: Method,
    is_grpc: bool,
}

impl Asked {
    pub(super) fn new(key: Option<Bytes>, head: &Parts) -> Self {
        Self { key, method: head.method.clone(), is_grpc: Protocol::of(head, true) == Protocol::Grpc }
    }
}

/// A response, and the node at which its handler runs.
pub(super) struct Answered {
    pub(super) owner: NodeId,
    pub(super) response: Response,
}

impl Wrapped {
    pub(super) fn relay(&self, asked: Asked, answered: Answered) -> Response {
        let Answered { owner, mut response } = answered;
        if asked.key.is_some() {
            keep_what_travels(&mut response, &asked.method);
        }
        if response.body().size_hint().exact().is_some() || response.headers().contains_key(CONTENT_LENGTH) {
            return response;
        }
        let (mut head, body) = response.into_parts();
        if asked.is_grpc {
            head.version = Version::HTTP_2;
        }
        let is_get = asked.method == Method::GET;
        let content = Content::of(&head, is_get);
        // The clients of these connect again. Any other response may be a download, which can finish at the earlier owner.
        let follows_key = asked.is_grpc || is_get && has_type(&head.headers, "text/event-stream");
        let ending = match asked.key {
            Some(key) if follows_key => Ending::new(self.ending(key, owner), self.drain, content),
            // A server that shuts down would wait forever for an endless response.
            _ => Ending::new(self.closing.clone().cancelled_owned(), self.drain, content),
        };
        Response::from_parts(head, Body::new(Download::new(body, (), Some(ending))))
    }

    /// Waits until a stream has to end: its key has moved, this node leaves, or its server shuts down.
    ///
    /// [`LongStream::ending`](crate::LongStream::ending) would not do. It also fires when the handler has finished, and a slow client would
    /// then lose the last messages.
    pub(super) fn ending(&self, key: Bytes, owner: NodeId) -> impl Future<Output = ()> + Send + Sync + use<> {
        let ownership = Arc::clone(&self.ownership);
        let closing = self.closing.clone();
        let since = ownership.present(&ownership.node.view());
        async move {
            let leaving = &ownership.node.host.calls().long_streams.leaving;
            tokio::select! {
                biased;
                () = closing.cancelled() => {}
                () = leaving.cancelled() => {}
                () = ownership.moved(&key, owner, since) => {}
            }
        }
    }
}

fn keep_what_travels(response: &mut Response, method: &Method) {
    let extensions = response.extensions_mut();
    let reason = extensions.remove::<ReasonPhrase>();
    extensions.clear();
    if let Some(reason) = reason {
        extensions.insert(reason);
    }
    // The handler may have copied it from the response for another key, so it says nothing about this request.
    remove_where(response.headers_mut(), |name| name == OUTCOME.as_str());
    if method == Method::HEAD {
        *response.body_mut() = Body::new(Withheld::of(response.body()));
    }
}
