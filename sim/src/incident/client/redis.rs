//! The operations of Redis clients, as commands, transactions and pipelines on connections to their node.

use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use swimring::proto::redis::reply::Reply;
use swimring::test_kit::incident::redis::Connection;
use swimring_membership::Rng;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Answer, Request, StoredAccess, deleted, writes};
use crate::incident::history::{Found, Outcome, mark, marks_in};
use crate::incident::script::{Stored, Verb};
use crate::incident::settings::lifetime;
use crate::incident::stored::content;

const PAGE_BYTES: [usize; 6] = [64, 512, 2 << 10, 4 << 10, 8 << 10, 12 << 10];

/// What a reply says: its strings one after the other, or why the command has failed.
type Said = Result<String, Outcome>;

impl Request {
    pub(super) async fn on_stored(&self, access: StoredAccess) -> Result<Answer, Outcome> {
        match self.verb {
            Verb::Read if access.reads_whole => self.read_string(access.value_bytes, "-1").await,
            Verb::Read => self.read_beginning().await,
            Verb::Delete => self.delete().await,
            Verb::Put | Verb::Update => {
                let value = content(self.number, access.value_bytes);
                self.command(&["SET", &self.key, &value]).await.map(|_| Answer::Replaced)
            }
        }
    }

    pub(super) async fn on_page(&self) -> Result<Answer, Outcome> {
        match self.verb {
            Verb::Read => self.read_beginning().await,
            Verb::Delete => self.delete().await,
            Verb::Put | Verb::Update => {
                let bytes = PAGE_BYTES[Rng::new(self.number as u64).index(PAGE_BYTES.len())];
                let page = content(self.number, bytes);
                self.command(&["SET", &self.key, &page, "PX", &self.lifetime_ms()]).await.map(|_| Answer::Replaced)
            }
        }
    }

    async fn read_beginning(&self) -> Result<Answer, Outcome> {
        let bytes = Stored::VALUE_BYTES_MIN as usize;
        self.read_string(bytes, &(bytes - 1).to_string()).await
    }

    /// Reads up to the index `last`, and expects so many bytes of one write.
    async fn read_string(&self, bytes: usize, last: &str) -> Result<Answer, Outcome> {
        let value = self.command(&["GETRANGE", &self.key, "0", last]).await?;
        let writes = marks_in(value.as_bytes());
        let written = writes.first().map(|write| content(*write, bytes)).unwrap_or_default();
        assert!(value == written, "{} has bytes that no client has written", self.key);
        Ok(Answer::Found(Found::Writes(writes)))
    }

    async fn delete(&self) -> Result<Answer, Outcome> {
        Ok(deleted(self.command(&["DEL", &self.key]).await? == "1"))
    }

    pub(super) async fn on_list(&self) -> Result<Answer, Outcome> {
        let read = ["LRANGE", &self.key, "0", "-1"];
        let list = match self.verb {
            Verb::Delete => return self.delete().await,
            Verb::Read => self.command(&read).await?,
            _ => self.whole_transaction(&[&read, &["RPUSH", &self.key, &mark(self.number)]]).await?.remove(0),
        };
        Ok(Answer::Found(writes(&list)))
    }

    /// An update adds a job, and lets a worker take one. The value is all jobs, taken and waiting, so a worker does not change it.
    pub(super) async fn on_queue(&self) -> Result<Answer, Outcome> {
        let [taken, waiting] = ["taken", "waiting"].map(|list| format!("{{{}}}{list}", self.key));
        let [read_taken, read_waiting] = [&taken, &waiting].map(|list| ["LRANGE", list, "0", "-1"]);
        let found = |lists: &[String]| Answer::Found(writes(&lists[..2].concat()));
        if self.verb == Verb::Read {
            return Ok(found(&self.whole_transaction(&[&read_taken, &read_waiting]).await?));
        }

        let mut worker = self.connect()?;
        let take = ["BLMOVE", &waiting, &taken, "LEFT", "RIGHT", "0"];
        worker.send(&[&take]).await.map_err(|_| Outcome::NotExecuted)?;
        let push = ["RPUSH", &waiting, &mark(self.number)];
        let lists = self.whole_transaction(&[&read_taken, &read_waiting, &push]).await?;
        // The operation misses its deadline if the worker sleeps beside a job. Another worker may have taken that.
        while timeout(Duration::from_secs(1), worker.receive()).await.is_err() {
            if self.deadline <= Instant::now() {
                return Err(Outcome::Unknown);
            }
            if self.command(&["LLEN", &waiting]).await.is_ok_and(|length| length == "0") {
                break;
            }
        }
        Ok(found(&lists))
    }

    /// An update queues a job, and stores its data under another key.
    pub(super) async fn on_jobs(&self) -> Result<Answer, Outcome> {
        let jobs = match self.verb {
            Verb::Read => return self.look_up_last_job().await,
            _ if self.number.is_multiple_of(2) => self.queue_in_transaction().await?,
            _ => self.queue_in_pipeline().await?,
        };
        Ok(Answer::Found(Found::Writes(jobs)))
    }

    /// Returns the earlier jobs.
    async fn queue_in_transaction(&self) -> Result<Vec<usize>, Outcome> {
        let read = ["LRANGE", &self.key, "0", "-1"];
        let push = ["RPUSH", &self.key, &mark(self.number)];
        let store = ["SET", &data_key(self.number), "data"];
        let mut replies = self.transaction(&[&read, &push, &store]).await?;
        replies.swap_remove(1)?;
        Ok(marks_in(replies.swap_remove(0)?.as_bytes()))
    }

    /// Returns the earlier jobs.
    async fn queue_in_pipeline(&self) -> Result<Vec<usize>, Outcome> {
        let store = ["SET", &data_key(self.number), "data"];
        let push = ["RPUSH", &self.key, &mark(self.number)];
        let read = ["LRANGE", &self.key, "0", "-1"];
        let mut replies = self.pipeline(&[&store, &push, &read]).await?;
        text_of(replies.remove(1))?;
        // From here on, the push has run. Without its place in the list, the checker must not build on it.
        let list = text_of(replies.remove(1)).map_err(|_| Outcome::Unknown)?;
        let mut jobs = marks_in(list.as_bytes());
        let place = jobs.iter().position(|job| *job == self.number).ok_or(Outcome::Unknown)?;
        jobs.truncate(place);
        Ok(jobs)
    }

    /// Looks for the data of the last job, as a worker would.
    async fn look_up_last_job(&self) -> Result<Answer, Outcome> {
        let jobs = marks_in(self.command(&["LRANGE", &self.key, "0", "-1"]).await?.as_bytes());
        if let Some(last) = jobs.last()
            && self.command(&["GET", &data_key(*last)]).await.is_ok_and(|data| data.is_empty())
        {
            return Ok(Answer::Found(Found::HalfOf(*last)));
        }
        Ok(Answer::Found(Found::Writes(jobs)))
    }

    pub(super) async fn on_lock(&self) -> Result<Answer, Outcome> {
        let read = ["GET", &self.key];
        if self.verb == Verb::Read {
            return Ok(Answer::Found(writes(&self.command(&read).await?)));
        }
        let take = ["SET", &self.key, &mark(self.number), "NX", "PX", &self.lifetime_ms()];
        let replies = self.whole_transaction(&[&read, &take]).await?;
        let holder = writes(&replies[0]);
        Ok(if replies[1] == "OK" { Answer::Found(holder) } else { Answer::Unchanged(holder) })
    }

    fn lifetime_ms(&self) -> String {
        lifetime(self.kind).expect("this kind expires").as_millis().to_string()
    }

    pub(super) async fn on_counter(&self) -> Result<Answer, Outcome> {
        let is_read = self.verb == Verb::Read;
        let reply = self.command(&[if is_read { "GET" } else { "INCR" }, &self.key]).await?;
        let count: u64 = if reply.is_empty() { 0 } else { reply.parse().expect("a counter is a number") };
        Ok(Answer::Found(Found::Count(count - u64::from(!is_read))))
    }

    /// A transfer is booked in two of three accounts.
    pub(super) async fn on_accounts(&self) -> Result<Answer, Outcome> {
        let accounts = ["a", "b", "c"].map(|account| format!("{{{}}}{account}", self.key));
        let mark = mark(self.number);
        let reads = accounts.each_ref().map(|account| ["LRANGE", account, "0", "-1"]);
        let bookings = [0, 1].map(|side| ["RPUSH", &accounts[(self.number + side) % accounts.len()], &mark]);
        let mut commands = Vec::from_iter(reads.iter().map(|read| &read[..]));
        if self.verb != Verb::Read {
            commands.extend(bookings.iter().map(|booking| &booking[..]));
        }
        let replies = self.transaction(&commands).await?;
        let of_bookings = &replies[reads.len()..];
        if let Some(refusal) = of_bookings.iter().find_map(refusal_in)
            && of_bookings.iter().any(Said::is_ok)
        {
            return Ok(Answer::Torn(refusal));
        }
        let mut booked = marks_in(all_or_failure(replies)?.concat().as_bytes());
        booked.sort_unstable();
        let half =
            booked.chunk_by(usize::eq).find(|bookings| bookings.len() % 2 == 1).map(|half| Found::HalfOf(half[0]));
        Ok(Answer::Found(half.unwrap_or_else(|| Found::Writes(booked.into_iter().step_by(2).collect()))))
    }
}

/// How commands travel.
impl Request {
    async fn command(&self, command: &[&str]) -> Said {
        text_of(self.pipeline(&[command]).await?.remove(0))
    }

    /// A transaction that fails if any of its commands does.
    async fn whole_transaction(&self, commands: &[&[&str]]) -> Result<Vec<String>, Outcome> {
        all_or_failure(self.transaction(commands).await?)
    }

    async fn transaction(&self, commands: &[&[&str]]) -> Result<Vec<Said>, Outcome> {
        let multi: &[&str] = &["MULTI"];
        let exec: &[&str] = &["EXEC"];
        let mut replies = self.pipeline(&[&[multi], commands, &[exec]].concat()).await?;
        match replies.pop() {
            Some(Reply::Array(of_commands)) => Ok(of_commands.into_iter().map(text_of).collect()),
            // The node has refused to queue a command.
            Some(Reply::Error(error)) if error.starts_with("EXECABORT") => {
                let refusal = replies.into_iter().find_map(|reply| text_of(reply).err());
                Err(refusal.expect("a transaction is discarded only after an error"))
            }
            other => panic!("EXEC has the reply {other:?}, after {replies:?}"),
        }
    }

    fn connect(&self) -> Result<Connection, Outcome> {
        if self.deadline <= Instant::now() {
            return Err(Outcome::NotExecuted);
        }
        self.port.connect().map_err(|_| Outcome::NotExecuted)
    }

    /// At the deadline, the client gives up. This still returns the late replies, which show what has become of the commands.
    async fn pipeline(&self, commands: &[&[&str]]) -> Result<Vec<Reply>, Outcome> {
        let mut connection = self.connect()?;
        let mut replies = Vec::new();
        // A node that refuses a long command replies and closes before the client has sent it all.
        let has_sent_all = connection.send(commands).await.is_ok();
        let in_time = timeout_at(self.deadline, pin!(receive(&mut connection, &mut replies, commands.len()))).await;
        let is_reusable = has_sent_all && in_time.is_ok();
        let received = match in_time {
            Ok(received) => received,
            Err(_) => {
                connection.give_up().await;
                receive(&mut connection, &mut replies, commands.len()).await
            }
        };
        if received.is_err() {
            self.has_lost_connection.store(true, Relaxed);
            return Err(Outcome::Unknown);
        }
        if is_reusable {
            self.port.put_back(connection);
        }
        Ok(replies)
    }
}

/// Adds replies until there are so many.
async fn receive(connection: &mut Connection, replies: &mut Vec<Reply>, count: usize) -> io::Result<()> {
    while replies.len() < count {
        replies.push(connection.receive().await?);
    }
    Ok(())
}

fn data_key(job: usize) -> String {
    format!("data{job}")
}

fn refusal_in(said: &Said) -> Option<Outcome> {
    said.clone().err().filter(|failure| *failure != Outcome::Unknown)
}

/// Commands count as refused only if none of them may have run.
fn all_or_failure(replies: Vec<Said>) -> Result<Vec<String>, Outcome> {
    if replies.contains(&Err(Outcome::Unknown)) { Err(Outcome::Unknown) } else { replies.into_iter().collect() }
}

fn text_of(reply: Reply) -> Said {
    match reply {
        Reply::Null => Ok(String::new()),
        Reply::Integer(number) => Ok(number.to_string()),
        Reply::Status(status) => Ok(status),
        Reply::Text(text) => Ok(String::from_utf8_lossy(&text.0).into()),
        Reply::Array(elements) => elements.into_iter().map(text_of).collect(),
        Reply::Error(error) => Err(outcome_of(&error)),
        other => panic!("a Redis command has the reply {other:?}"),
    }
}

/// By the code of an error, as the manual tells clients.
fn outcome_of(error: &str) -> Outcome {
    match error.split(' ').next() {
        Some("CLUSTERDOWN") => Outcome::MayBeMissing,
        Some("OOM") => Outcome::Full,
        Some("UNKNOWN") => Outcome::Unknown,
        Some("TRYAGAIN" | "LOADING") => Outcome::NotExecuted,
        _ => panic!("a Redis command has the reply {error:?}"),
    }
}
