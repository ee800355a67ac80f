//! One run of a method, and what it asks for besides the change of its value.

use std::any::type_name;
use std::marker::PhantomData;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::Serialize;
use swimring_ring::KEY_BYTES_MAX;
use swimring_runtime::typed::format::Readers;

use super::wire::Failure;
use super::{Effect, Encoding, Failed, Key, MapOf, Method};
use crate::encode;

/// What a method has asked for besides changing its value.
#[derive(PartialEq, Debug, Default)]
pub(super) struct Requests {
    pub(super) timers: Vec<NewTimer>,
    /// The methods whose earlier timers end.
    pub(super) cancelled: Vec<&'static str>,
    pub(super) effects: Vec<NewEffect>,
    pub(super) removes: bool,
    pub(super) failure: Option<Failure>,
}

impl Requests {
    /// A timer or an effect whose argument cannot be read would never run.
    pub(super) fn check_arguments(&self, readers: &Readers) -> Result<(), Failure> {
        for timer in &self.timers {
            readers.check(timer.argument_type, &timer.argument)?;
        }
        for effect in &self.effects {
            readers.check(effect.argument_type, &effect.argument)?;
        }
        Ok(())
    }
}

#[derive(PartialEq, Debug)]
pub(super) struct NewTimer {
    pub(super) delay: Duration,
    pub(super) method: &'static str,
    pub(super) argument: Vec<u8>,
    argument_type: &'static str,
}

#[derive(PartialEq, Debug)]
pub(super) struct NewEffect {
    /// The name of the effect, or of the message's method.
    pub(super) name: &'static str,
    pub(super) argument: Vec<u8>,
    argument_type: &'static str,
    /// `None`: it is no message.
    pub(super) receiver: Option<Receiver>,
    pub(super) on_failure: Option<&'static str>,
}

#[derive(PartialEq, Debug)]
pub(super) struct Receiver {
    pub(super) map: &'static str,
    pub(super) key: Vec<u8>,
    pub(super) policy: Bytes,
}

/// One run of a method: its key and time, and what is stored together with its change.
#[derive(Debug)]
pub struct Turn<V> {
    key: Bytes,
    time: Duration,
    time_of_day: SystemTime,
    pub(super) requests: Requests,
    value: PhantomData<fn(V)>,
}

impl<V> Turn<V> {
    /// A turn for a test that calls the function of a method itself. Its time of day is `time` after the start of 1970.
    pub fn new(key: impl Into<Bytes>, time: Duration) -> Self {
        let time_of_day = UNIX_EPOCH.checked_add(time).unwrap_or(UNIX_EPOCH);
        Self { key: key.into(), time, time_of_day, requests: Requests::default(), value: PhantomData }
    }

    pub(super) fn with_time_of_day(self, since_1970: Duration) -> Self {
        Self { time_of_day: UNIX_EPOCH + since_1970, ..self }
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

    /// The time of day by the owner's clock. It jumps when that clock is set, or the value moves to a machine with another time.
    pub fn time_of_day(&self) -> SystemTime {
        self.time_of_day
    }

    /// Runs a method on this value after `delay`, once, whichever node owns it by then. Its answer is dropped. Timers end with their
    /// value, and do not extend its expiry.
    pub fn later<A: Serialize, R>(&mut self, delay: Duration, method: Method<V, A, R>, argument: A) {
        let argument = self.encode(&argument);
        self.requests.timers.push(NewTimer { delay, method: method.name(), argument, argument_type: type_name::<A>() });
    }

    /// Like [`later`](Self::later), for a [time of day](Self::time_of_day). One that has passed means at once. The timer does not follow
    /// later changes of any clock.
    pub fn at<A: Serialize, R>(&mut self, time_of_day: SystemTime, method: Method<V, A, R>, argument: A) {
        self.later(time_of_day.duration_since(self.time_of_day).unwrap_or_default(), method, argument);
    }

    /// Ends all timers for this method that were set so far.
    pub fn cancel<A, R>(&mut self, method: Method<V, A, R>) {
        self.requests.timers.retain(|timer| timer.method != method.name());
        self.requests.cancelled.push(method.name());
    }

    /// Runs the handler of an effect after this turn's change has its copies, at least once. The effects of a value run in no particular
    /// order. A value does not expire before they have ended, and they outlast its removal.
    pub fn effect<A: Serialize>(&mut self, effect: Effect<V, A>, argument: A) -> Queued<'_, V, A> {
        self.queue(effect.name(), &argument, None)
    }

    /// Runs a method on another value after this turn's change has its copies. It takes effect once, and after the earlier messages from
    /// this value to that one. Its answer is dropped, but the message fails permanently if the method finds no value, panics, or is one
    /// whose `Err` changes nothing and returns that.
    pub fn send<K: Key + ?Sized, W, A: Serialize, R>(
        &mut self,
        map: MapOf<K, W>,
        key: &K,
        method: Method<W, A, R>,
        argument: A,
    ) -> Queued<'_, V, A> {
        let key = key.to_bytes().into_owned();
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            let why = format!("the key of a message needs 1 to {KEY_BYTES_MAX} bytes, not {}", key.len());
            self.requests.failure = Some(Failure::Unencodable(why));
        }
        self.queue(method.name(), &argument, Some(Receiver { map: map.name(), key, policy: encode(&map.policy) }))
    }

    fn queue<A: Serialize>(
        &mut self,
        name: &'static str,
        argument: &A,
        receiver: Option<Receiver>,
    ) -> Queued<'_, V, A> {
        let argument = self.encode(argument);
        self.requests.effects.push(NewEffect {
            name,
            argument,
            argument_type: type_name::<A>(),
            receiver,
            on_failure: None,
        });
        Queued { effect: self.requests.effects.last_mut().expect("it was just added"), types: PhantomData }
    }

    /// If that fails, the whole turn does.
    fn encode(&mut self, argument: &impl Serialize) -> Vec<u8> {
        Encoding::Named.encode(argument).unwrap_or_else(|failure| {
            self.requests.failure = Some(failure);
            Vec::new()
        })
    }

    /// Removes the value and its timers when the method returns.
    pub fn remove(&mut self) {
        self.requests.removes = true;
    }

    /// The timers that this turn has set: the delay and the name of the method.
    pub fn timers(&self) -> impl Iterator<Item = (Duration, &'static str)> {
        self.requests.timers.iter().map(|timer| (timer.delay, timer.method))
    }

    /// The names of this turn's effects, and of the methods of its messages.
    pub fn effects(&self) -> impl Iterator<Item = &'static str> {
        self.requests.effects.iter().map(|effect| effect.name)
    }

    /// Whether this turn removes the value.
    pub fn is_removed(&self) -> bool {
        self.requests.removes
    }
}

/// An effect or a message that a turn has asked for.
#[derive(Debug)]
pub struct Queued<'a, V, A> {
    effect: &'a mut NewEffect,
    types: PhantomData<fn(V, A)>,
}

impl<V, A> Queued<'_, V, A> {
    /// Runs a method on this value if the effect or the message fails permanently, which ends it. Default: it stays with the value until
    /// an operator retries or discards it.
    pub fn on_failure<R>(self, method: Method<V, Failed<A>, R>) {
        self.effect.on_failure = Some(method.name());
    }
}
