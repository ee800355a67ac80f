//! Services: async functions that run at the owner of a key. `docs/services.md` is the manual.
//!
//! Declare a [`ServiceOf`], register its function with [`Builder::typed_service`](crate::Builder::typed_service), and call it
//! through [`Swimring::service`](crate::Swimring::service). For bytes, streaming or tower layers, use [`handler`] and [`CallRequest`].

use bytes::Bytes;
#[doc(inline)]
pub use {
    swimring_forwarder::{Limits, NotExecuted, Outcome, Unknown, Why},
    swimring_runtime::calls::CallResponse,
    swimring_runtime::host::{CallRequest, Gathered},
    swimring_runtime::service::{Handler, Request, ServiceError},
    swimring_runtime::typed::CallError,
};

pub use self::client::ServiceClient;
pub use self::declared::ServiceOf;
pub use self::registering::Call;

mod client;
mod declared;
mod registering;

/// Makes a service for bytes from an async function. The function is cloned for each call, so it can capture state.
///
/// Once the deadline has passed or the caller has gone, its future is dropped at its current `await`. Spawn a task for work that
/// must not stop half-way.
pub fn handler<F, Fut>(function: F) -> Handler<impl Fn(Request) -> Fut + Clone + Send + Sync + 'static>
where
    F: FnOnce(Request) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<Bytes, ServiceError>> + Send + 'static,
{
    crate::handler(move |request| function.clone()(request))
}
