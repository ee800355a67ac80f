//! How a client runs an operation on each kind of key.
//!
//! Most values list the writes that they consist of, and an update returns the value that it has found. So each answer
//! shows what it was built on, and which writes it has missed.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring::test_kit::incident::redis::RedisPort;
use swimring::{Map, MapError, Swimring};
use tokio::time::Instant;

use super::application::{BOOK, MAP, ORDER, copies, inbox_of};
use super::history::{Found, Outcome, mark, marks_in};
use super::script::{Kind, Verb};
use super::settings::{Settings, lifetime};

mod redis;

pub(super) struct Request {
    pub(super) node: Swimring,
    pub(super) port: RedisPort,
    pub(super) settings: Settings,
    /// The index of the operation in the history.
    pub(super) number: usize,
    pub(super) key: String,
    pub(super) kind: Kind,
    pub(super) verb: Verb,
    pub(super) deadline: Instant,
    /// `None` for a key of the load.
    pub(super) stored: Option<StoredAccess>,
    pub(super) has_lost_connection: AtomicBool,
}

#[derive(Copy, Clone)]
pub(super) struct StoredAccess {
    pub(super) value_bytes: usize,
    /// Otherwise a read takes only the first bytes.
    pub(super) reads_whole: bool,
}

pub(super) enum Answer {
    Found(Found),
    /// The condition of an update did not hold, so it has only read.
    Unchanged(Found),
    /// A put, or a deletion of a value.
    Replaced,
    /// Of a transaction on one key hash, one write has run and another was refused.
    Torn(Outcome),
}

/// What clients may do with a kind of key. Overwrites hide earlier losses, so only some keys get them.
pub(super) fn verbs(kind: Kind, is_overwritten: bool) -> &'static [Verb] {
    use Verb::{Delete, Put, Read, Update};
    match kind {
        Kind::Lock => &[Read, Update, Update],
        Kind::Session => &[Put, Put, Read, Read, Delete],
        Kind::Page => &[Put, Put, Put, Read, Read, Read, Delete],
        Kind::Register if is_overwritten => &[Put, Put, Update, Read, Read, Delete],
        Kind::Booking | Kind::List if is_overwritten => &[Update, Read, Read, Read, Delete],
        _ => &[Update, Update, Read],
    }
}

fn writes(value: &str) -> Found {
    Found::Writes(marks_in(value.as_bytes()))
}

fn deleted(has_existed: bool) -> Answer {
    if has_existed { Answer::Replaced } else { Answer::Found(writes("")) }
}

impl Request {
    pub(super) async fn run(&self) -> Result<Answer, Outcome> {
        if let Some(access) = self.stored {
            return self.on_stored(access).await;
        }
        match self.kind {
            Kind::Register if self.verb == Verb::Update => {
                self.compare_and_set(|value: &String| writes(value), |value| value + &mark(self.number)).await
            }
            Kind::Register | Kind::Session | Kind::Booking | Kind::Order => self.on_map().await.map_err(outcome_of),
            Kind::Stock => self.on_stock().await,
            Kind::List => self.on_list().await,
            Kind::Queue => self.on_queue().await,
            Kind::Job => self.on_jobs().await,
            Kind::Page => self.on_page().await,
            Kind::Lock => self.on_lock().await,
            Kind::Counter => self.on_counter().await,
            Kind::Transfer => self.on_accounts().await,
        }
    }

    pub(super) fn uses_redis(&self) -> bool {
        let uses_map = matches!(self.kind, Kind::Register | Kind::Session | Kind::Booking | Kind::Order | Kind::Stock);
        self.stored.is_some() || !uses_map
    }

    /// Whether a Redis client has given up by now, or has lost its connection. Maps report their timeouts themselves.
    pub(super) fn is_unanswered(&self) -> bool {
        self.uses_redis() && (self.deadline <= Instant::now() || self.has_lost_connection.load(Relaxed))
    }

    fn map<V: Serialize + DeserializeOwned>(&self) -> Map<str, V> {
        let map = self.node.map(MAP).copies(copies(self.settings.copies)).timeout(self.deadline - Instant::now());
        match lifetime(self.kind) {
            Some(lifetime) => map.expires_after(lifetime),
            None => map,
        }
    }

    async fn on_map(&self) -> Result<Answer, MapError> {
        let map = self.map::<String>();
        let found = match self.verb {
            Verb::Put => return map.put(&self.key, &mark(self.number)).await.map(|_| Answer::Replaced),
            Verb::Delete => return map.delete(&self.key).await.map(deleted),
            Verb::Read => map.get(&self.key).await?.unwrap_or_default(),
            Verb::Update if self.kind == Kind::Order => {
                map.call(ORDER, &self.key, &(self.number, inbox_of(&self.key))).await?
            }
            Verb::Update => map.call(BOOK, &self.key, &self.number).await?,
        };
        Ok(Answer::Found(writes(&found)))
    }

    async fn compare_and_set<V>(
        &self,
        found_in: fn(&V) -> Found,
        change: impl FnOnce(V) -> V,
    ) -> Result<Answer, Outcome>
    where
        V: Default + Serialize + DeserializeOwned,
    {
        let unwritten =
            |error| if error == MapError::MayBeMissing { Outcome::MayBeMissing } else { Outcome::NotExecuted };
        let (value, version) = self.map().get_with_version(&self.key).await.map_err(unwritten)?.unzip();
        let value = value.unwrap_or_default();
        let found = found_in(&value);
        match self.map().put_if(&self.key, &change(value), version).await {
            Ok(_) => Ok(Answer::Found(found)),
            Err(MapError::OtherVersion) => Ok(Answer::Unchanged(found)),
            Err(error) => Err(outcome_of(error)),
        }
    }

    /// A method would store the id of its call, so two sides would never compute equal bytes.
    async fn on_stock(&self) -> Result<Answer, Outcome> {
        let sales = |stock: &i64| Found::Count(stock.unsigned_abs());
        if self.verb == Verb::Update {
            return self.compare_and_set(sales, |stock| stock - 1).await;
        }
        let stock = self.map().get(&self.key).await.map_err(outcome_of)?;
        Ok(Answer::Found(sales(&stock.unwrap_or(0))))
    }
}

fn outcome_of(error: MapError) -> Outcome {
    match error {
        MapError::MayBeMissing => Outcome::MayBeMissing,
        MapError::Full => Outcome::Full,
        _ if error.is_not_executed() => Outcome::NotExecuted,
        _ => Outcome::Unknown,
    }
}
