//! The task of an actor serves one trace after the other. Its context changes in the middle of a poll, when it takes a command.

use std::cell::RefCell;
use std::future::poll_fn;

use opentelemetry::{Context, ContextGuard};

thread_local! {
    /// `None` unless this thread polls such a task.
    static POLLED: RefCell<Option<Attachment>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Attachment {
    context: Option<Context>,
    _guard: Option<ContextGuard>,
}

impl Attachment {
    fn of(context: Option<Context>) -> Self {
        Self { _guard: context.clone().map(Context::attach), context }
    }
}

/// Gives the context back to its task after a poll, also after a panic.
struct Polling<'a>(&'a mut Option<Context>);

impl Drop for Polling<'_> {
    fn drop(&mut self) {
        *self.0 = POLLED.take().and_then(|attachment| attachment.context);
    }
}

/// Lets `task` call [`switch_to`].
#[doc(hidden)]
pub fn switching<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    let mut context = None;
    poll_fn(move |waking| {
        POLLED.set(Some(Attachment::of(context.take())));
        let _polling = Polling(&mut context);
        task.as_mut().poll(waking)
    })
}

/// Continues the present task in the trace of this context, or in none.
#[doc(hidden)]
pub fn switch_to(context: &[u8]) {
    let next = super::restore(context, Context::new());
    POLLED.with_borrow_mut(|polled| {
        if let Some(attachment) = polled.as_mut().filter(|attachment| attachment.context.is_some() || next.is_some()) {
            // Detached first, or the thread's stack of contexts would grow with each command.
            *attachment = Attachment::default();
            *attachment = Attachment::of(next);
        }
    });
}
