//! What becomes of calls when a node closes, leaves, or gives up its keys.

use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use swimring::server::kv::{ABSENT, Command, FOUND, Store};
use swimring::test_kit::Sim;
use swimring::{CallRequest, NodeId, Outcome, Request, ServiceError, Swimring, handler};
use swimring_runtime::lock::Lock;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use crate::pair::{Pair, echoing};

fn id_of(node: &Swimring) -> NodeId {
    node.view().me().node
}

#[test]
fn hundreds_of_idempotent_calls_are_retried_on_the_successor_of_a_dead_owner() {
    crate::seeds(0..3).run(async |sim| {
        const CALLS: usize = 300;
        let (started, mut starts) = mpsc::unbounded_channel();
        let pair = Pair::start(&sim, move |builder| {
            let started = started.clone();
            let answers_unless_two = handler(move |request: Request| {
                let started = started.clone();
                async move {
                    let own = request.view.member(request.view.me().node).expect("a node is a member of its own view");
                    if own.record.profile().name.to_string() == "n1" {
                        let _ = started.send(());
                        std::future::pending::<()>().await;
                    }
                    Ok(request.body)
                }
            });
            builder.service("echo", answers_unless_two)
        })
        .await;
        let key = pair.key_owned_by(&pair.two);
        let requests = (0..CALLS)
            .map(|_| CallRequest::new("echo", key.clone(), "x").idempotent().timeout(Duration::from_secs(60)));
        let dies = async {
            for _ in 0..CALLS {
                starts.recv().await.expect("every call starts on the first owner");
            }
            pair.two.close().await;
        };
        let (responses, ()) = tokio::join!(pair.one.call_each(requests), dies);
        let failed: Vec<_> = responses.iter().filter(|response| !matches!(response.outcome, Outcome::Ok(_))).collect();
        assert!(failed.is_empty(), "{} calls failed, the first with {:?}", failed.len(), failed[0]);
    });
}

/// Starts two nodes whose service `kv` holds each call with the body `held` until `gate` has a permit. The receiver announces those calls.
async fn start_behind_gate(sim: &Sim, held: Bytes, gate: &Arc<Semaphore>) -> (Pair, mpsc::UnboundedReceiver<()>) {
    let (started, starts) = mpsc::unbounded_channel();
    let stores = Arc::new(Lock::new(Vec::new()));
    let behind = Arc::clone(gate);
    let made = Arc::clone(&stores);
    let pair = Pair::start(sim, move |builder| {
        let started = started.clone();
        let gate = Arc::clone(&behind);
        let held = held.clone();
        let store = Store::default();
        made.lock().push(store.clone());
        let store_behind_gate = handler(move |request: Request| {
            let is_held = request.body == held;
            let started = started.clone();
            let gate = Arc::clone(&gate);
            let store = store.clone();
            async move {
                if is_held {
                    let _ = started.send(());
                    let _permit = gate.acquire().await;
                }
                store.serve(request).await
            }
        });
        builder.service("kv", store_behind_gate)
    })
    .await;
    let stores = stores.lock().clone();
    sim.spawn_on(0, stores[0].clone().follow(pair.one.clone()));
    sim.spawn_on(1, stores[1].clone().follow(pair.two.clone()));
    (pair, starts)
}

#[test]
fn a_read_that_was_delayed_until_its_key_had_moved_is_answered_by_the_new_owner() {
    crate::seeds(0..3).run(async |sim| {
        let gate = Arc::new(Semaphore::new(0));
        let (pair, mut starts) = start_behind_gate(&sim, Command::Get.encode(b""), &gate).await;
        let key = pair.key_owned_by(&pair.two);
        let put = CallRequest::new("kv", key.clone(), Command::Put { ttl_s: None }.encode(b"x"));
        assert_eq!(pair.one.call(put).await.outcome, Outcome::Ok(Bytes::from_static(&[FOUND])));
        let one = pair.one.clone();
        let get = CallRequest::new("kv", key, Command::Get.encode(b""));
        let read = sim.spawn_on(0, async move { one.call(get).await.outcome });
        starts.recv().await;
        pair.two.cordon(true).await;
        sim.eventually("the key has moved", async || pair.one.view().ring().members().len() == 1).await;
        gate.add_permits(2);
        let outcome = read.await.expect("the task does not panic");
        assert_eq!(outcome, Outcome::Ok(Bytes::from_static(&[FOUND, 1, 0, 0, 0, b'x'])));
    });
}

#[test]
fn a_write_that_its_owner_has_accepted_before_a_pause_does_not_replace_a_later_one() {
    crate::seeds(0..3).run(async |sim| {
        let put = |value: &[u8]| Command::Put { ttl_s: None }.encode(value);
        let gate = Arc::new(Semaphore::new(0));
        let (pair, mut starts) = start_behind_gate(&sim, put(b"1"), &gate).await;
        let key = pair.key_owned_by(&pair.two);
        let call = async |body| {
            let request = CallRequest::new("kv", key.clone(), body).timeout(Duration::from_secs(60));
            pair.one.call(request).await.outcome
        };
        let pause = async {
            starts.recv().await;
            sim.pause(1);
        };
        let (first, ()) = tokio::join!(biased; call(put(b"1")), pause);
        assert!(matches!(first, Outcome::Unknown(_)), "{first:?}");
        assert_eq!(call(put(b"2")).await, Outcome::Ok(Bytes::from_static(&[FOUND])));
        sim.resume(1);
        sim.settled().await;
        gate.add_permits(1);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(call(Command::Get.encode(b"")).await, Outcome::Ok(Bytes::from_static(&[FOUND, 1, 0, 0, 0, b'2'])));
    });
}

#[test]
fn a_second_store_of_a_node_drops_the_values_whose_keys_move_away() {
    crate::seeds(0..3).run(async |sim| {
        let stores = Arc::new(Lock::new(Vec::new()));
        let made = Arc::clone(&stores);
        let pair = Pair::start(&sim, move |mut builder| {
            for name in ["kv", "second"] {
                let store = Store::default();
                made.lock().push(store.clone());
                builder = builder.service(name, handler(move |request| store.clone().serve(request)));
            }
            builder
        })
        .await;
        let stores = stores.lock().clone();
        for (number, store) in stores.into_iter().enumerate() {
            let node = if number < 2 { &pair.one } else { &pair.two };
            sim.spawn_on(number / 2, store.follow(node.clone()));
        }
        let key = pair.key_owned_by(&pair.two);
        let call = async |name: &'static str, command: Command, value: &[u8]| {
            pair.one.call(CallRequest::new(name, key.clone(), command.encode(value))).await.outcome
        };
        let found = Outcome::Ok(Bytes::from_static(&[FOUND, 1, 0, 0, 0, b'x']));
        for name in ["kv", "second"] {
            assert_eq!(call(name, Command::Put { ttl_s: None }, b"x").await, Outcome::Ok(Bytes::from_static(&[FOUND])));
            assert_eq!(call(name, Command::Get, b"").await, found);
        }
        for is_cordoned in [true, false] {
            let owner = if is_cordoned { id_of(&pair.one) } else { id_of(&pair.two) };
            pair.two.cordon(is_cordoned).await;
            sim.eventually("the key has moved", async || pair.one.owner(key.as_bytes()) == Ok(owner)).await;
            assert_eq!(call("kv", Command::Get, b"").await, found);
            assert_eq!(call("second", Command::Get, b"").await, Outcome::Ok(Bytes::from_static(&[ABSENT])));
        }
    });
}

#[test]
fn a_paused_member_does_not_delay_a_node_that_leaves() {
    crate::seeds(0..3).run(async |sim| {
        let pair = Pair::start(&sim, echoing).await;
        let response = pair.one.call(CallRequest::new("echo", pair.key_owned_by(&pair.two), "x")).await;
        assert_eq!(response.outcome, Outcome::Ok("x".into()));
        sim.pause(1);
        let left = tokio::time::timeout(Duration::from_secs(20), pair.one.leave(Duration::from_secs(600))).await;
        assert!(left.expect("the node does not wait for the paused member").is_over());
    });
}

#[test]
fn handlers_can_still_make_calls_while_their_node_leaves() {
    crate::seeds(0..3).run(async |sim| {
        let (started, mut starts) = mpsc::unbounded_channel();
        let leaver = Arc::new(OnceLock::<(Swimring, String)>::new());
        let held = Arc::clone(&leaver);
        let pair = Pair::start(&sim, move |builder| {
            let started = started.clone();
            let held = Arc::clone(&held);
            let outer = handler(move |_: Request| {
                let started = started.clone();
                let held = Arc::clone(&held);
                async move {
                    let (node, key) = held.get().expect("the node is set before the first call");
                    let _ = started.send(());
                    let since = Instant::now();
                    while since.elapsed() < Duration::from_secs(1) {
                        node.call(CallRequest::new("inner", key.clone(), "x"))
                            .await
                            .into_result()
                            .map_err(ServiceError::new)?;
                    }
                    Ok("done".into())
                }
            });
            builder.service("outer", outer).service("inner", handler(async |request: Request| Ok(request.body)))
        })
        .await;
        assert!(leaver.set((pair.two.clone(), pair.key_owned_by(&pair.one))).is_ok());
        let request = CallRequest::new("outer", pair.key_owned_by(&pair.two), "");
        let leaving = async {
            starts.recv().await.expect("the handler has started");
            pair.two.leave(Duration::from_secs(10)).await;
        };
        let (response, ()) = tokio::join!(pair.one.call(request), leaving);
        assert_eq!(response.outcome, Outcome::Ok("done".into()));
    });
}

#[test]
fn calls_fail_at_once_when_their_node_closes_while_dialling() {
    crate::seeds(0..3).run(async |sim| {
        let pair = Pair::start(&sim, echoing).await;
        let key = pair.key_owned_by(&pair.two);
        let one = pair.one.clone();
        // The owner disappears without a goodbye. The call has to dial it, and gets no answer.
        pair.two.close().await;
        let request = CallRequest::new("echo", key, "x").timeout(Duration::from_secs(300));
        // The call is polled first, so it is waiting when the node closes.
        let both = async { tokio::join!(biased; one.call(request), pair.one.close()) };
        let (response, ()) =
            tokio::time::timeout(Duration::from_secs(10), both).await.expect("the call ends when the node closes");
        assert!(matches!(response.outcome, Outcome::NotExecuted(_)), "{response:?}");
    });
}

/// A service that is never ready. Reports each call that polls it.
#[derive(Clone)]
struct NeverReadyService(mpsc::UnboundedSender<()>);

impl tower::Service<Request> for NeverReadyService {
    type Response = Bytes;
    type Error = ServiceError;
    type Future = std::future::Ready<Result<Bytes, ServiceError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ServiceError>> {
        let _ = self.0.send(());
        Poll::Pending
    }

    fn call(&mut self, _: Request) -> Self::Future {
        unreachable!("the service is never ready")
    }
}

#[test]
fn a_call_that_waits_for_a_busy_service_is_not_executed_when_the_node_closes() {
    crate::seeds(0..3).run(async |sim| {
        let (polled, mut polls) = mpsc::unbounded_channel();
        let pair = Pair::start(&sim, move |builder| builder.service("full", NeverReadyService(polled.clone()))).await;
        let request = CallRequest::new("full", pair.key_owned_by(&pair.one), "x").timeout(Duration::from_secs(300));
        let closes = async {
            polls.recv().await.expect("the call polls the service");
            pair.one.close().await;
        };
        let (response, ()) = tokio::join!(pair.one.call(request), closes);
        assert!(matches!(response.outcome, Outcome::NotExecuted(_)), "{response:?}");
    });
}

#[test]
fn no_call_fails_while_a_node_leaves_under_load() {
    crate::seeds(0..3).run(async |sim| {
        let pair = Pair::start(&sim, echoing).await;
        let left = pair.two.clone();
        let leaving = sim.spawn_on(1, async move { left.leave(Duration::from_secs(5)).await });
        let mut failures = Vec::new();
        let mut number = 0_u32;
        while !leaving.is_finished() || number < 1_000 {
            number += 1;
            // A call for a key of the caller takes no time.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let key = format!("k{number}");
            let response = pair.one.call(CallRequest::new("echo", key, "x")).await;
            if !matches!(response.outcome, Outcome::Ok(_)) {
                failures.push(response);
            }
        }

        assert!(failures.is_empty(), "{failures:?}");
    });
}

#[test]
fn no_request_to_the_gossip_thread_is_lost_in_a_burst() {
    crate::seeds(0..1).run(async |sim| {
        const CHANGES: u16 = 300;
        let node = Pair::start(&sim, echoing).await.one;
        let changes = (0..CHANGES).map(|_| node.update_profile(|profile| profile.weight += 1));
        futures_util::future::try_join_all(changes).await.unwrap();
        node.update_profile(|profile| assert_eq!(profile.weight, 1 + CHANGES)).await.unwrap();
    });
}
