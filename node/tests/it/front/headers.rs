//! What the proxy changes in headers, and how bodies pass it, near and across a hop.

use super::app::{DONE, HOLD, Held};
use super::{Site, ask, head, hold, send};

const CHUNKED: &str = "transfer-encoding: chunked";

#[test]
fn headers_of_one_connection_stop_at_the_proxy_in_both_directions() {
    let site = Site::new(1, &[]);
    let own = ["x-secret: 1", "keep-alive: timeout=9", "proxy-connection: close", "upgrade: h2c", "te: gzip"];
    let names =
        |headers: &[&'static str]| headers.iter().filter_map(|header| header.split(':').next()).collect::<Vec<_>>();
    let of_request = ["connection: X-Secret, x-forwarded-for, host", "proxy-authorization: a", "x-swimring-outcome: a"];
    let headers = [&own[..], &of_request, &["x-kept: 1"]].concat();
    let (mut client, mut held) = hold(&site.nodes[0], &site.apps[0], "GET /", &headers);
    for name in [names(&own), names(&of_request)].concat() {
        assert_eq!(held.request.header(name), None, "{name}");
    }
    let kept = ["x-kept", "x-forwarded-for", "host"].map(|name| held.request.header(name));
    assert_eq!(kept, ["1", "127.0.0.1", "shop.test"].map(Some), "a client cannot have the proxy's headers removed");

    let more = "connection: x-secret\r\nx-swimring-outcome: not_executed\r\nset-cookie: a=1\r\nset-cookie: b=2\r\ncontent-length: 0";
    held.wire.send(format!("HTTP/1.1 200 OK\r\n{}\r\n{more}\r\n\r\n", own.join("\r\n")));
    let answer = client.message();
    for name in names(&own).into_iter().chain(["connection", "x-swimring-outcome"]) {
        assert_eq!(answer.header(name), None, "{name}");
    }
    assert_eq!(answer.all("set-cookie"), ["a=1", "b=2"]);
}

#[test]
fn forwarding_headers_count_only_from_a_trusted_proxy() {
    let mut site = Site::new(0, &[]);
    site.add_instance(&["--trust-proxy", "192.0.2.0/24"]);
    site.add_node(&["--trust-proxy", "127.0.0.0/8"]);
    let names =
        ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x-real-ip", "x_forwarded_for", "forwarded"];
    let claims = ["192.0.2.7", "https", "outer.test", "192.0.2.7", "192.0.2.7", "for=192.0.2.7"];
    let headers: Vec<String> = names.iter().zip(claims).map(|(name, value)| format!("{name}: {value}")).collect();
    let seen_through = |proxy| {
        ask(proxy, "GET /", &headers.iter().map(String::as_str).collect::<Vec<_>>());
        names.map(|name| site.apps[0].last_seen().all(name).join("|"))
    };
    let own = "for=127.0.0.1;proto=http;host=\"shop.test\"";
    assert_eq!(seen_through(&site.nodes[0]), ["127.0.0.1", "http", "shop.test", "", "", own]);
    let both = format!("for=192.0.2.7, {own}");
    assert_eq!(
        seen_through(&site.nodes[1]),
        ["192.0.2.7, 127.0.0.1", "https", "outer.test", "192.0.2.7", "192.0.2.7", &both]
    );
}

#[test]
fn a_stranger_cannot_send_what_servers_believe_of_their_proxy_in_any_spelling() {
    let site = Site::new(1, &[]);
    let removed = "script_name path_info remote_user x.real.ip x~forwarded~for client-ip x-original-url x-accel-mapping \
        x_swimring_outcome content_length transfer.encoding";
    let kept = "api_key script-names x-request-id";
    let headers: Vec<String> = removed.split(' ').chain(kept.split(' ')).map(|name| format!("{name}: 1")).collect();
    ask(&site.nodes[0], "GET /", &headers.iter().map(String::as_str).collect::<Vec<_>>());
    let seen = site.apps[0].last_seen();
    for name in removed.split(' ') {
        assert_eq!(seen.header(name), None, "{name}");
    }
    for name in kept.split(' ') {
        assert_eq!(seen.header(name), Some("1"), "{name}");
    }
}

#[test]
fn an_absolute_target_replaces_the_host_and_only_answers_get_a_via() {
    let site = Site::new(1, &[]);
    let answer = ask(&site.nodes[0], "GET http://other.test:81/a%2Fb/../c?d=e", &["via: 1.1 outer"]);
    let seen = site.apps[0].last_seen();
    assert_eq!(seen.line, "GET /a%2Fb/../c?d=e HTTP/1.1");
    assert_eq!(seen.all("host"), vec!["other.test:81"]);
    assert_eq!(seen.all("via"), ["1.1 outer"]);
    assert!(answer.header("via").unwrap().starts_with("1.1 swimring-"));
}

#[test]
fn a_request_may_come_back_a_few_times_and_then_gets_508() {
    let site = Site::new(1, &[]);
    let mut passed = "cdn-loop: outer".to_owned();
    for _ in 0..8 {
        ask(&site.nodes[0], "GET /", &[&passed]).instance();
        passed = format!("cdn-loop: {}", site.apps[0].last_seen().header("cdn-loop").unwrap());
    }
    assert_eq!(ask(&site.nodes[0], "GET /", &[&passed]).outcome(), (508, "not_executed"));
}

#[test]
fn clients_and_applications_may_speak_http_1_0() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        let mut client = send(proxy, format!("GET / HTTP/1.0\r\n{HOLD}\r\n\r\n"));
        site.apps[0].held().wire.send(format!("HTTP/1.1 200 OK\r\n{CHUNKED}\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n"));
        assert_eq!(client.head().unwrap().header("transfer-encoding"), None);
        assert_eq!(client.rest(), "abc");

        let (mut client, mut held) = hold(proxy, &site.apps[0], "GET /", &[]);
        held.wire.send("HTTP/1.0 200 OK\r\n\r\nuntil the end");
        drop(held);
        assert_eq!(client.message().body, b"until the end");
        client.send(head("GET /", &[]));
        assert_eq!(client.message().instance(), "a");
    }
}

#[test]
fn answers_to_head_and_with_204_or_304_have_no_body_whatever_they_claim() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        for (line, status) in [("HEAD /", 200), ("GET /", 204), ("GET /", 304)] {
            for claim in ["content-length: 5", CHUNKED] {
                let (mut client, mut held) = hold(proxy, &site.apps[0], line, &[]);
                held.wire.send(format!("HTTP/1.1 {status} Fine\r\nconnection: close\r\n{claim}\r\n\r\n"));
                let answer = client.head().unwrap();
                assert_eq!(answer.status, status);
                if status == 200 {
                    assert_eq!(answer.header("content-length"), claim.strip_prefix("content-length: "));
                }
                client.send(head("GET /", &[]));
                assert_eq!(client.message().line, "HTTP/1.1 200 OK", "after {status} with {claim}");
            }
        }
    }
}

#[test]
fn the_application_decides_whether_a_client_continues() {
    let site = Site::near_and_far(&[]);
    let headers = ["expect: 100-continue", "content-length: 4"];
    for proxy in &site.nodes {
        let (mut client, Held { request, mut wire }) = hold(proxy, &site.apps[0], "PUT /", &headers);
        assert_eq!(request.header("expect"), Some("100-continue"));
        wire.send("HTTP/1.1 100 Continue\r\n\r\n");
        assert_eq!(client.head().unwrap().status, 100);
        client.send("milk");
        assert_eq!(wire.complete(request).unwrap().body, b"milk");
        wire.send(DONE);
        assert_eq!(client.message().body, b"done");

        let (mut client, mut held) = hold(proxy, &site.apps[0], "PUT /", &headers);
        held.wire.send("HTTP/1.1 413 Too Large\r\nconnection: close\r\ncontent-length: 2\r\n\r\nno");
        drop(held);
        let answer = client.message();
        assert_eq!(answer.status, 413);
        assert_eq!(&answer.body[..], b"no");
    }
}

#[test]
fn an_answer_that_comes_before_the_end_of_an_upload_reaches_the_client() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        let (mut client, mut held) = hold(proxy, &site.apps[0], "POST /", &["content-length: 1000000"]);
        client.send("the beginning");
        held.wire.bytes(13).unwrap();
        held.wire.send("HTTP/1.1 413 Too Large\r\nconnection: close\r\ncontent-length: 2\r\n\r\nno");
        drop(held);
        assert_eq!(client.message().status, 413);
    }
}

#[test]
fn trailers_pass_in_both_directions_but_cannot_name_another_client() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        let headers = [CHUNKED, "te: trailers", "trailer: x-sum, x-forwarded-for"];
        let (mut client, Held { request, mut wire }) = hold(proxy, &site.apps[0], "POST /", &headers);
        client.send("1\r\na\r\n0\r\nx-sum: 1\r\nx-forwarded-for: 192.0.2.7\r\n\r\n");
        assert_eq!(wire.complete(request).unwrap().trailers, [("x-sum".into(), "1".into())]);
        let headers = format!("connection: close\r\n{CHUNKED}\r\ntrailer: x-sum");
        wire.send(format!("HTTP/1.1 200 OK\r\n{headers}\r\n\r\n1\r\nb\r\n0\r\nx-sum: 2\r\n\r\n"));
        assert_eq!(client.message().trailers, [("x-sum".into(), "2".into())]);
    }
}

#[test]
fn a_body_that_is_cut_off_never_arrives_as_if_it_were_complete() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        for (length, part) in [("content-length: 900000", "milk"), (CHUNKED, "4\r\nmilk\r\n")] {
            let (mut client, Held { request, mut wire }) = hold(proxy, &site.apps[0], "POST /", &[length]);
            client.send(part);
            assert!(!wire.ends());
            drop(client);
            assert!(wire.complete(request).is_none(), "a request with {length}");

            let (mut client, mut held) = hold(proxy, &site.apps[0], "GET /", &[]);
            held.wire.send(format!("HTTP/1.1 200 OK\r\n{length}\r\n\r\n{part}"));
            let answer = client.head().unwrap();
            drop(held);
            assert!(client.complete(answer).is_none(), "an answer with {length}");
        }
        let (mut client, Held { request, mut wire }) = hold(proxy, &site.apps[0], "POST /", &[CHUNKED]);
        client.send("4\r\nmilk\r\nnot a size\r\n");
        assert_eq!(client.message().outcome(), (400, "unknown"));
        assert!(wire.complete(request).is_none());
    }
}

#[test]
fn a_client_that_goes_away_cancels_its_request() {
    let site = Site::near_and_far(&[]);
    for proxy in &site.nodes {
        let (client, mut held) = hold(proxy, &site.apps[0], "GET /", &[]);
        drop(client);
        assert!(held.wire.ends());

        let (mut client, mut held) = hold(proxy, &site.apps[0], "GET /", &[]);
        held.wire.send(format!("HTTP/1.1 200 OK\r\n{CHUNKED}\r\n\r\n"));
        client.head().unwrap();
        drop(client);
        assert!(held.wire.ends());
    }
    assert_eq!(site.apps[0].seen().len(), 4);
}
