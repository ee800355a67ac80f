//! Which requests the proxy takes. These tests cover the 33 cases of h1spec, and the requests that servers disagree
//! about.

use std::io::ErrorKind;
use std::time::Duration;

use super::http2::{PREFACE, SETTINGS, frame};
use super::{Site, ask, head, send};
use crate::harness::text;

#[test]
fn a_head_that_stops_at_any_byte_is_answered_once_the_rest_arrives() {
    let site = Site::new(1, &[]);
    let request = head("GET /cart", &[]);
    let mut clients: Vec<_> = (1..request.len()).map(|at| (send(&site.nodes[0], &request[..at]), at)).collect();
    assert_eq!(ask(&site.nodes[0], "GET /whole", &[]).instance(), "a");
    assert_eq!(site.apps[0].seen().len(), 1);
    for (client, at) in &mut clients {
        let stream = client.stream();
        let patience = stream.read_timeout().unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        assert_eq!(stream.peek(&mut [0]).map_err(|problem| problem.kind()), Err(ErrorKind::WouldBlock), "after {at}");
        stream.set_read_timeout(patience).unwrap();
        client.send(&request[*at..]);
        assert_eq!(client.message().instance(), "a", "after {at}");
    }
}

#[test]
fn valid_requests_pass_however_unusual_they_are() {
    let site = Site::near_and_far(&[]);
    let cases = [
        (head("GET /", &[]), ""),
        (head("GET /", &["Expect: 100-continue"]), ""),
        ("GET / HTTP/1.1\r\nHOst:\tshop.test\r\nnothing:\r\n\r\n".into(), ""),
        (head("GET /", &["X-Blank: "]), ""),
        (head("OPTIONS *", &[]), ""),
        (head("POST /", &["Content-Length: 4"]) + "milk", "milk"),
        (head("GET /", &["Content-Length: 4"]) + "milk", "milk"),
        (head("POST /", &["Transfer-Encoding: chunked"]) + "b\r\nmilk, bread\r\n0\r\n\r\n", "milk, bread"),
        (head("GET /", &["TRANSFER-encoding: Chunked"]) + "1;a=b\r\n\n\r\n2\r\nab\r\n0\r\n\r\n", "\nab"),
    ];
    for proxy in &site.nodes {
        let mut pipelined = send(proxy, cases.iter().map(|(request, _)| request.as_str()).collect::<String>());
        for (request, body) in &cases {
            for answer in [send(proxy, request).message(), pipelined.message()] {
                assert_eq!(answer.instance(), "a", "{request:?}");
                assert_eq!(&*text(&answer.body), *body, "{request:?}");
            }
        }
    }
}

/// Requests that are malformed, or that servers would read in different ways.
fn flawed_requests() -> Vec<String> {
    let with_headers: [&[&str]; 16] = [
        &["X-List[]: 1"],
        &["X-Bell: ring\x07"],
        &["\rX-After-Return: 1"],
        &["Host: other.test"],
        &["Content-Length: -7"],
        &["Content-Length: -99999999999999999999999999"],
        &["Content-Length: seven"],
        &["Content-Length: +5"],
        &["Content-Length: 5", "Content-Length: 6"],
        &["Content-Length: 5", "Transfer-Encoding: chunked"],
        &["transfer-ENCODING: chunked", "CONTENT-length: 5"],
        &["Transfer-Encoding: chunked, identity"],
        &["Transfer-Encoding: gzip, chunked"],
        &["X-Folded: one", " two"],
        &["Content-Length : 5"],
        &["X-One: 1\nX-Two: 2"],
    ];
    let whole = [
        "GET /flawed \r\n\r\n",
        "GET /flawed HTTP/7.3\r\nHost: shop.test\r\n\r\n",
        "some wordsGET /flawed HTTP/1.1\r\nHost: shop.test\r\n\r\n",
        "GET /flawed HTTP/1.1\r\n\r\n",
        "GET /flawed HTTP/1.1\r\nContent-Length: 5\r\n\r\n",
        "GET /flawed HTTP/1.1\r\nHost: user@shop.test\r\n\r\n",
        "GET /flawed HTTP/1.1\nHost: shop.test\n\n",
        "GET /flawed HTTP/1.1\r\nHost: shop.test\r\n\n",
        "POST /flawed HTTP/1.0\r\nHost: shop.test\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    ];
    let with_headers = with_headers.iter().map(|headers| head("POST /flawed", headers) + "0\r\n\r\n");
    with_headers.chain(whole.map(String::from)).collect()
}

#[test]
fn a_flawed_request_is_refused_and_nothing_from_it_on_reaches_the_application() {
    let site = Site::new(1, &[]);
    let good = head("POST /good", &["content-length: 2"]) + "\n\n";
    let smuggled = head("GET /smuggled", &[]);
    for request in flawed_requests() {
        let first = send(&site.nodes[0], format!("{request}{smuggled}"));
        let mut pipelined = send(&site.nodes[0], format!("{good}{request}{smuggled}"));
        let mut second = send(&site.nodes[0], &good);
        assert_eq!(pipelined.message().instance(), "a", "{request:?}");
        assert_eq!(second.message().instance(), "a", "{request:?}");
        second.send(format!("{request}{smuggled}"));
        for mut client in [first, pipelined, second] {
            assert_eq!(client.message().status, 400, "{request:?}");
            assert_eq!(client.rest(), "", "{request:?}");
        }
    }
    assert_eq!(ask(&site.nodes[0], "CONNECT shop.test:443", &[]).outcome(), (501, "not_executed"));
    assert_eq!(site.apps[0].seen().iter().find(|seen| seen.line != "POST /good HTTP/1.1").map(|seen| &seen.line), None);
}

#[test]
fn a_head_of_60_kib_crosses_a_hop_and_the_sender_of_a_longer_one_can_read_why_not() {
    let site = Site::near_and_far(&[]);
    let value = "x".repeat(60 << 10);
    let answer = ask(&site.nodes[1], "GET /", &[&format!("x-add: x-long: {value}")]);
    assert!(answer.header("x-long") == Some(&value), "{}", answer.line);
    let ask_with_cookie = |bytes| ask(&site.nodes[1], "GET /", &[&format!("cookie: {}", "x".repeat(bytes))]);
    let long = ask_with_cookie(70 << 10);
    let huge = ask_with_cookie(1_000_000);
    assert_eq!(long.outcome(), (431, "not_executed"));
    assert_eq!(huge.status, 431);
    assert!(text(&long.body).contains("64 KiB"));
    assert_eq!(site.apps[0].seen().len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_head_that_never_ends_gets_408_but_an_unused_connection_with_http2_stays_open() {
    let site = Site::new(1, &[]);
    let mut unused = send(&site.nodes[0], [PREFACE.as_bytes(), &frame(SETTINGS, 0, 0, b"")].concat());
    assert!(!unused.ends());
    let too_long = format!("GET / HTTP/1.1\r\ncookie: {}", "x".repeat(70 << 10));
    for mut client in ["GET / HTTP/1.1\r\nho", "GET / HTTP/1.1\nho", &too_long].map(|part| send(&site.nodes[0], part)) {
        assert_eq!(client.message().outcome(), (408, "not_executed"));
    }
    let ping = 6;
    unused.send(frame(ping, 0, 0, b"still on"));
    while unused.bytes(9).and_then(|head| unused.bytes(head[2].into())).unwrap() != b"still on" {}
}
