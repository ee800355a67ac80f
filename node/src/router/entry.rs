//! A request at the node that has accepted it: runs it here or forwards it, and ends its response when its key moves.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use hyper::body::Body as _;
use hyper::header::CONTENT_LENGTH;
use hyper::http::request::Parts;
use hyper::http::response;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tower::ServiceExt;

use super::Wrapped;
use super::forwarding::{Connection, Forwarded};
use super::heads::{self, ClientSocket};
use crate::NodeId;
use crate::proxying::bodies::{Carrier, Download};
use crate::proxying::endings::{Content, Ending};
use crate::proxying::headers::{Protocol, clean_response};
use crate::proxying::pages::{ErrorFormat, Problem};
use crate::proxying::websocket;
use crate::ring::KEY_BYTES_MAX;

/// What the response to a request with a key depends on.
struct Exchange {
    key: Bytes,
    protocol: Protocol,
    is_get: bool,
}

impl Wrapped {
    /// Answers a request of a client.
    pub(super) async fn answer(&self, request: Request) -> Response {
        let is_head = request.method() == Method::HEAD;
        let mut response = self.handle_or_forward(request).await;
        if is_head && response.body().is_end_stream() {
            // axum would take an empty body for the length of a response that has none.
            *response.body_mut() = Body::from_stream(stream::empty::<Result<Bytes, Infallible>>());
        }
        response
    }

    async fn handle_or_forward(&self, request: Request) -> Response {
        let (mut head, body) = request.into_parts();
        let Some(key) = self.key_from.find(&head) else { return self.run_without_key(head, body).await };
        let has_body = !body.is_end_stream();
        let socket = ClientSocket::take(&mut head, has_body);
        let protocol = match Protocol::of(&head, has_body) {
            _ if socket.is_some() => Protocol::WebSocket,
            // The server cannot upgrade this connection.
            Protocol::WebSocket => Protocol::Http,
            other => other,
        };
        let format = ErrorFormat::of(protocol, &head.headers);
        let exchange = Exchange { key, protocol, is_get: head.method == Method::GET };
        self.run_at_owner(&exchange, head, body, socket).await.unwrap_or_else(|problem| problem.response(format))
    }

    /// Passes a request to the router at this node.
    pub(super) async fn run(&self, head: Parts, body: Body) -> Response {
        let Ok(response) = self.router.clone().oneshot(Request::from_parts(head, body)).await;
        response
    }

    /// Such a request runs unchanged. But a response without a length has to end when the server does, which would wait for it forever.
    async fn run_without_key(&self, head: Parts, body: Body) -> Response {
        let is_get = head.method == Method::GET;
        let (head, body) = self.run(head, body).await.into_parts();
        if has_length(&head, &body) {
            return Response::from_parts(head, body);
        }
        let ending = Ending::new(self.closing.clone().cancelled_owned(), self.drain, Content::of(&head, is_get));
        Response::from_parts(head, Body::new(Download::new(body, (), Some(ending))))
    }

    async fn run_at_owner(
        &self,
        exchange: &Exchange,
        mut head: Parts,
        body: Body,
        socket: Option<ClientSocket>,
    ) -> Result<Response, Problem> {
        if exchange.key.len() > KEY_BYTES_MAX {
            return Err(Problem::LongKey);
        }
        heads::prepare(&mut head, exchange.protocol, !body.is_end_stream())?;
        // A WebSocket takes a stream even to this node, so that the relay can close it between two frames.
        if socket.is_none()
            && let Some(owned) = self.ownership.claim(&exchange.key)
        {
            head.extensions.insert(owned);
            let (head, body) = self.run(head, body).await.into_parts();
            return self.relay_body(exchange, self.ownership.node.id(), head, body, ());
        }
        // Boxed, so that local requests do not pay for the size of this future.
        let forwarding = Box::pin(self.forward(&exchange.key, exchange.protocol, head, body));
        let Forwarded { response, connection } = forwarding.await?;
        let (head, body) = response.into_parts();
        if head.status == StatusCode::SWITCHING_PROTOCOLS {
            return self.relay_websocket(exchange, head, socket.ok_or(Problem::NoAnswer)?, connection);
        }
        if let Some(socket) = socket {
            socket.check_refusal(&head)?;
        }
        self.relay_body(exchange, connection.owner, head, Body::new(body), connection)
    }

    fn relay_body(
        &self,
        exchange: &Exchange,
        owner: NodeId,
        mut head: response::Parts,
        body: Body,
        carrier: impl Carrier + Send + Unpin + 'static,
    ) -> Result<Response, Problem> {
        clean_response(&mut head.headers)?;
        // A handler at this node sets no version.
        head.version = if exchange.protocol == Protocol::Grpc { Version::HTTP_2 } else { Version::HTTP_11 };
        let content = (!has_length(&head, &body)).then(|| Content::of(&head, exchange.is_get));
        let ending = content.map(|content| Ending::new(self.ending(&exchange.key, owner), self.drain, content));
        Ok(Response::from_parts(head, Body::new(Download::new(body, carrier, ending))))
    }

    fn relay_websocket(
        &self,
        exchange: &Exchange,
        mut head: response::Parts,
        client: ClientSocket,
        connection: Connection,
    ) -> Result<Response, Problem> {
        let handler = head.extensions.remove::<OnUpgrade>().ok_or(Problem::NoAnswer)?;
        clean_response(&mut head.headers)?;
        client.accept(&mut head);
        let ending = self.ending(&exchange.key, connection.owner);
        let drain = self.drain;
        tokio::spawn(async move {
            let _open = connection;
            if let (Ok(client), Ok(handler)) = tokio::join!(client.upgrade, handler) {
                websocket::relay(TokioIo::new(client), TokioIo::new(handler), ending, drain).await;
            }
        });
        Ok(Response::from_parts(head, Body::empty()))
    }

    /// Waits until a stream has to end: its key has moved, this node leaves, or its server shuts down.
    ///
    /// [`LongStream::ending`](crate::LongStream::ending) would not do. It also fires when the handler has finished, and a slow client would
    /// then lose the last messages.
    fn ending(&self, key: &Bytes, owner: NodeId) -> impl Future<Output = ()> + Send + Sync + use<> {
        let key = key.clone();
        let ownership = Arc::clone(&self.ownership);
        let closing = self.closing.clone();
        async move {
            let leaving = &ownership.node.host.calls().long_streams.leaving;
            tokio::select! {
                biased;
                () = closing.cancelled() => {}
                () = leaving.cancelled() => {}
                () = ownership.moved(&key, owner) => {}
            }
        }
    }
}

fn has_length(head: &response::Parts, body: &Body) -> bool {
    body.size_hint().exact().is_some() || head.headers.contains_key(CONTENT_LENGTH)
}
