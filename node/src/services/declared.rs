//! A service with its types and its policy, as one constant.

use std::fmt::{self, Debug, Formatter};
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CallError, CallRequest, CallResponse, NotExecuted, Why};
use crate::CALL_TIMEOUT;

/// Declares a service that takes an argument `A` and replies with `R`. Both are serde types, which a deploy can change as it
/// could with JSON. See [`Builder::typed_service`](crate::Builder::typed_service).
#[must_use]
pub struct ServiceOf<A, R> {
    name: &'static str,
    timeout: Duration,
    is_idempotent: bool,
    pub(super) is_quick: bool,
    pub(super) runs_everywhere: bool,
    types: PhantomData<fn(A) -> R>,
}

impl<A, R> ServiceOf<A, R> {
    /// A service whose calls run at the owner of their key, at most once. The name has 1 to 64 bytes.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            timeout: CALL_TIMEOUT,
            is_idempotent: false,
            is_quick: false,
            runs_everywhere: false,
            types: PhantomData,
        }
    }

    /// Its name.
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// How long a caller waits, at most 5 min. Default: 5 s.
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Lets a call run twice, so that it is retried if its owner is lost.
    pub const fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }

    /// For a handler that takes microseconds and never blocks. See [`Builder::quick_service`](crate::Builder::quick_service).
    pub const fn quick(self) -> Self {
        Self { is_quick: true, ..self }
    }

    /// Lets calls also run at members that do not own the key, as [`call_members`](super::ServiceClient::call_members) needs.
    pub const fn everywhere(self) -> Self {
        Self { runs_everywhere: true, ..self }
    }
}

/// For the methods of [`Swimring`](crate::Swimring) that take any request, such as `call_owners`.
impl<A: Serialize, R: DeserializeOwned> ServiceOf<A, R> {
    /// The request for a call.
    ///
    /// # Errors
    /// If the argument cannot be encoded.
    pub fn request(self, key: impl AsRef<[u8]>, argument: &A) -> Result<CallRequest, CallError> {
        let request =
            CallRequest::with_named(self.name, Bytes::copy_from_slice(key.as_ref()), argument).map_err(|problem| {
                tracing::warn!(service = self.name, %problem, "cannot encode the argument of a call");
                NotExecuted::because(Why::Invalid("the argument cannot be encoded; the log says why"))
            })?;
        let request = request.timeout(self.timeout);
        Ok(if self.is_idempotent { request.idempotent() } else { request })
    }

    /// The reply in the response to such a request.
    ///
    /// # Errors
    /// Why there is none, and whether the call may have run.
    pub fn reply_in(self, response: CallResponse) -> Result<R, CallError> {
        response.named_value()
    }
}

impl<A, R> Copy for ServiceOf<A, R> {}

impl<A, R> Clone for ServiceOf<A, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, R> Debug for ServiceOf<A, R> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceOf({})", self.name)
    }
}
