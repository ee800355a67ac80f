//! Runs the operations of [`Map`](crate::Map) at the owner of the key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_membership::Instant;
use swimring_membership::codec::{self, Slice};

use crate::runtime::service::{Entry, Request, ServiceError, handler};
use crate::values::encode;
use crate::values::replica::Terms;
use crate::values::replica::entries;
use crate::values::store::{Mode, Replica, Step, Store, content, stored_key};

/// The service of all maps.
pub(crate) const SERVICE: &str = "swimring.map";

/// The longest name of a map, in bytes.
pub const MAP_NAME_BYTES_MAX: usize = 64;

/// An operation on a key of a map.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Operation<'a> {
    /// The name of the map.
    pub(crate) map: &'a str,
    /// How many copies a new value gets, and whether the answer waits for them, and whether there must be so many.
    pub(crate) copies: (u8, bool, bool),
    /// When a new value expires.
    pub(crate) ttl_ms: Option<u64>,
    #[serde(borrow)]
    pub(crate) action: Action<'a>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Action<'a> {
    Get,
    /// Stores the value: in any case, or if the present one has this version. 0: if there is none.
    Put(#[serde(borrow)] Slice<'a>, Option<u64>),
    Delete,
    /// Runs the function with this name on the value.
    Update(&'a str, #[serde(borrow)] Slice<'a>),
}

/// The answer to an [`Operation`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Reply<'a> {
    /// There is no value, or was none.
    Absent,
    /// The version and the value.
    Found(u64, #[serde(borrow)] Slice<'a>),
    /// The version of the new value.
    Stored(u64),
    Deleted,
    /// What the function returned.
    Updated(#[serde(borrow)] Slice<'a>),
    /// The store is full. Nothing has changed.
    Full,
    /// There are too few nodes for the copies. Nothing has changed.
    TooFewCopies,
    /// The present value has another version. Nothing has changed.
    OtherVersion,
    /// The owner has no function with this name.
    UnknownFunction,
}

/// Changes the encoded value, if there is one, by an encoded argument. Returns the new value, and the encoded answer.
pub(crate) type Function =
    Arc<dyn Fn(Option<&[u8]>, &[u8]) -> Result<(Option<Vec<u8>>, Vec<u8>), ServiceError> + Send + Sync>;

/// The service that runs the operations.
pub(crate) fn service(store: Store, functions: BTreeMap<String, Function>) -> Entry {
    let functions = Arc::new(functions);
    let answer = move |request: Request| {
        let (store, functions) = (store.clone(), Arc::clone(&functions));
        async move {
            let operation = codec::decode_long::<Operation<'_>>(&request.body);
            let operation = operation.map_err(|_| ServiceError::from("this is not an operation of a map"))?;
            if !(1..=MAP_NAME_BYTES_MAX).contains(&operation.map.len()) {
                return Err(ServiceError::from("the name of the map is too long"));
            }
            let is_read = operation.action == Action::Get;
            let key = stored_key(operation.map, &request.key);
            let step = match operation.action {
                Action::Update(name, argument) => match functions.get(name) {
                    Some(function) => update(&store, &request, &key, &operation, (function, argument.0)).await?,
                    None => Step::Done(encode(&Reply::UnknownFunction)),
                },
                _ => run(&store, &request, &key, &operation).await,
            };
            match step {
                Step::Done(answer) => Ok(answer),
                Step::Elsewhere => {
                    let answered = store.pass_on(SERVICE, &request, is_read).await?;
                    answered.ok_or_else(|| "the key has moved to a node without maps".into())
                }
            }
        }
    };
    Entry::new(handler(answer)).quick()
}

async fn run(store: &Store, request: &Request, key: &[u8], operation: &Operation<'_>) -> Step<Bytes> {
    let place = request.hash;
    let mut new = match &operation.action {
        // Copied before the lock is taken: a value may be long.
        Action::Put(value, _) => Some(content(key, value.0)),
        _ => None,
    };
    let mut has_changed = false;
    let run = |replica: &mut Replica, now| {
        let held = replica.get(now, place, key);
        match (&operation.action, new.take()) {
            (Action::Get, _) => match held {
                Some(entry) => encode(&Reply::Found(entry.version(), Slice(entry.content().value()))),
                None => encode(&Reply::Absent),
            },
            (Action::Put(_, expected), Some(content)) => {
                let version = held.map_or(0, entries::Entry::version);
                if expected.is_some_and(|expected| expected != version) {
                    return encode(&Reply::OtherVersion);
                }
                let Some(terms) = terms(replica, request, now, operation) else { return encode(&Reply::TooFewCopies) };
                let stored = replica.put(now, place, content, terms);
                has_changed = stored.is_ok();
                encode(&stored.map_or(Reply::Full, Reply::Stored))
            }
            _ => {
                let Some(terms) = terms(replica, request, now, operation) else { return encode(&Reply::TooFewCopies) };
                let was_there = replica.delete(now, place, key, terms);
                has_changed = was_there;
                encode(if was_there { &Reply::Deleted } else { &Reply::Absent })
            }
        }
    };
    let step = store.run(request, &[key], Mode::Normal, run).await;
    if has_changed {
        confirm_copies(store, request, operation).await;
    }
    step
}

/// Waits for ever if the nodes that the operation needs for its copies were lost before they had them. At its deadline, the caller
/// hears that the change may have been made.
async fn confirm_copies(store: &Store, request: &Request, operation: &Operation<'_>) {
    let (copies, _, is_strict) = operation.copies;
    if is_strict && store.with(|replica| replica.has_holders(request.hash, copies)) != Some(true) {
        std::future::pending().await
    }
}

/// How the operation's new value is kept. `None` if there are too few nodes for its copies.
fn terms(replica: &Replica, request: &Request, now: Instant, operation: &Operation<'_>) -> Option<Terms> {
    let (copies, awaits_copies, is_strict) = operation.copies;
    let expires = operation.ttl_ms.map(|ttl| now + Duration::from_millis(ttl));
    let can_copy = !is_strict || replica.has_holders(request.hash, copies);
    can_copy.then_some(Terms { expires, copies, awaits_copies })
}

/// Runs a function on a value, without the lock. Starts again if another operation has changed the value meanwhile.
async fn update(
    store: &Store,
    request: &Request,
    key: &[u8],
    operation: &Operation<'_>,
    (function, argument): (&Function, &[u8]),
) -> Result<Step<Bytes>, ServiceError> {
    let place = request.hash;
    loop {
        let read = |replica: &mut Replica, now| {
            replica.get(now, place, key).map(|entry| (entry.version(), entry.content().value().to_vec()))
        };
        let Step::Done(held) = store.run(request, &[], Mode::Normal, read).await else { return Ok(Step::Elsewhere) };
        let (new, answer) = function(held.as_ref().map(|(_, value)| &**value), argument)?;
        let (version, mut new) = (held.map_or(0, |(version, _)| version), new.map(|value| content(key, &value)));
        let mut has_changed = false;
        let write = |replica: &mut Replica, now| {
            if replica.get(now, place, key).map_or(0, entries::Entry::version) != version {
                return None;
            }
            let Some(terms) = terms(replica, request, now, operation) else {
                return Some(encode(&Reply::TooFewCopies));
            };
            let stored = match new.take() {
                Some(content) => replica.put(now, place, content, terms).is_ok(),
                None => {
                    replica.delete(now, place, key, terms);
                    true
                }
            };
            has_changed = stored;
            Some(if stored { encode(&Reply::Updated(Slice(&answer))) } else { encode(&Reply::Full) })
        };
        match store.run(request, &[], Mode::Normal, write).await {
            Step::Done(None) => {}
            Step::Done(Some(answer)) => {
                // Whoever owns the key by now, the answer depends on the copies.
                store.copied(&[key]).await;
                if has_changed {
                    confirm_copies(store, request, operation).await;
                }
                return Ok(Step::Done(answer));
            }
            Step::Elsewhere => return Ok(Step::Elsewhere),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_each_operation_stay_the_same() {
        let operation = |action| Operation { map: "carts", copies: (1, true, false), ttl_ms: Some(1_000), action };
        let bytes = [
            encode(&operation(Action::Get)),
            encode(&operation(Action::Put(Slice(b"value"), Some(5)))),
            encode(&operation(Action::Delete)),
            encode(&operation(Action::Update("add", Slice(b"item")))),
            encode(&Reply::Found(5, Slice(b"value"))),
            encode(&Reply::UnknownFunction),
        ];
        let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(bytes.each_ref().map(hex), GOLDEN);
    }

    const GOLDEN: [&str; 6] = [
        "05636172747301010001fbe80300",
        "05636172747301010001fbe803010576616c75650105",
        "05636172747301010001fbe80302",
        "05636172747301010001fbe8030303616464046974656d",
        "01050576616c7565",
        "08",
    ];
}
