//! Services as typed constants, and what all handlers share: captured state, the node, errors and metrics.

use std::sync::Arc;

use axum::response::IntoResponse;
use metrics_exporter_prometheus::PrometheusBuilder;
use swimring::cluster::NeverReady;
use swimring::services::{CallRequest, ServiceError, handler};
use swimring::{
    Activation, Actor, Builder, Call, CallError, MapError, MapOf, Schedule, ServiceOf, Shard, Shards, Tick,
};
use tokio::time::sleep;

use crate::key_of;
use crate::majority::SECOND;

/// Takes so many seconds, or fails.
const GREET: ServiceOf<Option<u32>, String> = ServiceOf::new("greet");
const GATES: Actor<bool, ()> = Actor::new("gates");
const SEEN: MapOf<str, ()> = MapOf::new("seen");

async fn gate(mut actor: Activation<bool, ()>) {
    while let Some((is_open, reply)) = actor.next().await {
        if is_open { reply.send(&()) } else { reply.refuse("closed") }
    }
}

fn app(builder: Builder) -> Builder {
    let greeting: Arc<str> = "hello".into();
    builder.actors(GATES, gate).typed_service(GREET.everywhere(), async move |call: Call, seconds: Option<u32>| {
        for _ in 0..seconds.ok_or("no time")? {
            sleep(SECOND).await;
        }
        Ok::<_, &str>(format!("{greeting} from {}", call.node().name()))
    })
}

#[test]
fn a_typed_service_runs_at_the_owner_or_everywhere_and_takes_the_calls_of_0_1_5() {
    crate::seeds([0]).run(async |sim| {
        let node = sim.start(2, app).await.remove(0);
        let key = key_of(&sim, 1);
        assert_eq!(node.service(GREET).call(&key, &Some(0)).await.unwrap(), "hello from n1");
        let of_0_1_5 = CallRequest::with_named("greet", key, &Some(0)).unwrap();
        assert_eq!(node.call(of_0_1_5).await.named_value::<String>().unwrap(), "hello from n1");
        let results = node.service(GREET.everywhere()).call_members(&Some(0)).await;
        assert!(matches!(&results[..], [(_, Ok(one)), (_, Ok(other))] if one != other));
        assert!(matches!(node.service(GREET).call_members(&Some(0)).await[..], [(_, Err(CallError::NotExecuted(_)))]));
    });
}

#[test]
fn errors_are_responses_that_say_whether_the_call_has_run() {
    crate::seeds([0]).run(async |sim| {
        let greet = sim.start(1, app).await[0].service(GREET);
        for (key, seconds, status) in [("a", None, 500), ("a", Some(9), 502), ("", Some(0), 400)] {
            let error = greet.call(key, &seconds).await.unwrap_err();
            assert_eq!(error.clone().into_response().status(), status);
            assert_eq!(MapError::Call(error).into_response().status(), status);
        }
        assert_eq!(MapError::MayBeMissing.into_response().status(), 503);
    });
}

#[test]
fn each_kind_of_handler_captures_state_and_reaches_the_node() {
    crate::seeds([0]).run(async |sim| {
        let app = |builder: Builder| {
            let node = builder.node_handle();
            let [bytes, job, shard] = ["bytes", "job", "shard"].map(String::from);
            let of_bytes = async move |_| {
                node.get().await.unwrap().open(SEEN).put(&bytes, &()).await.map_err(ServiceError::new)?;
                Ok("".into())
            };
            let of_job = async move |tick: Tick| tick.node().open(SEEN).put(&job, &()).await.map(drop);
            let of_shard = async move |own: Shard| own.node().open(SEEN).put(&shard, &()).await.map(drop);
            builder
                .map(SEEN)
                .service("bytes", handler(of_bytes))
                .scheduled_job("job", Schedule::every(SECOND), of_job)
                .shards(Shards::new("shard", 1), of_shard)
        };
        let node = sim.start(1, app).await.remove(0);
        node.call(CallRequest::new("bytes", "a", "")).await.into_result().unwrap();
        sim.eventually("all have written", async || node.open(SEEN).all_keys().await.unwrap().len() == 3).await;

        let of_dropped_builder = Builder::dev().node_handle();
        assert!(matches!(of_dropped_builder.get().await, Err(NeverReady::Ended)));
    });
}

#[test]
fn services_and_actors_count_local_and_forwarded_calls_by_outcome() {
    crate::seeds([0]).run(async |sim| {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _installed = metrics::set_default_local_recorder(&recorder);
        let node = sim.start(2, app).await.remove(0);
        for key in [key_of(&sim, 0), key_of(&sim, 1)] {
            for seconds in [Some(0), Some(0), Some(1), Some(9), None] {
                assert_eq!(node.service(GREET).call(&key, &seconds).await.is_ok(), matches!(seconds, Some(0 | 1)));
                assert_eq!(node.actors(GATES).call(&key, &seconds.is_some()).await.is_ok(), seconds.is_some());
            }
            for _ in 0..3 {
                node.service(GREET).call(&key, &Some(0)).await.unwrap();
            }
        }
        sleep(2 * SECOND).await;
        let text = recorder.handle().render();
        for line in [
            "swimring_service_calls_total{service=\"greet\",outcome=\"ok\"} 12\n",
            "swimring_service_calls_total{service=\"greet\",outcome=\"error\"} 2\n",
            "swimring_service_calls_total{service=\"greet\",outcome=\"cancelled\"} 2\n",
            "swimring_actor_commands_total{actor=\"gates\",outcome=\"ok\"} 8\n",
            "swimring_actor_commands_total{actor=\"gates\",outcome=\"refused\"} 2\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
        for series in ["swimring_service_seconds_count", "swimring_actor_seconds_count"] {
            assert!(text.lines().any(|line| line.starts_with(series) && !line.ends_with(" 0")), "{text}");
        }
    });
}
