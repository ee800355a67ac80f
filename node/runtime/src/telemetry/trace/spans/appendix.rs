//! The `tracestate` and the baggage of a call. They are a line of JSON at the end of its context, which earlier releases skip.

use std::sync::Once;

use bytes::Bytes;
use opentelemetry::baggage::{Baggage, KeyValueMetadata};
use opentelemetry::trace::TraceState;
use serde::{Deserialize, Serialize};
use swimring_forwarder::wire::CONTEXT_BYTES_MAX;

use super::TRACEPARENT_BYTES;

const MARKER: &[u8] = b"\notel:";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Appendix {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tracestate: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    baggage: Vec<Item>,
}

/// A key, its value and its metadata.
#[derive(Serialize, Deserialize)]
struct Item(String, String, String);

impl Appendix {
    pub(super) fn of(trace_state: &TraceState, baggage: &Baggage) -> Self {
        let tracestate = trace_state.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let mut items = Vec::new();
        for (key, (value, metadata)) in baggage {
            items.push(Item(key.to_string(), value.to_string(), metadata.to_string()));
        }
        items.sort_by_key(|Item(key, value, metadata)| (key.len() + value.len() + metadata.len(), key.clone()));
        Self { tracestate, baggage: items }
    }

    /// Empty if the context has none.
    pub(super) fn read(context: &[u8]) -> Self {
        let json = context.strip_prefix(MARKER).or_else(|| context.get(TRACEPARENT_BYTES..)?.strip_prefix(MARKER));
        json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
    }

    /// Leaves out what does not fit into a context: the longest items of baggage, and then the oldest of the `tracestate`.
    pub(super) fn append_to(mut self, traceparent: Bytes) -> Bytes {
        while !self.tracestate.is_empty() || !self.baggage.is_empty() {
            let json = serde_json::to_vec(&self).expect("text can be encoded");
            let context = [&traceparent, MARKER, &json].concat();
            if context.len() <= CONTEXT_BYTES_MAX {
                return context.into();
            }
            warn_of_cut();
            if self.baggage.pop().is_none() {
                self.tracestate.pop();
            }
        }
        traceparent
    }

    pub(super) fn trace_state(self) -> TraceState {
        if self.tracestate.is_empty() {
            return TraceState::NONE;
        }
        // As the W3C prescribes, one that is invalid is discarded.
        TraceState::from_key_value(self.tracestate).unwrap_or_default()
    }

    pub(super) fn baggage(self) -> Option<Baggage> {
        let has_items = !self.baggage.is_empty();
        let items =
            self.baggage.into_iter().map(|Item(key, value, metadata)| KeyValueMetadata::new(key, value, metadata));
        has_items.then(|| items.collect())
    }
}

fn warn_of_cut() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            bytes_max = CONTEXT_BYTES_MAX,
            "the baggage and tracestate of a call exceed its context: other nodes do not get the longest items"
        );
    });
}

#[cfg(test)]
mod tests {
    use opentelemetry::KeyValue;

    use super::*;

    /// Nodes of all later releases have to read these.
    #[test]
    fn the_bytes_of_an_appendix_stay_the_same() {
        let trace_state = TraceState::from_key_value([("vendor", "1")]).unwrap();
        let baggage = Baggage::from_iter([KeyValueMetadata::new("tenant", "a", "ttl=1")]);
        let context = Appendix::of(&trace_state, &baggage).append_to(Bytes::new());
        assert_eq!(context, "\notel:{\"tracestate\":[[\"vendor\",\"1\"]],\"baggage\":[[\"tenant\",\"a\",\"ttl=1\"]]}");
    }

    #[test]
    fn an_item_that_is_too_long_costs_no_other() {
        let baggage = Baggage::from([KeyValue::new("long", "x".repeat(2_000)), KeyValue::new("tenant", "a")]);
        let context = Appendix::of(&TraceState::NONE, &baggage).append_to(Bytes::new());
        assert_eq!(Appendix::read(&context).baggage().unwrap().to_string(), "tenant=a");
    }
}
