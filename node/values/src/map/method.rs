//! Methods of values, as applications name and call them.

use std::borrow::Borrow;
use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_membership::codec::Slice;

use super::wire::{Action, Reply};
use super::{Encoding, KeyFor, Map, MapError, answer, decode, refusal, reply};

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

impl<K: KeyFor<Handle> + ?Sized, V: Serialize + DeserializeOwned, Handle> Map<K, V, Handle> {
    /// Runs a method on the value at the key's owner, and returns its answer once the change has its copies. Whether the key needs
    /// a value depends on how the method is registered.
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
        answer(&self.raw.call_once(&key.key_bytes(), method.name, &argument).await?)
    }

    /// Runs a function on the value at the key's owner, and returns what the function returns. Nothing else changes the value
    /// meanwhile. See `Builder::update_function`.
    ///
    /// # Errors
    /// [`MapError::UnknownFunction`] if the owner has no function with this name. Otherwise see [`put`](Self::put).
    #[doc(hidden)]
    pub async fn update<A: Serialize + ?Sized, R: DeserializeOwned>(
        &self,
        function: &str,
        key: &K,
        argument: &A,
    ) -> Result<R, MapError> {
        let argument = Encoding::Positional.encode(argument)?;
        let update = if self.raw.encoding().await? == Encoding::Named { Action::UpdateNamed } else { Action::Update };
        match reply(&self.raw.send(&key.key_bytes(), update(function, Slice(&argument))).await?)? {
            Reply::Updated(answer) => decode(Encoding::Positional, answer),
            Reply::UnknownFunction => Err(MapError::UnknownFunction(function.into())),
            other => Err(refusal(other)),
        }
    }
}
