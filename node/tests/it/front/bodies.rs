//! Slow, empty, refused and broken bodies, and other needs of old clients and servers.

use std::io::{ErrorKind, Read, Write};

use super::app::{HOLD, Held};
use super::http2::{DATA, HEADERS, HELD_POST, PREFACE, SETTINGS, frame};
use super::{Site, ask, head, hold, send};

#[test]
fn a_small_form_occupies_no_instance_until_it_has_arrived() {
    let site = Site::near_and_far(&["--app-max-requests", "1"]);
    let form = "content-type: application/x-www-form-urlencoded";
    for proxy in &site.nodes {
        for (length, first, rest) in
            [("content-length: 4", "mi", "lk"), ("transfer-encoding: chunked", "2\r\nmi\r\n", "2\r\nlk\r\n0\r\n\r\n")]
        {
            let mut slow = send(proxy, head("POST /", &[form, length]) + first);
            for _ in 0..3 {
                assert_eq!(ask(proxy, "GET /", &[]).instance(), "a");
            }
            slow.send(rest);
            assert_eq!(slow.message().body, b"milk");
            assert_eq!(site.apps[0].last_seen().header("content-length"), Some("4"));
        }
    }
}

#[test]
fn an_empty_post_arrives_with_a_length() {
    let site = Site::new(1, &[]);
    let over_http2 = |frames: &[u8]| [PREFACE.as_bytes(), &frame(SETTINGS, 0, 0, b""), frames].concat();
    for request in [
        head("POST /", &[HOLD]).into_bytes(),
        over_http2(&frame(HEADERS, 5, 1, HELD_POST)),
        over_http2(&[frame(HEADERS, 4, 1, HELD_POST), frame(DATA, 1, 1, b"")].concat()),
    ] {
        let _client = send(&site.nodes[0], request);
        let Held { request, .. } = site.apps[0].held();
        assert_eq!(request.header("content-length"), Some("0"));
        assert_eq!(request.header("transfer-encoding"), None);
    }
}

#[test]
fn a_refusal_reaches_a_client_that_is_still_sending() {
    let site = Site::near_and_far(&[]);
    let body = vec![0; 5 << 20];
    for proxy in site.nodes.iter().cycle().take(20) {
        let (mut client, mut held) =
            hold(proxy, &site.apps[0], "POST /", &[&format!("content-length: {}", body.len())]);
        let mut sending = client.stream().try_clone().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| sending.write_all(&body));
            held.wire.bytes(1).unwrap();
            held.wire.send("HTTP/1.1 413 Too Large\r\nconnection: close\r\ncontent-length: 2\r\n\r\nno");
            drop(held);
            assert_eq!(client.message().body, b"no");
            drop(client);
        });
    }
}

#[test]
fn a_client_with_http_1_0_can_tell_a_broken_answer_from_a_complete_one() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        for (last, end) in [("0\r\n\r\n", Ok(())), ("", Err(ErrorKind::ConnectionReset))] {
            let mut client = send(proxy, format!("GET / HTTP/1.0\r\n{HOLD}\r\n\r\n"));
            let mut held = site.apps[0].held();
            held.wire.send("HTTP/1.1 200 OK\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n4\r\nhalf\r\n");
            client.head().unwrap();
            held.wire.send(last);
            drop(held);
            let read = client.stream().read_to_end(&mut Vec::new());
            assert_eq!(read.map(drop).map_err(|problem| problem.kind()), end);
        }
    }
}

#[test]
fn header_names_keep_their_letter_case() {
    let site = Site::near_and_far(&[]);
    let mut client = send(&site.nodes[1], head("GET /", &["SOAPAction: a", "x-add: X-Auth-TOKEN: b"]));
    assert!(client.message().names.contains(&"X-Auth-TOKEN".into()));
    assert!(site.apps[0].last_seen().names.contains(&"SOAPAction".into()));
}
