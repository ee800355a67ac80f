//! What takes the place of spans in a build without traces.

use bytes::Bytes;

/// Nothing, in this build.
#[derive(Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct CallSpan;

impl CallSpan {
    /// Would add an attribute.
    pub fn describe(&mut self, _name: &'static str, _value: impl FnOnce() -> String) {}
}

/// Would begin the span of a call that this node makes.
pub fn of_caller(_service: &str, _context: &mut Bytes) -> CallSpan {
    CallSpan
}

#[doc(hidden)]
pub fn current_context() -> Bytes {
    Bytes::new()
}

#[doc(hidden)]
pub fn within<F: Future>(_context: &[u8], task: F) -> impl Future<Output = F::Output> + use<F> {
    task
}

pub(crate) fn of_owner(_service: &str, _context: &mut Bytes) -> CallSpan {
    CallSpan
}

#[inline]
pub(crate) fn capture(_context: &mut Bytes) {}

pub(crate) struct Parent;

impl Parent {
    pub(crate) fn of(_context: &[u8]) -> Option<Self> {
        None
    }

    pub(crate) fn enter<T>(&self, run: impl FnOnce() -> T) -> T {
        run()
    }
}

#[doc(hidden)]
pub fn switching<F: Future>(task: F) -> impl Future<Output = F::Output> {
    task
}

#[doc(hidden)]
pub fn switch_to(_context: &[u8]) {}
