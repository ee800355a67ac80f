//! The tasks around the gossip driver: they accept, dial, receive, and send by stream. Each reports its result to the
//! driver.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::Connection;
use swimring_membership::NodeId;
use swimring_membership::codec::BODY_BYTES_MAX;
use swimring_membership::wire::ENVELOPE_BYTES;
use swimring_proto::hello::{Appendix, Class, Hello, HelloReply, Refusal};
use swimring_proto::peers::{ConnId, DialId};
use tokio::sync::mpsc;

use super::{ControlRequest, Input, STREAM_TIMEOUT};
use crate::log_event;
use crate::spawning::spawn;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::metrics;
use crate::transport::endpoint::{Backlog, DialError, Established, Port};
use crate::transport::handshake_limiter::HandshakeLimiter;

/// Passes an input to the driver, if it still runs.
async fn tell(inbox: &mpsc::WeakSender<Input>, input: Input) {
    if let Some(inbox) = inbox.upgrade() {
        let _ = inbox.send(input).await;
    }
}

/// Accepts connections and answers their handshakes.
pub(super) async fn accept(port: Port, inbox: mpsc::WeakSender<Input>, log: EventLog) {
    let limiter = Arc::new(HandshakeLimiter::default());
    let mut backlog = Backlog::default();
    while let Some((incoming, permit)) = port.accept(&mut backlog, &limiter).await {
        let port = port.clone();
        let inbox = inbox.clone();
        let log = log.clone();
        spawn(async move {
            let address = incoming.remote_address();
            match port.greet(incoming).await {
                Ok((established, node)) => {
                    tell(&inbox, Input::Accepted(Box::new(established), node, permit)).await;
                }
                Err(problem) => {
                    metrics::handshake_refused(Class::Gossip, problem.reason());
                    if !problem.is_given_up() && port.should_log(address, &problem.reason()) {
                        log_event!(log, WARN, event = "handshake_refused", %address, problem = problem.explain(), "refused a handshake");
                    }
                }
            }
        });
    }
    // The endpoint has ended, so the node has to end as well.
    tell(&inbox, Input::ControlRequest(ControlRequest::Close)).await;
}

/// Dials, and reports the result.
pub(super) async fn dial_task(
    port: Port,
    inbox: mpsc::WeakSender<Input>,
    dial: DialId,
    address: SocketAddr,
    expect: Option<NodeId>,
    hello: Hello,
    appendix: Appendix,
) {
    let input = match port.dial(address, expect, hello, &appendix).await {
        Ok(established) => Input::Dialled(dial, Box::new(established)),
        Err(DialError::Refused(Refusal::Oneself)) => Input::Oneself(dial),
        Err(problem) => {
            metrics::dial_failed(Class::Gossip, problem.reason());
            Input::DialFailed(dial, Box::new(problem))
        }
    };
    tell(&inbox, input).await;
}

/// The answer to a hello that was accepted.
pub(super) struct Welcome {
    pub(super) hello: Hello,
    pub(super) appendix: Appendix,
}

/// Receives messages on a connection until it ends.
pub(super) async fn receive(mut established: Established, welcome: Option<Welcome>, inbox: mpsc::WeakSender<Input>) {
    if let Some(Welcome { hello, appendix }) = welcome {
        established.answer(&HelloReply::Welcome(hello), &appendix).await;
    }
    let id = established.id;
    let connection = established.connection.clone();
    loop {
        let bytes = tokio::select! {
            biased;
            datagram = connection.read_datagram() => datagram.map(|bytes| bytes.to_vec()).ok(),
            stream = connection.accept_uni() => match stream {
                Ok(mut stream) => {
                    let inbox = inbox.clone();
                    spawn(async move {
                        let whole = stream.read_to_end(BODY_BYTES_MAX + ENVELOPE_BYTES);
                        if let Ok(Ok(bytes)) = tokio::time::timeout(STREAM_TIMEOUT, whole).await {
                            tell(&inbox, Input::Message(id, bytes)).await;
                        }
                    });
                    continue;
                }
                Err(_) => None,
            },
        };
        let Some(bytes) = bytes else { break };
        tell(&inbox, Input::Message(id, bytes)).await;
    }
    tell(&inbox, Input::Closed(id)).await;
}

/// Sends one message on its own stream. Reports when it was acknowledged, or has failed.
pub(super) async fn send_stream(connection: Connection, id: ConnId, bytes: Vec<u8>, inbox: mpsc::WeakSender<Input>) {
    let sent = async {
        let mut stream = connection.open_uni().await.ok()?;
        stream.write_all(&bytes).await.ok()?;
        stream.finish().ok()?;
        // Waits for the acknowledgement, because closing the connection discards data that has none.
        stream.stopped().await.ok()
    };
    let _ = tokio::time::timeout(STREAM_TIMEOUT, sent).await;
    tell(&inbox, Input::StreamDone(id)).await;
}
