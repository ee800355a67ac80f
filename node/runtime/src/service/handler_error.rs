//! Why a handler has no response. Those of applications can only fail; those of Swimring itself have two more reasons.

use bytes::Bytes;

use super::ServiceError;

#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum HandlerError {
    /// The call has run, and ends with this error.
    Failed(Bytes),
    /// The key has moved away, and the call has had no effect. The node refuses it.
    NotOwner,
    /// The call may have had an effect, and must not be acknowledged. Its caller goes on as after a lost connection.
    Unknown,
}

impl<E: Into<ServiceError>> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self::Failed(error.into().0)
    }
}

pub(crate) type HandlerResult = Result<Bytes, HandlerError>;
