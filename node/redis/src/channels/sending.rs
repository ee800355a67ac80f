//! Sends messages to the subscribers of all nodes. A member that does not answer delays only what is for itself.

use std::sync::{Arc, MutexGuard};

use swimring_forwarder::Outcome;
use swimring_membership::NodeId;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::calls::Calls;
use swimring_values::encode;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::{Channels, Heard, Kind, Notice, Outboxes, SERVICE};
use crate::commands::outbox::{LATE_AFTER, Outbox};
use crate::counts;
use crate::service::ask;

/// A message for a channel.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) kind: Kind,
    pub(crate) name: Vec<u8>,
    pub(crate) text: Vec<u8>,
}

/// A message for one member, and where to say how many subscribers have got it there.
pub(super) type Letter = (Arc<Message>, oneshot::Sender<u64>);

impl Channels {
    fn outboxes(&self) -> MutexGuard<'_, Outboxes> {
        self.outboxes.lock().expect("nothing panics while it holds the lock")
    }

    /// Sends a message. Returns how many subscribers have got it, without those at members that are late.
    pub(crate) async fn publish(self: &Arc<Self>, calls: &Arc<Calls>, message: Message) -> u64 {
        let (mut receivers, answers) = self.send(calls, message);
        let deadline = Instant::now() + LATE_AFTER;
        for answer in answers {
            if let Ok(Ok(count)) = timeout_at(deadline, answer).await {
                receivers += count;
            }
        }
        receivers
    }

    /// Gives a message to the subscribers here, and queues it for the other members. Returns how many subscribers there are here, and
    /// what the members that are not late will answer.
    pub(crate) fn send(self: &Arc<Self>, calls: &Arc<Calls>, message: Message) -> (u64, Vec<oneshot::Receiver<u64>>) {
        let here = self.deliver(message.kind, &message.name, &message.text);
        let view = calls.view();
        let now = calls.clock.now();
        let message = Arc::new(message);
        let me = view.me().node;
        let members = view.members().filter(|member| member.state.is_present()).map(|member| member.record.id());
        let mut answers = Vec::new();
        let mut outboxes = self.outboxes();
        for member in members.filter(|member| *member != me) {
            let (heard, answer) = oneshot::channel();
            let outbox = outboxes.entry(member).or_insert_with(|| {
                let ending = calls.ending();
                let work = Arc::clone(self).empty(Arc::clone(calls), member);
                calls.runtime().spawn(async move { ending.run_until_cancelled(work).await });
                Outbox::new(now)
            });
            if !outbox.push((Arc::clone(&message), heard), message.name.len() + message.text.len()) {
                counts::message_dropped();
            } else if !outbox.is_late(now) {
                answers.push(answer);
            }
        }
        (here, answers)
    }

    /// Sends a member what waits for it, until nothing does.
    async fn empty(self: Arc<Self>, calls: Arc<Calls>, member: NodeId) {
        loop {
            let letters: Vec<Letter> = {
                let mut outboxes = self.outboxes();
                let letters = outboxes.get_mut(&member).map(|outbox| outbox.take(calls.clock.now()));
                let Some(letters) = letters.filter(|letters| !letters.is_empty()) else {
                    outboxes.remove(&member);
                    return;
                };
                letters
            };
            let counts = tell(&calls, member, &letters).await;
            // Whoever has sent the message may not wait any longer.
            for ((_, heard), count) in letters.into_iter().zip(counts) {
                _ = heard.send(count);
            }
        }
    }
}

/// Sends messages to a member. Returns how many subscribers each has reached there.
async fn tell(calls: &Arc<Calls>, member: NodeId, letters: &[Letter]) -> Vec<u64> {
    let parts = letters.iter().map(|(message, _)| (message.kind, Slice(&message.name), Slice(&message.text)));
    let ask = async |notice| {
        let outcome = ask(calls, member, (SERVICE, false), encode(&notice)).await;
        let counts = |answer: &[u8]| codec::decode_long::<Heard>(answer).map_or(Vec::new(), |heard| heard.counts);
        match outcome {
            Some(Outcome::Executed(_)) => None,
            Some(Outcome::Ok(answer)) => Some(counts(&answer)),
            _ => Some(Vec::new()),
        }
    };
    if letters.len() > 1
        && let Some(counts) = ask(Notice::Several(parts.clone().collect())).await
    {
        return counts;
    }
    let mut counts = Vec::new();
    // 0.1.1 refuses several messages at once.
    for (kind, name, text) in parts {
        counts.push(ask(Notice::Publish(kind, name, text)).await.into_iter().flatten().sum());
    }
    counts
}
