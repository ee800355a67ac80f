//! Methods of values, as applications name, write and call them.

use std::borrow::Borrow;
use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::codec::Slice;

use super::wire::{Action, Failure, Reply};
use super::{Encoding, Map, MapError, answer, decode, refusal, reply};

/// The name of a method of values `V`, which takes an argument `A` and answers with `R`. Register it with
/// `Builder::method`, and run it with [`Map::call`].
pub struct Method<V, A, R> {
    name: &'static str,
    types: PhantomData<fn(V, A) -> R>,
}

impl<V, A, R> Method<V, A, R> {
    /// A method with this name, which no other method of the application has. Calls and timers carry it, so keep it across deploys.
    pub const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }

    /// Its name.
    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl<V, A, R> Copy for Method<V, A, R> {}

impl<V, A, R> Clone for Method<V, A, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V, A, R> Debug for Method<V, A, R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Method({})", self.name)
    }
}

/// What a method has asked for besides changing its value.
#[derive(PartialEq, Debug, Default)]
pub(super) struct Effects {
    /// New timers: the delay, the method, and its argument.
    pub(super) timers: Vec<(Duration, &'static str, Vec<u8>)>,
    /// The methods whose earlier timers end.
    pub(super) cancelled: Vec<&'static str>,
    pub(super) removes: bool,
    pub(super) failure: Option<Failure>,
}

/// One run of a method: its key and time, and what is stored together with its change.
#[derive(Debug)]
pub struct Turn<V> {
    key: Bytes,
    time: Duration,
    pub(super) effects: Effects,
    value: PhantomData<fn(V)>,
}

impl<V> Turn<V> {
    /// A turn for a test that calls the function of a method itself.
    pub fn new(key: impl Into<Bytes>, time: Duration) -> Self {
        Self { key: key.into(), time, effects: Effects::default(), value: PhantomData }
    }

    /// The key of the value.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The time that the nodes of the cluster share. It never runs backwards for a value, even if its owner changes. Use it to measure
    /// time between turns: it is not the time of day.
    pub fn time(&self) -> Duration {
        self.time
    }

    /// Runs a method on this value after `delay`, once, whichever node owns it by then. Its answer is dropped. Timers end with their
    /// value, and do not extend its expiry.
    pub fn later<A: Serialize, R>(&mut self, delay: Duration, method: Method<V, A, R>, argument: A) {
        match Encoding::Named.encode(&argument) {
            Ok(argument) => self.effects.timers.push((delay, method.name, argument)),
            Err(failure) => self.effects.failure = Some(failure),
        }
    }

    /// Ends all timers for this method that were set so far.
    pub fn cancel<A, R>(&mut self, method: Method<V, A, R>) {
        self.effects.timers.retain(|(_, name, _)| *name != method.name);
        self.effects.cancelled.push(method.name);
    }

    /// Removes the value and its timers when the method returns.
    pub fn remove(&mut self) {
        self.effects.removes = true;
    }

    /// The timers that this turn has set: the delay and the name of the method.
    pub fn timers(&self) -> impl Iterator<Item = (Duration, &'static str)> {
        self.effects.timers.iter().map(|(delay, name, _)| (*delay, *name))
    }

    /// Whether this turn removes the value.
    pub fn is_removed(&self) -> bool {
        self.effects.removes
    }
}

impl<K: AsRef<[u8]> + ?Sized, V: Serialize + DeserializeOwned> Map<K, V> {
    /// Runs a method on the value at the key's owner, and returns its answer once the change has its copies. A key without a value
    /// begins with the default.
    ///
    /// The call takes effect once. If the owner dies, it is repeated at the next owner until the [`timeout`](Self::timeout), and that
    /// one returns the first answer if the change has reached it.
    ///
    /// # Errors
    /// See [`MapError`]. [`MapError::is_not_executed`] says whether the method may have changed the value.
    pub async fn call<A, Q, R>(&self, method: Method<V, A, R>, key: &K, argument: &Q) -> Result<R, MapError>
    where
        A: Borrow<Q>,
        Q: Serialize + ?Sized,
        R: DeserializeOwned,
    {
        let argument = Encoding::Named.encode(argument)?;
        answer(&self.raw.call_once(key.as_ref(), method.name, &argument).await?)
    }

    /// Runs a function on the value at the key's owner, and returns what the function returns. Nothing else changes the value
    /// meanwhile. See `Builder::update_function`.
    ///
    /// # Errors
    /// [`MapError::UnknownFunction`] if the owner has no function with this name. Otherwise see [`put`](Self::put).
    pub async fn update<A: Serialize + ?Sized, R: DeserializeOwned>(
        &self,
        function: &str,
        key: &K,
        argument: &A,
    ) -> Result<R, MapError> {
        let argument = Encoding::Positional.encode(argument)?;
        let update = if self.raw.encoding().await? == Encoding::Named { Action::UpdateNamed } else { Action::Update };
        match reply(&self.raw.send(key.as_ref(), update(function, Slice(&argument))).await?)? {
            Reply::Updated(answer) => decode(Encoding::Positional, answer),
            Reply::UnknownFunction => Err(MapError::UnknownFunction(function.into())),
            other => Err(refusal(other)),
        }
    }
}
