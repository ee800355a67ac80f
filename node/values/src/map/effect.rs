//! Effects, as applications name and handle them.

use std::fmt::{self, Debug, Display, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use swimring_ring::KeyHash;

use super::{Encoding, Method};
use crate::replica::stored::outbox::EffectNumber;

/// The name of an effect of values `V`, which takes an argument `A`: something that has to happen outside the value after a method
/// has changed it. Ask for it with [`Turn::effect`](super::Turn::effect), and register its handler with `Builder::effect`.
pub struct Effect<V, A> {
    name: &'static str,
    pub(super) limits: EffectLimits,
    types: PhantomData<fn(V, A)>,
}

#[derive(Copy, Clone, Debug)]
pub(super) struct EffectLimits {
    pub(super) at_once: usize,
    pub(super) timeout: Duration,
    pub(super) give_up_after: Duration,
}

impl EffectLimits {
    pub(super) const DEFAULT: Self =
        Self { at_once: 64, timeout: Duration::from_secs(30), give_up_after: Duration::from_secs(86_400) };
}

impl<V, A> Effect<V, A> {
    /// An effect with this name, which no other effect of the application has. Values store it, so keep it across deploys.
    pub const fn new(name: &'static str) -> Self {
        Self { name, limits: EffectLimits::DEFAULT, types: PhantomData }
    }

    /// Its name.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// How many of these effects one node runs at once. An attempt that fails counts for one more second, so this also limits the
    /// failed attempts in each second. Default: 64.
    ///
    /// # Panics
    /// If it is 0.
    #[must_use]
    #[track_caller]
    pub const fn at_once(mut self, limit: usize) -> Self {
        assert!(limit > 0, "no effect would ever run");
        self.limits.at_once = limit;
        self
    }

    /// How long one attempt may take. Its future is dropped then, and it counts as an error. Default: 30 s.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = timeout;
        self
    }

    /// The age from which an error is final. Default: a day.
    #[must_use]
    pub const fn give_up_after(mut self, age: Duration) -> Self {
        self.limits.give_up_after = age;
        self
    }
}

impl<V, A> Copy for Effect<V, A> {}

impl<V, A> Clone for Effect<V, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V, A> Debug for Effect<V, A> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Effect({})", self.name)
    }
}

/// One attempt of an effect. Its handler ends with [`done`](Self::done), [`then`](Self::then), [`give_up`](Self::give_up), or any
/// error, after which the effect is tried again.
pub struct Attempt<V> {
    info: AttemptInfo,
    value: PhantomData<fn(V)>,
}

#[derive(Debug)]
pub(super) struct AttemptInfo {
    pub(super) id: String,
    pub(super) key: Bytes,
    pub(super) number: u32,
}

/// The id that applications and operators see.
pub(super) fn effect_id(key_hash: KeyHash, number: EffectNumber) -> String {
    format!("{:016x}{:016x}{:04x}", key_hash.0, number.time, number.index)
}

impl<V> Attempt<V> {
    pub(super) fn new(info: AttemptInfo) -> Self {
        Self { info, value: PhantomData }
    }

    /// 36 hexadecimal digits that are the same in all attempts, and differ from those of all other effects. Use them as an idempotency key.
    pub fn id(&self) -> &str {
        &self.info.id
    }

    /// The key of the value.
    pub fn key(&self) -> &[u8] {
        &self.info.key
    }

    /// The number of this attempt, from 1. A crash can skip one.
    pub fn number(&self) -> u32 {
        self.info.number
    }

    /// Ends the effect.
    pub fn done(&self) -> EffectResult {
        Ok(Done(None))
    }

    /// Ends the effect with a method on its value. Both are one write, so the method takes effect once even if the effect has run twice.
    /// It is skipped if the value has been removed.
    pub fn then<A: Serialize, R>(&self, method: Method<V, A, R>, argument: A) -> EffectResult {
        match Encoding::Named.encode(&argument) {
            Ok(argument) => Ok(Done(Some(FinalCall { method: method.name(), argument }))),
            Err(failure) => self.give_up(super::MapError::from(failure)),
        }
    }

    /// Fails permanently, because further attempts would not help.
    pub fn give_up(&self, reason: impl Display) -> EffectResult {
        Err(EffectError { is_final: true, ..reason.into() })
    }
}

impl<V> Debug for Attempt<V> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Attempt({} of {})", self.info.number, self.info.id)
    }
}

/// What the handler of an effect returns.
pub type EffectResult = Result<Done, EffectError>;

/// The end of an effect. [`Attempt`] makes it.
#[derive(Debug)]
pub struct Done(pub(super) Option<FinalCall>);

#[derive(Debug)]
pub(super) struct FinalCall {
    pub(super) method: &'static str,
    pub(super) argument: Vec<u8>,
}

/// Why an attempt has failed. `?` makes it from any error.
#[derive(Debug)]
pub struct EffectError {
    pub(super) reason: String,
    pub(super) is_final: bool,
}

impl<E: Display> From<E> for EffectError {
    fn from(error: E) -> Self {
        Self { reason: shortened(format!("{error:#}")), is_final: false }
    }
}

/// Cuts a reason that is stored with a value.
pub(super) fn shortened(mut reason: String) -> String {
    const CHARACTERS_MAX: usize = 200;
    if let Some((end, _)) = reason.char_indices().nth(CHARACTERS_MAX) {
        reason.truncate(end);
        reason.push('…');
    }
    reason
}

/// The argument of the method that is called [if an effect or a message fails permanently](super::Queued::on_failure).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failed<A> {
    /// The argument of the effect or the message.
    pub argument: A,
    /// The last error, cut to 200 characters.
    pub reason: String,
}

impl<A> Failed<A> {
    /// For a test that calls the function of a method itself.
    pub fn new(argument: A, reason: impl Into<String>) -> Self {
        Self { argument, reason: reason.into() }
    }
}
