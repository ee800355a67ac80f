//! Services: the application's code that runs calls.
//!
//! A service implements [`tower::Service`], so any tower layer can wrap it. An async function is enough: see
//! [`handler`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use swimring_forwarder::wire::Scope;
use swimring_membership::{Config, Instance, Instant, Membership, Name, Phase, Preset, Profile, Settings, Start};
use swimring_ring::{Hashing, KeyHash, KeyHasher, Placement};
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use crate::proto::view::View;
use crate::runtime::streaming::Duplex;

/// A call, as a service receives it.
#[derive(Clone, Debug)]
pub struct Request {
    /// The key of the call.
    pub key: Bytes,
    /// The hash of the key, which is its place on the ring.
    pub hash: KeyHash,
    /// The members at which the call may run. By default, only the owner of the key.
    pub scope: Scope,
    /// The request body. For a duplex call, its opening body.
    pub body: Bytes,
    /// Metadata for observability, such as a trace context: see
    /// [`CallRequest::context`](crate::api::node::CallRequest::context).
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
    /// The request and response chunks of a [duplex](crate::api::node::CallRequest::duplex) call. Empty for other
    /// calls.
    pub duplex: Duplex,
}

impl Request {
    /// A request for a test of a handler, as the only node of a cluster would make it, with a timeout of 5 s.
    ///
    /// ```
    /// let request = swimring::Request::new("user:42", "hello");
    /// assert_eq!(request.view.ring().owner(request.hash), Ok(request.caller.node));
    /// ```
    pub fn new(key: impl Into<Bytes>, body: impl Into<Bytes>) -> Self {
        let (key, view, now) = (key.into(), view_of_single_node(), Instant::ORIGIN);
        let hash = KeyHasher::new(Hashing::default(), &[0; 32]).hash(&key);
        let parts = CallParts { key, hash, scope: Scope::Owner, context: Bytes::new() };
        parts.request(body.into(), view.me(), (now, now + Duration::from_secs(5)), Arc::new(view))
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
        (received, deadline): (Instant, Instant),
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

pub(crate) type BoxedService = BoxCloneSyncService<Request, Bytes, ServiceError>;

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
pub(crate) struct Services(Arc<BTreeMap<Arc<str>, Arc<Entry>>>);

/// A service, and how its calls begin.
pub(crate) struct Entry {
    service: BoxedService,
    /// Makes a handle that begins calls in the current task.
    make: Box<dyn Fn() -> Box<dyn InPlaceStarter> + Send + Sync>,
    /// Whether the task that reads a call may begin it in place.
    quick: bool,
    /// Whether the service also runs calls at members that do not own the key.
    everywhere: bool,
    /// Until when the calls of a quick service get their own tasks, because some were slow. In nanoseconds of the
    /// node's clock.
    slow_until: AtomicU64,
}

impl Entry {
    /// Makes a service whose calls each get their own task.
    pub(crate) fn new<S>(service: S) -> Self
    where
        S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        let handle = service.clone();
        let make = Box::new(move || -> Box<dyn InPlaceStarter> {
            Box::new(InPlace { service: handle.clone(), slot: Box::pin(None) })
        });
        Self {
            service: BoxedService::new(service),
            make,
            quick: false,
            everywhere: false,
            slow_until: AtomicU64::new(0),
        }
    }

    /// Allows the tasks that read calls to begin them in place.
    pub(crate) fn quick(self) -> Self {
        Self { quick: true, ..self }
    }

    /// Also allows calls at members that do not own the key.
    pub(crate) fn everywhere(self) -> Self {
        Self { everywhere: true, ..self }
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

/// Begins calls of one service in the current task, one after another.
pub(crate) trait InPlaceStarter: Send {
    /// Begins a call, and runs it as far as it gets without waiting. An error means that the service has failed for
    /// good: the call has not begun, and the handle must be dropped.
    fn begin(&mut self, request: &mut Option<Request>) -> Result<Begun, ServiceError>;
}

/// The rest of a call that has to wait.
pub(crate) type Remaining = Pin<Box<dyn Future<Output = Result<Bytes, ServiceError>> + Send>>;

/// How far a call came without waiting.
pub(crate) enum Begun {
    /// It has ended.
    Done(Result<Bytes, ServiceError>),
    /// It has begun and has to wait.
    Waiting(Remaining),
    /// It has not begun, because a layer of the service is not ready. The request is untouched. The handle must be
    /// dropped, because it may have a place in the layer's queue.
    NotReady,
}

/// Reuses the allocation of the future for the next call. The service is cloned for each call, because a layer may keep
/// something for that call in it, such as a place in a queue.
struct InPlace<S: Service<Request>> {
    service: S,
    slot: Pin<Box<Option<S::Future>>>,
}

impl<S> InPlaceStarter for InPlace<S>
where
    S: Service<Request, Response = Bytes, Error = ServiceError> + Clone + Send,
    S::Future: Send + 'static,
{
    fn begin(&mut self, request: &mut Option<Request>) -> Result<Begun, ServiceError> {
        let mut context = Context::from_waker(Waker::noop());
        let mut service = self.service.clone();
        match service.poll_ready(&mut context) {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => return Err(error),
            Poll::Pending => return Ok(Begun::NotReady),
        }
        let future = service.call(request.take().expect("a call begins only once"));
        drop(service);
        self.slot.set(Some(future));
        let polled = self.slot.as_mut().as_pin_mut().map(|future| future.poll(&mut context));
        match polled {
            Some(Poll::Ready(result)) => {
                // Dropped now, because a layer may hold a resource until its future is dropped.
                self.slot.set(None);
                Ok(Begun::Done(result))
            }
            _ => {
                let mut begun = std::mem::replace(&mut self.slot, Box::pin(None));
                let remaining = std::future::poll_fn(move |context| match begun.as_mut().as_pin_mut() {
                    Some(future) => future.poll(context),
                    None => Poll::Pending,
                });
                Ok(Begun::Waiting(Box::pin(remaining)))
            }
        }
    }
}

impl Services {
    pub(crate) fn new(services: BTreeMap<Arc<str>, Entry>) -> Self {
        Self(Arc::new(services.into_iter().map(|(name, entry)| (name, Arc::new(entry))).collect()))
    }

    /// Returns the service `name`, if it accepts calls with this scope.
    pub(crate) fn find(&self, name: &str, scope: Scope) -> Option<&Arc<Entry>> {
        self.0.get(name).filter(|entry| entry.everywhere || scope == Scope::Owner)
    }
}

/// The handles of one reading task, or of one caller thread.
#[derive(Default)]
pub(crate) struct Handles(Vec<(Arc<Entry>, Box<dyn InPlaceStarter>)>);

impl Handles {
    /// Begins a call, and runs it as far as it gets without waiting. A handler that panics has run, and its call fails.
    pub(crate) fn begin(&mut self, entry: &Arc<Entry>, request: &mut Option<Request>) -> Begun {
        let index = self.0.iter().position(|(of, _)| Arc::ptr_eq(of, entry));
        // Inside `nested`, because a service may panic when it is cloned.
        let begun = nested(|| {
            let index = index.unwrap_or_else(|| {
                self.0.push((Arc::clone(entry), (entry.make)()));
                self.0.len() - 1
            });
            self.0[index].1.begin(request)
        });
        if !matches!(begun, Ok(Ok(Begun::Done(_) | Begun::Waiting(_))))
            && let Some(index) = self.0.iter().position(|(of, _)| Arc::ptr_eq(of, entry))
        {
            let (_, handle) = self.0.swap_remove(index);
            drop_catching(handle);
        }
        match begun {
            Ok(Ok(begun)) => begun,
            Ok(Err(error)) => Begun::Done(Err(error)),
            Err(_) => Begun::Done(Err(ServiceError(PANICKED))),
        }
    }
}

/// The handles are dropped with their connection or node.
impl Drop for Handles {
    fn drop(&mut self) {
        self.0.drain(..).for_each(|(_, handle)| drop_catching(handle));
    }
}

/// Drops a handle or a future. The application's layers may panic then, which must not end the current task.
pub(crate) fn drop_catching<T>(handle: T) {
    _ = catch_unwind(AssertUnwindSafe(|| drop(handle)));
}

/// Most handlers on one stack, each called by the one before. Further ones get their own task.
const NESTED_MAX: u32 = 32;

thread_local!(static NESTED: Cell<u32> = const { Cell::new(0) });

/// Runs a part of a handler, counts how deep handlers are nested, and catches a panic.
fn nested<R>(run: impl FnOnce() -> R) -> std::thread::Result<R> {
    let outer = NESTED.replace(NESTED.get() + 1);
    let result = catch_unwind(AssertUnwindSafe(run));
    NESTED.set(outer);
    result
}

/// Whether the next handler needs its own stack.
pub(crate) fn is_deep() -> bool {
    NESTED.get() >= NESTED_MAX
}

/// The error of a call whose handler panicked.
const PANICKED: Bytes = Bytes::from_static(b"the handler panicked");

/// Waits until the service is ready for a call, and returns it. Its layers may delay that.
pub(crate) async fn ready(entry: &Entry) -> Result<BoxedService, Bytes> {
    let ready = async {
        // Inside the future, because the service may panic when it is cloned.
        let mut service = entry.service.clone();
        service.ready().await?;
        Ok(service)
    };
    catch_panic(ready).await?.map_err(|error: ServiceError| error.0)
}

/// Runs one call to its end. The service must be ready.
pub(crate) async fn run(mut service: BoxedService, request: Request) -> Result<Bytes, Bytes> {
    // Inside the future, because the service may panic before it returns one.
    end(async { service.call(request).await }).await
}

/// Runs a call that has begun to its end.
pub(crate) async fn end(begun: impl Future<Output = Result<Bytes, ServiceError>>) -> Result<Bytes, Bytes> {
    catch_panic(begun).await?.map_err(|error| error.0)
}

/// Catches a panic of a handler: its call fails, and the task that polls it continues.
async fn catch_panic<F: Future>(future: F) -> Result<F::Output, Bytes> {
    let mut future = std::pin::pin!(future);
    let poll = move |context: &mut Context<'_>| match nested(|| future.as_mut().poll(context)) {
        Ok(poll) => poll.map(Ok),
        Err(_) => Poll::Ready(Err(PANICKED)),
    };
    std::future::poll_fn(poll).await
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

/// The service that [`handler`] makes.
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
