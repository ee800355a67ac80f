//! The long stream on which one node asks another to say when values change. It carries no values: a watcher that is told asks again.
//!
//! Each message has its length in 2 bytes, little endian, before it. The owner's messages are the numbers of the watches that have ended.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Blob};
use swimring_runtime::bodies::{BodyReader, LongStream};
use swimring_runtime::calls::long_streams::StreamService;
use swimring_runtime::host::StreamRequest;
use swimring_runtime::lock::Lock;
use tokio::sync::{mpsc, oneshot};

use super::stored::{StoredKeys, version_of};
use super::waits::WAITS_MAX;
use crate::node::Values;
use crate::replica::{Access, WatcherId};
use crate::store::{Caller, Store, caller};

pub(crate) const SERVICE: &str = "swimring.map.watch";
/// How long watchers wait before they ask again if no stream can be opened.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Most messages in one write.
const BATCH_MAX: usize = 1_024;

/// What a watcher says.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum Message {
    /// Answer with `number` once the value has another version, or has moved.
    Watch {
        number: u64,
        map: String,
        key: Blob,
        version: u64,
    },
    Forget(u64),
}

fn append(message: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend([0, 0]);
    codec::encode(message, out);
    let length = (out.len() - start - 2) as u16;
    out[start..start + 2].copy_from_slice(&length.to_le_bytes());
}

/// Reads the next message. `None` at the end of the stream, or if it is invalid. Cancel-safe.
async fn next<T: DeserializeOwned>(reader: &mut BodyReader, buffer: &mut BytesMut) -> Option<T> {
    loop {
        let end = buffer.first_chunk().map(|length| 2 + usize::from(u16::from_le_bytes(*length)));
        if let Some(end) = end.filter(|end| *end <= buffer.len()) {
            let message = codec::decode_known(&buffer[2..end]).ok();
            buffer.advance(end);
            return message;
        }
        buffer.extend_from_slice(&reader.read().await?.ok()?);
    }
}

/// A message, and for a watch what is dropped when it ends.
type Queued = (Message, Option<oneshot::Sender<()>>);

/// The streams of this node's watchers: one to each owner.
#[derive(Default)]
pub(super) struct Streams {
    queues: Lock<BTreeMap<NodeId, mpsc::Sender<Queued>>>,
    watches_so_far: AtomicU64,
}

impl Streams {
    /// Waits until the value at `owner` may have another version, or until `given_up` ends.
    pub(super) async fn changed(
        &self,
        values: &Values,
        owner: NodeId,
        map: &str,
        key: &[u8],
        version: u64,
        given_up: impl Future<Output = ()>,
    ) {
        let queue = self.queue(values, owner);
        let number = self.watches_so_far.fetch_add(1, Ordering::Relaxed);
        let watch = Message::Watch { number, map: map.into(), key: Blob(key.into()), version };
        let (watcher, ended) = oneshot::channel();
        tokio::select! {
            biased;
            // If the stream has ended, both fail at once.
            _ = queue.send((watch, Some(watcher))).then(|_| ended) => {}
            // If the queue is full, the watch stays until the value changes or the stream ends.
            () = given_up => drop(queue.try_send((Message::Forget(number), None))),
        }
    }

    fn queue(&self, values: &Values, owner: NodeId) -> mpsc::Sender<Queued> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(&owner).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        let (queue, queued) = mpsc::channel(2 * WAITS_MAX);
        queues.retain(|_, queue| !queue.is_closed());
        queues.insert(owner, queue.clone());
        values.calls().spawn(watch_at(values.clone(), owner, queued));
        queue
    }
}

/// The watcher's end. When the stream ends, for whatever reason, so do all its watches.
async fn watch_at(values: Values, owner: NodeId, mut queued: mpsc::Receiver<Queued>) {
    let request = StreamRequest::new(SERVICE, "watch").at(owner).drain(Duration::ZERO);
    let Ok(LongStream { mut reader, mut writer, .. }) = values.host().open_stream(request).await else {
        return tokio::time::sleep(RETRY_AFTER).await;
    };
    let watchers = Lock::new(BTreeMap::new());
    let mut buffer = BytesMut::new();
    let mut batch = Vec::new();
    let receiving = async {
        while let Some(number) = next::<u64>(&mut reader, &mut buffer).await {
            watchers.lock().remove(&number);
        }
    };
    let sending = async {
        while queued.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let mut out = Vec::new();
            for (message, watcher) in batch.drain(..) {
                append(&message, &mut out);
                match message {
                    Message::Watch { number, .. } => watchers.lock().insert(number, watcher),
                    Message::Forget(number) => watchers.lock().remove(&number),
                };
            }
            if writer.write(out).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = receiving => {}
        () = sending => {}
    }
}

pub(crate) fn service(store: Store) -> StreamService {
    StreamService::new(true, move |stream| serve(store.clone(), stream))
}

/// The owner's end.
async fn serve(store: Store, LongStream { mut reader, mut writer, .. }: LongStream) {
    let mut watches: BTreeMap<u64, Option<WatcherId>> = BTreeMap::new();
    let mut ended = FuturesUnordered::new();
    let mut buffer = BytesMut::new();
    let forget = |id: Option<WatcherId>| {
        if let Some(id) = id {
            store.change(|replica| replica.forget_watcher(id));
        }
    };
    while ended.len() <= 2 * WAITS_MAX {
        tokio::select! {
            biased;
            Some(first) = ended.next() => {
                let mut out = Vec::new();
                let more = std::iter::from_fn(|| ended.next().now_or_never().flatten()).take(BATCH_MAX);
                let numbers = std::iter::once(first).chain(more).filter(|number| watches.remove(number).is_some());
                for number in numbers {
                    append(&number, &mut out);
                }
                if writer.write(out).await.is_err() {
                    break;
                }
            }
            message = next(&mut reader, &mut buffer) => match message {
                Some(Message::Watch { number, map, key, version }) => {
                    let (watcher, changed) = caller();
                    let replaced = watches.insert(number, watch(&store, &map, &key.0, version, watcher));
                    forget(replaced.flatten());
                    ended.push(changed.map(move |_| number));
                }
                Some(Message::Forget(number)) => forget(watches.remove(&number).flatten()),
                None => break,
            },
        }
    }
    for id in watches.into_values() {
        forget(id);
    }
}

/// Lets a watcher wait for a change. Drops it if that has happened already.
fn watch(store: &Store, map: &str, key: &[u8], version: u64, watcher: Caller) -> Option<WatcherId> {
    let keys = StoredKeys::new(store.key_hash(key)?, map, key);
    let now = store.now()?;
    store.change(|replica| {
        let is_same = replica.access(keys.key_hash) == Access::Served && version_of(keys.get(replica, now)) == version;
        is_same.then(|| replica.await_change(keys.key_hash, watcher))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let mut out = Vec::new();
        append(&Message::Watch { number: 7, map: "m".into(), key: Blob(b"k".into()), version: 5 }, &mut out);
        append(&Message::Forget(7), &mut out);
        assert_eq!(out, b"\x07\0\0\x07\x01m\x01k\x05\x02\0\x01\x07");
    }
}
