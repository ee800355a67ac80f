//! The keys of a service belong to the members that have registered it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use swimring::forwarder::wire::Refusal;
use swimring::test_kit::Sim;
use swimring::{Builder, CallRequest, LongStream, Map, Outcome, Request, Store, StreamRequest, Swimring, Why, handler};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::key_of;

const KEYS: usize = 60;

/// Registers a service that answers with the number of its node.
fn with_service(builder: Builder, service: &str, number: usize) -> Builder {
    builder.service_everywhere(service, handler(move |_: Request| async move { Ok(number.to_string().into()) }))
}

/// The numbers of the nodes at which the calls for many keys run.
async fn servers(node: &Swimring, service: &'static str) -> Vec<usize> {
    let call = async |key: usize| {
        let answer = node.call(CallRequest::new(service, key.to_string(), "")).await.into_result();
        let answer = answer.unwrap_or_else(|problem| panic!("{service} fails for the key {key}: {problem}"));
        String::from_utf8_lossy(&answer).parse::<usize>().expect("it is a number")
    };
    join_all((0..KEYS).map(call)).await
}

fn set(numbers: &[usize]) -> BTreeSet<usize> {
    numbers.iter().copied().collect()
}

/// Calls a service from the node `number` until `is_over`, or until the node is killed. Panics if a call fails.
fn keep_calling(sim: &Sim, number: usize, service: &'static str, is_over: &Arc<AtomicBool>) -> JoinHandle<()> {
    let node = sim.node(number);
    let is_over = Arc::clone(is_over);
    tokio::spawn(async move {
        while !is_over.load(Ordering::Relaxed) {
            let calls = (0..8).map(|key| node.call(CallRequest::new(service, format!("k{key}"), "")));
            for response in join_all(calls).await {
                assert!(matches!(response.outcome, Outcome::Ok(_)), "{response:?}");
            }
            sleep(Duration::from_millis(40)).await;
        }
    })
}

#[test]
fn members_run_different_programs() {
    crate::seeds([0]).run(async |sim| {
        let app = |number, builder| with_service(builder, if number < 2 { "render" } else { "mail" }, number);
        let nodes = sim.launch(4, app).await;
        sim.settled().await;
        let renderers = servers(&nodes[0], "render").await;
        assert_eq!(set(&renderers), set(&[0, 1]));
        assert_eq!(servers(&nodes[3], "render").await, renderers, "all members agree");
        assert_eq!(set(&servers(&nodes[0], "mail").await), set(&[2, 3]));
        for (key, number) in renderers.iter().enumerate() {
            let key = key.to_string();
            assert_eq!(nodes[2].owner_of("render", key.as_bytes()), Some(nodes[*number].id()));
            let on_ring = sim.owner(&key);
            assert!(on_ring >= 2 || on_ring == *number, "an owner that has the service keeps its key");
        }

        let request = CallRequest::new("mail", "k", "");
        let called: BTreeSet<_> = nodes[0].call_members(request.clone()).await.iter().map(|(id, _)| *id).collect();
        assert_eq!(called, BTreeSet::from([nodes[2].id(), nodes[3].id()]));
        let gathered = nodes[0].call_owners(request, 3, 2).await;
        assert!(gathered.is_reached() && gathered.owners.len() == 2, "{gathered:?}");

        let began = sim.elapsed();
        let unknown = nodes[0].call(CallRequest::new("print", "k", "")).await;
        assert!(matches!(unknown.outcome, Outcome::NotExecuted(no) if no.why() == Why::Refused(Refusal::NoService)));
        assert!(sim.elapsed() < began + Duration::from_secs(1), "a service that no member has fails at once");
    });
}

#[test]
fn a_deploy_that_adds_a_service_fails_no_call() {
    crate::seeds([0]).run(async |sim| {
        let is_new_build = Arc::new(AtomicBool::new(false));
        let build = Arc::clone(&is_new_build);
        let app = move |number, builder| {
            if build.load(Ordering::Relaxed) { with_service(builder, "render", number) } else { builder }
        };
        sim.launch(3, app).await;
        sim.settled().await;

        is_new_build.store(true, Ordering::Relaxed);
        let is_over = Arc::default();
        let mut callers = Vec::new();
        for number in 0..3 {
            sim.leave(number).await;
            sim.restart(number).await;
            callers.push(keep_calling(&sim, number, "render", &is_over));
            sim.settled().await;
            sleep(Duration::from_secs(1)).await;
        }
        is_over.store(true, Ordering::Relaxed);
        for caller in callers {
            caller.await.expect("no call has failed");
        }
        let by_ring: Vec<usize> = (0..KEYS).map(|key| sim.owner(key.to_string())).collect();
        assert_eq!(servers(&sim.node(0), "render").await, by_ring);
    });
}

#[test]
fn calls_wait_while_the_only_member_of_a_service_restarts() {
    crate::seeds([0]).run(async |sim| {
        sim.launch(3, |number, builder| if number == 2 { with_service(builder, "render", 2) } else { builder }).await;
        sim.settled().await;
        let is_over = Arc::default();
        let caller = keep_calling(&sim, 0, "render", &is_over);
        sim.leave(2).await;
        sleep(Duration::from_secs(1)).await;
        sim.restart(2).await;
        sim.settled().await;
        is_over.store(true, Ordering::Relaxed);
        caller.await.expect("no call has failed");
    });
}

#[test]
fn a_member_for_services_only_takes_calls_under_a_new_fence_and_no_values() {
    crate::seeds([0]).run(async |sim| {
        let nodes =
            sim.launch(2, |number, builder| with_service(builder.store(Store::default()), "render", number)).await;
        sim.settled().await;
        let ring = nodes[0].view().ring().digest();
        let fence = nodes.iter().map(|node| node.view().fence()).max().unwrap();

        let only =
            sim.launch(1, |number, builder| with_service(builder.services_only(), "render", number)).await.remove(0);
        sim.settled().await;
        assert_eq!(nodes[0].view().ring().digest(), ring);
        assert_eq!(set(&servers(&nodes[0], "render").await), set(&[0, 1, 2]));
        assert!(nodes[0].view().fence() > fence);
        let map: Map<str, u8> = only.map("bytes");
        map.put("k", &7).await.unwrap();

        only.update_profile(|profile| profile.weight = 1_000).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(nodes[0].view().ring().digest(), ring, "its weight counts for its services alone");
        let own = servers(&nodes[0], "render").await.iter().filter(|number| **number == 2).count();
        assert!(own > KEYS * 9 / 10, "{own}");

        sim.kill(2).await;
        sim.settled().await;
        assert_eq!(set(&servers(&nodes[0], "render").await), set(&[0, 1]));
    });
}

#[test]
fn a_stream_goes_to_a_member_with_its_service_and_ends_when_its_key_moves() {
    crate::seeds([0]).run(async |sim| {
        let holds = |builder: Builder| {
            builder.stream_service("hold", async |stream: LongStream| stream.ending.cancelled().await)
        };
        let nodes = sim.launch(3, move |number, builder| if number > 0 { holds(builder) } else { builder }).await;
        sim.settled().await;
        let key = key_of(&sim, 0);
        let stream = nodes[0].open_stream(StreamRequest::new("hold", key.clone())).await.unwrap();
        let server = nodes.iter().find(|node| node.id() == stream.peer).unwrap();
        assert_eq!(nodes[0].owner_of("hold", key.as_bytes()), Some(server.id()));
        sleep(Duration::from_secs(1)).await;
        assert!(!stream.ending.is_cancelled());
        server.cordon(true).await;
        stream.ending.cancelled().await;
        let next = nodes[0].open_stream(StreamRequest::new("hold", key)).await.unwrap();
        assert_ne!(next.peer, server.id());
    });
}

#[test]
fn a_member_that_does_not_list_its_services_keeps_its_keys_of_the_ring() {
    crate::seeds([0]).run(async |sim| {
        // With so many services, a member looks like one of 0.1.2.
        let unlisted =
            |builder| (0..200).fold(builder, |builder, other| with_service(builder, &format!("s{other}"), 0));
        let app = move |number, builder: Builder| match number {
            0 => with_service(unlisted(builder), "render", 0),
            1 => builder,
            _ => with_service(builder.services_only().weight(100), "render", 2),
        };
        let nodes = sim.launch(3, app).await;
        sim.settled().await;
        let expected: Vec<usize> = (0..KEYS).map(|key| if sim.owner(key.to_string()) == 0 { 0 } else { 2 }).collect();
        assert_eq!(servers(&nodes[1], "render").await, expected);
    });
}
