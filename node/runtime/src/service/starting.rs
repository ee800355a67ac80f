//! Starts handlers and catches their panics. Every call begins with [`Starter::begin`], whichever task runs it.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use swimring_membership::Instant;
use tower::Service;

use super::{Entry, HandlerError, HandlerResult, Request};
use crate::telemetry::meter::{Ending, Successes};
use crate::telemetry::trace::Parent;

/// The rest of a call that has to wait.
pub(crate) type Remaining = Pin<Box<dyn Future<Output = HandlerResult> + Send>>;

/// Begins calls of one service, one after another.
pub(crate) type Handle = Box<dyn Starter>;

/// What a [`Handle`] can do.
pub(crate) trait Starter: Send {
    /// Whether the layers of the service take a call. After an error the service has failed permanently, and the handle must be dropped.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), HandlerError>>;

    /// Begins a call once the service is ready. Returns its answer, or the rest if it has to wait. Takes the request as late as it can, because
    /// each move copies it.
    fn begin(&mut self, request: &mut Option<Request>, context: &mut Context<'_>) -> Result<HandlerResult, Remaining>;

    /// Both of these without waiting, in one dynamic dispatch.
    fn begin_if_ready(&mut self, request: &mut Option<Request>) -> Result<Begun, HandlerError> {
        let context = &mut Context::from_waker(Waker::noop());
        if self.poll_ready(context)?.is_pending() {
            return Ok(Begun::NotReady);
        }
        Ok(self.begin(request, context).map_or_else(Begun::Waiting, Begun::Done))
    }
}

pub(super) fn handle<S>(service: S) -> Handle
where
    S: Service<Request, Response = Bytes, Error: Into<HandlerError>> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    Box::new(ServiceStarter { service, next: None, slot: None })
}

/// The memory of a handler's future, with or without one in it.
type Slot<F> = Pin<Box<Option<F>>>;

/// Drops the future as soon as it is ready, because a layer may hold a resource until then, or panic then.
#[inline(always)]
fn poll_slot<E: Into<HandlerError>>(
    slot: &mut Slot<impl Future<Output = Result<Bytes, E>>>,
    context: &mut Context<'_>,
) -> Poll<HandlerResult> {
    let answer = ready!(slot.as_mut().as_pin_mut().map_or(Poll::Pending, |future| future.poll(context)));
    slot.set(None);
    Poll::Ready(answer.map_err(Into::into))
}

struct ServiceStarter<S: Service<Request>> {
    service: S,
    /// A clone for the next call. A layer may keep something for that call in it, such as a place in a queue.
    next: Option<S>,
    /// Left by a call that has ended without waiting, for the next one.
    slot: Option<Slot<S::Future>>,
}

impl<S> Starter for ServiceStarter<S>
where
    S: Service<Request, Response = Bytes, Error: Into<HandlerError>> + Clone + Send,
    S::Future: Send + 'static,
{
    #[inline]
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), HandlerError>> {
        self.next.get_or_insert_with(|| self.service.clone()).poll_ready(context).map_err(Into::into)
    }

    #[inline(always)]
    fn begin(&mut self, request: &mut Option<Request>, context: &mut Context<'_>) -> Result<HandlerResult, Remaining> {
        let slot = self.slot.get_or_insert_with(|| Box::pin(None));
        let mut service = self.next.take().expect("the service is ready");
        let future = service.call(request.take().expect("a call begins only once"));
        drop(service);
        slot.set(Some(future));
        if let Poll::Ready(answer) = poll_slot(slot, context) {
            return Ok(answer);
        }
        let mut slot = self.slot.take().expect("it was just filled");
        Err(Box::pin(poll_fn(move |context| poll_slot(&mut slot, context))))
    }
}

/// How far a call came without waiting.
pub(crate) enum Begun {
    /// It has ended.
    Done(HandlerResult),
    /// It has begun and has to wait.
    Waiting(Remaining),
    /// It has not begun, because a layer of the service is not ready. The request is untouched.
    NotReady,
}

/// The handles of one reading task, or of one caller thread.
#[derive(Default)]
pub(crate) struct Handles(Vec<CachedHandle>);

/// What begins the calls of one service.
struct CachedHandle {
    entry: Arc<Entry>,
    handle: Option<Handle>,
    successes: Option<Arc<Successes>>,
}

impl Handles {
    /// Begins a call, and runs it as far as it gets without waiting. A handler that panics has run, and its call fails.
    pub(crate) fn begin(&mut self, entry: &Arc<Entry>, request: &mut Option<Request>) -> Begun {
        let cached = self.of(entry);
        let &Request { received, ref context, .. } = request.as_ref().expect("a call begins only once");
        let begun = match Parent::of(context) {
            None => cached.begin(request),
            Some(parent) => cached.begin_in_trace(parent, request),
        };
        cached.measure(received, begun)
    }

    #[inline]
    fn of(&mut self, entry: &Arc<Entry>) -> &mut CachedHandle {
        let index = self.0.iter().position(|cached| Arc::ptr_eq(&cached.entry, entry)).unwrap_or_else(|| {
            let successes = entry.meter.as_ref().map(|meter| meter.add_batch());
            self.0.push(CachedHandle { entry: Arc::clone(entry), handle: None, successes });
            self.0.len() - 1
        });
        &mut self.0[index]
    }
}

impl CachedHandle {
    #[inline(always)]
    fn begin(&mut self, request: &mut Option<Request>) -> Begun {
        // Inside `nested`, because a service may panic when it is cloned.
        let begun = nested(|| self.handle.get_or_insert_with(&self.entry.make_handle).begin_if_ready(request));
        // A handle that is not ready may have a place in the queue of a layer.
        if !matches!(begun, Ok(Ok(Begun::Done(_) | Begun::Waiting(_)))) {
            drop_catching(self.handle.take());
        }
        match begun {
            Ok(Ok(begun)) => begun,
            Ok(Err(error)) => Begun::Done(Err(error)),
            Err(_) => Begun::Done(Err(PANICKED)),
        }
    }

    #[cold]
    fn begin_in_trace(&mut self, parent: Parent, request: &mut Option<Request>) -> Begun {
        match parent.enter(|| self.begin(request)) {
            Begun::Waiting(mut rest) => {
                Begun::Waiting(Box::pin(poll_fn(move |context| parent.enter(|| rest.as_mut().poll(context)))))
            }
            other => other,
        }
    }

    #[inline(always)]
    fn measure(&self, began: Instant, begun: Begun) -> Begun {
        let (Some(meter), Some(successes)) = (&self.entry.meter, &self.successes) else { return begun };
        match begun {
            Begun::Done(Ok(_)) => meter.count_in(successes, began),
            Begun::Done(ref failure) => meter.begin(began).end(ending_of(failure)),
            Begun::Waiting(rest) => {
                let entry = Arc::clone(&self.entry);
                return Begun::Waiting(Box::pin(async move { end_measured(&entry, began, rest).await }));
            }
            Begun::NotReady => {}
        }
        begun
    }
}

/// The handles are dropped with their connection or node.
impl Drop for CachedHandle {
    fn drop(&mut self) {
        drop_catching(self.handle.take());
    }
}

fn ending_of(result: &HandlerResult) -> Option<Ending> {
    match result {
        Ok(_) => Some(Ending::Ok),
        Err(HandlerError::NotOwner) => None,
        Err(_) => Some(Ending::Error),
    }
}

async fn end_measured(entry: &Entry, began: Instant, call: impl Future<Output = HandlerResult>) -> HandlerResult {
    let measurement = entry.meter.as_ref().map(|meter| meter.begin(began));
    let result = end(call).await;
    if let Some(measurement) = measurement {
        measurement.end(ending_of(&result));
    }
    result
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
const PANICKED: HandlerError = HandlerError::Failed(Bytes::from_static(b"the handler panicked"));

/// Waits until the service is ready for a call. Its layers may delay that.
pub(crate) async fn ready(entry: &Entry) -> Result<Handle, HandlerError> {
    let ready = async {
        // Inside the future, because the service may panic when it is cloned.
        let mut handle = (entry.make_handle)();
        poll_fn(|context| handle.poll_ready(context)).await?;
        Ok(handle)
    };
    catch_panic(ready).await?
}

/// Begins one call with a handle that is [`ready()`], and runs it to its end.
pub(crate) async fn run(entry: &Entry, handle: Handle, request: Request) -> HandlerResult {
    let began = request.received;
    let parent = Parent::of(&request.context);
    let mut call = Some((handle, request));
    // The handle and the future are dropped in here, because a layer may panic then.
    let mut running = std::pin::pin!(async {
        let begun = poll_fn(|context| {
            let (mut handle, request) = call.take().expect("it is polled once");
            Poll::Ready(handle.begin(&mut Some(request), context))
        });
        match begun.await {
            Ok(answer) => answer,
            Err(remaining) => {
                // It has registered this task's waker, and has to be woken before it is polled again.
                let mut is_woken = false;
                poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }).await;
                remaining.await
            }
        }
    });
    let in_trace = poll_fn(|context| match &parent {
        Some(parent) => parent.enter(|| running.as_mut().poll(context)),
        None => running.as_mut().poll(context),
    });
    end_measured(entry, began, in_trace).await
}

/// Runs a call that has begun to its end.
pub(crate) async fn end(begun: impl Future<Output = HandlerResult>) -> HandlerResult {
    catch_panic(begun).await?
}

/// Catches a panic of a handler: its call fails, and the task that polls it continues.
async fn catch_panic<F: Future>(future: F) -> Result<F::Output, HandlerError> {
    let mut future = std::pin::pin!(future);
    let poll = move |context: &mut Context<'_>| match nested(|| future.as_mut().poll(context)) {
        Ok(poll) => poll.map(Ok),
        Err(_) => Poll::Ready(Err(PANICKED)),
    };
    poll_fn(poll).await
}
