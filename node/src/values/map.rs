//! Maps whose values live in the memory of the cluster, and survive deploys and crashes.

use std::borrow::Cow;
use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::codec::{self, Slice};

use super::encode;
use super::extension::Values;
use crate::api::builder::Builder;
use crate::api::node::{CALL_TIMEOUT, CallRequest, Swimring};
use crate::api::typed::{self, CallError};
use crate::runtime::service::ServiceError;
use crate::values::map::service::{Action, Operation, Reply, SERVICE};

pub use crate::values::map::service::MAP_NAME_BYTES_MAX;

pub(super) mod service;

/// How many other nodes keep a copy of a value, at most 2, and what waits for them.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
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

/// Why an operation on a map has no result.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// The owner of the key has no memory left for values. Nothing has changed.
    #[error("the store of the key's owner is full, or the value is too long to be copied")]
    Full,
    /// There are too few nodes for [`Copies::Exactly`]. Nothing has changed.
    #[error("there are too few other nodes to keep copies")]
    TooFewCopies,
    /// The value has another version than [`Map::put_if`] expected. Nothing has changed.
    #[error("another caller has changed the value")]
    OtherVersion,
    /// The owner of the key has no function with this name. Nothing has changed.
    #[error("the key's owner has no function {0:?}")]
    UnknownFunction(String),
    /// The value cannot be encoded.
    #[error("{0}")]
    Unencodable(String),
    /// The call has failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl MapError {
    /// Whether the operation has definitely changed nothing.
    pub fn is_not_executed(&self) -> bool {
        !matches!(self, Self::Call(error) if !error.is_not_executed())
    }
}

/// Values by key, kept in the memory of the cluster. Each key has one owner, which runs its operations one after the other. When
/// nodes join, leave or crash, the values follow their keys. Make it with [`Swimring::map`].
///
/// Keys are bytes or text, and lie at the same node as the calls with that key. Values are serde types, encoded with bincode: all
/// nodes must use the same type for a map.
///
/// All nodes that own keys need a [store](crate::Builder::store).
///
/// ```no_run
/// use std::time::Duration;
/// use serde::{Deserialize, Serialize};
/// use swimring::{Copies, Map, Store, Swimring};
///
/// #[derive(Serialize, Deserialize)]
/// struct Cart {
///     items: Vec<String>,
/// }
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Swimring::builder("a")
///     .store(Store::default())
///     .update_function("add_item", |cart: &mut Option<Cart>, item: String| {
///         let items = &mut cart.get_or_insert(Cart { items: Vec::new() }).items;
///         items.push(item);
///         items.len()
///     })
///     .start()
///     .await?;
/// node.ready().await?;
/// let carts: Map<str, Cart> = node.map("carts").copies(Copies::Before(1)).expires_after(Duration::from_secs(3_600));
/// let count: usize = carts.update("add_item", "user:42", &"a book".to_owned()).await?;
/// let cart = carts.get("user:42").await?;
/// # Ok(())
/// # }
/// ```
pub struct Map<K: ?Sized, V> {
    node: Swimring,
    name: Cow<'static, str>,
    copies: Copies,
    ttl: Option<Duration>,
    timeout: Duration,
    types: PhantomData<fn(&K) -> V>,
}

impl<K: ?Sized, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        let Self { node, name, copies, ttl, timeout, types } = self;
        Self { node: node.clone(), name: name.clone(), copies: *copies, ttl: *ttl, timeout: *timeout, types: *types }
    }
}

impl<K: ?Sized, V> Debug for Map<K, V> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Map({})", self.name)
    }
}

impl Swimring {
    /// The map with this name, which all nodes share. It need not be created. Maps are independent of each other and of the
    /// key-value store.
    ///
    /// # Panics
    /// If the name is empty, longer than [`MAP_NAME_BYTES_MAX`] (64) bytes, or `kv`.
    pub fn map<K: AsRef<[u8]> + ?Sized, V: Serialize + DeserializeOwned>(
        &self,
        name: impl Into<Cow<'static, str>>,
    ) -> Map<K, V> {
        let name = name.into();
        let is_valid = (1..=MAP_NAME_BYTES_MAX).contains(&name.len()) && name != "kv";
        assert!(
            is_valid,
            "{name:?} is not the name of a map: it needs 1 to {MAP_NAME_BYTES_MAX} bytes, and `kv` is taken"
        );
        Map {
            node: self.clone(),
            name,
            copies: Copies::Before(1),
            ttl: None,
            timeout: CALL_TIMEOUT,
            types: PhantomData,
        }
    }
}

impl<K: AsRef<[u8]> + ?Sized, V: Serialize + DeserializeOwned> Map<K, V> {
    /// How many copies the values get that are written through this handle. Default: [`Copies::Before(1)`](Copies::Before).
    #[must_use]
    pub fn copies(mut self, copies: Copies) -> Self {
        self.copies = copies;
        self
    }

    /// When values expire that are written through this handle. Each write of a key starts anew. Default: never.
    #[must_use]
    pub fn expires_after(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// How long to wait for a result, like [`CallRequest::timeout`]. Default: 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    async fn run(&self, key: &K, action: Action<'_>) -> Result<Bytes, MapError> {
        let is_read = action == Action::Get;
        let copies = match self.copies {
            Copies::None => (0, false, false),
            Copies::Behind(count) => (count, false, false),
            Copies::Before(count) => (count, true, false),
            Copies::Exactly(count) => (count, true, true),
        };
        let ttl_ms = self.ttl.map(|ttl| ttl.as_millis().min(u64::MAX.into()) as u64);
        let operation = encode(&Operation { map: &self.name, copies, ttl_ms, action });
        let call = CallRequest::new(SERVICE, key.as_ref().to_vec(), operation).timeout(self.timeout);
        let call = if is_read { call.idempotent() } else { call };
        Ok(self.node.call(call).await.into_result()?)
    }

    /// The value of a key, if it has one.
    ///
    /// # Errors
    /// If nobody has answered, or the value has another type.
    pub async fn get(&self, key: &K) -> Result<Option<V>, MapError> {
        Ok(self.get_with_version(key).await?.map(|(value, _)| value))
    }

    /// The value of a key, and its version for [`put_if`](Self::put_if).
    ///
    /// # Errors
    /// See [`get`](Self::get).
    pub async fn get_with_version(&self, key: &K) -> Result<Option<(V, u64)>, MapError> {
        match reply(&self.run(key, Action::Get).await?)? {
            Reply::Found(version, value) => Ok(Some((decode(value)?, version))),
            Reply::Absent => Ok(None),
            other => Err(refusal(&other)),
        }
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
        let value = encoded(value)?;
        match reply(&self.run(key, Action::Put(Slice(&value), expected)).await?)? {
            Reply::Stored(version) => Ok(version),
            other => Err(refusal(&other)),
        }
    }

    /// Deletes a value. Returns whether there was one.
    ///
    /// # Errors
    /// See [`put`](Self::put).
    pub async fn delete(&self, key: &K) -> Result<bool, MapError> {
        match reply(&self.run(key, Action::Delete).await?)? {
            Reply::Deleted => Ok(true),
            Reply::Absent => Ok(false),
            other => Err(refusal(&other)),
        }
    }

    /// Runs a function on the value at the key's owner, and returns what the function returns. Nothing else changes the value
    /// meanwhile. See [`Builder::update_function`](crate::Builder::update_function).
    ///
    /// # Errors
    /// [`MapError::UnknownFunction`] if the owner has no function with this name. Otherwise see [`put`](Self::put).
    pub async fn update<A: Serialize + ?Sized, R: DeserializeOwned>(
        &self,
        function: &str,
        key: &K,
        argument: &A,
    ) -> Result<R, MapError> {
        let argument = encoded(argument)?;
        match reply(&self.run(key, Action::Update(function, Slice(&argument))).await?)? {
            Reply::Updated(answer) => decode(answer),
            Reply::UnknownFunction => Err(MapError::UnknownFunction(function.into())),
            other => Err(refusal(&other)),
        }
    }
}

impl Builder {
    /// Registers a function that [`Map::update`] runs at the owner of a key. It gets the value, if there is one, and the caller's
    /// argument. It may change or remove the value, and its result goes to the caller.
    ///
    /// The function must not block. It may run again on a newer value if another operation comes first, and only the last run
    /// counts. A name that is used twice means the last function.
    pub fn update_function<V, A, R>(
        mut self,
        name: &str,
        function: impl Fn(&mut Option<V>, A) -> R + Send + Sync + 'static,
    ) -> Self
    where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
    {
        let run = move |value: Option<&[u8]>, argument: &[u8]| {
            let other_type = || ServiceError::from("the value or the argument has another type than the function");
            let mut value = value.map(|value| typed::decode::<V>(value).ok_or_else(other_type)).transpose()?;
            let answer = function(&mut value, typed::decode(argument).ok_or_else(other_type)?);
            let value = value.map(|value| typed::encode(&value)).transpose().map_err(ServiceError::new)?;
            Ok((value, typed::encode(&answer).map_err(ServiceError::new)?))
        };
        self.extensions.get_mut::<Values>().functions.insert(name.into(), Arc::new(run));
        self
    }
}

fn encoded(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, MapError> {
    typed::encode(&value).map_err(|problem| MapError::Unencodable(problem.to_string()))
}

fn decode<T: DeserializeOwned>(value: Slice<'_>) -> Result<T, MapError> {
    typed::decode(value.0).ok_or(MapError::Call(CallError::Undecodable))
}

fn reply(body: &[u8]) -> Result<Reply<'_>, MapError> {
    codec::decode_long(body).map_err(|_| MapError::Call(CallError::Undecodable))
}

/// Why there is no result.
fn refusal(reply: &Reply<'_>) -> MapError {
    match reply {
        Reply::Full => MapError::Full,
        Reply::TooFewCopies => MapError::TooFewCopies,
        Reply::OtherVersion => MapError::OtherVersion,
        // The owner runs another release, and has understood something else.
        _ => MapError::Call(CallError::Undecodable),
    }
}
