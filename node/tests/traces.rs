//! A trace follows its request through services, actors and methods, and no other request.

use std::time::Duration;

use futures_util::future::join_all;
use opentelemetry::Context;
use opentelemetry::trace::{FutureExt, SpanContext, TraceContextExt, TraceFlags};
use swimring::{Activation, Actor, ActorError, Builder, Call, MapError, MapOf, Method, ServiceOf};
use tokio::time::sleep;

/// Each part calls the next one for this key, and adds the trace that it runs in.
const SERVICE: ServiceOf<String, Vec<u128>> = ServiceOf::new("service");
const ACTOR: Actor<String, Vec<u128>> = Actor::new("actor");
const METHOD: Method<(), (), u128> = Method::new("method");
const MAP: MapOf<str, ()> = MapOf::new("map");

fn current_trace() -> u128 {
    u128::from_be_bytes(Context::current().span().span_context().trace_id().to_bytes())
}

async fn service(call: Call, key: String) -> Result<Vec<u128>, ActorError> {
    let own_key = String::from_utf8_lossy(call.key()).into();
    let mut traces = call.node().actors(ACTOR).call(key, &own_key).await?;
    traces.push(current_trace());
    Ok(traces)
}

async fn actor(mut actor: Activation<String, Vec<u128>>) -> Result<(), MapError> {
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
                // 0 is no trace.
                let requests = [7, 0, 8].map(async |trace: u128| {
                    let span =
                        SpanContext::new(trace.into(), 1_u64.into(), TraceFlags::SAMPLED, true, Default::default());
                    let seen = client.call(&first, &second).with_context(Context::new().with_remote_span_context(span));
                    assert_eq!(seen.await.unwrap(), [trace; 3], "{owners:?}");
                });
                join_all(requests).await;
            }
        });
    }
}
