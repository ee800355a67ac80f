//! Spans and contexts of OpenTelemetry.

use bytes::Bytes;
use opentelemetry::baggage::BaggageExt;
use opentelemetry::global::{self, BoxedSpan};
use opentelemetry::trace::{
    FutureExt, Span, SpanContext, SpanId, SpanKind, TraceContextExt, TraceFlags, TraceId, Tracer,
};
use opentelemetry::{Context, KeyValue};

use self::appendix::Appendix;
pub use self::switching::{switch_to, switching};

mod appendix;
mod switching;

const TRACEPARENT_BYTES: usize = 55;

/// The span of a call that belongs to a trace. It ends when it is dropped.
#[derive(Debug)]
pub struct CallSpan(Option<BoxedSpan>);

impl CallSpan {
    /// Adds an attribute.
    pub fn describe(&mut self, name: &'static str, value: impl FnOnce() -> String) {
        if let Some(span) = &mut self.0 {
            span.set_attribute(KeyValue::new(name, value()));
        }
    }
}

/// The span of a call that this node makes. It becomes the parent of the owner's.
#[inline]
pub fn of_caller(service: &str, context: &mut Bytes) -> CallSpan {
    if context.is_empty() { CallSpan(None) } else { begin(service, context, SpanKind::Client) }
}

/// Puts a call into the current trace, unless the application has given it a context.
#[inline]
pub(crate) fn capture(context: &mut Bytes) {
    if context.is_empty() && Context::map_current(|current| current.has_active_span() || !current.baggage().is_empty())
    {
        *context = current_context();
    }
}

/// The context in which a handler runs.
pub(crate) struct Parent(Context);

impl Parent {
    /// `None` without a trace and baggage, or if this thread is in that trace already, as in a local call.
    #[inline]
    pub(crate) fn of(context: &[u8]) -> Option<Self> {
        if context.is_empty() {
            return None;
        }
        let current_trace = Context::map_current(|current| current.span().span_context().trace_id());
        if parse(context).is_some_and(|span| span.trace_id() == current_trace) {
            return None;
        }
        restore(context, Context::current()).map(Self)
    }

    pub(crate) fn enter<T>(&self, run: impl FnOnce() -> T) -> T {
        let _attached = self.0.clone().attach();
        run()
    }
}

/// The span that the application is in, and its baggage. It is empty without both.
#[doc(hidden)]
pub fn current_context() -> Bytes {
    Context::map_current(|current| {
        let span = current.span();
        let span = span.span_context();
        let parent = if span.is_valid() { traceparent(span) } else { Bytes::new() };
        Appendix::of(span.trace_state(), current.baggage()).append_to(parent)
    })
}

/// Adds what [`current_context`] has returned at another node to `base`. `None` if that is neither a span nor baggage.
fn restore(context: &[u8], base: Context) -> Option<Context> {
    let baggage = Appendix::read(context).baggage();
    match (parse(context), baggage) {
        (Some(span), Some(baggage)) => Some(base.with_remote_span_context(span).with_baggage(baggage)),
        (Some(span), None) => Some(base.with_remote_span_context(span)),
        (None, baggage) => baggage.map(|baggage| base.with_baggage(baggage)),
    }
}

/// Runs `task` in a context that [`current_context`] has returned at another node.
#[doc(hidden)]
pub fn within<F: Future>(context: &[u8], task: F) -> impl Future<Output = F::Output> + use<F> {
    task.with_context(restore(context, Context::new()).unwrap_or_default())
}

fn traceparent(span: &SpanContext) -> Bytes {
    format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8()).into()
}

/// The span of a call that this node runs for another one. It becomes the parent of the handler's.
pub(crate) fn of_owner(service: &str, context: &mut Bytes) -> CallSpan {
    begin(service, context, SpanKind::Server)
}

fn begin(service: &str, context: &mut Bytes, kind: SpanKind) -> CallSpan {
    let parent = restore(context, Context::new()).filter(Context::has_active_span);
    let Some(parent) = parent else { return CallSpan(None) };
    let tracer = global::tracer("swimring");
    let builder = tracer.span_builder(service.to_owned()).with_kind(kind);
    let span = builder.start_with_context(&tracer, &parent);
    if span.span_context().is_valid() {
        *context = [&traceparent(span.span_context()), &context[TRACEPARENT_BYTES..]].concat().into();
    }
    CallSpan(Some(span))
}

/// Reads a `traceparent`: `00-TRACE-SPAN-FLAGS`, in hexadecimal digits, and the `tracestate` that may follow.
fn parse(context: &[u8]) -> Option<SpanContext> {
    let text = std::str::from_utf8(context.get(..TRACEPARENT_BYTES)?).ok()?;
    let mut parts = text.split('-');
    let version = parts.next()?;
    let trace = TraceId::from_hex(parts.next()?).ok()?;
    let span = SpanId::from_hex(parts.next()?).ok()?;
    let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
    let parent = SpanContext::new(trace, span, flags, true, Appendix::read(context).trace_state());
    (version.len() == 2 && version != "ff" && parent.is_valid()).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_traceparent_is_read_as_one() {
        let good = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let parsed = parse(good.as_bytes()).unwrap();
        assert!(parsed.is_sampled() && parsed.trace_id().to_string().starts_with("4bf92f"));
        for bad in [
            "",
            "a context of the application's own, which is long enough to be one of these",
            &good[1..],
            &good.replace('4', "0").replace(char::is_alphanumeric, "0"),
        ] {
            assert!(parse(bad.as_bytes()).is_none(), "{bad}");
        }
    }
}
