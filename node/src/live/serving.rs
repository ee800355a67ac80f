//! Registers the tasks of a [`Live`], and the services that put commands into their mailboxes.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_runtime::calls::long_streams::StreamService;
use swimring_runtime::service::Entry;
use swimring_runtime::work::keys::KeyOwner;
use swimring_runtime::work::letters::{Letter, Verdict, enclose, open};
use swimring_runtime::work::mailboxes::ShardMailboxes;
use tokio::sync::{mpsc, oneshot};

use super::activation::Inbox;
use super::frames::{self, FrameWriter};
use super::{Activation, Live};
use crate::{Builder, LongStream, Request, Shard, Shards, Swimring, TaskResult, handler};

/// How many events a subscriber may be behind.
const EVENTS_MAX: usize = 1_024;

/// Starts to run the tasks for keys, once the node has started.
pub(crate) type RegisteredKeys = Box<dyn FnOnce(Swimring) + Send + Sync>;

#[derive(Clone)]
enum Mailboxes {
    OfKeys(Arc<KeyOwner>),
    OfShards(Arc<ShardMailboxes>),
}

/// # State in memory
impl Builder {
    /// Runs one task for each key, at the key's owner among the members that register it. [`Swimring::live`] sends it commands.
    ///
    /// The task loads its state, handles commands until [`Activation::next`] returns `None`, and saves. The key's next task starts only
    /// after this one has ended, or its node counts as dead. [`Swimring::leave`] waits for it too.
    pub fn live<C, R, F>(
        mut self,
        live: Live<C, R>,
        task: impl FnOnce(Activation<C, R>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        C: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Future<Output: TaskResult> + Send + 'static,
    {
        if let Err(invalid) = live.check() {
            return self.add_work(Err(invalid));
        }
        let service = live.service();
        if let Some(count) = live.shards {
            let mailboxes = Arc::<ShardMailboxes>::default();
            let serving = self.serve_mailboxes(&service, Mailboxes::OfShards(Arc::clone(&mailboxes)));
            return serving.work(
                Shards::new(live.name, count).stop_within(live.limits.stop_within),
                move |shard: Shard| {
                    let inbox = mailboxes.open(shard.assignment, live.limits.mailbox);
                    task.clone()(Activation::new(Inbox::OfShard(inbox), shard.node))
                },
            );
        }
        let owner = KeyOwner::new(live.name, &service, live.limits);
        self = self.serve_mailboxes(&service, Mailboxes::OfKeys(Arc::clone(&owner)));
        self.host.services.insert(owner.handover_name().into(), owner.handover_service());
        self.host.has_key_tasks = true;
        self.keys.push(Box::new(move |node| {
            let host = node.host.clone();
            let runner = move |inbox| {
                let task = task.clone();
                let activation = Activation::new(Inbox::OfKey(inbox), node.clone());
                // The application's code runs only inside its own task, where a panic ends nothing else.
                futures_util::future::lazy(|_| task(activation)).flatten().map(TaskResult::into_result).boxed()
            };
            owner.start(&host, Arc::new(runner));
        }));
        self
    }

    fn serve_mailboxes(self, service: &str, mailboxes: Mailboxes) -> Self {
        let of_streams = mailboxes.clone();
        let streams = StreamService::new(true, move |stream| of_streams.clone().serve_subscription(stream));
        let calls = handler(move |request: Request| mailboxes.post(request.key, request.body, None).map(Ok));
        self.add(service, Entry::new(calls).quick().everywhere()).add_stream_service(service, streams)
    }
}

impl Mailboxes {
    /// Returns the response to a command.
    fn post(
        &self,
        key: Bytes,
        request: Bytes,
        subscriber: Option<mpsc::Sender<Bytes>>,
    ) -> impl Future<Output = Bytes> + use<> {
        let (reply, response) = oneshot::channel();
        let letter = |body| Letter { key, body, reply, subscriber };
        let delivered = match (self, open(request)) {
            (Self::OfKeys(owner), Some((None, body))) => owner.deliver(letter(body)),
            (Self::OfShards(mailboxes), Some((Some(shard), body))) => mailboxes.deliver(shard, letter(body)),
            _ => Err(Verdict::UnknownCommand),
        };
        // A letter that was not delivered is dropped too.
        response.map(|response| response.unwrap_or_else(|_| enclose(&delivered.err().unwrap_or(Verdict::Moved), &[])))
    }

    async fn serve_subscription(self, stream: LongStream) {
        let key = stream.key.clone();
        let (mut reader, mut writer) = frames::split(stream);
        let Some(request) = reader.read().await else { return };
        let (subscriber, events) = mpsc::channel(EVENTS_MAX);
        let response = self.post(key.clone(), request, Some(subscriber));
        let in_use = async {
            match &self {
                Self::OfKeys(owner) => owner.keep_in_use(&key).await,
                Self::OfShards(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            // The subscriber ends the stream once it has read everything. It also sees any error of the stream itself.
            _ = reader.read() => {}
            Err(_) = send_all(&mut writer, response, events) => {}
            () = in_use => {}
        }
    }
}

async fn send_all(
    writer: &mut FrameWriter,
    response: impl Future<Output = Bytes>,
    mut events: mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    let response = response.await;
    writer
        .write(if response.len() <= frames::FRAME_BYTES_MAX { response } else { enclose(&Verdict::ReplyTooLong, &[]) })
        .await?;
    while let Some(event) = events.recv().await {
        writer.write(event).await?;
    }
    writer.finish().await
}
