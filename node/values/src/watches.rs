//! The long stream on which one node asks another to say when something has happened to a key. It carries no values: a
//! watcher that is told asks again.
//!
//! Each message has its length in 2 bytes, little endian, before it. The owner's messages are the numbers of the watches that have ended.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring_membership::{NodeId, codec};
use swimring_runtime::bodies::{BodyReader, LongStream};
use swimring_runtime::host::{Host, StreamRequest};
use swimring_runtime::lock::Lock;
use tokio::sync::{mpsc, oneshot};

/// Most watches on one stream.
pub(crate) const WATCHES_MAX: usize = 1 << 19;
/// How long watchers wait before they ask again if no stream can be opened.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Most messages in one write.
const BATCH_MAX: usize = 1_024;

/// What a watcher waits for.
pub trait Subject: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The stream service that [serves](serve) such watches.
    const SERVICE: &'static str;
}

/// What a watcher says.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Message<S> {
    Watch { number: u64, subject: S },
    Forget(u64),
}

pub(crate) fn append(message: &impl Serialize, out: &mut Vec<u8>) {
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
type Queued<S> = (Message<S>, Option<oneshot::Sender<()>>);

/// The streams of this node's watchers: one to each owner.
pub struct Streams<S> {
    queues: Lock<BTreeMap<NodeId, mpsc::Sender<Queued<S>>>>,
    watches_so_far: AtomicU64,
}

impl<S> Default for Streams<S> {
    fn default() -> Self {
        Self { queues: Lock::default(), watches_so_far: AtomicU64::new(0) }
    }
}

/// Tells the owner to forget a watch that is dropped before its end.
struct OpenWatch<S> {
    queue: mpsc::Sender<Queued<S>>,
    number: u64,
    has_ended: bool,
}

impl<S> Drop for OpenWatch<S> {
    fn drop(&mut self) {
        if !self.has_ended {
            // If the queue is full, the watch stays until it ends by itself, or the stream does.
            _ = self.queue.try_send((Message::Forget(self.number), None));
        }
    }
}

impl<S: Subject> Streams<S> {
    /// Waits until the owner ends the watch, or the stream fails.
    pub async fn watch(&self, host: &Host, owner: NodeId, subject: S) {
        let number = self.watches_so_far.fetch_add(1, Ordering::Relaxed);
        let mut open = OpenWatch { queue: self.queue(host, owner), number, has_ended: false };
        let (watcher, ended) = oneshot::channel();
        // If the stream has ended, both fail at once.
        _ = open.queue.send((Message::Watch { number, subject }, Some(watcher))).await;
        _ = ended.await;
        open.has_ended = true;
    }

    fn queue(&self, host: &Host, owner: NodeId) -> mpsc::Sender<Queued<S>> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(&owner).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        let (queue, queued) = mpsc::channel(WATCHES_MAX);
        queues.retain(|_, queue| !queue.is_closed());
        queues.insert(owner, queue.clone());
        host.calls().spawn(watch_at(host.clone(), owner, queued));
        queue
    }
}

/// The watcher's end. When the stream ends, for whatever reason, so do all its watches.
async fn watch_at<S: Subject>(host: Host, owner: NodeId, mut queued: mpsc::Receiver<Queued<S>>) {
    let request = StreamRequest::new(S::SERVICE, "watch").at(owner).drain(Duration::ZERO);
    let Ok(LongStream { mut reader, mut writer, .. }) = host.open_stream(request).await else {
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

/// The owner's end. A watch ends with the future that `begin` has made for it.
pub async fn serve<S: Subject, F: Future>(stream: LongStream, begin: impl Fn(S) -> F) {
    let LongStream { mut reader, mut writer, .. } = stream;
    let mut watches: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    let mut ended = FuturesUnordered::new();
    let mut buffer = BytesMut::new();
    while ended.len() <= WATCHES_MAX {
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
                Some(Message::Watch { number, subject }) => {
                    let (watch, handle) = abortable(begin(subject));
                    watches.insert(number, handle);
                    ended.push(watch.map(move |_| number));
                }
                Some(Message::Forget(number)) => {
                    if let Some(watch) = watches.remove(&number) {
                        watch.abort();
                    }
                }
                None => break,
            },
        }
    }
}
