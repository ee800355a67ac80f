//! A connection to the application beside another node: a long stream whose bytes that node relays.
//!
//! That node first sends one byte, which says whether it has connected to the application.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Started;
use super::application::{Application, Unavailable};
use crate::forwarder::wire::Refusal;
use crate::proxying::early_answers::ReadToEnd;
use crate::streaming::StreamIo;
use crate::{Builder, LongStream, NodeId, StreamRequest, Swimring, Why};

const SERVICE: &str = "front.tunnel";
/// The same for WebSockets and event streams. A node of 0.1.2 lacks it.
const LASTING_SERVICE: &str = "front.tunnel.lasting";

/// The key of a stream for a request with a pin. Other streams have any other key.
const HAS_SESSION: &str = "session";

/// The first byte. Any other one means that the application is busy.
const CONNECTED: u8 = 0;
const REFUSES: u8 = 1;
const BUSY: u8 = 2;

/// How long the other node may take to accept the stream.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the other node may then take to connect to its application.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a tunnel that is held looks at its node's lease.
const HELD_CHECK_EVERY: Duration = Duration::from_millis(10);
/// The buffer for reads from the application adapts between these sizes. An idle WebSocket keeps the smallest.
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 64 << 10;

/// Connects to the application beside a member. `is_lasting` is set for a WebSocket or an event stream.
pub(super) async fn open(
    node: &Swimring,
    member: NodeId,
    has_session: bool,
    is_lasting: bool,
) -> Result<ReadToEnd<StreamIo>, Unavailable> {
    let key = if has_session { HAS_SESSION } else { "any" };
    // The proxy decides when its requests end. A stream also ends when one of the two nodes does.
    let request =
        |service| StreamRequest::new(service, key).at(member).timeout(ACCEPT_TIMEOUT).idle_timeout(Duration::MAX);
    let mut stream = node.open_stream(request(if is_lasting { LASTING_SERVICE } else { SERVICE })).await;
    if is_lasting && matches!(stream, Err(Why::Refused(Refusal::NoService))) {
        stream = node.open_stream(request(SERVICE)).await;
    }
    let mut io = match stream {
        Ok(stream) => stream.into_io(),
        // It is down, but keeps its keys until its lease has ended.
        Err(Why::Gone) if node.view().owners().get(member).is_some() => return Err(Unavailable::Busy),
        Err(Why::Gone | Why::Refused(Refusal::NoService)) => return Err(Unavailable::Refuses),
        Err(_) => return Err(Unavailable::Busy),
    };
    match tokio::time::timeout(CONNECT_TIMEOUT, io.read_u8()).await {
        Ok(Ok(CONNECTED)) => Ok(ReadToEnd::new(io)),
        Ok(Ok(REFUSES)) => Err(Unavailable::Refuses),
        _ => Err(Unavailable::Busy),
    }
}

/// Lets the other members connect to the application beside this node.
pub(super) fn offer(mut builder: Builder, application: &Arc<Application>, started: &Started) -> Builder {
    for service in [SERVICE, LASTING_SERVICE] {
        let application = Arc::clone(application);
        let started = Arc::clone(started);
        let handler =
            move |stream| serve(Arc::clone(&application), Arc::clone(&started), stream, service == LASTING_SERVICE);
        builder = builder.stream_service_everywhere(service, handler);
    }
    builder
}

/// Waits while another instance may serve the keys of this one. The other proxy cannot know that.
async fn await_lease(node: &Swimring) {
    while !node.has_lease(&node.view()) {
        Box::pin(tokio::time::sleep(HELD_CHECK_EVERY)).await;
    }
}

/// Relays bytes between another node and the application, until that node ends the stream.
async fn serve(application: Arc<Application>, started: Started, stream: LongStream, is_lasting: bool) {
    let LongStream { key, mut reader, mut writer, .. } = stream;
    let connected = match application.admit(key == HAS_SESSION, is_lasting) {
        Ok(admitted) => application.connect().await.map(|connection| (admitted, connection)),
        Err(why) => Err(why),
    };
    let verdict = match connected {
        Ok(_) => CONNECTED,
        Err(Unavailable::Refuses) => REFUSES,
        Err(Unavailable::Busy) => BUSY,
    };
    if writer.write(vec![verdict]).await.is_err() {
        return;
    }
    let Ok((_admitted, connection)) = connected else { return };
    let (mut from_app, mut to_app) = tokio::io::split(connection);
    let front = started.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
    let requests = async {
        let mut app_reads = true;
        while let Some(Ok(bytes)) = reader.read().await {
            if let Some(front) = &front {
                await_lease(&front.node).await;
            }
            // An application that has stopped reading may still have answered.
            if app_reads {
                app_reads = to_app.write_all(&bytes).await.is_ok();
            }
        }
    };
    let responses = async move {
        let mut buffer = BytesMut::new();
        let mut room = READ_BYTES_MIN;
        loop {
            buffer.reserve(room);
            // After an error, the writer is dropped. The other node then sees that the response was cut off.
            let count = from_app.read_buf(&mut buffer).await.ok()?;
            if count == 0 {
                return writer.finish().await.ok();
            }
            room = (2 * count).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            writer.write(buffer.split().freeze()).await.ok()?;
        }
    };
    tokio::select! {
        () = requests => {}
        _ = responses => {}
    }
}
