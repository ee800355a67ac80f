//! Registers services and long streams with a node that has not started yet.

use std::fmt::{self, Debug, Display, Formatter};
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swimring_forwarder::wire::SERVICE_BYTES_MAX;
use swimring_proto::view::{RESERVED_PREFIX, listed_id};
use swimring_runtime::calls::long_streams::StreamService;
use swimring_runtime::service::Entry;
use swimring_runtime::typed::answer_named;
use tower::Service;

use super::{Request, ServiceError, ServiceOf, handler};
use crate::{Builder, LongStream, Swimring};

/// One call of a [`ServiceOf`], as its handler gets it.
pub struct Call {
    request: Request,
    node: Arc<Swimring>,
}

impl Call {
    /// The key of the call.
    pub fn key(&self) -> &[u8] {
        &self.request.key
    }

    /// The node that runs the handler.
    pub fn node(&self) -> &Swimring {
        &self.node
    }

    /// The details of the call, such as its caller, its deadline and its fencing token.
    pub fn request(&self) -> &Request {
        &self.request
    }
}

/// Leaves out the key, which may be a secret.
impl Debug for Call {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Call(fence {})", self.request.fence)
    }
}

/// # Services
impl Builder {
    /// Registers the handler of a service, which [`Swimring::service`] calls. The keys are divided among the members that register it.
    ///
    /// Calls run concurrently. The handler is cloned for each, so it can capture state. It is dropped once its caller no longer waits.
    ///
    /// ```
    /// use swimring::{Builder, Call, CallError, ServiceOf, Swimring};
    ///
    /// const PRICE: ServiceOf<u32, u32> = ServiceOf::new("price");
    ///
    /// fn register(builder: Builder, cents_each: u32) -> Builder {
    ///     builder.typed_service(PRICE, async move |_: Call, items| items.checked_mul(cents_each).ok_or("too many"))
    /// }
    ///
    /// async fn price(node: &Swimring) -> Result<u32, CallError> {
    ///     node.service(PRICE).call("cart:7", &2).await
    /// }
    /// ```
    pub fn typed_service<A, R, E, F>(
        self,
        service: ServiceOf<A, R>,
        function: impl FnOnce(Call, A) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned + 'static,
        R: Serialize + 'static,
        E: Display + 'static,
        F: Future<Output = Result<R, E>> + Send + 'static,
    {
        let node = self.node_handle();
        let answer = async move |request| {
            let node = node.shared().await.map_err(ServiceError::new)?;
            answer_named(request, |request, argument| function(Call { request, node }, argument)).await
        };
        let mut entry = Entry::new(handler(answer)).metered();
        if service.is_quick {
            entry = entry.quick();
        }
        if service.runs_everywhere {
            entry = entry.everywhere();
        }
        self.add(service.name(), entry)
    }

    /// Registers a service for bytes, such as a [`handler`] with tower layers. It runs the calls for keys that this node owns.
    /// `name` has 1 to 64 bytes and is unique
    /// on the node. Names that begin with `swimring.` are reserved.
    ///
    /// The keys of a service are divided among the members that have registered it, so members can run different programs.
    ///
    /// A call from another node runs in a task of its own. A call from this node runs within the caller's future.
    pub fn service<S>(self, name: &str, service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.add(name, Entry::new(service).metered())
    }

    /// Registers a service whose handlers take microseconds, or only wait. A call from another node starts in the
    /// task that reads it from the network, and gets a task of its own only if it waits for long. This saves much of
    /// the cost of a short call.
    ///
    /// The handler must never block its thread, not even with `block_in_place`: other calls on the same connection
    /// wait behind it. If handlers that take more than 100 us to start use more than 1 % of the time, their calls get
    /// tasks of their own for a while.
    pub fn quick_service<S>(self, name: &str, service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.add(name, Entry::new(service).metered().quick())
    }

    /// Registers a service that other members than a key's owner may run as well: [`Swimring::call_owners`],
    /// [`Swimring::call_member`] and [`Swimring::call_members`] reach it. [`Request::scope`] says at which members a
    /// call may run.
    pub fn service_everywhere<S>(self, name: &str, service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        self.add(name, Entry::new(service).metered().everywhere())
    }

    /// Lists this node among those that serve `name` on a transport of their own, so that [`Swimring::owners_of`] divides the
    /// keys among just these members. `name` follows the rules of [`service`](Self::service), and is not `kv`, which is built
    /// in. A call of that service fails.
    ///
    /// A program in which all members serve the same keys needs no role.
    pub fn role(mut self, name: &str) -> Self {
        // The record never lists a built-in service, so all members would have that role.
        if listed_id(name).is_none() {
            self.invalid_service = Some(name.into());
        }
        let refuse =
            async |_: Request| Err(ServiceError::from("this member serves that role on a transport of its own"));
        self.add(name, Entry::new(handler(refuse)))
    }

    pub(crate) fn add(mut self, name: &str, entry: Entry) -> Self {
        let replaced = self.host.services.insert(name.into(), entry);
        self.check_service_name(name, replaced.is_some())
    }

    fn check_service_name(mut self, name: &str, is_taken: bool) -> Self {
        if is_taken || name.starts_with(RESERVED_PREFIX) || name.is_empty() || name.len() > SERVICE_BYTES_MAX {
            self.invalid_service = Some(name.into());
        }
        self
    }
}

/// # Long streams
impl Builder {
    /// Registers a handler for the long streams to keys that this node owns. Each runs in a task of its own. `name` follows the rules
    /// of [`service`](Self::service). The handler is cloned for each stream, so it can capture state.
    pub fn long_streams<F>(
        self,
        name: &str,
        handler: impl FnOnce(LongStream) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.stream_service(name, move |stream| handler.clone()(stream))
    }

    /// Like [`long_streams`](Self::long_streams), also for streams to this member ([`StreamRequest::at`](crate::StreamRequest::at)).
    pub fn long_streams_everywhere<F>(
        self,
        name: &str,
        handler: impl FnOnce(LongStream) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.stream_service_everywhere(name, move |stream| handler.clone()(stream))
    }

    /// The earlier form of [`long_streams`](Self::long_streams).
    #[doc(hidden)]
    pub fn stream_service<F>(self, name: &str, handler: impl Fn(LongStream) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_stream_service(name, StreamService::new(false, handler))
    }

    /// The earlier form of [`long_streams_everywhere`](Self::long_streams_everywhere).
    #[doc(hidden)]
    pub fn stream_service_everywhere<F>(
        self,
        name: &str,
        handler: impl Fn(LongStream) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add_stream_service(name, StreamService::new(true, handler))
    }

    pub(crate) fn add_stream_service(mut self, name: &str, service: StreamService) -> Self {
        let replaced = self.host.stream_services.insert(name.into(), service);
        self.check_service_name(name, replaced.is_some())
    }
}
