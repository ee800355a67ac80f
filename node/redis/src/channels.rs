//! Pub/sub at one node: which clients have subscribed to which channels, and the messages that wait for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swimring_membership::codec::{self, Blob, Slice};
use swimring_membership::{Instance, NodeId};
use swimring_runtime::lock::Lock;
use swimring_runtime::service::{Entry, Request, ServiceError, handler};
use swimring_values::encode;
use swimring_values::store::pool::Pool;

use self::inbox::{Backlog, Subscriber, give_up_slowest};
pub(crate) use self::inbox::{Delivery, Inbox};
pub(crate) use self::interest::Bucket;
use self::interest::{Audiences, Interest};
pub(crate) use self::sending::Message;
use self::sending::QueuedMessage;
use crate::commands::glob::Pattern;
use crate::commands::outbox::Outbox;

mod inbox;
pub(super) mod interest;
mod sending;

/// The service through which nodes tell each other of messages. It runs at every member.
pub(crate) const SERVICE: &str = "swimring.redis.channels";

/// What a client can subscribe to.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Kind {
    Channel,
    /// All channels whose names match.
    Pattern,
    /// A channel of `SSUBSCRIBE`, apart from the others.
    Shard,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum PubSubRequest<'a> {
    /// A message for a channel: the kind, the name, and the text.
    Publish(Kind, #[serde(borrow)] Slice<'a>, #[serde(borrow)] Slice<'a>),
    /// How many clients have subscribed to each name?
    Count(Kind, #[serde(borrow)] Vec<Slice<'a>>),
    /// Which names of this kind have subscribers, and match the pattern?
    Names(Kind, #[serde(borrow)] Slice<'a>),
    /// Several messages, in order. There is a count for each. 0.1.1 does not know this.
    Several(#[serde(borrow)] Vec<(Kind, Slice<'a>, Slice<'a>)>),
    /// The summary of the sender's subscriptions no longer holds. It is only sent to members that have asked for one.
    Revoke,
}

/// A count for each message or name in the request, or the names that it has asked for.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PubSubResponse {
    pub(crate) counts: Vec<u64>,
    pub(crate) names: Vec<Blob>,
}

/// The subscriptions of a node's clients, and what is sent to those of other nodes.
#[derive(Debug, Default)]
pub(crate) struct Channels {
    subscriptions: Lock<Subscriptions>,
    backlog: Arc<Backlog>,
    outboxes: Lock<Outboxes>,
    interest: Lock<Interest>,
    audiences: Lock<Audiences>,
}

/// The members with messages in flight.
type Outboxes = BTreeMap<NodeId, Outbox<QueuedMessage>>;

type Subscriptions = BTreeMap<(Kind, Vec<u8>), Subscribers>;

/// The clients that have subscribed to a name.
#[derive(Debug)]
struct Subscribers {
    bucket: Bucket,
    /// The name, if it is a pattern.
    pattern: Option<Pattern>,
    clients: BTreeMap<u64, Subscriber>,
}

impl Channels {
    pub(crate) fn within(pool: &Pool) -> Self {
        Self { backlog: Arc::new(Backlog::within(pool)), ..Self::default() }
    }

    /// Other members may hold its messages back until it is [announced](Self::announce).
    pub(crate) fn subscribe(&self, client: u64, inbox: &Inbox, kind: Kind, name: &[u8], bucket: Bucket) {
        let pattern = || (kind == Kind::Pattern).then(|| Pattern::new(name));
        let new = || {
            self.interest.lock().add(bucket);
            Subscribers { bucket, pattern: pattern(), clients: BTreeMap::new() }
        };
        let mut subscriptions = self.subscriptions.lock();
        let subscribers = subscriptions.entry((kind, name.to_vec())).or_insert_with(new);
        subscribers.clients.insert(client, inbox.subscriber.clone());
    }

    pub(crate) fn unsubscribe(&self, client: u64, kind: Kind, name: &[u8]) {
        let mut subscriptions = self.subscriptions.lock();
        let key = (kind, name.to_vec());
        let Some(subscribers) = subscriptions.get_mut(&key) else { return };
        subscribers.clients.remove(&client);
        if subscribers.clients.is_empty() {
            self.interest.lock().remove(subscribers.bucket);
            subscriptions.remove(&key);
        }
    }

    /// Gives a message to the clients of this node. Returns how many get it.
    fn deliver(&self, kind: Kind, name: &[u8], text: &[u8]) -> u64 {
        let mut receivers = 0;
        let subscriptions = self.subscriptions.lock();
        for (pattern, clients) in audience(&subscriptions, kind, name) {
            let words: &[&[u8]] = match (pattern, kind) {
                (Some(pattern), _) => &[b"pmessage", pattern, name, text],
                (None, Kind::Shard) => &[b"smessage", name, text],
                (None, _) => &[b"message", name, text],
            };
            let message = Delivery::new(&self.backlog, words);
            if self.backlog.is_too_long() {
                give_up_slowest(Vec::from_iter(subscriptions.values().flat_map(|of| of.clients.values())).into_iter());
            }
            receivers += clients.values().filter(|client| client.send(&message)).count() as u64;
        }
        receivers
    }

    /// How many clients of this node would get a message.
    pub(crate) fn receivers(&self, kind: Kind, name: &[u8]) -> usize {
        audience(&self.subscriptions.lock(), kind, name).map(|(_, clients)| clients.len()).sum()
    }

    fn handle(&self, from: Instance, request: &PubSubRequest<'_>) -> PubSubResponse {
        let count = |kind: Kind, name: &[u8]| {
            self.subscriptions
                .lock()
                .get(&(kind, name.to_vec()))
                .map_or(0, |subscribers| subscribers.clients.len() as u64)
        };
        match request {
            PubSubRequest::Publish(kind, name, text) => {
                PubSubResponse { counts: vec![self.deliver(*kind, name.0, text.0)], names: Vec::new() }
            }
            PubSubRequest::Several(messages) => {
                let deliver = |(kind, name, text): &(Kind, Slice<'_>, Slice<'_>)| self.deliver(*kind, name.0, text.0);
                PubSubResponse { counts: messages.iter().map(deliver).collect(), names: Vec::new() }
            }
            PubSubRequest::Revoke => {
                self.audiences.lock().revoke(from);
                PubSubResponse::default()
            }
            PubSubRequest::Count(kind, names) => {
                PubSubResponse { counts: names.iter().map(|name| count(*kind, name.0)).collect(), names: Vec::new() }
            }
            PubSubRequest::Names(kind, pattern) => {
                let subscriptions = self.subscriptions.lock();
                let pattern = Pattern::new(pattern.0);
                let names = subscriptions.keys().filter(|(of, name)| of == kind && pattern.matches(name));
                PubSubResponse { counts: Vec::new(), names: names.map(|(_, name)| Blob(name.clone())).collect() }
            }
        }
    }
}

/// The clients that get a message: those of the channel, and those of each pattern that matches its name.
fn audience<'a>(
    subscriptions: &'a Subscriptions,
    kind: Kind,
    name: &'a [u8],
) -> impl Iterator<Item = (Option<&'a [u8]>, &'a BTreeMap<u64, Subscriber>)> {
    let channel = subscriptions.get(&(kind, name.to_vec())).map(|subscribers| (None, &subscribers.clients));
    let patterns = subscriptions.range((Kind::Pattern, Vec::new())..(Kind::Shard, Vec::new()));
    let matches = move |of: &Subscribers| of.pattern.as_ref().is_some_and(|pattern| pattern.matches(name));
    let matching = patterns.filter(move |(_, subscribers)| kind == Kind::Channel && matches(subscribers));
    channel.into_iter().chain(matching.map(|((_, pattern), subscribers)| (Some(&**pattern), &subscribers.clients)))
}

/// The service that takes the messages and questions of other nodes.
pub(crate) fn service(channels: Arc<Channels>) -> Entry {
    let answer = move |request: Request| {
        let response = codec::decode_long_prefix(&request.body).map(|(decoded, mut appended)| {
            let response = channels.handle(request.caller, &decoded);
            let wants_summary: bool = codec::decode_appended(&mut appended);
            let summary = wants_summary.then(|| channels.interest.lock().grant(request.received, request.caller));
            encode(&(response, summary))
        });
        std::future::ready(response.map_err(|_| ServiceError::from("this is not a notice")))
    };
    Entry::new(handler(answer)).quick().everywhere()
}

#[cfg(test)]
mod tests {
    use swimring_ring::KeyHash;
    use swimring_values::store::Store;

    use super::inbox::WAITING_BYTES_MAX;
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_message_stay_the_same() {
        let bytes = [
            encode(&PubSubRequest::Publish(Kind::Channel, Slice(b"c"), Slice(b"text"))),
            encode(&PubSubRequest::Count(Kind::Pattern, vec![Slice(b"c")])),
            encode(&PubSubRequest::Names(Kind::Shard, Slice(b"*"))),
            encode(&PubSubRequest::Several(vec![(Kind::Channel, Slice(b"c"), Slice(b"text"))])),
            encode(&PubSubResponse { counts: vec![5], names: vec![Blob(b"c".to_vec())] }),
        ];
        let hex = |bytes: &bytes::Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
    }

    const GOLDEN: [&str; 5] = ["000001630474657874", "0101010163", "0202012a", "03010001630474657874", "0105010163"];

    #[tokio::test]
    async fn a_client_that_reads_too_slowly_is_given_up_and_others_are_not() {
        let channels = Channels::default();
        let mut slow = Inbox::new();
        let mut quick = Inbox::new();
        channels.subscribe(1, &slow, Kind::Channel, b"c", Bucket::of(Kind::Channel, KeyHash(1)));
        channels.subscribe(2, &quick, Kind::Pattern, b"*", Bucket::of(Kind::Pattern, KeyHash(2)));
        let text = vec![0; WAITING_BYTES_MAX / 4];
        for _ in 0..3 {
            assert_eq!(channels.deliver(Kind::Channel, b"c", &text), 2);
            assert!(quick.next().await.is_some());
        }
        assert_eq!(channels.deliver(Kind::Channel, b"c", &text), 1);
        assert!(slow.next().await.is_none());
        channels.unsubscribe(1, Kind::Channel, b"c");
        assert_eq!(channels.subscriptions.lock().len(), 1);
    }

    #[tokio::test]
    async fn the_subscribers_of_a_node_share_one_limit_in_which_a_message_counts_once() {
        let channels = Channels::within(&Store::with_memory(1 << 20).client_memory().pool);
        let subscribe = |client, name: &[u8]| {
            let inbox = Inbox::new();
            channels.subscribe(client, &inbox, Kind::Channel, name, Bucket::of(Kind::Channel, KeyHash(1)));
            inbox
        };
        let mut crowd = Vec::from_iter((0..20).map(|client| subscribe(client, b"crowd")));
        let mut lone = subscribe(20, b"lone");
        let text = vec![0; WAITING_BYTES_MAX / 4];
        for _ in 0..3 {
            assert_eq!(channels.deliver(Kind::Channel, b"crowd", &text), 20);
        }
        assert_eq!(channels.deliver(Kind::Channel, b"lone", &text), 1);
        assert!(crowd[0].next().await.is_none() && crowd[19].next().await.is_none());
        assert!(lone.next().await.is_some());
    }
}
