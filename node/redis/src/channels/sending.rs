//! Sends messages to the subscribers of all nodes. A member that does not answer delays only its own messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use swimring_forwarder::Outcome;
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::calls::Calls;
use swimring_values::encode;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::interest::{Grant, Summary};
use super::{Bucket, Channels, Kind, PubSubRequest, PubSubResponse, SERVICE};
use crate::commands::outbox::{LATE_AFTER, Outbox};
use crate::counts;
use crate::wire::ask;

/// A publisher that has just joined cannot be called until gossip has told of it.
const REVOKE_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A message for a channel.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    pub(crate) name: Vec<u8>,
    pub(crate) text: Vec<u8>,
}

/// A message in the outbox for one member.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    message: Arc<Message>,
    /// Takes the number of subscribers that the message has reached at the member.
    receivers: oneshot::Sender<u64>,
}

impl Channels {
    /// Sends a message at once. The future says how many subscribers have got it, without those at members that are late.
    pub(crate) fn publish(self: &Arc<Self>, calls: &Arc<Calls>, message: Message) -> impl Future<Output = u64> + use<> {
        let (mut receivers, answers) = self.send(calls, message);
        let deadline = Instant::now() + LATE_AFTER;
        async move {
            for answer in answers {
                if let Ok(Ok(count)) = timeout_at(deadline, answer).await {
                    receivers += count;
                }
            }
            receivers
        }
    }

    /// Gives a message to the subscribers here, and queues it for the members that may have some. Returns how many subscribers there are here, and
    /// what the members that are not late will answer.
    pub(crate) fn send(self: &Arc<Self>, calls: &Arc<Calls>, message: Message) -> (u64, Vec<oneshot::Receiver<u64>>) {
        let here = self.deliver(message.kind, &message.name, &message.text);
        let view = calls.view();
        let now = calls.clock.now();
        let message = Arc::new(message);
        let me = view.me().node;
        let bucket = Bucket::of(message.kind, calls.hash(&message.name));
        let others = view.members().filter(|member| member.is_in_service() && member.record.id() != me);
        let audiences = self.audiences.lock();
        let members = others.filter(|member| audiences.may_want(now, member.record.instance(), message.kind, bucket));
        let mut answers = Vec::new();
        let mut outboxes = self.outboxes.lock();
        for member in members.map(|member| member.record.id()) {
            let (sender, answer) = oneshot::channel();
            let outbox = outboxes.entry(member).or_insert_with(|| {
                let ending = calls.ending();
                let work = Arc::clone(self).drain(Arc::clone(calls), member);
                calls.runtime().spawn(async move { ending.run_until_cancelled(work).await });
                Outbox::new(now)
            });
            let queued = QueuedMessage { message: Arc::clone(&message), receivers: sender };
            if !outbox.push(queued, message.name.len() + message.text.len()) {
                counts::message_dropped();
            } else if !outbox.is_late(now) {
                answers.push(answer);
            }
        }
        (here, answers)
    }

    /// Sends a member the messages in its outbox, until that is empty.
    async fn drain(self: Arc<Self>, calls: Arc<Calls>, member: NodeId) {
        while let Some(batch) = self.next_batch(&calls, member) {
            let counts = self.tell(&calls, member, &batch).await;
            for (queued, count) in batch.into_iter().zip(counts) {
                // The publisher may have stopped waiting.
                _ = queued.receivers.send(count);
            }
        }
    }

    /// Takes the next messages for a member, or removes its outbox if there are none.
    fn next_batch(&self, calls: &Calls, member: NodeId) -> Option<Vec<QueuedMessage>> {
        let mut outboxes = self.outboxes.lock();
        let batch = outboxes.get_mut(&member)?.take(calls.clock.now());
        if batch.is_empty() {
            outboxes.remove(&member);
            return None;
        }
        Some(batch)
    }

    /// Sends messages to a member. Returns how many subscribers each has reached there.
    async fn tell(&self, calls: &Arc<Calls>, member: NodeId, queued: &[QueuedMessage]) -> Vec<u64> {
        let parts = queued
            .iter()
            .map(|QueuedMessage { message, .. }| (message.kind, Slice(&message.name), Slice(&message.text)));
        if queued.len() > 1
            && let Some(counts) = self.request(calls, member, PubSubRequest::Several(parts.clone().collect())).await
        {
            return counts;
        }
        let mut counts = Vec::new();
        // 0.1.1 refuses several messages at once.
        for (kind, name, text) in parts {
            let reached = self.request(calls, member, PubSubRequest::Publish(kind, name, text)).await;
            counts.push(reached.into_iter().flatten().sum());
        }
        counts
    }

    /// Returns the counts, or `None` if the member has not understood. A flag after the request asks for its summary, which follows the
    /// response. 0.1.2 ignores the flag.
    async fn request(&self, calls: &Arc<Calls>, member: NodeId, request: PubSubRequest<'_>) -> Option<Vec<u64>> {
        let Some(process) = calls.view().member(member).map(|member| member.record.instance()) else {
            return Some(Vec::new());
        };
        let wants_summary = self.audiences.lock().begin_request(calls.clock.now(), process);
        let body = match ask(calls, member, SERVICE, false, encode(&(request, wants_summary))).await {
            Some(Outcome::Executed(_)) => return None,
            Some(Outcome::Ok(body)) => body,
            _ => return Some(Vec::new()),
        };
        let (response, appended): (PubSubResponse, _) = codec::decode_long_prefix(&body).unwrap_or_default();
        if let Ok(Some(summary)) = codec::decode_long::<Option<Summary>>(appended) {
            self.audiences.lock().note_summary(process, summary);
        }
        Some(response.counts)
    }

    /// Waits until no member holds back messages for these buckets.
    pub(crate) async fn announce(&self, calls: &Arc<Calls>, buckets: &BTreeSet<Bucket>) {
        let outdated = self.interest.lock().to_revoke(calls.clock.now(), buckets);
        join_all(outdated.into_iter().map(|grant| self.revoke(calls, grant))).await;
    }

    /// Returns once the publisher has dropped its summary or has left, or the summary has expired.
    async fn revoke(&self, calls: &Arc<Calls>, grant: Grant) {
        tokio::select! {
            biased;
            () = ask_to_revoke(calls, grant) => self.interest.lock().note_revoked(grant),
            () = calls.clock.wait_until(grant.until) => {}
        }
    }
}

/// Returns once the publisher no longer uses its summary of this node.
async fn ask_to_revoke(calls: &Arc<Calls>, grant: Grant) {
    let publisher = grant.publisher.node;
    loop {
        let outcome = ask(calls, publisher, SERVICE, true, encode(&PubSubRequest::Revoke)).await;
        let listed = calls.view().member(publisher).map(|member| (member.record.instance(), member.state));
        let has_left = listed.is_some_and(|(process, state)| grant.has_ended_with(process, state));
        if has_left || matches!(outcome, Some(Outcome::Ok(_))) {
            return;
        }
        tokio::time::sleep(REVOKE_AGAIN_AFTER).await;
    }
}
