//! Sends this node's state to one subscriber.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use swimring_membership::codec;
use swimring_proto::member_state::{Batch, Cursor, Subscription};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::codec::Encoder;

use super::{HEARTBEAT_EVERY, MemberState, framing};
use crate::bodies::{BodyWriter, Cut, LongStream};
use crate::calls::long_streams::StreamService;

/// The pause after a subscriber has caught up. The changes within it share a packet, so a busy author sends at most 100 a second.
const COALESCED_FOR: Duration = Duration::from_millis(10);

/// `process` is this node's.
pub(crate) fn service(state: Arc<MemberState>, process: u64) -> StreamService {
    StreamService::new(true, move |stream| serve(Arc::clone(&state), process, stream))
}

async fn serve(state: Arc<MemberState>, process: u64, stream: LongStream) {
    let LongStream { key, writer, ending, reader: _reader, .. } = stream;
    let subscription = codec::decode_known::<Subscription>(&key).ok().filter(|asked| asked.process == process);
    if let Some(Subscription { prefix, .. }) = subscription {
        // It fails only if the subscriber is gone.
        _ = ending.run_until_cancelled(send_changes(&state, Cursor::new(prefix), writer)).await;
    }
}

async fn send_changes(state: &MemberState, mut cursor: Cursor, mut writer: BodyWriter) -> Result<(), Cut> {
    let mut heartbeat_at = Instant::now();
    loop {
        let changed = state.changed.notified();
        let batch = state.book.lock().next_batch(&mut cursor);
        if batch.is_some() || heartbeat_at <= Instant::now() {
            writer.write(framed(&batch.unwrap_or_default())).await?;
            heartbeat_at = Instant::now() + HEARTBEAT_EVERY;
        }
        if !cursor.is_behind() {
            sleep(COALESCED_FOR).await;
            _ = timeout_at(heartbeat_at, changed).await;
        }
    }
}

fn framed(batch: &Batch) -> Bytes {
    let mut frame = BytesMut::new();
    framing().encode(Bytes::from(batch.encode()), &mut frame).expect("a batch fits into a frame");
    frame.freeze()
}
