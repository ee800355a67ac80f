//! The functions that an application registers for values, as functions of bytes.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Encoding::{self, Named, Positional};
use super::method::{Effects, Method, Turn};
use super::wire::Failure;
use crate::replica::Merger;

/// What a method or an update function gets.
pub(super) struct Input<'a> {
    pub(super) key: &'a Bytes,
    pub(super) time: Duration,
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
    pub(super) effects: Effects,
    pub(super) answer: Vec<u8>,
}

pub(super) type Function = Arc<dyn Fn(Input<'_>) -> Result<Output, Failure> + Send + Sync>;
type MergeFunction = Arc<dyn Fn(&[u8], &[u8]) -> Result<Vec<u8>, Failure> + Send + Sync>;

/// The functions of one node.
#[derive(Clone, Default)]
pub struct Functions {
    pub(super) methods: BTreeMap<&'static str, Function>,
    pub(super) updates: BTreeMap<String, Function>,
    /// By the name of the map.
    pub(super) merges: BTreeMap<String, MergeFunction>,
    pub(crate) registered_twice: Option<String>,
}

// Each function gets a value of its own, which is dropped if it panics.
impl RefUnwindSafe for Functions {}

impl std::fmt::Debug for Functions {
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
            Self::NotReadOnly | Self::TooManyTimers | Self::Busy | Self::AnswerLost => "it breaks a limit",
            Self::MayBeMissing => "the value may be at members that are lost",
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
}

/// `swimring::Builder` documents these methods.
impl Functions {
    fn insert_method(&mut self, name: &'static str, function: Function) {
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
            let mut turn = Turn::new(input.key.clone(), input.time);
            // The stored bytes differ without any change if the type has a hash map, or other fields than the build that wrote them.
            let before = Named.encode_value(&value)?;
            let answer = Named.encode(&function(&mut value, Named.decode(input.argument)?, &mut turn))?;
            if let Some(failure) = turn.effects.failure.take() {
                return Err(failure);
            }
            let value = Named.encode_value(&value)?;
            Ok(Output { has_changed: value != before, value, effects: turn.effects, answer })
        };
        self.insert_method(method.name(), Arc::new(run));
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
            Ok(Output { value: Vec::new(), has_changed: false, effects: Effects::default(), answer })
        };
        self.insert_method(method.name(), Arc::new(run));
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
            let effects = Effects { removes: value.is_none(), ..Effects::default() };
            let value = value.map(|value| input.encoding.encode_value(&value)).transpose()?.unwrap_or_default();
            Ok(Output { has_changed: input.value != Some((input.encoding, &value)), value, effects, answer })
        };
        self.updates.insert(name.into(), Arc::new(run));
    }
}
