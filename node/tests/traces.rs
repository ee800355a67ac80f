//! A trace follows its request through services, actors and methods, and no other request.

use std::time::Duration;

use futures_util::future::join_all;
use opentelemetry::baggage::BaggageExt;
use opentelemetry::trace::{FutureExt, SpanContext, TraceContextExt, TraceFlags, TraceState};
use opentelemetry::{Context, KeyValue};
use serde::{Deserialize, Serialize};
use swimring::{Activation, Actor, ActorError, Builder, Call, MapError, MapOf, Method, ServiceOf};
use tokio::time::sleep;

/// Each part calls the next one for this key, and adds the trace that it runs in.
const SERVICE: ServiceOf<String, Vec<Seen>> = ServiceOf::new("service");
const ACTOR: Actor<String, Vec<Seen>> = Actor::new("actor");
const METHOD: Method<(), (), Seen> = Method::new("method");
const MAP: MapOf<str, ()> = MapOf::new("map");

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Seen {
    trace: u128,
    trace_state: String,
    baggage: String,
}

impl Seen {
    fn in_context(context: &Context) -> Self {
        let span = context.span().span_context().clone();
        let trace = u128::from_be_bytes(span.trace_id().to_bytes());
        Self { trace, trace_state: span.trace_state().header(), baggage: context.baggage().to_string() }
    }
}

fn current_trace() -> Seen {
    Seen::in_context(&Context::current())
}

/// 0 is no trace.
fn in_trace(trace: u128, trace_state: TraceState) -> Context {
    let span = SpanContext::new(trace.into(), 1_u64.into(), TraceFlags::SAMPLED, true, trace_state);
    Context::new().with_remote_span_context(span)
}

fn contexts() -> [Context; 5] {
    let trace_state = TraceState::from_key_value([("vendor", "1"), ("other", "2")]).expect("they are valid");
    let baggage = || [KeyValue::new("tenant", "a, b; é")];
    [
        in_trace(7, TraceState::NONE),
        in_trace(9, trace_state).with_baggage(baggage()),
        in_trace(0, TraceState::NONE),
        Context::new().with_baggage(baggage()),
        in_trace(8, TraceState::NONE),
    ]
}

async fn service(call: Call, key: String) -> Result<Vec<Seen>, ActorError> {
    let own_key = String::from_utf8_lossy(call.key()).into();
    let mut traces = call.node().actors(ACTOR).call(key, &own_key).await?;
    traces.push(current_trace());
    Ok(traces)
}

async fn actor(mut actor: Activation<String, Vec<Seen>>) -> Result<(), MapError> {
    while let Some((key, reply)) = actor.next().await {
        let at_once = current_trace();
        sleep(Duration::from_millis(10)).await;
        reply.send(&vec![at_once, actor.node().open(MAP).call(METHOD, &key, &()).await?]);
    }
    Ok(())
}

#[test]
fn each_handler_runs_in_the_trace_of_its_own_request_on_any_node() {
    for declared in [SERVICE, SERVICE.quick()] {
        swimring::test_kit::seeds([0]).run(async |sim| {
            let app = move |builder: Builder| {
                builder
                    .typed_service(declared, service)
                    .actors(ACTOR, actor)
                    .reading_method(METHOD, |(), ()| current_trace())
            };
            let client = sim.start(2, app).await[0].service(SERVICE);
            let key_of = |owner| (0..).map(|number| format!("k{number}")).find(|key| sim.owner(key) == owner).unwrap();
            for owners in [[0, 0], [0, 1], [1, 0], [1, 1]] {
                let [first, second] = owners.map(key_of);
                let requests = contexts().map(async |context| {
                    let sent = Seen::in_context(&context);
                    let seen = client.call(&first, &second).with_context(context);
                    assert_eq!(seen.await.unwrap(), vec![sent; 3], "{owners:?}");
                });
                join_all(requests).await;
            }
        });
    }
}
