//! Spans of calls, in builds with the feature `otlp`. A call belongs to a trace if its context is a W3C `traceparent`, which travels
//! to the owner of the key.

use bytes::Bytes;

pub use self::spans::{CallSpan, current_context, of_caller, switch_to, switching, within};
pub(crate) use self::spans::{Parent, capture, of_owner};

#[cfg_attr(not(feature = "otlp"), path = "trace/without_spans.rs")]
mod spans;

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
