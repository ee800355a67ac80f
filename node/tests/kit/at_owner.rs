//! An axum router whose requests run at the owners of their keys, while nodes crash, pause, leave and are cut off.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::any;
use bytes::Bytes;
use futures_util::{FutureExt, SinkExt, StreamExt, stream};
use hyper::{Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use swimring::router::{AtOwner, KeyFrom};
use swimring::test_kit::Sim;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tower::ServiceExt;

use self::app::{Cluster, FLOOD_MESSAGES, close_code, request};
use crate::key_of;

pub(super) mod app;
mod transparency;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_request_runs_at_the_owner_of_its_key_or_without_one_where_it_arrives() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 3).await;
        for entry in 0..3 {
            for owner in 0..3 {
                let path = format!("/name/{}", key_of(&sim, owner));
                assert_eq!(cluster.ask(entry, "POST", &path).await.text(), format!("n{owner}"));
                assert_eq!(cluster.ask(entry, "HEAD", &path).await.headers["content-length"], "2");
            }
            assert_eq!(cluster.ask(entry, "GET", "/name").await.text(), format!("n{entry}"));
        }
        assert!(!cluster.ask(0, "HEAD", "/events/k").await.headers.contains_key("content-length"));
        assert_eq!(cluster.ask(0, "GET", "/fence").await.status, 500, "it has no key");
        assert_eq!(cluster.ask(0, "GET", &format!("/name/{}", "k".repeat(1_024))).await.status, 200);
        let too_long = cluster.ask(0, "GET", &format!("/name/{}", "k".repeat(1_025))).await;
        assert_eq!(too_long.outcome(), (400, "not_executed"));
    });
}

#[test]
fn after_a_crash_only_requests_that_have_not_run_or_may_run_twice_go_to_the_next_owner() {
    crate::seeds(0..2).run(async |sim| {
        let cluster = Cluster::start(&sim, 3).await;
        let key = key_of(&sim, 2);
        let running_post = cluster.ask(0, "POST", &format!("/slow/{key}?running-post"));
        let running_get = cluster.ask(0, "GET", &format!("/slow/{key}?running-get"));
        sim.eventually("both handlers run", async || cluster.runs().len() == 2).await;
        sim.kill(2).await;
        let killed_at = sim.elapsed();
        let later_post = cluster.ask(0, "POST", &format!("/slow/{key}?later-post"));

        assert_eq!(running_post.await.outcome(), (502, "unknown"));
        assert!(sim.elapsed() - killed_at < 10 * SECOND);
        let next = running_get.await.text();
        assert_eq!(later_post.await.text(), next);
        assert_eq!(cluster.runs_of("running-post"), ["n2"]);
        assert_eq!(cluster.runs_of("running-get"), ["n2", &next]);
        assert_eq!(cluster.runs_of("later-post"), [next]);
    });
}

#[test]
fn a_handler_that_panics_runs_once_and_its_panic_reaches_the_outer_layers() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let key = key_of(&sim, 1);
        for entry in [0, 1] {
            let running = cluster.app(entry).oneshot(request("DELETE", &format!("/panic/{key}?{entry}")));
            let panic = AssertUnwindSafe(running).catch_unwind().await.unwrap_err();
            assert_eq!(panic.downcast_ref::<String>().unwrap(), "a bug");
            assert_eq!(cluster.runs_of(&entry.to_string()), ["n1"]);
        }
        let socket = tokio_tungstenite::client_async(format!("ws://app.test/panic/{key}?socket"), cluster.connect(0));
        assert!(socket.await.is_err());
        assert_eq!(cluster.runs_of("socket"), ["n1"]);
        assert_eq!(cluster.ask(0, "POST", &format!("/name/{key}")).await.text(), "n1");
    });
}

#[test]
fn each_request_runs_once_in_a_rolling_deploy_on_a_lossy_network() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 3).await;
        sim.lose(0.01);
        let is_over = AtomicBool::new(false);
        let deploy = async {
            for number in [1, 2] {
                sleep(SECOND).await;
                sim.leave(number).await;
                sim.restart(number).await;
                sim.settled().await;
            }
            is_over.store(true, Relaxed);
        };
        let load = async {
            let mut answers = Vec::new();
            while !is_over.load(Relaxed) {
                answers.push(cluster.ask(0, "POST", &format!("/slow/k{0}?{0}", answers.len())));
                sleep(SECOND / 50).await;
            }
            answers
        };
        let ((), answers) = tokio::join!(deploy, load);
        assert!(answers.len() > 100);
        for (number, answer) in answers.into_iter().enumerate() {
            let owner = answer.await.text();
            assert_eq!(cluster.runs_of(&number.to_string()), [owner]);
        }
    });
}

#[test]
fn a_node_that_leaves_finishes_what_it_has_forwarded_and_takes_no_more() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let path = format!("/slow/{}?post", key_of(&sim, 1));
        let running = cluster.ask(0, "POST", &path);
        sim.eventually("the handler runs", async || cluster.runs().len() == 1).await;
        let node = sim.node(0);
        let leaving = sim.spawn_on(0, async move { node.leave(30 * SECOND).await });
        sleep(SECOND * 3 / 4).await;
        assert_eq!(cluster.ask(0, "POST", &path).await.outcome(), (503, "not_executed"));
        assert_eq!(running.await.text(), "n1");
        assert!(leaving.await.unwrap().is_over());
    });
}

#[test]
fn a_node_that_leaves_forwards_requests_for_as_long_as_it_serves_some() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let elsewhere = format!("/name/{}", key_of(&sim, 1));
        let served = cluster.ask(1, "GET", &format!("/download/{}", key_of(&sim, 0)));
        sleep(SECOND).await;
        let node = sim.node(0);
        sim.spawn_on(0, async move { node.leave(60 * SECOND).await });
        sleep(5 * SECOND).await;
        assert_eq!(cluster.ask(0, "POST", &elsewhere).await.text(), "n1");
        assert_eq!(served.await.text(), "begun, ended");
    });
}

#[test]
fn a_download_outlasts_the_move_of_its_key() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let path = format!("/download/{}", key_of(&sim, 1));
        let downloads = [0, 1].map(|entry| cluster.ask(entry, "GET", &path));
        sleep(SECOND).await;
        sim.node(1).cordon(true).await;
        for download in downloads {
            assert_eq!(download.await.text(), "begun, ended");
        }
    });
}

#[test]
fn a_request_takes_one_round_trip_unless_it_must_not_run_twice_and_its_owner_has_been_silent() {
    crate::seeds([0]).run(async |sim| {
        const ONE_WAY: Duration = Duration::from_millis(20);
        // From the start, because QUIC takes a sudden rise for loss, and slows down.
        sim.latency(ONE_WAY..ONE_WAY);
        let cluster = Cluster::start(&sim, 2).await;
        let path = format!("/name/{}", key_of(&sim, 1));
        let round_trips = async |method| {
            let began = sim.elapsed();
            cluster.ask(0, method, &path).await.text();
            (sim.elapsed() - began).as_millis() / (2 * ONE_WAY).as_millis()
        };
        // A new connection exchanges its limits first.
        round_trips("GET").await;
        sleep(SECOND).await;
        round_trips("GET").await;
        assert_eq!(round_trips("POST").await, 1);
        sleep(SECOND).await;
        assert_eq!(round_trips("GET").await, 1);
        sleep(SECOND).await;
        assert_eq!(round_trips("POST").await, 2);
    });
}

#[test]
fn a_gateway_forwards_all_paths_or_those_of_its_routes_and_none_passes_by_its_route_layers() {
    crate::seeds([0]).run(async |sim| {
        let _cluster = Cluster::start(&sim, 1).await;
        let node = sim.start(1, |builder| builder.services_only()).await.remove(0);
        let gateway = |router| AtOwner::new("app", KeyFrom::path_segment(2)).wrap(&node, router);
        let status = async |app: Router, path| app.oneshot(request("GET", path)).await.unwrap().status();
        let login = axum::middleware::from_fn(transparency::login);

        assert_eq!(status(gateway(Router::new()), "/name/k").await, 200);
        assert_eq!(status(gateway(Router::new()).route_layer(login.clone()), "/name/k").await, 401);
        let with_routes = gateway(Router::new().route("/name/{key}", any(())));
        assert_eq!(status(with_routes.clone(), "/name/k").await, 200);
        assert_eq!(status(with_routes.route_layer(login), "/fence/k").await, 404, "only the owner has that route");
    });
}

/// Sends a request from a node that owns no keys to one that wraps its router after `delay`. Returns the status.
async fn ask_before_wrap(sim: Sim, delay: Duration) -> u16 {
    let service = Arc::new(AtOwner::new("app", KeyFrom::path_segment(2)));
    let registered = Arc::clone(&service);
    let late = sim.start(1, move |builder| builder.http_service(&registered)).await.remove(0);
    let cluster = Cluster::start_with(&sim, 1, |builder| builder.weight(0)).await;
    let answer = cluster.ask(1, "POST", "/name/k");
    sleep(delay).await;
    _ = service.wrap(&late, Router::new().fallback(any("late")));
    answer.await.status
}

#[test]
fn a_request_waits_ten_seconds_for_an_owner_that_has_not_wrapped_its_router() {
    crate::seeds([0]).run(async |sim| assert_eq!(ask_before_wrap(sim, 9 * SECOND).await, 200));
    crate::seeds([0]).run(async |sim| assert_eq!(ask_before_wrap(sim, 11 * SECOND).await, 503));
}

#[test]
fn a_paused_owner_serves_nothing_under_its_old_fence() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 3).await;
        let path = format!("/fence/{}", key_of(&sim, 2));
        let fence_at = async |entry| cluster.ask(entry, "POST", &path).await.text().parse::<u64>().unwrap();
        // The fence of the last join may still be on its way.
        sleep(SECOND).await;
        let before = fence_at(0).await;
        assert_eq!(fence_at(2).await, before);
        sim.pause(2);
        sim.settled().await;
        let meanwhile = fence_at(0).await;
        assert!(meanwhile > before);

        // This request is the first thing that the node does when it resumes.
        let resumed = cluster.ask(2, "POST", &path);
        sim.resume(2);
        assert!(resumed.await.text().parse::<u64>().unwrap() >= meanwhile);
    });
}

#[test]
fn the_minority_of_a_partition_runs_no_request_with_a_key() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start_with(&sim, 3, |builder| builder.majority(3)).await;
        let path = format!("/name/{}", key_of(&sim, 2));
        sim.partition(&[0, 1], &[2]);
        sim.settled().await;
        assert_eq!(cluster.ask(2, "POST", &path).await.outcome(), (503, "not_executed"));
        assert_eq!(cluster.ask(2, "GET", "/name").await.text(), "n2");
        assert_ne!(cluster.ask(0, "POST", &path).await.text(), "n2");
    });
}

#[test]
fn a_client_that_goes_away_cancels_its_handler() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let key = key_of(&sim, 1);
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let mut waiting = request("POST", &format!("http://app.test/moved/{key}"));
            *waiting.version_mut() = version;
            let mut answer = Box::pin(cluster.app(0).oneshot(waiting));
            assert!(timeout(SECOND, &mut answer).await.is_err());
            assert_eq!(cluster.waiting(), 1);
            drop(answer);
            sim.eventually("the handler is dropped", async || cluster.waiting() == 0).await;
        }
        let events = cluster.app(0).oneshot(request("GET", &format!("/events/{key}"))).await;
        sleep(SECOND).await;
        assert_eq!(cluster.waiting(), 1);
        drop(events);
        sim.eventually("the body is dropped", async || cluster.waiting() == 0).await;
    });
}

#[test]
fn a_handler_learns_that_its_key_has_moved() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let path = format!("/moved/{}", key_of(&sim, 1));
        let answers = [cluster.ask(0, "POST", &path), cluster.ask(1, "POST", &path)];
        sleep(10 * SECOND).await;
        assert_eq!(cluster.waiting(), 2);
        sim.node(1).cordon(true).await;
        for answer in answers {
            assert_eq!(answer.await.text(), "moved");
        }
    });
}

#[test]
fn a_quiet_websocket_stays_open_and_an_upload_outlasts_the_move_of_its_key() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let key = key_of(&sim, 1);
        let mut socket = cluster.websocket(0, &key).await;
        let pieces = stream::iter([0, 400]).then(async |pause| {
            sleep(pause * SECOND).await;
            Ok::<_, std::io::Error>(Bytes::from_static(b"piece"))
        });
        let upload = Request::put(format!("/echo/{key}")).body(Body::from_stream(pieces)).unwrap();
        let answer = cluster.send(0, upload);
        sleep(330 * SECOND).await;
        socket.send("ping".into()).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::from("n1: ping"));
        sim.node(1).cordon(true).await;
        assert_eq!(answer.await.text(), "piecepiece");
    });
}

#[test]
fn an_upload_that_breaks_off_never_looks_complete() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let pieces = stream::iter([Ok("piece"), Err("the client has gone")]).then(async |piece| {
            sleep(SECOND).await;
            piece
        });
        let upload = Request::put(format!("/echo/{}", key_of(&sim, 1))).body(Body::from_stream(pieces)).unwrap();
        assert_eq!(cluster.send(0, upload).await.status, 400);
        sleep(SECOND).await;
        assert!(cluster.runs().is_empty());
    });
}

#[test]
fn a_slow_client_gets_the_last_messages_and_the_close_code_of_the_handler() {
    crate::seeds([0]).twice().run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        for entry in [0, 1] {
            let mut socket = cluster.websocket(entry, &key_of(&sim, 1)).await;
            socket.send("flood".into()).await.unwrap();
            for _ in 0..FLOOD_MESSAGES {
                sleep(SECOND / 100).await;
                assert!(socket.next().await.unwrap().unwrap().is_binary());
            }
            assert_eq!(close_code(&mut socket).await, 4_000);
        }
    });
}

#[test]
fn a_websocket_of_http2_reaches_the_owner_and_closes_when_its_key_moves() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 2).await;
        let io = TokioIo::new(cluster.connect(0));
        let (mut client, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        let connect = Request::connect(format!("http://app.test/socket/{}", key_of(&sim, 1)))
            .extension(hyper::ext::Protocol::from_static("websocket"))
            .header("sec-websocket-version", "13");
        let response = client.send_request(connect.body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200);
        let io = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        let mut socket = WebSocketStream::from_raw_socket(io, Role::Client, None).await;
        socket.send("ping".into()).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::from("n1: ping"));
        sim.node(1).cordon(true).await;
        assert_eq!(close_code(&mut socket).await, 1_012);
    });
}

#[test]
fn event_streams_end_between_two_events_when_their_key_moves_or_their_server_stops() {
    crate::seeds([0]).run(async |sim| {
        let cluster = Cluster::start(&sim, 3).await;
        let mut answers = Vec::new();
        // Local and forwarded, for each of the two reasons.
        for (entry, owner) in [(2, 2), (1, 2), (0, 0), (0, 1)] {
            answers.push(cluster.ask(entry, "GET", &format!("/events/{}", key_of(&sim, owner))));
        }
        sleep(SECOND).await;
        assert_eq!(cluster.waiting(), 4);
        sim.node(2).cordon(true).await;
        sleep(SECOND).await;
        assert_eq!(cluster.waiting(), 2);
        cluster.end_streams(0);
        for answer in answers {
            assert_eq!(answer.await.text(), "data: hello\n\n");
        }
    });
}
