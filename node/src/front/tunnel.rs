//! A connection to the application beside another node: a long stream whose bytes that node passes on.
//!
//! That node first sends one byte, which says whether it has connected to the application.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::application::{Application, Unavailable};
use crate::forwarder::wire::Refusal;
use crate::streaming::StreamIo;
use crate::{LongStream, NodeId, StreamRequest, Swimring, Why};

pub(super) const SERVICE: &str = "front.tunnel";

/// The key of a stream for a request with a pin. Other streams have any other key.
const HAS_SESSION: &str = "session";

/// The first byte. Any other one means that the application is busy.
const CONNECTED: u8 = 0;
const REFUSES: u8 = 1;
const BUSY: u8 = 2;

/// How long the other node may take to accept the stream, and then to connect.
const TIMEOUTS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// The least and the most that is read from the application at once. An idle WebSocket keeps the least.
const READ_BYTES: (usize, usize) = (4 << 10, 64 << 10);

/// Connects to the application beside a member.
pub(super) async fn open(node: &Swimring, member: NodeId, has_session: bool) -> Result<StreamIo, Unavailable> {
    // The door decides when its requests end. A stream also ends when one of the two nodes does.
    let request = StreamRequest::new(SERVICE, if has_session { HAS_SESSION } else { "any" })
        .at(member)
        .timeout(TIMEOUTS.0)
        .idle_timeout(Duration::MAX);
    let stream = node.open_stream(request).await.map_err(|why| match why {
        Why::Gone | Why::Refused(Refusal::NoService) => Unavailable::Refuses,
        _ => Unavailable::Busy,
    });
    let mut io = stream?.into_io();
    match tokio::time::timeout(TIMEOUTS.1, io.read_u8()).await {
        Ok(Ok(CONNECTED)) => Ok(io),
        Ok(Ok(REFUSES)) => Err(Unavailable::Refuses),
        _ => Err(Unavailable::Busy),
    }
}

/// Passes bytes between another node and the application, until that node ends the stream.
pub(super) async fn serve(application: Arc<Application>, LongStream { key, mut reader, mut writer, .. }: LongStream) {
    let connected =
        async { Ok::<_, Unavailable>((application.admit(key == HAS_SESSION)?, application.connect().await?)) }.await;
    let verdict =
        connected.as_ref().map_or_else(|why| if *why == Unavailable::Refuses { REFUSES } else { BUSY }, |_| CONNECTED);
    let (Ok(()), Ok((_admitted, connection))) = (writer.write(vec![verdict]).await, connected) else { return };
    let (mut from_app, mut to_app) = tokio::io::split(connection);
    let requests = async {
        let mut is_read = true;
        while let Some(Ok(bytes)) = reader.read().await {
            // An application that has stopped reading may still have answered.
            is_read = is_read && to_app.write_all(&bytes).await.is_ok();
        }
    };
    let answers = async move {
        let (mut buffer, mut room) = (BytesMut::new(), READ_BYTES.0);
        loop {
            buffer.reserve(room);
            // After an error, the writer is dropped. The other node then sees that the answer was cut off.
            let count = from_app.read_buf(&mut buffer).await.ok()?;
            if count == 0 {
                return writer.finish().await.ok();
            }
            room = (2 * count).clamp(READ_BYTES.0, READ_BYTES.1);
            writer.write(buffer.split().freeze()).await.ok()?;
        }
    };
    tokio::select! {
        () = requests => {}
        _ = answers => {}
    }
}
