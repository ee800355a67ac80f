//! How a handler of Swimring itself says that it has neither an answer nor an error.
//!
//! A service can return only a [`ServiceError`], whose form is frozen. So each of these answers is an error with a static text, which the
//! runtime knows by its address. An application's error with the same text is an ordinary one.

use bytes::Bytes;

use super::ServiceError;

static UNKNOWN: &str = "the call may have run";
static NOT_OWNER: &str = "the key has another owner, which cannot be reached";

/// Why a handler has no result.
#[doc(hidden)]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Unfulfilled {
    /// The call may have had an effect, and must not be acknowledged. No frame says that, so the node stays silent, and the
    /// caller's outcome is `Unknown` at its deadline.
    Unknown,
    /// The key has moved away, and the call has had no effect. The node refuses it.
    NotOwner,
}

impl Unfulfilled {
    fn text(self) -> &'static [u8] {
        match self {
            Self::Unknown => UNKNOWN.as_bytes(),
            Self::NotOwner => NOT_OWNER.as_bytes(),
        }
    }

    /// Whether the error of a handler is this answer.
    pub fn is(self, error: &Bytes) -> bool {
        std::ptr::eq(self.text(), &**error)
    }
}

#[doc(hidden)]
impl From<Unfulfilled> for ServiceError {
    fn from(why: Unfulfilled) -> Self {
        Self(Bytes::from_static(why.text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_an_application_with_the_same_text_is_an_ordinary_one() {
        let ServiceError(unknown) = Unfulfilled::Unknown.into();
        assert!(Unfulfilled::Unknown.is(&unknown));
        assert!(!Unfulfilled::NotOwner.is(&unknown));
        assert!(!Unfulfilled::Unknown.is(&ServiceError::from(UNKNOWN).0));
    }
}
