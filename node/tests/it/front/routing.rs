//! Which instance gets a request: by its session, by its key, and when instances are ill or full.

use super::app::{DONE, HOLD};
use super::{NAMES, Site, ask, head, hold, send};
use crate::harness::Node;

const SESSIONS: [&str; 2] = ["--session-cookie", "sid"];

/// Begins a session at a door. Returns the `Cookie` field that a browser would send from then on.
pub(super) fn log_in(door: &Node) -> String {
    let answer = ask(door, "POST /login", &["x-add: set-cookie: sid=1; Path=/; HttpOnly"]);
    let cookies = answer.all("set-cookie").into_iter().filter_map(|cookie| cookie.strip_suffix("; Path=/; HttpOnly"));
    format!("cookie: {}", cookies.collect::<Vec<_>>().join("; "))
}

#[test]
fn a_session_stays_at_its_instance_through_every_door_until_that_instance_dies() {
    let mut site = Site::new(3, &SESSIONS);
    let sessions: Vec<String> = site.nodes.iter().map(log_in).collect();
    let check = |site: &Site, alive: usize| {
        for door in &site.nodes {
            for (at, session) in sessions.iter().enumerate().take(alive) {
                let answer = ask(door, "GET /", &[session]);
                assert_eq!((answer.instance(), answer.field("set-cookie")), (NAMES[at], None));
                assert_eq!(site.apps[at].last_seen().all("cookie"), ["sid=1"], "the application sees no pin");
            }
        }
    };
    check(&site, 3);
    site.add_instance(&[]);
    check(&site, 3);

    drop(site.nodes.remove(2));
    assert_eq!(ask(&site.nodes[0], "GET /", &[&sessions[2]]).instance(), "a");
    check(&site, 2);
}

#[test]
fn only_the_session_cookie_brings_a_pin_and_a_forged_one_counts_for_nothing() {
    let site = Site::new(2, &SESSIONS);
    let (a, b) = (&site.nodes[0], &site.nodes[1]);
    assert_eq!(ask(a, "GET /", &["x-add: set-cookie: sidebar=1"]).all("set-cookie"), ["sidebar=1"]);

    let (at_a, at_b) = (log_in(a), log_in(b));
    let ((instance, _), (_, signature)) = (at_b.split_once('-').unwrap(), at_a.split_once('-').unwrap());
    for forged in [format!("{instance}-{signature}"), format!("{instance}-"), instance.to_owned()] {
        assert_eq!(ask(a, "GET /", &[&forged]).instance(), "a", "{forged}");
    }

    let answer = ask(a, "POST /logout", &[&at_b, "x-add: set-cookie: sid=; Path=/; Max-Age=0"]);
    let pin = answer.all("set-cookie")[1];
    assert_eq!(answer.instance(), "b");
    assert!(pin.starts_with("sid.swimring=") && pin.ends_with("; Path=/; Max-Age=0"), "{pin}");
}

#[test]
fn a_key_leads_to_its_owner_through_every_door_wherever_the_request_has_it() {
    let site = Site::new(3, &["--key", "header:x-room,query:room,path:2"]);
    for (owner, other) in [("a", "b"), ("b", "c"), ("c", "a")] {
        let (key, other) = (site.key_of(owner), site.key_of(other));
        for (door, near) in site.nodes.iter().zip(NAMES) {
            assert_eq!(ask(door, &format!("GET /rooms/{key}/messages"), &[]).instance(), owner);
            assert_eq!(ask(door, &format!("GET /rooms/{}", key.replace('k', "%6B")), &[]).instance(), owner);
            assert_eq!(ask(door, &format!("GET /rooms/{other}?a=b&room={key}"), &[]).instance(), owner);
            assert_eq!(ask(door, &format!("GET /?room={other}"), &[&format!("X-Room: {key}")]).instance(), owner);
            assert_eq!(ask(door, "GET /rooms", &[]).instance(), near);
        }
    }
}

#[test]
fn the_keys_of_an_instance_that_fails_its_health_check_go_to_one_other_until_it_is_well() {
    let site = Site::new(3, &["--key", "path:1", "--app-health", "/healthz"]);
    let line = format!("GET /{}", site.key_of("b"));
    let instances = || site.nodes.iter().map(|door| ask(door, &line, &[]).instance().to_owned()).collect::<Vec<_>>();
    assert_eq!(instances(), ["b"; 3]);

    site.apps[1].set_well(false);
    site.wait_for_health("b", "ill");
    let moved = instances();
    assert!(moved == ["a"; 3] || moved == ["c"; 3], "{moved:?}");
    assert_ne!(ask(&site.nodes[1], "GET /", &[]).instance(), "b");

    site.apps[1].set_well(true);
    site.wait_for_health("b", "well");
    assert_eq!(instances(), ["b"; 3]);
}

#[test]
fn a_client_does_not_notice_that_the_owner_refuses_connections() {
    let mut site = Site::new(2, &["--key", "path:1"]);
    let post =
        head(&format!("POST /{}", site.key_of("b")), &["content-length: 4", "x-add: connection: close"]) + "milk";
    for door in 0..2 {
        site.apps[1].stop_listening();
        let answer = send(&site.nodes[door], &post).message();
        assert_eq!((answer.instance(), &answer.body[..]), ("a", &b"milk"[..]));
        site.wait_for_health("b", "ill");

        site.apps[1].listen();
        site.wait_for_health("b", "well");
        assert_eq!(send(&site.nodes[door], &post).message().instance(), "b");
    }
}

#[test]
fn a_full_instance_keeps_its_keys_and_other_requests_go_elsewhere() {
    let mut site = Site::new(0, &["--key", "path:1"]);
    site.add_instance(&["--app-max-requests", "1"]);
    site.add_instance(&[]);
    let line = format!("GET /{}", site.key_of("a"));
    for door in &site.nodes {
        let (mut first, mut held) = hold(&site.nodes[0], &site.apps[0], &line, &[]);
        let before = site.apps[0].seen().len();
        let mut waiting = send(door, head(&line, &[HOLD]));
        assert_eq!(ask(&site.nodes[0], "GET /", &[]).instance(), "b");
        assert_eq!(site.apps[0].seen().len(), before);

        held.wire.send(DONE);
        site.apps[0].held().wire.send(DONE);
        assert_eq!([first.message().body, waiting.message().body], [b"done"; 2]);
    }
}

#[test]
fn a_session_outlasts_a_short_illness_of_its_instance() {
    let site = Site::new(2, &[&SESSIONS[..], &["--app-health", "/healthz"]].concat());
    let session = log_in(&site.nodes[1]);
    site.apps[1].set_well(false);
    site.wait_for_health("b", "ill");
    for door in &site.nodes {
        assert_eq!((ask(door, "GET /", &[&session]).instance(), ask(door, "GET /", &[]).instance()), ("b", "a"));
    }
}
