//! Typed calls whose bodies carry the names of fields and variants, so that their types can change in a deploy.

use std::borrow::Cow;
use std::fmt::Display;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::format::Format;
use super::{CallError, TypedFuture, Unencodable};
use crate::calls::CallResponse;
use crate::host::CallRequest;
use crate::service::{Handler, Request, ServiceError, handler};

/// Begins each body, so that neither encoding is taken for the other. bincode begins no length, variant or wide integer with 0xff.
const MARKER: &[u8] = b"\xffN";

fn encode(value: &impl Serialize) -> Result<Bytes, Unencodable> {
    let encoded = Format::Named.encode(value)?;
    let mut body = Vec::with_capacity(MARKER.len() + encoded.len());
    body.extend_from_slice(MARKER);
    body.extend_from_slice(&encoded);
    Ok(body.into())
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let advice = "it has no field names: use `named`, `CallRequest::with_named` and `named_value` together";
    Format::Named.decode(body.strip_prefix(MARKER).ok_or(advice)?)
}

impl CallRequest {
    /// A call of a [`named`] service, with `value` as its body. Otherwise like [`CallRequest::new`].
    ///
    /// # Errors
    /// If the value cannot be encoded.
    #[doc(hidden)]
    pub fn with_named<T: Serialize>(
        service: impl Into<Cow<'static, str>>,
        key: impl Into<Bytes>,
        value: &T,
    ) -> Result<Self, Unencodable> {
        Ok(Self::new(service, key, encode(value)?))
    }
}

impl CallResponse {
    /// Decodes the answer of a [`named`] service.
    ///
    /// # Errors
    /// Why there is no value, and whether the call may have run. If the answer has another type, [`CallError::Executed`] has the
    /// decoder's reason.
    #[doc(hidden)]
    pub fn named_value<T: DeserializeOwned>(self) -> Result<T, CallError> {
        decode(&self.into_result()?).map_err(|why| CallError::Executed(format!("the answer does not decode: {why}")))
    }
}

/// Makes a service of an async function that takes the request and the value decoded from its body. Its types can change as they
/// can with JSON. If the function fails, or the body does not decode, the caller gets the reason as [`CallError::Executed`].
pub fn named<F, Fut, T, R, E>(function: F) -> Handler<impl Fn(Request) -> TypedFuture + Clone + Send + Sync + 'static>
where
    F: Fn(Request, T) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<R, E>> + Send + 'static,
    T: DeserializeOwned + Send + 'static,
    R: Serialize + Send + 'static,
    E: Display + Send + 'static,
{
    handler(move |request: Request| answer_named(request, &function))
}

/// Runs one call of a [`named`] service.
#[doc(hidden)]
pub fn answer_named<Fut, T, R, E>(request: Request, function: impl FnOnce(Request, T) -> Fut) -> TypedFuture
where
    Fut: Future<Output = Result<R, E>> + Send + 'static,
    T: DeserializeOwned,
    R: Serialize,
    E: Display,
{
    let begun = decode::<T>(&request.body).map(|value| function(request, value));
    Box::pin(async move {
        let begun = begun.map_err(|why| ServiceError::from(format!("the request does not decode: {why}")))?;
        let answer = begun.await.map_err(|error| ServiceError::from(format!("{error:#}")))?;
        encode(&answer).map_err(ServiceError::new)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_has_the_same_bytes_in_every_release_and_is_not_taken_for_bincode() {
        let body = encode(&Ok::<u64, ()>(7)).unwrap();
        assert_eq!(body, b"\xffN\x81\xa2Ok\x07"[..]);
        assert_eq!(crate::typed::decode::<Result<u64, ()>>(&body), None);
        assert!(decode::<u64>(&[7]).is_err());
    }
}
