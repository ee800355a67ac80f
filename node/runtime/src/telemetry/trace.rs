//! Spans of calls, in builds with the feature `otlp`. A call belongs to a trace if its context is a W3C `traceparent`, which travels
//! to the owner of the key.

use bytes::Bytes;

#[cfg(feature = "otlp")]
pub(crate) use self::spans::of_owner;
#[cfg(feature = "otlp")]
pub use self::spans::{CallSpan, current_context, of_caller, within};
#[cfg(not(feature = "otlp"))]
pub(crate) use self::without::of_owner;
#[cfg(not(feature = "otlp"))]
pub use self::without::{CallSpan, current_context, of_caller, within};

/// The span of one call of a method, named after it. It is a child of its caller's span, and exists only if that does.
#[doc(hidden)]
#[derive(Debug)]
pub struct MethodSpan {
    _of_tracing: tracing::Span,
    _of_opentelemetry: Option<CallSpan>,
    context: Bytes,
}

impl MethodSpan {
    pub fn begin(map: &str, method: &'static str) -> Self {
        if tracing::Span::current().is_none() {
            let mut context = current_context();
            let span = of_caller(method, &mut context);
            return Self { _of_tracing: tracing::Span::none(), _of_opentelemetry: Some(span), context };
        }
        // A bridge from `tracing` to OpenTelemetry exports this span, and makes it the current one there.
        let span = tracing::info_span!("method", otel.name = method, method, map);
        Self { context: span.in_scope(current_context), _of_tracing: span, _of_opentelemetry: None }
    }

    /// The context for the attempts of the call.
    pub fn context(&self) -> Bytes {
        self.context.clone()
    }
}

#[cfg(not(feature = "otlp"))]
mod without {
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

    pub(crate) fn of_owner(_service: &str, _context: &[u8]) -> CallSpan {
        CallSpan
    }
}

#[cfg(feature = "otlp")]
mod spans {
    use bytes::Bytes;
    use opentelemetry::global::{self, BoxedSpan};
    use opentelemetry::trace::{
        FutureExt, Span, SpanContext, SpanId, SpanKind, TraceContextExt, TraceFlags, TraceId, Tracer,
    };
    use opentelemetry::{Context, KeyValue};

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
    pub fn of_caller(service: &str, context: &mut Bytes) -> CallSpan {
        let span = begin(service, context, SpanKind::Client);
        if let Some(own) = span.0.as_ref().map(BoxedSpan::span_context).filter(|own| own.is_valid()) {
            *context = traceparent(own);
        }
        span
    }

    /// The context of the span that the application is in. It is empty outside of one.
    #[doc(hidden)]
    pub fn current_context() -> Bytes {
        Context::map_current(|current| {
            let span = current.span();
            if span.span_context().is_valid() { traceparent(span.span_context()) } else { Bytes::new() }
        })
    }

    /// Runs `task` in a context that [`current_context`] has returned at another node.
    #[doc(hidden)]
    pub fn within<F: Future>(context: &[u8], task: F) -> impl Future<Output = F::Output> + use<F> {
        let remote = parse(context).map(|parent| Context::new().with_remote_span_context(parent));
        task.with_context(remote.unwrap_or_default())
    }

    fn traceparent(span: &SpanContext) -> Bytes {
        format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8()).into()
    }

    /// The span of a call that this node runs for another one.
    pub(crate) fn of_owner(service: &str, context: &[u8]) -> CallSpan {
        begin(service, context, SpanKind::Server)
    }

    fn begin(service: &str, context: &[u8], kind: SpanKind) -> CallSpan {
        let Some(parent) = parse(context) else { return CallSpan(None) };
        let tracer = global::tracer("swimring");
        let builder = tracer.span_builder(service.to_owned()).with_kind(kind);
        CallSpan(Some(builder.start_with_context(&tracer, &Context::new().with_remote_span_context(parent))))
    }

    /// Reads a `traceparent`: `00-TRACE-SPAN-FLAGS`, in hexadecimal digits.
    fn parse(context: &[u8]) -> Option<SpanContext> {
        let text = std::str::from_utf8(context.get(..55)?).ok()?;
        let mut parts = text.split('-');
        let version = parts.next()?;
        let trace = TraceId::from_hex(parts.next()?).ok()?;
        let span = SpanId::from_hex(parts.next()?).ok()?;
        let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
        let parent = SpanContext::new(trace, span, flags, true, Default::default());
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
}
