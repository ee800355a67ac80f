//! Services: the application's code that runs calls.
//!
//! A service implements [`tower::Service`], so any tower layer can wrap it. An async function is enough: see
//! [`handler`].

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use foldhash::fast::FixedState;
use swimring_forwarder::wire::Scope;
use swimring_membership::{Config, Instance, Instant, Membership, Name, Phase, Preset, Profile, Settings, Start};
use swimring_proto::view::View;
use swimring_ring::{Hashing, KeyHash, KeyHasher, Placement};
use tower::Service;

pub use self::handler_error::HandlerError;
pub(crate) use self::handler_error::HandlerResult;
pub(crate) use self::starting::{Begun, Handle, Handles, Remaining, drop_catching, end, is_deep, ready, run};
use crate::bodies::Duplex;
use crate::os::system::Clock;
use crate::telemetry::meter::Meter;
use crate::telemetry::requests::Requests;

mod handler_error;
mod starting;

/// A call, as a service receives it.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Request {
    /// The key of the call.
    pub key: Bytes,
    /// The hash of the key, which is its position on the ring.
    pub hash: KeyHash,
    /// The members at which the call may run. By default, only the owner of the key.
    pub scope: Scope,
    /// The request body. For a duplex call, its opening body.
    pub body: Bytes,
    /// Metadata for observability, such as a trace context: see
    /// [`CallRequest::context`](crate::host::CallRequest::context).
    pub context: Bytes,
    /// The process that made the call. It can be this one.
    pub caller: Instance,
    /// When the call began here, on this process's clock.
    pub received: Instant,
    /// When the caller stops waiting, on this process's clock.
    pub deadline: Instant,
    /// The view under which this node accepted the call. By this view, the call may run here.
    pub view: Arc<View>,
    /// A fencing token. It orders this node's hold on its keys against those of earlier and later owners.
    pub fence: u64,
    /// The request and response chunks of a [duplex](crate::host::CallRequest::duplex) call. Empty for other
    /// calls.
    pub duplex: Duplex,
}

impl Request {
    /// A request for a test of a handler, as the only node of a cluster would make it, with a timeout of 5 s.
    ///
    /// ```
    /// # use swimring_runtime::service as swimring;
    /// let request = swimring::Request::new("user:42", "hello");
    /// assert_eq!(request.view.ring().owner(request.hash), Ok(request.caller.node));
    /// ```
    pub fn new(key: impl Into<Bytes>, body: impl Into<Bytes>) -> Self {
        let key = key.into();
        let view = view_of_single_node();
        let now = Instant::ORIGIN;
        let hash = KeyHasher::new(Hashing::default(), &[0; 32]).hash(&key);
        let parts = CallParts { key, hash, scope: Scope::Owner, context: Bytes::new() };
        parts.request(body.into(), view.me(), now, now + Duration::from_secs(5), Arc::new(view))
    }

    /// Returns how long the caller would still wait when the call began here. After that, the handler is dropped.
    pub fn timeout(&self) -> Duration {
        self.deadline.since(self.received)
    }
}

fn view_of_single_node() -> View {
    let name = Name::new("test").expect("the name is valid");
    let profile = Profile::new(name.clone(), ([127, 0, 0, 1], 7_946).into(), ([127, 0, 0, 1], 7_947).into());
    let config = Config::new(Settings::preset(Preset::Local)).expect("presets are valid");
    let start = Start { cluster: name, profile, boot: 1, process_id: 1, seed: 1 };
    let mut membership = Membership::new(Instant::ORIGIN, config, start).expect("the profile is valid");
    membership.set_phase(Instant::ORIGIN, Phase::Ready);
    View::of(&membership, Placement { arcs_log2: 8 }, &Arc::default())
}

/// The parts of a request that come from the call's header.
pub(crate) struct CallParts {
    pub(crate) key: Bytes,
    pub(crate) hash: KeyHash,
    pub(crate) scope: Scope,
    pub(crate) context: Bytes,
}

impl CallParts {
    /// Completes the request for a service that is about to run.
    #[inline]
    pub(crate) fn request(
        self,
        body: Bytes,
        caller: Instance,
        received: Instant,
        deadline: Instant,
        view: Arc<View>,
    ) -> Request {
        let Self { key, hash, scope, context } = self;
        let fence = view.fence();
        let duplex = Duplex::default();
        Request { key, hash, scope, body, context, caller, received, deadline, view, fence, duplex }
    }
}

/// An error that a handler returned. The call has run.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", String::from_utf8_lossy(.0))]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct ServiceError(pub Bytes);

impl ServiceError {
    /// Makes an error with the text of any other error: `map_err(ServiceError::new)`.
    pub fn new(error: impl std::fmt::Display) -> Self {
        Self(error.to_string().into())
    }
}

impl From<&str> for ServiceError {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for ServiceError {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

/// Calls that take longer than this to begin in place are slow: other calls on the connection wait for them.
const SLOW_FROM: Duration = Duration::from_micros(100);
/// A slow call costs its service this many times the time that it took. Meanwhile, the service's calls get their own
/// tasks. So slow calls take a hundredth of a reading task's time at most.
const SLOW_COST_FACTOR: u32 = 100;
/// How much of that cost is free if there were no slow calls lately. A thread that was paused once does not make a
/// service slow.
const SLOW_CREDIT_MAX: Duration = Duration::from_secs(5);
/// The highest cost of one call.
const SLOW_COST_MAX: Duration = Duration::from_secs(10);

/// The services of a node, by name.
#[derive(Clone, Default)]
pub(crate) struct Services(Arc<HashMap<Arc<str>, Arc<Entry>, FixedState>>);

/// A service, and how its calls begin.
#[doc(hidden)]
pub struct Entry {
    make_handle: Box<dyn Fn() -> Handle + Send + Sync>,
    /// Whether the task that reads a call may begin it in place.
    quick: bool,
    /// Whether the service also runs calls at members that do not own the key.
    everywhere: bool,
    counting: Counting,
    is_metered: bool,
    /// [`Services::new`] fills it in.
    meter: Option<Meter>,
    /// Until when the calls of a quick service get their own tasks, because some were slow. In nanoseconds of the
    /// node's clock.
    slow_until: AtomicU64,
}

/// How the calls of a service appear in the node's load.
enum Counting {
    /// Under the name of the service, which [`Services::new`] fills in.
    Named(Arc<str>),
    /// Under a label that the body of each call decides.
    Labelled(fn(&[u8]) -> String),
    Off,
}

impl Entry {
    /// Makes a service whose calls each get their own task.
    pub fn new<S>(service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error: Into<HandlerError>> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        let make_handle = Box::new(move || starting::handle(service.clone()));
        let counting = Counting::Named(Arc::default());
        Self {
            make_handle,
            quick: false,
            everywhere: false,
            counting,
            is_metered: false,
            meter: None,
            slow_until: AtomicU64::new(0),
        }
    }

    /// The same for a function of Swimring itself, which may end with any [`HandlerError`].
    pub fn built_in<F>(function: impl Fn(Request) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Bytes, HandlerError>> + Send + 'static,
    {
        Self::new(tower::service_fn(function))
    }

    /// Allows the tasks that read calls to begin them in place.
    pub fn quick(self) -> Self {
        Self { quick: true, ..self }
    }

    /// Reports the rate, the errors and the latency of its calls.
    pub fn metered(self) -> Self {
        Self { is_metered: true, ..self }
    }

    /// Also allows calls at members that do not own the key.
    pub fn everywhere(self) -> Self {
        Self { everywhere: true, ..self }
    }

    /// Lists the service's hot keys under the label that `label` makes of a call's body. The body of a refused call may be empty.
    pub fn labelled(self, label: fn(&[u8]) -> String) -> Self {
        Self { counting: Counting::Labelled(label), ..self }
    }

    /// Leaves the service's calls out of the node's load, because their keys are not those that the work is for.
    pub fn uncounted(self) -> Self {
        Self { counting: Counting::Off, ..self }
    }

    #[inline]
    pub(crate) fn is_counted(&self) -> bool {
        !matches!(self.counting, Counting::Off)
    }

    /// What operators see as the service of a hot key.
    pub(crate) fn label(&self, body: &[u8]) -> String {
        match &self.counting {
            Counting::Named(name) => name.to_string(),
            Counting::Labelled(label) => label(body),
            Counting::Off => String::new(),
        }
    }

    /// Whether the task that reads a call may begin it in place now.
    pub(crate) fn begins_in_place(&self, now: Instant) -> bool {
        self.quick && self.slow_until.load(Ordering::Relaxed) <= now.as_nanos()
    }

    /// Notes that a call began in place, and returns how long that took. If it was slow, further calls get their own
    /// tasks for a while.
    pub(crate) fn began_in_place(&self, from: Instant, to: Instant) -> Duration {
        let took = to.since(from);
        if took > SLOW_FROM {
            let paid_until = Instant::from_nanos(self.slow_until.load(Ordering::Relaxed)).max(to - SLOW_CREDIT_MAX);
            self.slow_until.store(
                (paid_until + took.saturating_mul(SLOW_COST_FACTOR).min(SLOW_COST_MAX)).as_nanos(),
                Ordering::Relaxed,
            );
        }
        took
    }
}

impl Services {
    pub(crate) fn new(mut services: BTreeMap<Arc<str>, Entry>, clock: &Clock, requests: &Arc<Requests>) -> Self {
        for (name, entry) in &mut services {
            entry.meter = entry.is_metered.then(|| Meter::of_service(name, clock, requests));
            if let Counting::Named(label) = &mut entry.counting {
                *label = Arc::clone(name);
            }
        }
        Self(Arc::new(services.into_iter().map(|(name, entry)| (name, Arc::new(entry))).collect()))
    }

    pub(crate) fn update_metrics(&self) {
        for meter in self.0.values().filter_map(|entry| entry.meter.as_ref()) {
            meter.report_batches();
        }
    }

    /// Returns the service `name`, if it accepts calls with this scope.
    #[inline]
    pub(crate) fn find(&self, name: &str, scope: Scope) -> Option<&Arc<Entry>> {
        self.0.get(name).filter(|entry| entry.everywhere || scope == Scope::Owner)
    }
}

/// Makes a service from an async function.
///
/// Once the deadline has passed or the caller has gone, the future of the function is dropped at its current `await`.
/// Spawn a task for work that must not stop half-way.
pub fn handler<F, Fut>(function: F) -> Handler<F>
where
    F: Fn(Request) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<Bytes, ServiceError>> + Send + 'static,
{
    Handler(function)
}

/// The service that `handler` makes.
#[derive(Clone, Debug)]
pub struct Handler<F>(F);

impl<F, Fut> Service<Request> for Handler<F>
where
    F: Fn(Request) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<Bytes, ServiceError>> + Send + 'static,
{
    type Response = Bytes;
    type Error = ServiceError;
    type Future = Fut;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), ServiceError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Fut {
        (self.0)(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo() -> Handler<impl Fn(Request) -> std::future::Ready<Result<Bytes, ServiceError>> + Clone> {
        handler(|request: Request| std::future::ready(Ok(request.body)))
    }

    #[test]
    fn calls_of_a_service_that_is_slow_repeatedly_get_their_own_tasks() {
        let at = Instant::from_millis;
        let quick = Entry::new(echo()).quick();
        assert!(quick.begins_in_place(at(1)));
        assert!(!Entry::new(echo()).begins_in_place(at(1)), "only a quick service may begin in place");
        let now = at(100_000);
        assert_eq!(quick.began_in_place(now, now + SLOW_FROM), SLOW_FROM);
        quick.began_in_place(now, now + Duration::from_millis(20));
        assert!(quick.begins_in_place(now + Duration::from_millis(21)), "one slow call may be a paused thread");
        let mut later = now;
        while quick.begins_in_place(later) {
            quick.began_in_place(later, later + Duration::from_millis(20));
            later = later + Duration::from_millis(20);
        }
        assert!(later.since(now) < Duration::from_millis(100), "repeated slow calls must have an effect");
        assert!(quick.begins_in_place(later + Duration::from_secs(2)), "the service gets another chance");
        quick.began_in_place(at(200_000), at(2_000_000));
        assert!(
            quick.begins_in_place(at(2_010_000)),
            "one call costs a few seconds at most, even if the machine was suspended"
        );
    }
}
