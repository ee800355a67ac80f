//! WebSockets, event streams and large bodies, and how they end when their key moves or a node leaves.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use rustix::process::Signal;

use super::app::{App, DONE, Held};
use super::{Site, ask, head, hold, send};
use crate::harness::http::Wire;
use crate::harness::{Node, TIMEOUT, wait_until};

const UPGRADE: [&str; 3] = ["connection: keep-alive, Upgrade", "upgrade: WebSocket", "sec-websocket-key: a2V5"];
/// A close frame with the code 1012.
const RESTART: [u8; 4] = [0x88, 2, 0x03, 0xf4];

/// The two ends of a stream through the proxy.
struct Ends {
    client: Wire,
    app: Wire,
}

fn open_websocket(proxy: &Node, app: &App, line: &str) -> Ends {
    let (mut client, Held { request, mut wire }) = hold(proxy, app, line, &UPGRADE);
    assert_eq!(request.header("upgrade"), Some("websocket"));
    assert_eq!(request.header("sec-websocket-key"), Some("a2V5"));
    // The first frame arrives together with the head.
    let headers = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: b2s=";
    wire.send([format!("HTTP/1.1 101 Switching Protocols\r\n{headers}\r\n\r\n").as_bytes(), b"\x81\x02hi"].concat());
    let answer = client.head().expect("the proxy answers");
    assert_eq!(answer.status, 101);
    assert_eq!(answer.header("sec-websocket-accept"), Some("b2s="));
    assert_eq!(answer.header("connection"), Some("upgrade"));
    assert_eq!(answer.header("upgrade"), Some("websocket"));
    assert_eq!(client.bytes(4), Some(b"\x81\x02hi".into()));
    Ends { client, app: wire }
}

fn open_events(proxy: &Node, app: &App, line: &str) -> Ends {
    let (mut client, Held { mut wire, .. }) = hold(proxy, app, line, &[]);
    wire.send("HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n");
    assert_eq!(client.head().map(|answer| answer.status), Some(200));
    Ends { client, app: wire }
}

#[track_caller]
fn pass_event(Ends { client, app }: &mut Ends, event: &str) {
    app.send_chunk(event);
    assert_eq!(client.chunk(), Some(event.into()));
}

/// The client is told to connect again, and its answer tells the application.
#[track_caller]
fn expect_restart(Ends { mut client, mut app }: Ends) {
    assert_eq!(client.bytes(4), Some(RESTART.into()));
    let reply = [0x88, 0x82, 0, 0, 0, 0, 0x03, 0xf4];
    client.send(reply);
    assert_eq!(app.bytes(reply.len()), Some(reply.into()));
    app.send(RESTART);
    drop(app);
    assert!(client.ends());
}

#[track_caller]
fn expect_clean_end(Ends { mut client, mut app }: Ends) {
    assert_eq!(client.chunk(), Some(Vec::new()));
    assert!(app.ends());
}

/// A pattern of bytes that reveals shifted or lost pieces.
fn pattern(count: usize) -> Vec<u8> {
    let mut bytes = (0..251).collect::<Vec<u8>>().repeat(count / 251 + 1);
    bytes.truncate(count);
    bytes
}

#[test]
fn the_bytes_of_a_websocket_pass_unchanged_until_either_end_closes() {
    let site = Site::near_and_far(&[]);
    let frame = [&[0x82, 126, 0x80, 0][..], &pattern(0x8000)].concat();
    for proxy in &site.nodes {
        let Ends { mut client, mut app } = open_websocket(proxy, &site.apps[0], "GET /");
        for _ in 0..4 {
            client.send(&frame);
            assert!(app.bytes(frame.len()).unwrap() == frame);
            app.send(&frame);
            assert!(client.bytes(frame.len()).unwrap() == frame);
        }
        client.send("last");
        drop(client);
        assert_eq!(app.rest(), "last");

        let Ends { mut client, mut app } = open_websocket(proxy, &site.apps[0], "GET /");
        app.send("last");
        drop(app);
        assert_eq!(client.rest(), "last");
    }
}

#[test]
fn hundreds_of_websockets_cross_one_hop_at_once() {
    let site = Site::near_and_far(&[]);
    let sockets: Vec<Ends> = (0..200).map(|_| open_websocket(&site.nodes[1], &site.apps[0], "GET /")).collect();
    for (number, Ends { mut client, mut app }) in (0..).zip(sockets) {
        client.send([number]);
        assert_eq!(app.bytes(1).unwrap(), [number]);
    }
}

#[test]
fn a_connection_stays_http_unless_client_and_application_agree_on_a_websocket() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        let mut client = send(proxy, head("GET /", &UPGRADE) + &head("GET /next", &["x-real-ip: 192.0.2.7"]));
        assert_eq!(client.message().instance(), "a");
        assert_eq!(client.message().instance(), "a");
        assert_eq!(site.apps[0].last_seen().header("x-real-ip"), None);

        let (mut client, mut held) = hold(proxy, &site.apps[0], "GET /", &[]);
        held.wire.send("HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n");
        assert_eq!(client.message().outcome(), (502, "unknown"));
    }
}

#[test]
fn events_arrive_one_by_one() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        let mut ends = open_events(proxy, &site.apps[0], "GET /");
        for number in 0..100 {
            pass_event(&mut ends, &format!("data: {number}\n\n"));
        }
        ends.app.send_chunk("");
        assert_eq!(ends.client.chunk(), Some(Vec::new()));
    }
}

#[test]
fn a_large_body_goes_up_and_down() {
    let site = Site::near_and_far(&[]);
    let body = pattern(16 << 20);
    for proxy in &site.nodes {
        let mut client = send(proxy, head("POST /", &[&format!("content-length: {}", body.len())]));
        client.send(&body);
        assert!(client.message().body == body);
    }
}

#[test]
fn when_a_key_moves_its_streams_end_after_the_present_frame_or_event_and_others_go_on() {
    /// `socket` is in the middle of a frame, and `events` in the middle of an event.
    struct Streams {
        idle_socket: Ends,
        idle_events: Ends,
        socket: Ends,
        events: Ends,
    }

    let site = Site::new(2, &["--key", "path:1"]);
    let line = format!("GET /{}", site.key_of("b"));
    let app = &site.apps[1];
    let mut unmoved = open_events(&site.nodes[1], &site.apps[0], &format!("GET /{}", site.key_of("a")));
    let open = |proxy| {
        let mut socket = open_websocket(proxy, app, &line);
        let mut events = open_events(proxy, app, &line);
        socket.app.send(b"\x81\x04ha");
        assert_eq!(socket.client.bytes(4).unwrap(), b"\x81\x04ha");
        pass_event(&mut events, "data: ha");
        Streams {
            idle_socket: open_websocket(proxy, app, &line),
            idle_events: open_events(proxy, app, &line),
            socket,
            events,
        }
    };
    let streams: Vec<_> = site.nodes.iter().map(open).collect();

    let expect_ends = |Streams { idle_socket, idle_events, mut socket, mut events }| {
        expect_restart(idle_socket);
        expect_clean_end(idle_events);
        socket.app.send(b"lf\x81\x04late");
        assert_eq!(socket.client.bytes(2).unwrap(), b"lf");
        expect_restart(socket);
        pass_event(&mut events, "lf\n\n");
        expect_clean_end(events);
    };
    // A client has only two seconds to answer a close frame, so it waits neither for the command nor for the other
    // proxy.
    std::thread::scope(|scope| {
        for of_proxy in streams {
            scope.spawn(move || expect_ends(of_proxy));
        }
        assert!(site.nodes[1].run(&["cordon"]).status.success());
    });
    for proxy in &site.nodes {
        assert_eq!(ask(proxy, &line, &[]).instance(), "a");
    }
    pass_event(&mut unmoved, "data: still here\n\n");
}

#[test]
fn streams_end_gracefully_when_their_proxy_or_their_instance_leaves() {
    for leaving in [0, 1] {
        let mut site = Site::near_and_far(&[]);
        let proxy = &site.nodes[1];
        let app = &site.apps[0];
        let socket = open_websocket(proxy, app, "GET /");
        let events = open_events(proxy, app, "GET /");
        site.nodes[leaving].signal(Signal::TERM);
        expect_restart(socket);
        expect_clean_end(events);
        assert_eq!(site.nodes[leaving].wait_for_exit(), Some(0));
    }
}

#[test]
fn events_that_answer_a_post_may_finish_when_their_instance_leaves() {
    let site = Site::new(1, &[]);
    let proxy = &site.nodes[0];
    let app = &site.apps[0];
    let mut result = open_events(proxy, app, "POST /");
    let subscription = open_events(proxy, app, "GET /");
    proxy.signal(Signal::TERM);
    expect_clean_end(subscription);
    pass_event(&mut result, "data: the rest\n\n");
    pass_event(&mut result, "data: the end\n\n");
}

#[test]
fn a_node_that_leaves_under_load_costs_no_error_and_says_when_its_application_may_end() {
    let mut site = Site::new(2, &["--key", "path:1"]);
    let line = format!("POST /{}", site.key_of("b"));
    let proxy = site.nodes[0].front.clone().unwrap();
    let running: Vec<_> = site.nodes.iter().map(|proxy| hold(proxy, &site.apps[1], &line, &[])).collect();
    let is_over = AtomicBool::new(false);
    let answered = AtomicUsize::new(0);
    let load = || {
        let mut client = Wire::connect(&proxy);
        let begun = std::time::Instant::now();
        while !is_over.load(Relaxed) && begun.elapsed() < TIMEOUT {
            client.send(head(&line, &["content-length: 4"]) + "milk");
            assert_eq!(client.message().outcome(), (200, ""));
            answered.fetch_add(1, Relaxed);
        }
    };
    let wait_for_load = || {
        let before = answered.load(Relaxed);
        wait_until("more answers", || answered.load(Relaxed) > before + 50);
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            _ = scope.spawn(load);
        }
        wait_for_load();
        site.nodes[1].signal(Signal::TERM);
        site.wait_for_health("b", "leaving");
        for ((mut client, mut held), connection) in running.into_iter().zip([None, Some("close")]) {
            wait_for_load();
            assert!(!site.nodes[1].log().contains("app_drained"));
            held.wire.send(DONE);
            let answer = client.message();
            assert_eq!(&answer.body[..], b"done");
            assert_eq!(answer.header("connection"), connection);
        }
        site.nodes[1].wait_for_log("has finished its requests, and may end");
        let seen_by_b = site.apps[1].seen().len();
        assert_eq!(site.nodes[1].wait_for_exit(), Some(0));
        wait_for_load();
        is_over.store(true, Relaxed);
        assert_eq!(site.apps[1].seen().len(), seen_by_b);
    });
    assert_eq!(site.apps[0].seen().len() + site.apps[1].seen().len(), answered.into_inner() + 2, "none has run twice");
}

#[test]
fn a_request_that_never_ends_keeps_a_node_only_for_the_time_to_drain() {
    let mut site = Site::new(1, &["--drain", "1"]);
    let (mut client, mut held) = hold(&site.nodes[0], &site.apps[0], "GET /", &[]);
    held.wire.send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n");
    let answer = client.head().unwrap();
    site.nodes[0].signal(Signal::TERM);
    assert!(client.complete(answer).is_none());
    assert_eq!(site.nodes[0].wait_for_exit(), Some(0));
    assert!(site.nodes[0].log().contains("app_drained"));
}

#[test]
fn websockets_and_event_streams_leave_room_for_requests_and_status_names_the_limit() {
    for proxy in [0, 1] {
        let site = Site::near_and_far(&["--app-max-requests", "8"]);
        let proxy = &site.nodes[proxy];
        let app = &site.apps[0];
        let mut sockets: Vec<Ends> = (0..7).map(|_| open_websocket(proxy, app, "GET /")).collect();
        let waiting = [&UPGRADE[..], &["accept: text/event-stream"]].map(|headers| send(proxy, head("GET /", headers)));
        let status = proxy.stdout(&["status"]);
        assert!(status.contains("at a is nearly full") && status.contains("--app-max-requests"), "{status}");
        assert_eq!(app.seen().len(), sockets.len());
        assert_eq!(ask(proxy, "GET /", &[]).instance(), "a");

        sockets.clear();
        for mut client in waiting {
            assert_eq!(client.message().instance(), "a");
        }
    }
}
