//! The functions that an application registers for values, as functions of bytes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_runtime::typed::format::Readers;

use super::Encoding::{self, Named, Positional};
use super::effect::{AttemptInfo, EffectLimits, shortened};
use super::turn::Requests;
use super::wire::{Failure, Policy};
use super::{Attempt, Effect, EffectResult, MapError, MapOf, Method, Turn};
use crate::replica::Merger;

/// What a method or an update function gets.
pub(super) struct Input<'a> {
    pub(super) key: &'a Bytes,
    pub(super) time: Duration,
    pub(super) time_of_day: Duration,
    pub(super) value: Option<(Encoding, &'a [u8])>,
    pub(super) argument: &'a [u8],
    /// How the new value is written.
    pub(super) encoding: Encoding,
}

/// What it has done.
pub(super) struct Output {
    /// The value afterwards, unless it is removed.
    pub(super) value: Vec<u8>,
    pub(super) has_changed: bool,
    pub(super) requests: Requests,
    pub(super) answer: Vec<u8>,
    /// The `Err` for which its changes are dropped, as text.
    pub(super) error: Option<String>,
}

impl Output {
    fn unchanged(answer: Vec<u8>) -> Self {
        Self { value: Vec::new(), has_changed: false, requests: Requests::default(), answer, error: None }
    }

    /// `before` is the value as this build encodes it. The stored bytes differ without any change if the type has a hash map, or other
    /// fields than the build that wrote them.
    fn of_turn<V>(turn: Turn<V>, before: &[u8], after: Option<&V>, answer: Vec<u8>) -> Result<Self, Failure>
    where
        V: Serialize + DeserializeOwned,
    {
        let requests = turn.requests;
        if let Some(failure) = requests.failure {
            return Err(failure);
        }
        let mut value = encode_if_any(after)?;
        let has_changed = value != before;
        let may_be_stored = has_changed || !requests.timers.is_empty() || !requests.effects.is_empty();
        if let Some(after) = after.filter(|_| may_be_stored && !requests.removes) {
            value = Named.prepare_to_store(after, value)?;
        }
        Ok(Self { value, has_changed, requests, answer, error: None })
    }
}

fn encode_if_any(value: Option<&impl Serialize>) -> Result<Vec<u8>, Failure> {
    value.map_or(Ok(Vec::new()), |value| Named.encode(value))
}

/// The handler of an effect, which gets its encoded argument.
#[derive(Clone)]
pub(super) struct EffectHandler {
    pub(super) limits: EffectLimits,
    pub(super) run: EffectFunction,
}

type EffectFunction = Arc<dyn Fn(AttemptInfo, &[u8]) -> BoxFuture<'static, EffectResult> + Send + Sync>;
pub(super) type Function = Arc<dyn Fn(Input<'_>) -> Result<Output, Failure> + Send + Sync>;
type MergeFunction = Arc<dyn Fn(&[u8], &[u8]) -> Result<Vec<u8>, Failure> + Send + Sync>;

/// The functions of one node.
#[derive(Clone, Default)]
pub struct Functions {
    pub(super) methods: BTreeMap<&'static str, Function>,
    pub(super) updates: BTreeMap<String, Function>,
    /// By the name of the map.
    pub(super) merges: BTreeMap<String, MergeFunction>,
    pub(super) effects: BTreeMap<&'static str, EffectHandler>,
    /// Of methods and effects.
    pub(super) arguments: Readers,
    /// The declared maps.
    pub(super) policies: BTreeMap<&'static str, Policy>,
    pub(crate) registered_twice: Option<String>,
}

// Each function gets a value of its own, which is dropped if it panics.
impl RefUnwindSafe for Functions {}

impl Debug for Functions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.methods.keys()).finish()
    }
}

impl Merger for Functions {
    fn merge(&self, map: &str, earlier: &[u8], later: &[u8]) -> Option<Vec<u8>> {
        let merge = self.merges.get(map)?;
        let merged = catching(|| merge(earlier, later));
        let log =
            |why: &Failure| tracing::warn!(map, why = why.summary(), "cannot merge two values: the later one wins");
        merged.inspect_err(log).ok()
    }
}

impl Failure {
    /// The reason for the log. The texts of serde may quote values.
    pub(super) fn summary(&self) -> &'static str {
        match self {
            Self::UnknownMethod(_) => "this node has no such method",
            Self::OtherType(_) => "a value or an argument has another type",
            Self::Unencodable(_) => "a value or an argument cannot be encoded",
            Self::Panicked => "the function has panicked",
            Self::NotReadOnly
            | Self::TooManyTimers
            | Self::TooManyEffects
            | Self::TooLarge
            | Self::Busy
            | Self::AnswerLost => "it breaks a limit",
            Self::MayBeMissing => "the value may be at members that are lost",
            Self::NoValue => "the key has no value",
            Self::UnknownEffect(_) => "this node has no such effect",
            Self::EarlierRelease(_) => "a member runs a release without effects",
        }
    }
}

/// Runs code of the application.
pub(super) fn catching<T>(run: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or(Err(Failure::Panicked))
}

impl Input<'_> {
    fn decode<V: DeserializeOwned>(&self) -> Result<Option<V>, Failure> {
        self.value.map(|(encoding, bytes)| encoding.decode(bytes)).transpose()
    }

    fn turn<V>(&self) -> Turn<V> {
        Turn::new(self.key.clone(), self.time).with_time_of_day(self.time_of_day)
    }

    /// Runs a method whose `Err` changes nothing.
    fn run_fallible<V, A, R, E>(
        &self,
        mut value: Option<V>,
        function: impl FnOnce(&mut Option<V>, A, &mut Turn<V>) -> Result<R, E>,
    ) -> Result<Output, Failure>
    where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
        E: Serialize + Debug,
    {
        let before = encode_if_any(value.as_ref())?;
        let mut turn = self.turn();
        let result = function(&mut value, Named.decode(self.argument)?, &mut turn);
        let answer = Named.encode(&result)?;
        if let Err(error) = result {
            return Ok(Output { error: Some(shortened(format!("{error:?}"))), ..Output::unchanged(answer) });
        }
        if value.is_none() {
            turn.remove();
        }
        Output::of_turn(turn, &before, value.as_ref(), answer)
    }
}

/// `swimring::Builder` documents these methods.
impl Functions {
    fn insert_method<A: DeserializeOwned>(&mut self, name: &'static str, function: Function) {
        self.arguments.add::<A>();
        if self.methods.insert(name, function).is_some() {
            self.registered_twice = Some(name.into());
        }
    }

    pub fn add_method<V, A, R>(
        &mut self,
        method: Method<V, A, R>,
        function: impl Fn(&mut V, A, &mut Turn<V>) -> R + Send + Sync + 'static,
    ) where
        V: Default + Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
    {
        let run = move |input: Input<'_>| {
            let mut value = input.decode::<V>()?.unwrap_or_default();
            let mut turn = input.turn();
            let before = Named.encode(&value)?;
            let answer = Named.encode(&function(&mut value, Named.decode(input.argument)?, &mut turn))?;
            Output::of_turn(turn, &before, Some(&value), answer)
        };
        self.insert_method::<A>(method.name(), Arc::new(run));
    }

    pub fn add_try_method<V, A, R, E>(
        &mut self,
        method: Method<V, A, Result<R, E>>,
        function: impl Fn(&mut V, A, &mut Turn<V>) -> Result<R, E> + Send + Sync + 'static,
    ) where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
        E: Serialize + Debug,
    {
        let run = move |input: Input<'_>| {
            let value = input.decode()?.ok_or(Failure::NoValue)?;
            input.run_fallible(Some(value), |value, argument, turn| {
                function(value.as_mut().expect("it is there"), argument, turn)
            })
        };
        self.insert_method::<A>(method.name(), Arc::new(run));
    }

    pub fn add_creating_method<V, A, R, E>(
        &mut self,
        method: Method<V, A, Result<R, E>>,
        function: impl Fn(&mut Option<V>, A, &mut Turn<V>) -> Result<R, E> + Send + Sync + 'static,
    ) where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
        E: Serialize + Debug,
    {
        let run = move |input: Input<'_>| input.run_fallible(input.decode()?, &function);
        self.insert_method::<A>(method.name(), Arc::new(run));
    }

    pub fn add_effect<V, A, F>(
        &mut self,
        effect: Effect<V, A>,
        handler: impl FnOnce(Attempt<V>, A) -> F + Clone + Send + Sync + 'static,
    ) where
        A: DeserializeOwned,
        F: Future<Output = EffectResult> + Send + 'static,
    {
        let run: EffectFunction = Arc::new(move |info, argument| match Named.decode(argument) {
            Ok(argument) => Box::pin(handler.clone()(Attempt::new(info), argument)),
            Err(failure) => Box::pin(std::future::ready(Err(MapError::from(failure).into()))),
        });
        self.arguments.add::<A>();
        if self.effects.insert(effect.name(), EffectHandler { limits: effect.limits, run }).is_some() {
            self.registered_twice = Some(effect.name().into());
        }
    }

    pub fn add_map<K: ?Sized, V>(&mut self, map: MapOf<K, V>) {
        if self.policies.insert(map.name(), map.policy).is_some_and(|earlier| earlier != map.policy) {
            self.registered_twice = Some(map.name().into());
        }
    }

    pub fn add_reading_method<V, A, R>(
        &mut self,
        method: Method<V, A, R>,
        function: impl Fn(&V, A) -> R + Send + Sync + 'static,
    ) where
        V: Default + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
    {
        let run = move |input: Input<'_>| {
            let answer =
                Named.encode(&function(&input.decode()?.unwrap_or_default(), Named.decode(input.argument)?))?;
            Ok(Output::unchanged(answer))
        };
        self.insert_method::<A>(method.name(), Arc::new(run));
    }

    pub fn add_merge<V>(&mut self, map: &str, function: impl Fn(V, V) -> V + Send + Sync + 'static)
    where
        V: Serialize + DeserializeOwned,
    {
        let run = move |earlier: &[u8], later: &[u8]| {
            Named.encode_value(&function(Named.decode(earlier)?, Named.decode(later)?))
        };
        self.merges.insert(map.into(), Arc::new(run));
    }

    pub fn add_update_function<V, A, R>(
        &mut self,
        name: &str,
        function: impl Fn(&mut Option<V>, A) -> R + Send + Sync + 'static,
    ) where
        V: Serialize + DeserializeOwned,
        A: DeserializeOwned,
        R: Serialize,
    {
        let run = move |input: Input<'_>| {
            let mut value = input.decode::<V>()?;
            let answer = Positional.encode(&function(&mut value, Positional.decode(input.argument)?))?;
            let requests = Requests { removes: value.is_none(), ..Requests::default() };
            let value = value.map(|value| input.encoding.encode_value(&value)).transpose()?.unwrap_or_default();
            Ok(Output {
                has_changed: input.value != Some((input.encoding, &value)),
                value,
                requests,
                answer,
                error: None,
            })
        };
        self.updates.insert(name.into(), Arc::new(run));
    }
}
