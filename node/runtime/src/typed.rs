//! Calls whose bodies are serde values. This file has those in bincode.

use std::borrow::Cow;
use std::fmt::Display;
use std::future::Future;
use std::marker::PhantomData;

use bincode::config::{self, Configuration, Limit, LittleEndian, Varint};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_forwarder::{NotExecuted, Outcome, Unknown};

use self::decoder::Decoder;
pub use self::named::{answer_named, named};
use self::reading::{Matching, Reading};
use crate::calls::CallResponse;
use crate::host::CallRequest;
use crate::service::{Handler, Request, ServiceError, handler};

mod decoder;
mod depth;
mod encoder;
#[doc(hidden)]
pub mod format;
mod losses;
mod message_pack;
mod named;
mod nested_options;
mod readers;
mod reading;

/// The most bytes that bincode may claim while it decodes one value.
const VALUE_BYTES_MAX: usize = 256 * 1_024 * 1_024;

const CONFIG: Configuration<LittleEndian, Varint, Limit<VALUE_BYTES_MAX>> = config::standard().with_limit();

/// The value cannot be encoded, for example because it contains a map without a known length.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Unencodable(Cause);

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("the value cannot be encoded: {0}")]
    Positional(#[source] bincode::error::EncodeError),
    #[error("the value cannot be encoded: {0}")]
    Named(String),
    #[error("the type {0} cannot read the value that it has written: {1}")]
    Unreadable(&'static str, String),
}

/// Why a call has no value. With the feature `router` or `admin`, it is also a response of axum.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum CallError {
    /// The handler ran and failed with this error.
    #[error("{0}")]
    Executed(String),
    /// The call has not run, and will not run.
    #[error(transparent)]
    NotExecuted(#[from] NotExecuted),
    /// The call may have run.
    #[error(transparent)]
    Unknown(#[from] Unknown),
    /// The handler ran, but its answer does not decode as the expected type.
    #[error("the answer does not decode")]
    Undecodable,
}

impl CallError {
    /// Whether the call has definitely not run. A call that must not run twice may be repeated only then.
    pub fn is_not_executed(&self) -> bool {
        matches!(self, Self::NotExecuted(_))
    }
}

impl CallRequest {
    /// A call of a [`typed`] service, with `value` as its body. Otherwise like [`CallRequest::new`].
    ///
    /// # Errors
    /// If the value cannot be encoded.
    #[doc(hidden)]
    pub fn with_value<T: Serialize>(
        service: impl Into<Cow<'static, str>>,
        key: impl Into<Bytes>,
        value: &T,
    ) -> Result<Self, Unencodable> {
        Ok(Self::new(service, key, encode(value)?))
    }
}

impl CallResponse {
    /// Decodes the answer of a [`typed`] service.
    ///
    /// # Errors
    /// Why there is no value, and whether the call may have run.
    #[doc(hidden)]
    pub fn value<T: DeserializeOwned>(self) -> Result<T, CallError> {
        decode(&self.into_result()?).ok_or(CallError::Undecodable)
    }

    /// The body that the handler answered with.
    ///
    /// # Errors
    /// Why there is no answer, and whether the call may have run.
    pub fn into_result(self) -> Result<Bytes, CallError> {
        match self.outcome {
            Outcome::Ok(body) => Ok(body),
            Outcome::Executed(error) => Err(CallError::Executed(String::from_utf8_lossy(&error).into_owned())),
            Outcome::NotExecuted(no) => Err(no.into()),
            Outcome::Unknown(unknown) => Err(unknown.into()),
        }
    }
}

/// Encodes a value as the body of a call.
#[doc(hidden)]
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>, Unencodable> {
    bincode::serde::encode_to_vec(value, CONFIG).map_err(|problem| Unencodable(Cause::Positional(problem)))
}

/// Decodes the body of a call. `None` if it is no such value, or would take too much memory.
#[doc(hidden)]
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    let mut decoded = None;
    let read = depth::with_room(depth::DECODED_MAX, &mut |depth_limit| {
        let reading = Reading::new(body, depth_limit, Matching::Exact, None);
        decoded = bincode::serde::seed_decode_from_slice(Decoder::new(PhantomData::<T>, &reading), body, CONFIG).ok();
        Ok(())
    });
    let (value, used) = read.ok().and(decoded)?;
    (used == body.len()).then_some(value)
}

/// Makes a service of an async function that takes the request and the value decoded from its body. If the function
/// fails, or the body does not decode, the caller gets the error's text as [`CallError::Executed`].
///
/// Bodies are in bincode, so the types must never change. Prefer [`named()`].
pub fn typed<F, Fut, T, R, E>(function: F) -> Handler<impl Fn(Request) -> TypedFuture + Clone + Send + Sync + 'static>
where
    F: Fn(Request, T) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<R, E>> + Send + 'static,
    T: DeserializeOwned + Send + 'static,
    R: Serialize + Send + 'static,
    E: Display + Send + 'static,
{
    handler(move |request: Request| -> TypedFuture {
        let begun = decode::<T>(&request.body).map(|value| function(request, value));
        Box::pin(async move {
            let begun = begun.ok_or_else(|| ServiceError("the body is no value of this service".into()))?;
            let result = begun.await.map_err(|error| ServiceError::from(error.to_string()))?;
            encode(&result).map(Bytes::from).map_err(|problem| ServiceError::from(problem.to_string()))
        })
    })
}

/// The future of a [`typed`] service.
pub type TypedFuture = std::pin::Pin<Box<dyn Future<Output = Result<Bytes, ServiceError>> + Send>>;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    fn encode(value: &impl Serialize) -> Vec<u8> {
        super::encode(value).unwrap()
    }

    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    enum Shape {
        Nothing,
        Wrapped(Box<Self>),
        Pair(u8, Vec<u64>),
        Named { name: Option<String>, of: BTreeMap<u16, (char, [i8; 3])> },
    }

    #[test]
    fn every_kind_of_value_survives_a_round_trip() {
        let of = BTreeMap::from([(1, ('a', [1, -2, 3])), (2, ('b', [0; 3]))]);
        let named = Shape::Named { name: Some("x".into()), of };
        let value = vec![Shape::Nothing, Shape::Wrapped(Box::new(named)), Shape::Pair(7, vec![1, 1 << 60])];
        assert_eq!(decode::<Vec<Shape>>(&encode(&value)), Some(value));
    }

    #[test]
    fn a_value_that_needs_far_more_memory_than_its_encoded_size_is_refused() {
        let empty = |count: usize| [encode(&count), vec![0; count]].concat();
        assert_eq!(decode::<Vec<Vec<u8>>>(&empty(100_000)).map(|all| all.len()), Some(100_000));
        assert!(decode::<Vec<Vec<u8>>>(&empty(16_000_000)).is_none(), "the vectors would take 384 MB");
        assert!(
            decode::<Vec<()>>(&encode(&(1_u64 << 40))).is_none(),
            "2^40 empty elements would take forever to decode"
        );
    }
}
