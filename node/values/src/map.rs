//! Maps whose values live in the memory of the cluster, and survive deploys and crashes.

use std::borrow::Cow;
use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::codec::{self, Slice};
use swimring_runtime::host::CALL_TIMEOUT_MAX;
use swimring_runtime::typed::CallError;

pub use self::declared::{DeclaredMap, MapOf};
pub use self::effect::{Attempt, Done, Effect, EffectError, EffectResult, Failed};
pub use self::encoding::Encoding;
pub use self::error::MapError;
use self::error::refusal;
pub use self::failed::{FailedEffect, LISTED_MAX};
pub use self::keys::{KeyCursor, KeyPage, ListedKey};
pub use self::method::Method;
use self::sending::RawMap;
pub use self::turn::{Queued, Turn};
pub use self::typed_keys::{Declared, Key, KeyFor, Undeclared};
pub use self::waits::Watch;
pub use self::wire::MAP_NAME_BYTES_MAX;
use self::wire::{Action, Reply};
use crate::node::Values;

mod change;
mod declared;
mod effect;
mod encoding;
mod error;
pub(super) mod failed;
pub(super) mod functions;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
#[cfg(test)]
mod golden;
#[doc(hidden)]
pub mod inspect;
pub(super) mod keys;
mod method;
pub(super) mod running;
pub(super) mod sending;
pub(super) mod service;
mod stored;
pub(super) mod timers;
mod turn;
mod typed_keys;
mod upgrade;
pub(super) mod waits;
pub(super) mod watching;
pub(super) mod wire;

/// Most operations in flight for one call of [`Map::get_many`] or [`Map::put_many`].
const AT_ONCE_MAX: usize = 256;

/// How many other nodes keep a copy of a value, at most 2, and what waits for them.
///
/// Under the majority rule, all values get as many copies as any has asked for, and replies wait for them.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Copies {
    /// No copies. Planned changes lose nothing; a crash loses the values of that node.
    None,
    /// The answer does not wait for the copies. A crash can lose the latest writes.
    Behind(u8),
    /// The answer waits for the copies, as far as there are other nodes for them. A crash loses nothing that was acknowledged.
    Before(u8),
    /// Like [`Before`](Self::Before), but writes are refused while there are too few other nodes.
    Exactly(u8),
}

/// Values by key, kept in the memory of the cluster. Each key has one owner, which runs its operations one after the other. When
/// nodes join, leave or crash, the values follow their keys. `Swimring::open` returns the handle of a [declared](MapOf) map.
///
/// Keys are bytes or text, and lie at the same node as the calls with that key. Values are serde types, stored with their field
/// names, so that a type can gain and lose fields ([`Encoding`]).
///
/// All nodes that own keys need a store (`Builder::store`).
pub struct Map<K: ?Sized, V, Handle = Undeclared> {
    raw: RawMap,
    types: PhantomData<fn(&K, Handle) -> V>,
}

impl<K: ?Sized, V, Handle> Clone for Map<K, V, Handle> {
    fn clone(&self) -> Self {
        Self { raw: self.raw.clone(), types: PhantomData }
    }
}

impl<K: ?Sized, V, Handle> Debug for Map<K, V, Handle> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Map({})", self.raw.name)
    }
}

impl Values {
    /// See `Swimring::map`.
    #[track_caller]
    pub fn map<K: ?Sized, V>(&self, name: Cow<'static, str>) -> Map<K, V> {
        assert!(
            declared::is_map_name(&name),
            "{name:?} is not the name of a map: it needs 1 to {MAP_NAME_BYTES_MAX} bytes, and `kv` is taken"
        );
        Map { raw: RawMap::new(self.clone(), name), types: PhantomData }
    }
}

/// The policy of a map that is not declared. If the owner of a key has [declared](MapOf) the map, its policy applies instead.
#[doc(hidden)]
impl<K: AsRef<[u8]> + ?Sized, V: Serialize + DeserializeOwned> Map<K, V> {
    /// How many copies the values get that are written through this handle. Default: [`Copies::Before(1)`](Copies::Before).
    #[must_use]
    pub fn copies(mut self, copies: Copies) -> Self {
        self.raw.policy = self.raw.policy.with_copies(copies);
        self
    }

    /// When values expire that are written through this handle. Each write of a key starts again. Default: never.
    #[must_use]
    pub fn expires_after(mut self, ttl: Duration) -> Self {
        self.raw.policy = self.raw.policy.with_ttl(ttl);
        self
    }

    /// How this handle writes values. Default: [`Encoding::Named`], once all members understand it. [Methods](Self::call) always write
    /// names.
    #[must_use]
    pub fn encoding(mut self, encoding: Encoding) -> Self {
        self.raw.encoding = encoding;
        self
    }

    /// Makes operations fail with [`MapError::MayBeMissing`] if the value may be at members that are dead or cut off. [`put`](Self::put) and
    /// [`delete`](Self::delete) still work, because they do not depend on it. Owners that run 0.1.2 or earlier do not refuse.
    ///
    /// Default: such a key reads as absent, and what a method makes of it is dropped when the real value returns.
    /// Under the majority rule, all operations on such a key fail in any case.
    #[must_use]
    pub fn refusing_in_gaps(mut self) -> Self {
        self.raw.policy.in_gap = wire::InGap::Refuse;
        self
    }
}

impl<K: KeyFor<Handle> + ?Sized, V: Serialize + DeserializeOwned, Handle> Map<K, V, Handle> {
    /// How long to wait for a result, like [`CallRequest::timeout`](swimring_runtime::host::CallRequest::timeout). Default: 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.raw.timeout = timeout.min(CALL_TIMEOUT_MAX);
        self
    }

    /// The value of a key, if it has one.
    ///
    /// # Errors
    /// If no owner has answered, or the value has another type.
    pub async fn get(&self, key: &K) -> Result<Option<V>, MapError> {
        Ok(self.get_with_version(key).await?.map(|(value, _)| value))
    }

    /// The value of a key, and its version for [`put_if`](Self::put_if).
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub async fn get_with_version(&self, key: &K) -> Result<Option<(V, u64)>, MapError> {
        found(&self.raw.send(&key.key_bytes(), Action::Get).await?)
    }

    /// Stores a value. Returns its version, which is higher than all earlier ones of the key.
    ///
    /// # Errors
    /// See [`MapError`]. [`MapError::is_not_executed`] says whether the value may have been stored.
    pub async fn put(&self, key: &K, value: &V) -> Result<u64, MapError> {
        self.store(key, value, None).await
    }

    /// Stores a value if the present one has this version, or if there is none (`None`).
    ///
    /// # Errors
    /// [`MapError::OtherVersion`] if it has another version. Otherwise see [`put`](Self::put).
    pub async fn put_if(&self, key: &K, value: &V, version: Option<u64>) -> Result<u64, MapError> {
        self.store(key, value, Some(version.unwrap_or(0))).await
    }

    async fn store(&self, key: &K, value: &V, expected: Option<u64>) -> Result<u64, MapError> {
        let mut encoding = self.raw.encoding().await?;
        loop {
            let value = encoding.encode_value(value)?;
            let put = if encoding == Encoding::Named { Action::PutNamed } else { Action::Put };
            match reply(&self.raw.send(&key.key_bytes(), put(Slice(&value), expected)).await?)? {
                Reply::Stored(version) => return Ok(version),
                Reply::NeedsNames if encoding == Encoding::Positional => encoding = Encoding::Named,
                other => return Err(refusal(other)),
            }
        }
    }

    /// Deletes a value. Returns whether there was one.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn delete(&self, key: &K) -> Result<bool, MapError> {
        match reply(&self.raw.send(&key.key_bytes(), Action::Delete).await?)? {
            Reply::Deleted => Ok(true),
            Reply::Absent => Ok(false),
            other => Err(refusal(other)),
        }
    }

    /// Deletes a value, and returns it. Of several callers, only one gets it.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn remove(&self, key: &K) -> Result<Option<V>, MapError> {
        self.raw.require_entities().await?;
        Ok(found(&self.raw.send(&key.key_bytes(), Action::Remove).await?)?.map(|(value, _)| value))
    }

    /// Lets a value expire as if this handle had just written it, see [`expires_after`](MapOf::expires_after). It gets a new version.
    /// Returns whether there is a value.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn touch(&self, key: &K) -> Result<bool, MapError> {
        self.raw.require_entities().await?;
        match reply(&self.raw.send(&key.key_bytes(), Action::Touch).await?)? {
            Reply::Stored(_) => Ok(true),
            Reply::Absent => Ok(false),
            other => Err(refusal(other)),
        }
    }

    /// Reads many keys at once. Each has its own result, in the order of the keys.
    pub fn get_many<'a>(
        &'a self,
        keys: impl IntoIterator<Item = &'a K>,
    ) -> impl Future<Output = Vec<Result<Option<V>, MapError>>> {
        each(keys.into_iter().collect(), |key| self.get(key))
    }

    /// Stores many values at once, in no particular order and not as a transaction. Each has its own result, in the order of the values.
    pub fn put_many<'a>(
        &'a self,
        values: impl IntoIterator<Item = (&'a K, &'a V)>,
    ) -> impl Future<Output = Vec<Result<u64, MapError>>> {
        each(values.into_iter().collect(), |(key, value)| self.put(key, value))
    }
}

/// Runs an operation for each item, a limited number at a time.
async fn each<T, F: Future>(items: Vec<T>, operation: impl Fn(T) -> F) -> Vec<F::Output> {
    let mut in_flight = FuturesOrdered::new();
    let mut results = Vec::with_capacity(items.len());
    for item in items {
        if in_flight.len() >= AT_ONCE_MAX {
            results.extend(in_flight.next().await);
        }
        in_flight.push_back(operation(item));
    }
    while let Some(result) = in_flight.next().await {
        results.push(result);
    }
    results
}

fn reply(body: &[u8]) -> Result<Reply<'_>, MapError> {
    codec::decode_long(body).map_err(|_| MapError::Call(CallError::Undecodable))
}

fn decode<T: DeserializeOwned>(encoding: Encoding, bytes: Slice<'_>) -> Result<T, MapError> {
    match encoding.decode(bytes.0) {
        Err(failure) if encoding == Encoding::Named => Err(failure.into()),
        // Without names, there is no field to point to.
        decoded => decoded.map_err(|_| MapError::Call(CallError::Undecodable)),
    }
}

/// The value in a reply, and its version.
fn found<V: DeserializeOwned>(body: &[u8]) -> Result<Option<(V, u64)>, MapError> {
    match reply(body)? {
        Reply::Found(version, value) => Ok(Some((decode(Encoding::Positional, value)?, version))),
        Reply::FoundNamed(version, value) => Ok(Some((decode(Encoding::Named, value)?, version))),
        Reply::Absent => Ok(None),
        other => Err(refusal(other)),
    }
}

/// The answer of a method in a reply.
fn answer<R: DeserializeOwned>(body: &[u8]) -> Result<R, MapError> {
    match reply(body)? {
        Reply::Updated(answer) => decode(Encoding::Named, answer),
        other => Err(refusal(other)),
    }
}
