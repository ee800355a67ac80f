//! The application of the scenarios with partitions: its methods, and how it runs an operation on each kind of key.

use std::time::Duration;

use swimring::proto::redis::reply::Reply;
use swimring::{Builder, CallRequest, Map, MapError, Method, Swimring};
use swimring_membership::codec::{self, Slice};

use super::history::{Action, Key, Kind, Outcome, Value};

/// The deadline of each call.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
const TICK_EVERY: Duration = Duration::from_millis(500);
/// Enough timers that most sides own one.
const TIMERS: usize = 8;

/// Adds a booking, and returns how many there are.
const BOOK: Method<Value, u64, usize> = Method::new("book");
const TICK: Method<u64, (), ()> = Method::new("tick");

/// Registers the methods. Each run of a timer calls `on_tick`.
pub(super) fn app(builder: Builder, on_tick: impl Fn() + Send + Sync + 'static) -> Builder {
    let builder = builder.method(BOOK, |bookings, number, _| {
        bookings.push(number);
        bookings.len()
    });
    builder.method(TICK, move |ticks, (), turn| {
        on_tick();
        *ticks += 1;
        turn.later(TICK_EVERY, TICK, ());
    })
}

pub(super) async fn start_timers(node: &Swimring) {
    let timers: Map<str, u64> = node.map("timers");
    for number in 0..TIMERS {
        timers.call(TICK, &format!("timer{number}"), &()).await.expect("a settled cluster serves");
    }
}

/// Runs the operation with this number.
pub(super) async fn run(node: &Swimring, key: Key, action: Action, number: u64) -> Outcome {
    let found_nothing = match (action, key.kind) {
        (Action::Read, _) => read(node, key).await.map(|value| value.is_empty()),
        (_, Kind::List) => write_list(node, key, action, number).await,
        _ => write_map(node, key, action, number).await,
    };
    match found_nothing {
        Ok(found_nothing) => Outcome::Done { found_nothing },
        Err(failure) => failure,
    }
}

pub(super) async fn read(node: &Swimring, key: Key) -> Result<Value, Outcome> {
    if key.kind != Kind::List {
        return Ok(map(node).get(&key.name()).await.map_err(outcome_of)?.unwrap_or_default());
    }
    let number = |element: &Reply| match element {
        Reply::Text(text) => String::from_utf8_lossy(&text.0).parse().expect("clients push numbers"),
        other => panic!("a list has the element {other:?}"),
    };
    match redis(node, &["LRANGE", &key.name(), "0", "-1"]).await? {
        Reply::Array(elements) => Ok(elements.iter().map(number).collect()),
        other => panic!("LRANGE answers {other:?}"),
    }
}

fn map(node: &Swimring) -> Map<str, Value> {
    node.map("values").timeout(TIMEOUT)
}

/// Returns whether the key was absent.
async fn write_map(node: &Swimring, key: Key, action: Action, number: u64) -> Result<bool, Outcome> {
    let map = map(node);
    let name = key.name();
    let written = match (action, key.kind) {
        (Action::Put, _) => map.put(&name, &vec![number]).await.map(|_| false),
        (Action::Delete, _) => map.delete(&name).await.map(|found| !found),
        (_, Kind::Balance) => map.call(BOOK, &name, &number).await.map(|bookings| bookings == 1),
        _ => {
            // If the read fails, nothing is written.
            let unwritten =
                |error| if error == MapError::MayBeMissing { Outcome::Refused } else { Outcome::NotExecuted };
            let found = map.get_with_version(&name).await.map_err(unwritten)?;
            let version = found.as_ref().map(|(_, version)| *version);
            let mut value = found.map(|(value, _)| value).unwrap_or_default();
            value.push(number);
            map.put_if(&name, &value, version).await.map(|_| version.is_none())
        }
    };
    written.map_err(outcome_of)
}

/// Returns whether the key was absent. Lists have no put.
async fn write_list(node: &Swimring, key: Key, action: Action, number: u64) -> Result<bool, Outcome> {
    match action {
        Action::Delete => Ok(redis(node, &["DEL", &key.name()]).await? == Reply::Integer(0)),
        _ => Ok(redis(node, &["RPUSH", &key.name(), &number.to_string()]).await? == Reply::Integer(1)),
    }
}

fn outcome_of(error: MapError) -> Outcome {
    match error {
        MapError::MayBeMissing | MapError::OtherVersion => Outcome::Refused,
        _ if error.is_not_executed() => Outcome::NotExecuted,
        _ => Outcome::Unknown,
    }
}

/// Sends a command to the owner of its key, as the node of a Redis client does.
async fn redis(node: &Swimring, command: &[&str]) -> Result<Reply, Outcome> {
    let database = 0_u8;
    let watched: Vec<u8> = Vec::new();
    let words: Vec<Slice<'_>> = command.iter().map(|word| Slice(word.as_bytes())).collect();
    let mut body = Vec::new();
    codec::encode(&(database, watched, vec![words]), &mut body);
    let call = CallRequest::new("swimring.redis", command[1].to_owned(), body).timeout(TIMEOUT);
    let body = node.call(call).await.into_result().map_err(|error| outcome_of(error.into()))?;
    let replies: Option<Vec<Option<Reply>>> = codec::decode_long(&body).expect("the owner's answer is valid");
    match replies.and_then(|mut replies| replies.pop()).flatten() {
        Some(Reply::Error(_)) => Err(Outcome::Refused),
        Some(reply) => Ok(reply),
        None => Err(Outcome::NotExecuted),
    }
}
