//! How a client runs an operation on each kind of key.
//!
//! Most values list the writes that they consist of, and an update returns the value that it has found. So each answer
//! shows what it was built on, and which writes it has missed.

use std::pin::pin;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::driven::values::redis_client;
use swimring::{CallRequest, Map, MapError, Swimring};
use swimring_membership::codec::{self, Slice};
use tokio::time::{Instant, timeout, timeout_at};

use super::application::{BOOK, MAP, ORDER, copies, inbox_of};
use super::history::{Found, Outcome, mark, marks_in};
use super::script::{Kind, Stored, Verb};
use super::settings::{Settings, lifetime};
use super::stored::content;

pub(super) struct Request {
    pub(super) node: Swimring,
    pub(super) settings: Settings,
    /// The index of the operation in the history.
    pub(super) number: usize,
    pub(super) key: String,
    pub(super) kind: Kind,
    pub(super) verb: Verb,
    pub(super) deadline: Instant,
    /// `None` for a key of the load.
    pub(super) stored: Option<StoredAccess>,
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
}

/// What clients may do with a kind of key. Overwrites hide earlier losses, so only some keys get them.
pub(super) fn verbs(kind: Kind, is_overwritten: bool) -> &'static [Verb] {
    use Verb::{Delete, Put, Read, Update};
    match kind {
        Kind::Lock => &[Read, Update, Update],
        Kind::Session => &[Put, Put, Read, Read, Delete],
        Kind::Register if is_overwritten => &[Put, Put, Update, Read, Read, Delete],
        Kind::Booking | Kind::List if is_overwritten => &[Update, Read, Read, Read, Delete],
        _ => &[Update, Update, Read],
    }
}

fn writes(value: &str) -> Found {
    Found::Writes(marks_in(value.as_bytes()))
}

fn tag_of(key: &str) -> &str {
    key.strip_prefix('{').and_then(|rest| rest.split_once('}')).map_or(key, |(tag, _)| tag)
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
            Kind::Queue => timeout_at(self.deadline, self.on_queue()).await.unwrap_or(Err(Outcome::Unknown)),
            Kind::Job => timeout_at(self.deadline, self.on_jobs()).await.unwrap_or(Err(Outcome::Unknown)),
            Kind::Lock => self.on_lock().await,
            Kind::Counter => self.on_counter().await,
            Kind::Transfer => self.on_accounts().await,
        }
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

    async fn on_stored(&self, access: StoredAccess) -> Result<Answer, Outcome> {
        match self.verb {
            Verb::Read => self.read_stored(access).await,
            Verb::Delete => Ok(deleted(self.redis(&[&["DEL", &self.key]]).await?[0] == "1")),
            Verb::Put | Verb::Update => {
                let value = content(self.number, access.value_bytes);
                self.redis(&[&["SET", &self.key, &value]]).await.map(|_| Answer::Replaced)
            }
        }
    }

    async fn read_stored(&self, access: StoredAccess) -> Result<Answer, Outcome> {
        let bytes = if access.reads_whole { access.value_bytes } else { Stored::VALUE_BYTES_MIN as usize };
        let last = if access.reads_whole { "-1".into() } else { (bytes - 1).to_string() };
        let value = self.redis(&[&["GETRANGE", &self.key, "0", &last]]).await?.remove(0);
        let writes = marks_in(value.as_bytes());
        let written = writes.first().map(|write| content(*write, bytes)).unwrap_or_default();
        assert!(value == written, "{} has bytes that no client has written", self.key);
        Ok(Answer::Found(Found::Writes(writes)))
    }

    async fn on_list(&self) -> Result<Answer, Outcome> {
        let read = ["LRANGE", &self.key, "0", "-1"];
        let replies = match self.verb {
            Verb::Delete => return Ok(deleted(self.redis(&[&["DEL", &self.key]]).await?[0] == "1")),
            Verb::Read => self.redis(&[&read]).await?,
            _ => self.redis(&[&read, &["RPUSH", &self.key, &mark(self.number)]]).await?,
        };
        Ok(Answer::Found(writes(&replies[0])))
    }

    /// An update adds a job, and lets a worker take one. The value is all jobs, taken and waiting, so a worker does not change it.
    async fn on_queue(&self) -> Result<Answer, Outcome> {
        let client = redis_client(&self.node);
        let [taken, waiting] = ["taken", "waiting"].map(|list| format!("{{{}}}{list}", self.key));
        let [read_taken, read_waiting] = [&taken, &waiting].map(|list| ["LRANGE", list, "0", "-1"]);
        let found = |lists: &[String]| Answer::Found(writes(&lists[..2].concat()));
        if self.verb == Verb::Read {
            return Ok(found(&self.pipeline(&[&read_taken, &read_waiting]).await?));
        }

        let take = [&waiting, &taken, "LEFT", "RIGHT", "0"];
        let mut worker = pin!(client.blocking("BLMOVE", &take));
        let push: [&[&str]; 3] = [&read_taken, &read_waiting, &["RPUSH", &waiting, &mark(self.number)]];
        let mut push = pin!(self.pipeline(&push));
        let lists = tokio::select! {
            biased;
            _ = &mut worker => return Ok(found(&push.await?)),
            lists = &mut push => lists?,
        };
        // The operation misses its deadline if the worker sleeps beside a job. Another worker may have taken that.
        while timeout(Duration::from_secs(1), &mut worker).await.is_err() {
            if self.pipeline(&[&["LLEN", &waiting]]).await.is_ok_and(|length| length == ["0"]) {
                break;
            }
        }
        Ok(found(&lists))
    }

    /// An update queues a job, and stores its data in the same transaction. A read looks up the data of the last job, as a worker would.
    async fn on_jobs(&self) -> Result<Answer, Outcome> {
        let client = redis_client(&self.node);
        let data_key = |job: usize| format!("data{job}");
        let read = ["LRANGE", &self.key, "0", "-1"];
        if self.verb != Verb::Read {
            let push = ["RPUSH", &self.key, &mark(self.number)];
            let mut replies = client.pipeline(&[&read, &push, &["SET", &data_key(self.number), "data"]]).await;
            text_of(replies.swap_remove(1))?;
            return Ok(Answer::Found(writes(&text_of(replies.swap_remove(0))?)));
        }
        let jobs = marks_in(self.pipeline(&[&read]).await?[0].as_bytes());
        if let Some(last) = jobs.last()
            && client.pipeline(&[&["GET", &data_key(*last)]]).await == [Reply::Null]
        {
            return Ok(Answer::Found(Found::HalfOf(*last)));
        }
        Ok(Answer::Found(Found::Writes(jobs)))
    }

    /// Unlike [`redis`](Self::redis), this is repeated through a failover.
    async fn pipeline(&self, commands: &[&[&str]]) -> Result<Vec<String>, Outcome> {
        redis_client(&self.node).pipeline(commands).await.into_iter().map(text_of).collect()
    }

    async fn on_lock(&self) -> Result<Answer, Outcome> {
        let read = ["GET", &self.key];
        if self.verb == Verb::Read {
            return Ok(Answer::Found(writes(&self.redis(&[&read]).await?[0])));
        }
        let lifetime = lifetime(self.kind).expect("locks expire").as_millis().to_string();
        let replies = self.redis(&[&read, &["SET", &self.key, &mark(self.number), "NX", "PX", &lifetime]]).await?;
        let holder = writes(&replies[0]);
        Ok(if replies[1] == "OK" { Answer::Found(holder) } else { Answer::Unchanged(holder) })
    }

    async fn on_counter(&self) -> Result<Answer, Outcome> {
        let is_read = self.verb == Verb::Read;
        let replies = self.redis(&[&[if is_read { "GET" } else { "INCR" }, &self.key]]).await?;
        let count: u64 = if replies[0].is_empty() { 0 } else { replies[0].parse().expect("a counter is a number") };
        Ok(Answer::Found(Found::Count(count - u64::from(!is_read))))
    }

    /// A transfer is booked in two of three accounts.
    async fn on_accounts(&self) -> Result<Answer, Outcome> {
        let accounts = ["a", "b", "c"].map(|account| format!("{{{}}}{account}", self.key));
        let mark = mark(self.number);
        let reads = accounts.each_ref().map(|account| ["LRANGE", account, "0", "-1"]);
        let bookings = [0, 1].map(|side| ["RPUSH", &accounts[(self.number + side) % accounts.len()], &mark]);
        let mut commands = Vec::from_iter(reads.iter().map(|read| &read[..]));
        if self.verb != Verb::Read {
            commands.extend(bookings.iter().map(|booking| &booking[..]));
        }
        let mut booked = marks_in(self.redis(&commands).await?.concat().as_bytes());
        booked.sort_unstable();
        let half =
            booked.chunk_by(usize::eq).find(|bookings| bookings.len() % 2 == 1).map(|half| Found::HalfOf(half[0]));
        Ok(Answer::Found(half.unwrap_or_else(|| Found::Writes(booked.into_iter().step_by(2).collect()))))
    }

    /// Sends a transaction to the owner of the key, as the node of a Redis client does.
    async fn redis(&self, commands: &[&[&str]]) -> Result<Vec<String>, Outcome> {
        let database = 0_u8;
        let watched: Vec<u8> = Vec::new();
        let commands = Vec::from_iter(
            commands.iter().map(|words| Vec::from_iter(words.iter().map(|word| Slice(word.as_bytes())))),
        );
        let mut body = Vec::new();
        codec::encode(&(database, watched, commands), &mut body);
        let call = CallRequest::new("swimring.redis", tag_of(&self.key).to_owned(), body)
            .timeout(self.deadline - Instant::now());
        let call = if self.verb == Verb::Read { call.idempotent() } else { call };
        let body = self.node.call(call).await.into_result().map_err(|error| outcome_of(error.into()))?;
        let replies: Option<Vec<Option<Reply>>> = codec::decode_long(&body).expect("the owner's answer is valid");
        let replies = replies.expect("no key is watched").into_iter();
        // The owner leaves out the last commands if the replies get too long.
        replies.map(|reply| text_of(reply.ok_or(Outcome::Unknown)?)).collect()
    }
}

fn text_of(reply: Reply) -> Result<String, Outcome> {
    match reply {
        Reply::Null => Ok(String::new()),
        Reply::Integer(number) => Ok(number.to_string()),
        Reply::Status(status) => Ok(status),
        Reply::Text(text) => Ok(String::from_utf8_lossy(&text.0).into()),
        Reply::Array(elements) => elements.into_iter().map(text_of).collect(),
        Reply::Error(error) if error.starts_with("CLUSTERDOWN") => Err(Outcome::MayBeMissing),
        Reply::Error(error) if error.starts_with("OOM") => Err(Outcome::Full),
        Reply::Error(error) if error.starts_with("UNKNOWN") => Err(Outcome::Unknown),
        Reply::Error(error) if error.starts_with("TRYAGAIN") || error.starts_with("LOADING") => {
            Err(Outcome::NotExecuted)
        }
        other => panic!("a Redis command has the reply {other:?}"),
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
