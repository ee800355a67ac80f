//! Shows operators a value with everything that is stored beside it, without knowing its type.
//!
//! The answer is MessagePack with field names, so it can gain fields that have a default.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_forwarder::Why;
use swimring_forwarder::wire::Refusal;
use swimring_membership::Instant;
use swimring_membership::codec::Blob;
use swimring_ring::KeyHash;
use swimring_runtime::calls::CallOptions;
use swimring_runtime::calls::retries::is_transient;
use swimring_runtime::service::{Entry, HandlerError, Request};
use swimring_runtime::typed::CallError;

pub use super::declared::is_map_name;
use super::effect::effect_id;
use super::sending::RawMap;
use super::stored::StoredKeys;
use super::wire::{Action, Reply};
use super::{Encoding, KeyCursor, KeyPage, MapError, refusal, reply};
use crate::node::Values;
use crate::replica::GROUPS_LOG2;
use crate::replica::stored::entity::{Timer, split_key};
use crate::replica::stored::outbox::{Outbox, Stage, StoredEffect, Task};
use crate::store::{Mode, Replica, Step, Store};

/// The key of a call is that of the value, and its body is the name of the map.
pub(crate) const SERVICE: &str = "swimring.map.inspect";
/// Most names that [`map_names`] returns.
const NAMES_MAX: usize = 100;

/// What the owner has under a key.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Inspection {
    pub value: Option<InspectedValue>,
    /// In the order in which they are due. `None`: the owner runs 0.1.2 or earlier, and tells neither timers nor expiry.
    pub timers: Option<Vec<InspectedTimer>>,
    /// Its effects and messages that have not ended, in the order in which it has asked for them.
    pub effects: Vec<InspectedEffect>,
    /// Whether the real value may be at members that are dead or cut off.
    pub may_be_missing: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InspectedValue {
    pub encoding: Encoding,
    pub bytes: Blob,
    pub version: u64,
    pub expires_in_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InspectedTimer {
    pub method: String,
    /// As [`Encoding::Named`] writes it.
    pub argument: Blob,
    /// Negative if it is overdue.
    pub due_in_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InspectedEffect {
    pub id: String,
    pub name: String,
    /// The map and the key of a message's receiver.
    pub receiver: Option<(String, Blob)>,
    /// As [`Encoding::Named`] writes it.
    pub argument: Blob,
    /// `waiting`, `running` or `failed`.
    pub state: String,
    pub attempts: u32,
    pub last_error: Option<String>,
}

pub(crate) fn service(store: Store) -> Entry {
    Entry::built_in(move |request| serve(store.clone(), request)).uncounted()
}

async fn serve(store: Store, request: Request) -> Result<Bytes, HandlerError> {
    let map = std::str::from_utf8(&request.body).ok().filter(|name| is_map_name(name));
    let map = map.ok_or("this is not the name of a map")?;
    let keys = StoredKeys::new(request.hash, map, &request.key);
    let step = store.run(&request, &keys.both, Mode::Normal, |replica, now| look(replica, now, &keys));
    // The caller asks again.
    let Step::Done((inspection, copied)) = step.await else { return Err(HandlerError::NotOwner) };
    copied.wait().await?;
    let encoded = Encoding::Named.encode(&inspection).map_err(|failure| failure.summary())?;
    Ok(encoded.into())
}

fn look(replica: &Replica, now: Instant, keys: &StoredKeys) -> Inspection {
    let stored = keys.get(replica, now);
    let copies = stored.map_or(1, |stored| stored.options.copies);
    let may_be_missing = keys.may_be_missing(replica, copies);
    let Some(stored) = stored else {
        return Inspection { timers: Some(Vec::new()), may_be_missing, ..Inspection::default() };
    };

    let time = replica.writer(now).time;
    let mut notes = stored.notes();
    let outbox = Outbox::take_from(&mut notes.timers);
    let held_expiry = outbox.expiry.map(|at| Duration::from_nanos(at.saturating_sub(time)));
    let expires_in = held_expiry.or(stored.options.expires.map(|at| at.since(now)));
    let value = stored.value().map(|(encoding, bytes)| InspectedValue {
        encoding,
        bytes: Blob(bytes.into()),
        version: stored.version,
        expires_in_ms: expires_in.map(|left| left.as_millis() as u64),
    });
    let mut timers: Vec<InspectedTimer> = notes.timers.iter().map(|timer| InspectedTimer::of(timer, time)).collect();
    timers.sort_by_key(|timer| timer.due_in_ms);
    let effects = outbox.effects.iter().map(|effect| InspectedEffect::of(effect, keys.key_hash)).collect();
    Inspection { value, timers: Some(timers), effects, may_be_missing }
}

impl InspectedEffect {
    fn of(effect: &StoredEffect<'_>, key_hash: KeyHash) -> Self {
        let receiver = match effect.task {
            Task::Message { to, .. } => Some((to.map.into(), Blob(to.key.0.into()))),
            Task::Handler | Task::Then(_) => None,
        };
        let state = match effect.stage {
            Stage::Waiting { .. } => "waiting",
            Stage::Running { .. } => "running",
            Stage::Failed => "failed",
        };
        Self {
            id: effect_id(key_hash, effect.number),
            name: effect.name.into(),
            receiver,
            argument: Blob(effect.argument.0.into()),
            state: state.into(),
            attempts: effect.attempts,
            last_error: effect.last_error.map(Into::into),
        }
    }
}

impl InspectedTimer {
    /// `time` is the present by the hybrid logical clock.
    fn of(timer: &Timer<'_>, time: u64) -> Self {
        let distance_ms = Duration::from_nanos(timer.at.abs_diff(time)).as_millis() as i64;
        let due_in_ms = if timer.at < time { -distance_ms } else { distance_ms };
        Self { method: timer.method.into(), argument: Blob(timer.argument.0.into()), due_in_ms }
    }
}

/// Asks the owner of a key. Changes nothing.
pub async fn inspect(values: &Values, map: &str, key: &[u8]) -> Result<Inspection, MapError> {
    let raw = RawMap::new(values.clone(), map.to_owned().into());
    let calls = values.calls();
    let deadline = raw.deadline();
    let attempt = || {
        let timeout = deadline.since(calls.clock.now());
        CallOptions::new(SERVICE, key.to_vec(), map.to_owned(), timeout).idempotent(true)
    };
    let response = calls.call_with_retries(RawMap::retries(deadline), attempt, is_transient).await;
    match response.into_result() {
        Ok(body) => Encoding::Named.decode(&body).map_err(|_| CallError::Undecodable.into()),
        Err(error) if is_unknown_service(&error) => value_only(&raw, key).await,
        Err(error) => Err(error.into()),
    }
}

pub fn is_unknown_service(error: &CallError) -> bool {
    matches!(error, CallError::NotExecuted(no) if matches!(no.why(), Why::Refused(Refusal::NoService)))
}

/// What an owner of 0.1.2 or earlier can tell.
async fn value_only(map: &RawMap, key: &[u8]) -> Result<Inspection, MapError> {
    let body = map.send(key, Action::Get).await?;
    let (encoding, version, bytes) = match reply(&body)? {
        Reply::Found(version, bytes) => (Encoding::Positional, version, bytes),
        Reply::FoundNamed(version, bytes) => (Encoding::Named, version, bytes),
        Reply::Absent => return Ok(Inspection::default()),
        other => return Err(refusal(other)),
    };
    let value = InspectedValue { encoding, bytes: Blob(bytes.0.into()), version, expires_in_ms: None };
    Ok(Inspection { value: Some(value), ..Inspection::default() })
}

/// A page of the keys of a map, from all owners.
pub async fn keys(values: &Values, map: &str, from: KeyCursor) -> Result<KeyPage<Vec<u8>>, MapError> {
    RawMap::new(values.clone(), map.to_owned().into()).page(from).await
}

/// The maps of which this store has values with field names, copies included. Looks at each group by itself, so that no call waits long.
pub async fn map_names(store: &Store) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for group in 0..1 << GROUPS_LOG2 {
        store.with(|replica| {
            for entry in replica.entries().group(group).iter() {
                if let Some((name, _)) = split_key(entry.content().key())
                    && names.len() < NAMES_MAX
                    && !names.contains(name)
                {
                    names.insert(name.to_owned());
                }
            }
        });
        tokio::task::coop::consume_budget().await;
    }
    names
}
