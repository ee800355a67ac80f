//! Pub/sub: `SUBSCRIBE`, `PUBLISH` and their relatives. A message reaches each subscriber of each present member at most once.

use std::collections::BTreeSet;

use bytes::Bytes;
use swimring_membership::codec::{self, Slice};
use swimring_values::encode;
use tokio::task::coop::consume_budget;

use super::nodes::{NAMES_AT_ONCE_MAX, ask_all, wait_until_joined};
use super::quota::{LIMITS_IN_WORDS, Quota};
use super::session::{no_handler, unknown_subcommand};
use crate::channels::{Bucket, Delivery, Inbox, Kind, Message, PubSubRequest, PubSubResponse, SERVICE};
use crate::clients::context::Redis;
use crate::commands::refusal::{Answer, Answered};
use crate::commands::reply::Reply;

/// How many subscriptions of each kind a client has.
#[derive(Copy, Clone, Debug, Default)]
pub(super) struct SubscriptionCounts {
    pub(super) channels: usize,
    pub(super) patterns: usize,
    pub(super) shards: usize,
}

impl SubscriptionCounts {
    pub(super) fn total(self) -> usize {
        self.channels + self.patterns + self.shards
    }

    fn of(&mut self, kind: Kind) -> &mut usize {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Shard => &mut self.shards,
        }
    }
}

/// The subscriptions of one client.
pub(super) struct Subscriptions {
    redis: Redis,
    client: u64,
    names: BTreeSet<(Kind, Bytes)>,
    counts: SubscriptionCounts,
    quota: Quota,
    /// Made with the first subscription.
    inbox: Option<Inbox>,
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for (kind, name) in &self.names {
            self.redis.common.resources.channels.unsubscribe(self.client, *kind, name);
        }
    }
}

impl Subscriptions {
    pub(super) fn new(redis: Redis, client: u64) -> Self {
        Self {
            redis,
            client,
            names: BTreeSet::new(),
            counts: SubscriptionCounts::default(),
            quota: Quota::default(),
            inbox: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn counts(&self) -> SubscriptionCounts {
        self.counts
    }

    /// Waits for the next message. `None`: the client reads too slowly.
    pub(super) async fn next(&mut self) -> Option<Delivery> {
        match &mut self.inbox {
            Some(inbox) => inbox.next().await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the client has lost messages.
    pub(super) async fn too_slow(&self) {
        match &self.inbox {
            Some(inbox) => inbox.too_slow().await,
            None => std::future::pending().await,
        }
    }

    /// Ends all subscriptions. Lets other tasks run meanwhile, which `drop` cannot.
    pub(super) async fn end(&mut self) {
        while let Some((kind, name)) = self.names.pop_first() {
            self.redis.common.resources.channels.unsubscribe(self.client, kind, &name);
            consume_budget().await;
        }
        self.counts = SubscriptionCounts::default();
        self.quota = Quota::default();
    }

    /// Runs `SUBSCRIBE`, `UNSUBSCRIBE` or one of their relatives. There is an answer for each name.
    pub(super) async fn change(&mut self, command: &str, names: &[Bytes]) -> Answered {
        let kind = match command {
            "PSUBSCRIBE" | "PUNSUBSCRIBE" => Kind::Pattern,
            "SSUBSCRIBE" | "SUNSUBSCRIBE" => Kind::Shard,
            _ => Kind::Channel,
        };
        let subscribes = matches!(command, "SUBSCRIBE" | "PSUBSCRIBE" | "SSUBSCRIBE");
        if subscribes {
            wait_until_joined(&self.redis).await?;
        }
        let word = command.to_ascii_lowercase();
        let all = || self.names.iter().filter(|(of, _)| *of == kind).map(|(_, name)| name.clone()).collect();
        let names: Vec<Bytes> = if names.is_empty() { all() } else { names.to_vec() };
        let mut answers = Vec::new();
        let mut buckets = BTreeSet::new();
        for name in &names {
            if subscribes && !self.names.contains(&(kind, name.clone())) {
                if !self.quota.take(&[name]) {
                    answers.push(Reply::error(format_args!("the subscriptions of a client have {LIMITS_IN_WORDS}")));
                    break;
                }
                self.names.insert((kind, Bytes::copy_from_slice(name)));
                *self.counts.of(kind) += 1;
                let inbox = self.inbox.get_or_insert_with(Inbox::new);
                let bucket = Bucket::of(kind, self.redis.calls().hash(name));
                self.redis.common.resources.channels.subscribe(self.client, inbox, kind, name, bucket);
                buckets.insert(bucket);
            } else if !subscribes && self.names.remove(&(kind, name.clone())) {
                self.quota.give_back(name);
                *self.counts.of(kind) -= 1;
                self.redis.common.resources.channels.unsubscribe(self.client, kind, name);
            }
            answers.push(self.answer(&word, kind, Reply::text(&**name)));
            consume_budget().await;
        }
        self.redis.common.resources.channels.announce(self.redis.calls(), &buckets).await;
        if names.is_empty() {
            answers.push(self.answer(&word, kind, Reply::Null));
        }
        Ok(Reply::Several(answers))
    }

    /// The answer counts channels and patterns together, and shard channels by themselves.
    fn answer(&self, word: &str, kind: Kind, name: Reply) -> Reply {
        let SubscriptionCounts { channels, patterns, shards } = self.counts;
        let count = if kind == Kind::Shard { shards } else { channels + patterns };
        Reply::Push(vec![Reply::text(word), name, Reply::Integer(count as i64)])
    }
}

/// Runs `PUBLISH`, `SPUBLISH` or `PUBSUB`.
pub(super) async fn run(redis: &Redis, name: &str, arguments: &[Bytes]) -> Answered {
    match name {
        "PUBLISH" | "SPUBLISH" => publish(redis, message_of(name, arguments)).await,
        "PUBSUB" => inspect(redis, arguments).await,
        _ => Err(no_handler(name).into()),
    }
}

/// What `PUBLISH` or `SPUBLISH` sends.
pub(super) fn message_of(name: &str, arguments: &[Bytes]) -> Message {
    let kind = if name == "SPUBLISH" { Kind::Shard } else { Kind::Channel };
    Message { kind, name: arguments[0].to_vec(), text: arguments[1].to_vec() }
}

/// Sends a message to the subscribers of all nodes. Returns how many there are.
async fn publish(redis: &Redis, message: Message) -> Answered {
    wait_until_joined(redis).await?;
    Ok(Reply::Integer(redis.common.resources.channels.publish(redis.calls(), message).await as i64))
}

/// Answers `PUBSUB`.
async fn inspect(redis: &Redis, arguments: &[Bytes]) -> Answered {
    let name = String::from_utf8_lossy(&arguments[0]).to_ascii_uppercase();
    let kind = if name.starts_with("SHARD") { Kind::Shard } else { Kind::Channel };
    match (name.trim_start_matches("SHARD"), &arguments[1..]) {
        ("CHANNELS", patterns @ ([] | [_])) => {
            let pattern = patterns.first().map_or(&b"*"[..], |pattern| pattern);
            let names = subscribed_names(redis, kind, pattern).await?;
            Ok(Reply::Array(names.into_iter().map(Reply::text).collect()))
        }
        ("NUMSUB", names) => {
            let mut pairs = Vec::new();
            for names in names.chunks(NAMES_AT_ONCE_MAX) {
                let request = PubSubRequest::Count(kind, names.iter().map(|name| Slice(name)).collect());
                let responses = ask_members(redis, &request).await?;
                for (at, name) in names.iter().enumerate() {
                    let count: u64 = responses.iter().filter_map(|response| response.counts.get(at)).sum();
                    pairs.extend([Reply::text(&**name), Reply::Integer(count as i64)]);
                }
            }
            Ok(Reply::Array(pairs))
        }
        ("NUMPAT", []) => {
            let names = subscribed_names(redis, Kind::Pattern, b"*").await?;
            Ok(Reply::Integer(names.len() as i64))
        }
        _ => Err(unknown_subcommand("PUBSUB", &name).into()),
    }
}

/// The names of a kind that match `pattern`, and have subscribers at any member.
async fn subscribed_names(redis: &Redis, kind: Kind, pattern: &[u8]) -> Result<BTreeSet<Vec<u8>>, Answer> {
    let responses = ask_members(redis, &PubSubRequest::Names(kind, Slice(pattern))).await?;
    Ok(responses.into_iter().flat_map(|response| response.names).map(|name| name.0).collect())
}

async fn ask_members(redis: &Redis, request: &PubSubRequest<'_>) -> Result<Vec<PubSubResponse>, Answer> {
    let answers = ask_all(redis, SERVICE, &encode(request)).await?;
    let responses = answers.iter().map(|answer| codec::decode_long(answer));
    responses.collect::<Result<_, _>>().map_err(|_| Reply::error("a member runs another release").into())
}
