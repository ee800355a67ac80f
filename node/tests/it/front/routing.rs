//! Which instance gets a request: by its session, by its key, and when instances are unhealthy or full.

use super::app::{DONE, HOLD};
use super::{Site, ask, head, hold, send};
use crate::harness::Node;
use crate::harness::testbed::NAMES;

const SESSIONS: [&str; 2] = ["--session-cookie", "sid"];

/// Begins a session at a proxy. Returns the `Cookie` header that a browser would send from then on.
pub(super) fn log_in(proxy: &Node) -> String {
    let answer = ask(proxy, "POST /login", &["x-add: set-cookie: sid=1; Path=/; HttpOnly"]);
    let cookies = answer.all("set-cookie").into_iter().filter_map(|cookie| cookie.strip_suffix("; Path=/; HttpOnly"));
    format!("cookie: {}", cookies.collect::<Vec<_>>().join("; "))
}

#[test]
fn a_session_stays_at_its_instance_through_every_proxy_until_that_instance_dies() {
    let mut site = Site::new(3, &SESSIONS);
    let sessions: Vec<String> = site.nodes.iter().map(log_in).collect();
    let check = |site: &Site, alive: usize| {
        for proxy in &site.nodes {
            for (at, session) in sessions.iter().enumerate().take(alive) {
                let answer = ask(proxy, "GET /", &[session]);
                assert_eq!(answer.instance(), NAMES[at]);
                assert_eq!(answer.header("set-cookie"), None);
                assert_eq!(site.apps[at].last_seen().all("cookie"), ["sid=1"], "the application sees no pin");
            }
        }
    };
    check(&site, 3);
    site.add_instance(&[]);
    check(&site, 3);

    drop(site.nodes.remove(2));
    check(&site, 2);
    let moved = ask(&site.nodes[0], "GET /", &[&sessions[2]]);
    let (pin, _attributes) = moved.header("set-cookie").unwrap().split_once(';').unwrap();
    for proxy in &site.nodes {
        assert_eq!(ask(proxy, "GET /", &[&sessions[2]]).instance(), moved.instance(), "before the new pin arrives");
        let answer = ask(proxy, "GET /", &[&format!("{}; {pin}", sessions[2])]);
        assert_eq!(answer.instance(), moved.instance());
        assert_eq!(answer.header("set-cookie"), None);
    }
}

#[test]
fn only_the_session_cookie_brings_a_pin_and_a_forged_one_counts_for_nothing() {
    let site = Site::new(2, &SESSIONS);
    let a = &site.nodes[0];
    let b = &site.nodes[1];
    assert_eq!(ask(a, "GET /", &["x-add: set-cookie: sidebar=1"]).all("set-cookie"), ["sidebar=1"]);

    let at_a = log_in(a);
    let at_b = log_in(b);
    let (instance, _) = at_b.split_once('-').unwrap();
    let (_, signature) = at_a.split_once('-').unwrap();
    let instance = instance.replace("sid=1", "sid=unknown");
    for forged in [format!("{instance}-{signature}"), format!("{instance}-"), instance.clone()] {
        assert_eq!(ask(a, "GET /", &[&forged]).instance(), "a", "{forged}");
    }

    let answer = ask(a, "POST /logout", &[&at_b, "x-add: set-cookie: sid=; Path=/; Max-Age=0"]);
    let pin = answer.all("set-cookie")[1];
    assert_eq!(answer.instance(), "b");
    assert!(pin.starts_with("sid.swimring=") && pin.ends_with("; Path=/; Max-Age=0"), "{pin}");
}

#[test]
fn a_page_that_asks_its_own_site_with_the_visitors_cookies_reaches_the_session_through_every_proxy() {
    let site = Site::new(3, &SESSIONS);
    let session = log_in(&site.nodes[1]);
    let (_visitor, page) = hold(&site.nodes[0], &site.apps[1], "GET /page", &[&session]);
    let cookies = format!("cookie: {}", page.request.header("cookie").unwrap());
    for proxy in site.nodes.iter().rev() {
        assert_eq!(ask(proxy, "GET /api", &[&cookies]).instance(), "b");
    }
}

#[test]
fn a_session_in_a_header_stays_at_its_instance_unless_the_request_has_a_key() {
    let site = Site::new(2, &["--session-header", "Mcp-Session-Id", "--key", "query:room"]);
    let begun = ask(&site.nodes[1], "POST /", &["x-add: mcp-session-id: 7"]);
    let session = format!("mcp-session-id: {}", begun.header("mcp-session-id").unwrap());
    for proxy in &site.nodes {
        let answer = ask(proxy, "POST /", &[&session, "x-add: mcp-session-id: 7"]);
        assert_eq!(answer.instance(), "b");
        assert_eq!(answer.header("mcp-session-id"), begun.header("mcp-session-id"));
        assert_eq!(ask(proxy, &format!("GET /?room={}", site.key_of("a")), &[&session]).instance(), "a");
        for app in &site.apps {
            assert_eq!(app.last_seen().all("mcp-session-id"), ["7"]);
        }
    }
}

#[test]
fn a_key_leads_to_its_owner_through_every_proxy_wherever_the_request_has_it() {
    let site = Site::new(3, &["--key", "header:x-room,query:room,path:2"]);
    for (owner, other) in [("a", "b"), ("b", "c"), ("c", "a")] {
        let key = site.key_of(owner);
        let other = site.key_of(other);
        for (proxy, near) in site.nodes.iter().zip(NAMES) {
            assert_eq!(ask(proxy, &format!("GET /rooms/{key}/messages"), &[]).instance(), owner);
            assert_eq!(ask(proxy, &format!("GET /rooms/{}", key.replace('k', "%6B")), &[]).instance(), owner);
            assert_eq!(ask(proxy, &format!("GET /rooms/{other}?a=b&room={key}"), &[]).instance(), owner);
            assert_eq!(ask(proxy, &format!("GET /?room={other}"), &[&format!("X-Room: {key}")]).instance(), owner);
            assert_eq!(ask(proxy, "GET /rooms", &[]).instance(), near);
        }
    }
}

#[test]
fn a_failing_instance_keeps_its_keys_and_sessions_and_gets_other_requests_only_if_all_fail() {
    let site = Site::new(2, &[&SESSIONS[..], &["--key", "query:room", "--app-health", "/healthz"]].concat());
    let session = log_in(&site.nodes[1]);
    let keyed = format!("GET /?room={}", site.key_of("b"));
    let instances = |proxy| {
        [ask(proxy, "GET /", &[&session]), ask(proxy, &keyed, &[]), ask(proxy, "GET /", &[])]
            .map(|answer| answer.instance().to_owned())
    };
    site.apps[1].set_healthy(false);
    site.wait_for_health("b", "failing");
    for proxy in &site.nodes {
        assert_eq!(instances(proxy), ["b", "b", "a"]);
    }

    site.apps[0].set_healthy(false);
    site.wait_for_health("a", "failing");
    for (proxy, near) in site.nodes.iter().zip(NAMES) {
        assert_eq!(instances(proxy), ["b", "b", near]);
    }
}

#[test]
fn a_client_does_not_notice_that_the_owner_refuses_connections() {
    let mut site = Site::new(2, &["--key", "path:1"]);
    let post =
        head(&format!("POST /{}", site.key_of("b")), &["content-length: 4", "x-add: connection: close"]) + "milk";
    for proxy in 0..2 {
        site.apps[1].stop_listening();
        let answer = send(&site.nodes[proxy], &post).message();
        assert_eq!(answer.instance(), "a");
        assert_eq!(&answer.body[..], b"milk");
        site.wait_for_health("b", "ill");

        site.apps[1].listen();
        site.wait_for_health("b", "well");
        assert_eq!(send(&site.nodes[proxy], &post).message().instance(), "b");
    }
}

#[test]
fn a_full_instance_keeps_its_keys_and_other_requests_go_elsewhere() {
    let mut site = Site::new(0, &["--key", "path:1"]);
    site.add_instance(&["--app-max-requests", "1"]);
    site.add_instance(&[]);
    let line = format!("GET /{}", site.key_of("a"));
    for proxy in &site.nodes {
        let (mut first, mut held) = hold(&site.nodes[0], &site.apps[0], &line, &[]);
        let before = site.apps[0].seen().len();
        let mut waiting = send(proxy, head(&line, &[HOLD]));
        assert_eq!(ask(&site.nodes[0], "GET /", &[]).instance(), "b");
        assert_eq!(site.apps[0].seen().len(), before);

        held.wire.send(DONE);
        site.apps[0].held().wire.send(DONE);
        assert_eq!([first.message().body, waiting.message().body], [b"done"; 2]);
    }
}
