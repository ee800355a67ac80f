//! Registers the store, maps, methods and effects with a node that has not started yet.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Attempt, Effect, EffectResult, MapOf, Method, Store, Turn};
use crate::Builder;

/// # Values
impl Builder {
    /// Lets this node keep values of [maps](crate::Map) in its memory. [`limits`](Self::limits) must allow bodies of at least
    /// 1 MiB. Default: no store. A node without one should not own keys that have values.
    pub fn store(mut self, store: Store) -> Self {
        if let Some(environment) = &self.environment {
            environment.warn_of_replaced_store(&self.host.log);
        }
        self.values.store = Some(store);
        self
    }

    /// Applies the policy of a declared map to every operation on the keys that this node owns, whichever handle has sent it. Gives the
    /// node a default [store](Self::store) if it has none.
    pub fn map<K: ?Sized, V>(mut self, map: MapOf<K, V>) -> Self {
        self.values.functions.add_map(map);
        self.values.store.get_or_insert_default();
        self
    }

    /// Registers a method, which [`Map::call`](crate::Map::call) runs at the owner of a key, one at a time for that key. What it has
    /// changed is stored; if it only reads, nothing is written. Gives the node a default [store](Self::store) if it has none.
    ///
    /// The function must not block or have effects outside the value: it runs again if the key moves or changes meanwhile, and only
    /// the last run counts. A key without a value begins with the default. Changes are kept whatever the function returns, unlike those of
    /// a [`try_method`](Self::try_method).
    pub fn method<V, A, R>(
        mut self,
        method: Method<V, A, R>,
        function: impl Fn(&mut V, A, &mut Turn<V>) -> R + Send + Sync + 'static,
    ) -> Self
    where
        V: Default + Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
    {
        self.values.functions.add_method(method, function);
        self.values.store.get_or_insert_default();
        self
    }

    /// Registers a method that needs a value, and whose `Err` changes nothing: neither the value, nor timers, effects or messages.
    /// A call for a key without a value fails with [`MapError::NoValue`](crate::MapError::NoValue). Otherwise it is like a
    /// [`method`](Self::method).
    pub fn try_method<V, A, R, E>(
        mut self,
        method: Method<V, A, Result<R, E>>,
        function: impl Fn(&mut V, A, &mut Turn<V>) -> Result<R, E> + Send + Sync + 'static,
    ) -> Self
    where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
        E: Serialize + Debug,
    {
        self.values.functions.add_try_method(method, function);
        self.values.store.get_or_insert_default();
        self
    }

    /// Like [`try_method`](Self::try_method), for a method that may create the value. It gets `None` if there is none, and removes the
    /// value if it leaves `None`.
    pub fn creating_method<V, A, R, E>(
        mut self,
        method: Method<V, A, Result<R, E>>,
        function: impl Fn(&mut Option<V>, A, &mut Turn<V>) -> Result<R, E> + Send + Sync + 'static,
    ) -> Self
    where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
        E: Serialize + Debug,
    {
        self.values.functions.add_creating_method(method, function);
        self.values.store.get_or_insert_default();
        self
    }

    /// Registers the handler of an effect. The owner of a value runs it after the change that [asked for it](Turn::effect) has its copies,
    /// and again after an error or a panic, with pauses that grow from a second to a minute.
    ///
    /// A deploy lets running effects finish. A crash can repeat one, so give [`Attempt::id`] to the system that the handler changes.
    /// The handler is cloned for each attempt. To use the node, let it capture a [`node_handle`](Self::node_handle).
    ///
    /// ```
    /// use swimring::{Builder, Effect, Method};
    ///
    /// # #[derive(Clone)] struct Payments;
    /// # impl Payments { async fn charge(&self, _: &str, _: u32) -> std::io::Result<String> { Ok(String::new()) } }
    /// # struct Trip;
    /// const CHARGE: Effect<Trip, u32> = Effect::new("trip.charge");
    /// const PAID: Method<Trip, String, ()> = Method::new("trip.paid");
    ///
    /// fn register(builder: Builder, payments: Payments) -> Builder {
    ///     builder.effect(CHARGE, async move |effect, cents| {
    ///         let receipt = payments.charge(effect.id(), cents).await?;
    ///         effect.then(PAID, receipt)
    ///     })
    /// }
    /// ```
    pub fn effect<V, A, F>(
        mut self,
        effect: Effect<V, A>,
        handler: impl FnOnce(Attempt<V>, A) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned,
        F: Future<Output = EffectResult> + Send + 'static,
    {
        self.values.functions.add_effect(effect, handler);
        self
    }

    /// Registers a method that only reads. It is faster than the same [`method`](Self::method), because the value need not be
    /// compared.
    pub fn reading_method<V, A, R>(
        mut self,
        method: Method<V, A, R>,
        function: impl Fn(&V, A) -> R + Send + Sync + 'static,
    ) -> Self
    where
        V: Default + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
    {
        self.values.functions.add_reading_method(method, function);
        self.values.store.get_or_insert_default();
        self
    }

    /// Registers how two values of this map are merged if they were written on different sides of a partition. The function gets the
    /// earlier value and the later one. Default: the later one wins.
    ///
    /// Both contain what was written before the partition, so take unions and maxima rather than sums. The function must be quick and
    /// must not use the node: the store is locked meanwhile. If it panics, the later value wins.
    pub fn merge<V>(mut self, map: &str, function: impl Fn(V, V) -> V + Send + Sync + 'static) -> Self
    where
        V: Serialize + DeserializeOwned,
    {
        self.values.functions.add_merge(map, function);
        self
    }

    /// Registers a function that [`Map::update`](crate::Map::update) runs at the owner of a key. It gets the value, if there is one, and the caller's
    /// argument. It may change or remove the value, and its result goes to the caller.
    ///
    /// The function must not block. It may run again on a newer value if another operation comes first, and only the last run
    /// counts. A name that is used twice means the last function. Unlike a [`method`](Self::method), it is not repeated when its owner dies.
    #[doc(hidden)]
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
        self.values.functions.add_update_function(name, function);
        self
    }
}
