//! Who a client is and what it may take: the PROXY protocol, the limits for each address, and the access log.

use std::io::Read;

use serde_json::Value;

use super::app::{DONE, HOLD};
use super::{Site, ask, head, hold, send};
use crate::harness::http::Wire;
use crate::harness::{TIMEOUT, eventually, wait_until};

const BALANCED: [&str; 3] = ["--proxy-protocol", "--trust-proxy", "127.0.0.1"];
const VERSION_1: &[u8] = b"PROXY TCP4 192.0.2.7 127.0.0.1 40000 80\r\n";
const WEBSOCKET: [&str; 2] = ["connection: upgrade", "upgrade: websocket"];

/// A PROXY protocol header of version 2 for IPv4, with `padding` bytes of an extension.
fn version_2(command: u8, padding: u16) -> Vec<u8> {
    let addresses = [192, 0, 2, 7, 127, 0, 0, 1, 0, 1, 0, 80];
    let rest = [&addresses[..], &[4], &padding.to_be_bytes(), &vec![0; padding.into()]].concat();
    [b"\r\n\r\n\0\r\nQUIT\n", &[0x20 | command, 0x11][..], &(rest.len() as u16).to_be_bytes(), &rest].concat()
}

fn send_after(site: &Site, preamble: &[u8], headers: &[&str]) -> Wire {
    send(&site.nodes[0], [preamble, head("GET /", headers).as_bytes()].concat())
}

#[test]
fn a_balancer_names_the_client_and_the_client_cannot_name_another() {
    let site = Site::new(1, &BALANCED);
    for (preamble, client) in [
        (VERSION_1, "192.0.2.7"),
        (b"PROXY TCP6 2001:db8::7 ::1 40000 80\r\n", "2001:db8::7"),
        (b"PROXY TCP6 ::ffff:192.0.2.7 ::1 40000 80\r\n", "192.0.2.7"),
        (b"PROXY UNKNOWN\r\n", "127.0.0.1"),
        (&version_2(1, 0), "192.0.2.7"),
        (&version_2(1, 60_000), "192.0.2.7"),
        (&version_2(0, 0), "127.0.0.1"),
        // `LOCAL` with a family, but without addresses.
        (b"\r\n\r\n\0\r\nQUIT\n\x20\x11\0\0", "127.0.0.1"),
        (b"\r\n\r\n\0\r\nQUIT\n\x20\x31\0\x03\x04\0\0", "127.0.0.1"),
    ] {
        send_after(&site, preamble, &["x-forwarded-for: 198.51.100.1"]).message().instance();
        assert_eq!(site.apps[0].last_seen().all("x-forwarded-for"), [client]);
    }
}

#[test]
fn a_trusted_peer_has_to_send_a_proxy_header_and_no_other_peer_may() {
    let site = Site::new(1, &BALANCED);
    for preamble in [&b""[..], b"PROXY TCP4 nowhere 127.0.0.1 1 80\r\n", &VERSION_1.repeat(2), &version_2(2, 0)] {
        assert_eq!(send_after(&site, preamble, &[]).message().status, 400);
    }
    assert!(site.apps[0].seen().is_empty());

    let site = Site::new(1, &["--proxy-protocol", "--trust-proxy", "192.0.2.1"]);
    assert_eq!(send_after(&site, VERSION_1, &[]).message().status, 400);
    assert_eq!(send_after(&site, b"", &[]).message().instance(), "a");
}

#[test]
fn a_client_with_too_many_connections_gets_429_and_others_are_served() {
    let site = Site::new(1, &[&BALANCED[..], &["--client-max-connections", "1"]].concat());
    let mut first = send_after(&site, VERSION_1, &[]);
    first.message().instance();
    assert_eq!(send_after(&site, VERSION_1, &[]).message().outcome(), (429, "not_executed"));
    send_after(&site, b"PROXY TCP4 192.0.2.8 127.0.0.1 40000 80\r\n", &[]).message().instance();
    drop(first);
    wait_until("the client may connect again", || send_after(&site, VERSION_1, &[]).message().status == 200);
}

#[test]
fn a_client_that_is_turned_away_can_finish_its_request_and_gets_no_reset() {
    let site = Site::new(1, &[&BALANCED[..], &["--client-max-connections", "1"]].concat());
    let mut first = send_after(&site, VERSION_1, &[]);
    first.message().instance();
    for (preamble, status) in [(VERSION_1, 429), (b"", 400)] {
        let mut client = send_after(&site, preamble, &["content-length: 8000000"]);
        client.send(vec![0; 8_000_000]);
        assert_eq!(client.message().status, status);
        assert_eq!(client.stream().read(&mut [0]).expect("the connection ends gracefully"), 0);
    }
}

#[test]
fn connections_count_before_their_first_byte() {
    let site = Site::new(1, &["--client-max-connections", "2"]);
    let connect = || send(&site.nodes[0], "");
    let mut first = connect();
    let _second = connect();
    let mut third = connect();
    assert_eq!(third.message().outcome(), (429, "not_executed"));
    first.send(head("GET /", &[]));
    assert_eq!(first.message().instance(), "a");
}

#[test]
fn requests_and_websockets_count_against_the_client_that_a_trusted_proxy_names() {
    let site = Site::new(1, &["--trust-proxy", "127.0.0.1,10.0.0.0/8", "--client-max-requests", "2"]);
    let proxy = &site.nodes[0];
    let app = &site.apps[0];
    let client = "x-forwarded-for: 192.0.2.7";
    let (mut socket, mut accepted) = hold(proxy, app, "GET /", &[WEBSOCKET[0], WEBSOCKET[1], client]);
    accepted.wire.send(format!("HTTP/1.1 101 Switching Protocols\r\n{}\r\n\r\n", WEBSOCKET.join("\r\n")));
    assert_eq!(socket.head().unwrap().status, 101);
    let (mut request, mut held) = hold(proxy, app, "GET /", &[client]);

    for same in [client, "x-forwarded-for: 198.51.100.1, 192.0.2.7:40000, 10.0.0.1"] {
        assert_eq!(ask(proxy, "GET /", &[same]).outcome(), (429, "not_executed"), "{same}");
    }
    ask(proxy, "GET /", &["x-forwarded-for: 192.0.2.7, 192.0.2.8"]).instance();
    held.wire.send(DONE);
    request.message();
    ask(proxy, "GET /", &[client]).instance();
}

#[test]
fn the_access_log_has_a_line_for_each_request_without_secrets_or_control_characters() {
    let site = Site::new(1, &["--access-log"]);
    let proxy = &site.nodes[0];
    let secrets = ["cookie: sid=hunter2", "authorization: Bearer hunter2", "referer: /?token=hunter2"];
    let headers = [&secrets[..], &["user-agent: a\t\"b\u{9b}", "content-length: 4"]].concat();
    send(proxy, head("POST /cart;sid=hunter2?token=hunter2", &headers) + "milk").message().instance();
    ask(proxy, "GET http://me:hunter2@shop.test/refused", &[]);
    let gone = send(proxy, head("GET /gone", &[HOLD]));
    let _held = site.apps[0].held();
    drop(gone);

    let logged = |path: &str| {
        eventually(path, TIMEOUT, || {
            let log = proxy.log();
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.find(|line| line["fields"]["path"] == path).map(|line| line["fields"].clone())
        })
    };
    let cart = logged("/cart");
    let refused = logged("/refused");
    let gone = logged("/gone");
    let texts = ["client", "method", "host", "instance", "user_agent"].map(|name| cart[name].as_str());
    assert_eq!(texts, ["127.0.0.1", "POST", "shop.test", "a", "a%09\"b%C2%9B"].map(Some));
    assert_eq!([cart["status"].as_u64(), cart["bytes"].as_u64()], [Some(200), Some(4)]);
    assert_eq!(refused["status"].as_u64(), Some(400));
    assert_eq!(refused["kind"].as_str(), Some("host"));
    assert!(gone["status"].is_null() && !proxy.log().contains("hunter2"));
}
